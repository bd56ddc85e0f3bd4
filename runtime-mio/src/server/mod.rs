//! Runs a node within a process. [`Server::start_with_options`] opens the disk and the sockets,
//! and a thread runs the event loop.
//!
//! The exit codes of a node's process are in [`exit_code`](crate::exit_code).

pub(crate) mod access_mode;
pub(crate) mod backup;
pub(crate) mod client;
pub(crate) mod gauges;
pub(crate) mod handle;
pub(crate) mod state_copy;
#[doc(hidden)]
pub mod takeover;

pub use crate::engine::exit_reason::ExitReason;
pub use crate::engine::join::JoiningNode;
pub use crate::engine::monitoring::disk_space::DiskSpace;
pub use crate::engine::monitoring::observation::{LogLine, Observation};
pub(crate) use crate::engine::resources::max_key_connections;
#[doc(hidden)]
pub use crate::engine::resources::{available_memory_bytes, default_tree_bytes, used_memory_bytes};
pub use crate::engine::sockets::Sockets;
pub(crate) use crate::engine::sockets::listen_like_zookeeper;
#[doc(hidden)]
pub use crate::engine::start::check_data_dir;
pub use crate::engine::start_error::StartError;
pub(crate) use client::load_sampler::SampleResult;
pub(crate) use client::sockets::InProcessClient;
pub use handle::{Handle, NotRunningError};
pub use state_copy::{CopyError, StateCopy};

use crate::config::{JoinConfig, ServerConfig, ServerOptions};
use crate::engine::start::PreparedServer;
use crate::engine::{resources, start};
use crate::recorder;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;

#[doc(hidden)]
pub use crate::v0_1::aliases::server::*;

/// Maximum number of queued requests from this process. If the queue is full, callers block.
const INBOX_CAPACITY: usize = 1024;

/// A running node. Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub struct Server {
    handle: Handle,
    thread: Option<JoinHandle<ExitReason>>,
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
        let endpoints = options.join_endpoints().to_vec();
        if !endpoints.is_empty()
            && let Ok(joining) = JoiningNode::prepare(options.node().clone(), endpoints)?
        {
            let (config, sockets) = joining.with_options(&options)?.wait()?;
            *options.node_mut() = config;
            return Self::start_bound(options, sockets);
        }
        let sockets = Sockets::bind(options.node())?;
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
        if options.admin().is_some_and(|admin| admin.has_key_api) {
            resources::fit_clients_to_key_api(&mut config.server);
        }
        let (inbox_sender, inbox) = sync_channel(INBOX_CAPACITY);
        let PreparedServer {
            event_loop,
            waker,
            shared,
            address_change,
            prober,
            incarnation,
            journal,
        } = start::prepare(config, sockets, inbox)?;
        let history_owner = start::check_history_owner(&options, Some(incarnation))?;
        let handle = Handle::new(inbox_sender, waker, Arc::clone(&shared));
        prober.spawn(handle.clone()).map_err(StartError::spawn_failed)?;
        if let Some(address_change) = address_change {
            address_change.spawn_recorder(handle.clone()).map_err(StartError::spawn_failed)?;
        }
        let name = format!("node {}", shared.node);
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || {
                // Catch a panic, so that `Handle::exit_reason` reports that the node has ended.
                let run = AssertUnwindSafe(|| event_loop.run());
                let reason =
                    catch_unwind(run).unwrap_or_else(|panic| ExitReason::from_panic(&*panic));
                *shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some(reason.clone());
                reason
            })
            .map_err(StartError::spawn_failed)?;
        recorder::thread::spawn(&options, history_owner, handle.clone(), journal);
        Ok(Self { handle, thread: Some(thread) })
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
        self.join()
    }

    fn join(&mut self) -> ExitReason {
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(reason)) => reason,
            Some(Err(panic)) => ExitReason::from_panic(&*panic),
            None => ExitReason::Stopped,
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
        self.join();
    }
}
