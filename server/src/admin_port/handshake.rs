//! TLS handshakes of the admin port.
//!
//! They run in their own thread, because a signature can take milliseconds, and health checks over
//! plain HTTP must not wait for those of all other connections. Each handshake belongs to a
//! connection, so the listener limits their number, and ends one when it replaces the connection.

use super::client_timer::wait_for_client;
use super::socket::HttpSocket;
use std::io;
use std::thread;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use zabkeeper_runtime_mio::tls::NodeTls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Dropping this ends the thread.
#[derive(Debug)]
pub(super) struct HandshakeThread {
    tls: NodeTls,
    runtime: runtime::Handle,
    _stop_sender: oneshot::Sender<()>,
}

impl HandshakeThread {
    pub(super) fn start(tls: NodeTls) -> io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread().enable_time().build()?;
        let handle = runtime.handle().clone();
        let (stop_sender, stopped) = oneshot::channel();
        thread::Builder::new()
            .name("admin port tls".to_owned())
            .spawn(move || runtime.block_on(stopped))?;
        Ok(Self { tls, runtime: handle, _stop_sender: stop_sender })
    }

    pub(super) async fn accept(&self, socket: HttpSocket) -> io::Result<TlsStream<HttpSocket>> {
        let acceptor = TlsAcceptor::from(self.tls.accept_https_config());
        // Unlike a `JoinHandle`, a set aborts its task when it is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(acceptor.accept(socket), &self.runtime);
        match wait_for_client(HANDSHAKE_TIMEOUT, task.join_next())
            .await
            .ok_or(io::ErrorKind::TimedOut)?
        {
            Some(Ok(result)) => result,
            _ => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// Waits for the first byte. The type of a handshake record is a control character, with which no
/// HTTP request begins.
pub(super) async fn starts_with_handshake(stream: &TcpStream) -> bool {
    let mut first = [0];
    let count = stream.peek(&mut first).await.unwrap_or(0);
    count == 1 && first == [u8::from(rustls::ContentType::Handshake)]
}
