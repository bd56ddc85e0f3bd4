//! The admin port: metrics, health checks, the console, and an API for cluster managers, over
//! HTTP. If the node has a certificate, the same port also serves HTTPS.
//!
//! The port has its own thread. Requests read a cached copy of the node's state, so even frequent
//! requests do not delay the node. Requests that change the ensemble need the token in
//! [`AdminConfig::token_file`], or the certificate or token of an admin. With
//! [`AdminConfig::has_key_api`], the port also reads and writes keys, as a client of the node.
//! Without it, only those who may download a backup can read keys.
//!
//! ```no_run
//! use zabkeeper_server::admin_port::AdminPort;
//! use zabkeeper_server::settings::AdminConfig;
//!
//! # let server: zabkeeper_server::Server = unreachable!();
//! let port = AdminPort::start(&AdminConfig::new("127.0.0.1:5004"))?;
//! port.attach(server.handle(), "127.0.0.1:5003".into());
//! # Ok::<(), std::io::Error>(())
//! ```

mod access;
mod api;
mod budget;
mod changes;
mod client_timer;
mod connection;
mod console;
mod download;
mod handshake;
mod health;
mod history;
mod keys;
mod leader;
mod listener;
mod lookup;
mod node;
mod response;
mod routes;
mod safe_to_stop;
mod socket;
mod state;
mod streams;
mod top;
mod undelete;
mod zookeeper;

pub use crate::undelete_token::{
    CHALLENGE_HEADER, UNDELETE_TOKEN_FILE, is_token_proof, read_undelete_token,
};
pub use zookeeper::ZooKeeperHttp;

use crate::handle::Handle;
use crate::resources::max_key_connections;
use crate::settings::AdminConfig;
use access::AccessControl;
use api::MAX_WAITING_REQUESTS;
use budget::KeyBudget;
use handshake::HandshakeThread;
use history::RateHistory;
use listener::ListenerThread;
use lookup::SharedLookup;
use node::NodeMonitor;
use state::AdminPortState;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use streams::StreamLimits;
use tokio::runtime;
use tokio::sync::Semaphore;
use zabkeeper_runtime_mio::tls::TlsConfig;

/// Health checks must never wait for a thread. So there is one for each waiting request, for the
/// observation of the node, for each [`SharedLookup`], for the [`KeyBudget`], and for the clients
/// of sessions, in addition to one for a backup on each connection. Threads are started only when
/// they are needed.
const SHARED_BLOCKING_THREADS: usize = MAX_WAITING_REQUESTS + 6;

/// Without the key API, the node reserves no descriptors for requests for keys, so only few may run
/// at a time.
const MAX_READS_WITHOUT_KEY_API: usize = 4;

/// A running admin port. Dropping it closes the port.
#[derive(Debug)]
pub struct AdminPort {
    addr: SocketAddr,
    state: Arc<AdminPortState>,
    _thread: ListenerThread,
}

impl AdminPort {
    /// Opens the port. Until [`Self::attach`] is called, the port reports that the node is
    /// starting.
    pub fn start(config: &AdminConfig) -> io::Result<Self> {
        let tls = config.tls.as_ref().map(TlsConfig::open).transpose();
        let tls = tls.map_err(|error| io::Error::other(error.to_string()))?;
        let listener = TcpListener::bind(&config.addr)?;
        let addr = listener.local_addr()?;
        let handshakes = tls.clone().map(HandshakeThread::start).transpose()?;
        let key_slots = if config.has_key_api { max_key_connections() } else { 0 };
        let max_connections = listener::BASE_CONNECTIONS + key_slots;
        let key_slots = if config.has_key_api { key_slots } else { MAX_READS_WITHOUT_KEY_API };
        let state = Arc::new(AdminPortState {
            node: NodeMonitor::default(),
            history: RateHistory::default(),
            access: AccessControl::new(config, tls),
            handshakes: handshakes.map_or_else(OnceLock::new, OnceLock::from),
            cluster_status: SharedLookup::default(),
            leader_members: SharedLookup::default(),
            has_key_api: config.has_key_api,
            key_slots: Arc::new(Semaphore::new(key_slots)),
            key_budget: KeyBudget::default(),
            streams: StreamLimits::default(),
        });
        let runtime = runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .max_blocking_threads(SHARED_BLOCKING_THREADS + max_connections)
            .build()?;
        let sampled = Arc::clone(&state);
        runtime.spawn(async move { history::run_sampler(&sampled.node, &sampled.history).await });
        let served = Arc::clone(&state);
        listener::spawn(&runtime, listener, max_connections, move |stream, protection| {
            connection::serve(stream, protection, Arc::clone(&served))
        })?;
        Ok(Self { addr, state, _thread: ListenerThread::spawn("admin port", runtime)? })
    }

    /// The address of the port. If port 0 was configured, this contains the port number that the
    /// system has chosen.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sets the node whose state the port reports. `endpoint` is the address at which this node
    /// serves clients. Further calls have no effect.
    ///
    /// If the node requires TLS, so does the port. Without [`AdminConfig::tls`], the port serves
    /// HTTPS with the node's certificate from now on.
    ///
    /// Without [`AdminConfig::token_file`], this writes `undelete-token` into the data directory.
    pub fn attach(&self, node: Handle, endpoint: String) {
        self.state.access.issue_undelete_token(&node);
        self.state.node.attach(node, endpoint);
        if let (None, Some(tls)) = (self.state.handshakes.get(), self.state.node.tls()) {
            match HandshakeThread::start(tls.clone()) {
                Ok(thread) => drop(self.state.handshakes.set(thread)),
                Err(error) => log::error!("the admin port cannot serve HTTPS: {error}"),
            }
        }
    }
}
