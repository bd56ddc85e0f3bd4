//! Reaches the nodes past the proxies: through the supervisor, and through their native ports.

use super::error::ControlError;
use super::fault::FiredFault;
use crate::commands::session::all_sessions;
use crate::local_ensemble::layout::NodeSpec;
use crate::local_ensemble::probe::{ProbeResult, spawn_write_probe};
use hyper::StatusCode;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use zabkeeper_client::{Client, Options};
use zabkeeper_core::types::SessionId;

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// A message to the supervisor, which owns the output and the processes of the nodes.
#[derive(Debug)]
pub(crate) enum ChaosEvent {
    Fired(Box<FiredFault>),
    ListRunning(oneshot::Sender<Vec<NodeSpec>>),
    Pause(oneshot::Sender<()>),
    Resume,
    /// Kills the node with this name, and starts it again.
    Restart(String, oneshot::Sender<()>),
}

pub(super) struct Ensemble {
    options: Options,
    on_event: Box<dyn Fn(ChaosEvent)>,
}

impl Ensemble {
    pub(super) fn new(specs: &[NodeSpec], on_event: impl Fn(ChaosEvent) + 'static) -> Self {
        let endpoints: Vec<_> = specs.iter().map(|spec| spec.endpoint.clone()).collect();
        let options = Options::from_endpoints(endpoints).timeout(LIST_TIMEOUT);
        Self { options, on_event: Box::new(on_event) }
    }

    pub(super) fn send(&self, event: ChaosEvent) {
        (self.on_event)(event);
    }

    /// Sends an event, and waits for the supervisor's reply.
    pub(super) async fn call<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> ChaosEvent,
    ) -> Result<T, ControlError> {
        let (sender, reply) = oneshot::channel();
        self.send(event(sender));
        reply.await.map_err(|_| unavailable("a node has ended; see the output of `dev`"))
    }

    /// Waits until a write has worked through each node that `dev` runs. Returns the name of the
    /// leader, if it is one of them.
    pub(super) async fn wait_until_writable(&self) -> Result<Option<String>, ControlError> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        let nodes = self.call(ChaosEvent::ListRunning).await?;
        let mut leader_addr = String::new();
        for node in &nodes {
            leader_addr = probe(node, deadline).await?;
        }
        Ok(nodes.into_iter().find(|node| node.endpoint == leader_addr).map(|node| node.name))
    }

    /// `None` if the ensemble does not answer.
    pub(super) async fn sessions(&self) -> Option<BTreeSet<SessionId>> {
        let options = self.options.clone();
        let listing = spawn_blocking(|| all_sessions(&mut Client::open(options)?));
        Some(listing.await.ok()?.ok()?.into_keys().collect())
    }
}

/// Repeats a write until it succeeds, and returns the leader's address.
async fn probe(node: &NodeSpec, deadline: Instant) -> Result<String, ControlError> {
    let (sender, mut results) = mpsc::unbounded_channel();
    spawn_write_probe(vec![node.endpoint.clone()], None, move |it| sender.send(it).is_ok())
        .map_err(|failure| unavailable(failure.message))?;
    loop {
        match results.recv().await {
            Some(ProbeResult::Succeeded { leader_addr }) => return Ok(leader_addr),
            Some(ProbeResult::Failed(_)) if Instant::now() < deadline => {}
            _ => {
                let (name, log) = (&node.name, node.log_file.display());
                return Err(unavailable(format!("no write works through {name}; see {log}")));
            }
        }
    }
}

fn unavailable(message: impl Into<String>) -> ControlError {
    ControlError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}
