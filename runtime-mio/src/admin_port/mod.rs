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

mod access;
mod api;
mod changes;
mod connection;
mod health;
mod history;
mod leader;
mod listener;
mod lookup;
mod node;
mod prometheus;
mod reply;
mod routes;
mod safe_to_stop;
mod save;
mod socket;

use crate::config::AdminConfig;
use crate::server::Handle;
use crate::survey::Survey;
use access::AccessControl;
use history::History;
use lookup::SharedLookup;
use node::Node;
use socket2::SockRef;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::runtime;
use tokio::sync::oneshot;
use zabkeeper_core::zab::Membership;

/// If the backlog is full, a health check loses seconds until its machine tries to connect again.
/// The port accepts this number of connections in less than two seconds.
const ACCEPT_BACKLOG: i32 = 1024;
/// Maximum number of changes and backups that wait for other nodes at the same time.
const MAX_WAITING_REQUESTS: usize = 8;
/// Health checks must never wait for a thread. So there is one for each waiting request, for a
/// backup on each connection, for the observation of the node, and for each [`SharedLookup`].
/// Threads are started only when they are needed.
const MAX_BLOCKING_THREADS: usize = MAX_WAITING_REQUESTS + listener::MAX_CONNECTIONS + 4;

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
    access: AccessControl,
    survey: SharedLookup<Survey>,
    leader_members: SharedLookup<Arc<Membership>>,
}

impl AdminPort {
    /// Opens the port. Until [`Self::attach`] is called, the port reports that the node is
    /// starting.
    pub fn start(config: &AdminConfig) -> io::Result<Self> {
        let listener = TcpListener::bind(&config.addr)?;
        listener.set_nonblocking(true)?;
        SockRef::from(&listener).listen(ACCEPT_BACKLOG)?;
        let addr = listener.local_addr()?;
        let shared = Arc::new(Shared {
            node: Node::default(),
            history: History::default(),
            access: AccessControl::new(config.clone()),
            survey: SharedLookup::default(),
            leader_members: SharedLookup::default(),
        });
        let runtime = runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .max_blocking_threads(MAX_BLOCKING_THREADS)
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
