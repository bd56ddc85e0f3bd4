//! Runs a node within a process.

use crate::bound_server::{BoundServer, JoiningServer};
use crate::handle::Handle;
use crate::settings::Settings;
use crate::{recorder, start};
use zabkeeper_runtime_mio::config::{ServerConfig, ServerOptions};
use zabkeeper_runtime_mio::embedded::{ExitReason, StartError};
use zabkeeper_runtime_mio::parts::{NodeThread, Sockets, spawn_node};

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
    pub fn start_with_options(mut settings: Settings) -> Result<Self, StartError> {
        settings.check_fields()?;
        if let Some(tls) = settings.tls() {
            tls.open()?.check_mode(settings.plain_text_conflict())?;
        }
        settings.check_zookeeper_tls()?;
        let bound = match JoiningServer::bind(&settings)? {
            Some(joining) => joining.wait(&mut settings)?,
            None => BoundServer::bind(&settings)?,
        };
        Self::start_from(settings, bound)
    }

    /// Like [`Server::start_with_options`], with only the settings of the node.
    pub fn start(config: ServerConfig) -> Result<Self, StartError> {
        Self::start_with_options(ServerOptions::from(config).into())
    }

    /// Like [`Server::start`], but with sockets that are already bound. See [`Sockets::loopback`].
    pub fn start_with_sockets(config: ServerConfig, sockets: Sockets) -> Result<Self, StartError> {
        Self::start_bound(ServerOptions::from(config).into(), sockets)
    }

    /// Like [`Server::start_with_options`], but with sockets that are already bound. It does not
    /// wait to be added, so a joining node must have data.
    pub fn start_bound(settings: Settings, sockets: Sockets) -> Result<Self, StartError> {
        settings.check_fields()?;
        let bound = BoundServer::with_sockets(&settings, sockets)?;
        Self::start_from(settings, bound)
    }

    /// `bound` must come from the same settings.
    #[doc(hidden)]
    pub fn start_from(settings: Settings, bound: BoundServer) -> Result<Self, StartError> {
        let (thread, (handle, history_owner, settings), journal) = spawn_node(move || {
            let (node, handle) = start::prepare(&settings, bound)?;
            let history_owner = start::check_history_owner(&settings, Some(node.incarnation()))?;
            Ok((node, (handle, history_owner, settings)))
        })?;
        recorder::thread::spawn(&settings, history_owner, handle.clone(), journal);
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
