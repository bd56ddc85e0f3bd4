//! Runs a node within a process. [`Server::start_with_options`] opens the disk and the sockets,
//! and a thread runs the event loop.
//!
//! The exit codes of a node's process are in [`exit_code`](crate::exit_code).

mod access_mode;
mod backup;
mod client;
mod client_limits;
mod context;
mod frontend;
mod gauges;
pub(crate) mod handle;
mod server_lines;
pub(crate) mod shared;
mod start;
pub(crate) mod state_copy;
#[doc(hidden)]
pub mod takeover;
pub(crate) mod undelete_token;

pub use crate::engine::exit_reason::ExitReason;
pub use crate::engine::handle::NotRunningError;
pub use crate::engine::join::JoiningNode;
pub use crate::engine::monitoring::disk_space::DiskSpace;
pub use crate::engine::monitoring::observation::{LogLine, Observation};
pub(crate) use crate::engine::resources::max_key_connections;
#[doc(hidden)]
pub use crate::engine::resources::max_tree_bytes;
pub use crate::engine::sockets::Sockets;
pub(crate) use crate::engine::sockets::listen_like_zookeeper;
pub use crate::engine::start_error::StartError;
#[doc(hidden)]
pub use crate::memory::{available_memory_bytes, used_memory_bytes};
pub(crate) use client::load_sampler::SampleResult;
pub(crate) use client::sockets::InProcessClient;
#[doc(hidden)]
pub use client_limits::ClientLimits;
pub use handle::Handle;
#[doc(hidden)]
pub use start::check_data_dir;
pub use state_copy::{CopyError, StateCopy};

use crate::config::{JoinConfig, ServerConfig, ServerOptions};
use crate::engine::resources;
use crate::engine::start::spawn_node;
use crate::engine::thread::NodeThread;
use crate::recorder;

/// A running node. Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub struct Server {
    handle: Handle,
    thread: NodeThread,
}

impl Server {
    /// Opens the data directory, binds the configured addresses and runs the node. Returns once the
    /// node runs, even if there is no leader yet. A node that joins an ensemble first waits,
    /// without a time limit, until it has been added.
    pub fn start_with_options(mut options: ServerOptions) -> Result<Self, StartError> {
        if let Some(tls) = options.tls() {
            tls.open()?.check_zookeeper_port(options.has_plain_zookeeper_port())?;
        }
        options.check_zookeeper_tls()?;
        if !options.join_endpoints().is_empty()
            && let Ok(joining) = JoiningNode::prepare_for(&options)?
        {
            let (config, sockets) = joining.with_options(&options)?.wait()?;
            *options.node_mut() = config;
            return Self::start_bound(options, sockets);
        }
        let sockets = Sockets::bind_for(&options)?;
        Self::start_bound(options, sockets)
    }

    /// Like [`Server::start_with_options`], with only the settings of the node.
    pub fn start(config: ServerConfig) -> Result<Self, StartError> {
        Self::start_with_options(config.into())
    }

    /// Like [`Server::start`], but with sockets that are already bound. See [`Sockets::loopback`].
    pub fn start_with_sockets(config: ServerConfig, sockets: Sockets) -> Result<Self, StartError> {
        Self::start_bound(config.into(), sockets)
    }

    /// Like [`Server::start_with_sockets`], for a node that has data and whose configuration may
    /// contain `Join`. The node stops if these addresses belong to another ensemble.
    pub fn start_member(config: JoinConfig, sockets: Sockets) -> Result<Self, StartError> {
        Self::start_bound(config.into(), sockets)
    }

    /// Like [`Server::start_with_options`], but with sockets that are already bound. It does not
    /// wait to be added, so a joining node must come from [`JoiningNode::wait`], or have data.
    pub fn start_bound(options: ServerOptions, sockets: Sockets) -> Result<Self, StartError> {
        let sockets = sockets.with_options(&options)?;
        let endpoints = options.join_endpoints().to_vec();
        let mut config = JoinConfig { server: options.node().clone(), endpoints };
        config.server.net.clients = client_limits::max_clients(&options);
        if client_limits::has_key_api(&options) {
            resources::fit_clients_to_key_api(&mut config.server);
        }
        let (thread, (handle, history_owner, options), journal) = spawn_node(move || {
            let (node, handle) = start::prepare(config, sockets, &options)?;
            let history_owner = start::check_history_owner(&options, Some(node.incarnation))?;
            Ok((node, (handle, history_owner, options)))
        })?;
        recorder::thread::spawn(&options, history_owner, handle.clone(), journal);
        Ok(Self { handle, thread })
    }

    /// A handle to this node, for other threads.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Asks the node to stop. The node then accepts no more requests, and waits up to a second for
    /// pending ones. Finally, it closes its connections and the data directory. [`Server::wait`]
    /// waits until the node has stopped.
    pub fn stop(&self) {
        self.handle.stop();
    }

    /// Waits until the node has stopped, and returns the reason.
    pub fn wait(mut self) -> ExitReason {
        self.thread.join()
    }
}
