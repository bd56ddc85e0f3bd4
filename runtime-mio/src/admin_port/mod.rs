//! The admin port: metrics, health checks, a status page, and an API for cluster managers, over
//! HTTP.
//!
//! The port has its own thread. Requests read a cached copy of the node's state, so even frequent
//! requests do not delay the node. Requests that change the ensemble need the token in
//! [`AdminConfig::token_file`].
//!
//! ```no_run
//! use zabkeeper_runtime_mio::admin_port::AdminPort;
//! use zabkeeper_runtime_mio::config::AdminConfig;
//!
//! # let server: zabkeeper_runtime_mio::server::Server = unreachable!();
//! let port = AdminPort::start(&AdminConfig::new("127.0.0.1:5004"))?;
//! port.attach(server.handle(), "127.0.0.1:5003".into());
//! # Ok::<(), std::io::Error>(())
//! ```

mod api;
mod changes;
mod health;
mod history;
mod listener;
mod node;
mod prometheus;
mod reply;
mod routes;
mod safe_to_stop;
mod save;

use crate::config::AdminConfig;
use crate::server::Handle;
use history::History;
use node::Node;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::runtime;
use tokio::sync::oneshot;

/// Maximum number of requests that wait for other nodes at the same time.
const WAITING: usize = 8;
/// Number of threads for blocking work. At most [`WAITING`] of them wait for other nodes, so that
/// some remain for health checks and backups.
const THREADS: usize = 2 * WAITING;

/// A running admin port. Dropping it closes the port.
#[derive(Debug)]
pub struct AdminPort {
    addr: SocketAddr,
    shared: Arc<Shared>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The data that all requests share.
#[derive(Debug)]
struct Shared {
    node: Node,
    history: History,
    token_file: Option<PathBuf>,
}

impl AdminPort {
    /// Opens the port. Until [`Self::attach`] is called, the port reports that the node is
    /// starting.
    pub fn start(config: &AdminConfig) -> io::Result<Self> {
        let listener = TcpListener::bind(&config.addr)?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;
        let token_file = config.token_file.clone();
        let (node, history) = (Node::default(), History::default());
        let shared = Arc::new(Shared { node, history, token_file });
        let runtime = runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .max_blocking_threads(THREADS)
            .build()?;
        let listener = {
            let _inside = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let (stop, stopped) = oneshot::channel();
        let of_thread = Arc::clone(&shared);
        let thread = thread::Builder::new().name("admin port".to_owned()).spawn(move || {
            runtime.spawn(history::record(Arc::clone(&of_thread)));
            runtime.spawn(listener::serve(listener, of_thread));
            // Wait until the `AdminPort` is dropped. That drops the channel's sender, so `stopped`
            // returns an error.
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        Ok(Self { addr, shared, stop: Some(stop), thread: Some(thread) })
    }

    /// The address of the port. If port 0 was configured, this contains the port number that the
    /// system has chosen.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sets the node whose state the port reports. `endpoint` is the address at which this node
    /// serves clients. Further calls have no effect.
    pub fn attach(&self, node: Handle, endpoint: String) {
        self.shared.node.attach(node, endpoint);
    }
}

impl Drop for AdminPort {
    fn drop(&mut self) {
        self.stop = None;
        // Ignore the result: if the thread has panicked, the panic was already reported.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
