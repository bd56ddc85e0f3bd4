//! The socket of an HTTP connection. It adds a write timeout, which hyper lacks.

use super::client_timer::ClientSleep;
use socket2::SockRef;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

const MAX_DISCARDED_BYTES: usize = 16 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct HttpSocket {
    /// Shared, so that a request can check whether its client is still connected.
    stream: Arc<TcpStream>,
    write_timeout: Duration,
    /// Runs while writes make no progress.
    stall_timer: Option<ClientSleep>,
}

impl HttpSocket {
    pub(super) const fn new(stream: Arc<TcpStream>, write_timeout: Duration) -> Self {
        Self { stream, write_timeout, stall_timer: None }
    }

    /// True if the client has closed the connection, or only its sending side. Unread data, such as
    /// the alert that ends a TLS connection, does not hide this.
    pub(super) async fn is_closed_by_client(stream: &TcpStream) -> bool {
        match timeout(Duration::ZERO, stream.ready(Interest::READABLE)).await {
            Ok(Ok(readiness)) => readiness.is_read_closed(),
            Ok(Err(_)) => true,
            Err(_) => false,
        }
    }

    /// Ends the output, and drops input until the client closes its side. Many clients read only
    /// after they have sent everything, and would miss a refusal if the connection were reset
    /// (RFC 9112, section 9.6).
    pub(super) async fn close_gracefully(stream: &TcpStream) {
        let discard = async {
            SockRef::from(stream).shutdown(std::net::Shutdown::Write)?;
            let mut buffer = vec![0; 16 << 10];
            let mut discarded_bytes = 0;
            while discarded_bytes < MAX_DISCARDED_BYTES {
                // Unlike `readable`, this lets other tasks run while input keeps coming.
                poll_fn(|cx| stream.poll_read_ready(cx)).await?;
                match stream.try_read(&mut buffer) {
                    Ok(0) => break,
                    Ok(count) => discarded_bytes += count,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        };
        // The connection is closed in any case.
        let _ = timeout(DISCARD_TIMEOUT, discard).await;
    }
}

impl AsyncRead for HttpSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(cx))?;
            match self.stream.try_read(buffer.initialize_unfilled()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result.map(|count| buffer.advance(count))),
            }
        }
    }
}

impl AsyncWrite for HttpSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        while self.stream.poll_write_ready(cx)?.is_ready() {
            match self.stream.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => {
                    self.stall_timer = None;
                    return Poll::Ready(result);
                }
            }
        }
        let write_timeout = self.write_timeout;
        let timer = self.stall_timer.get_or_insert_with(|| ClientSleep::new(write_timeout));
        ready!(Pin::new(timer).poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.stream).shutdown(std::net::Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;
    use tokio::runtime;
    use tokio::time::sleep;

    #[test]
    fn a_close_is_noticed_behind_unread_data() {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let stream = listener.accept().await.unwrap().0;
            io::Write::write_all(&mut client, b"alert").unwrap();
            stream.readable().await.unwrap();
            assert!(!HttpSocket::is_closed_by_client(&stream).await);
            drop(client);
            let noticed = async {
                while !HttpSocket::is_closed_by_client(&stream).await {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(Duration::from_secs(60), noticed).await.unwrap();
        });
    }

    #[test]
    fn a_write_fails_if_the_client_reads_nothing() {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let stream = Arc::new(listener.accept().await.unwrap().0);
            assert!(!HttpSocket::is_closed_by_client(&stream).await);
            let mut socket = HttpSocket::new(stream, Duration::from_millis(50));
            let error = loop {
                let write = poll_fn(|cx| Pin::new(&mut socket).poll_write(cx, &[0; 1 << 16]));
                if let Err(error) = write.await {
                    break error;
                }
            };
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        });
    }
}
