//! The state of the node that the admin port reports on, as last observed.

use crate::handle::Handle;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use zabkeeper_client::parts::Connector;
use zabkeeper_runtime_mio::admin_client::AdminClient;
use zabkeeper_runtime_mio::embedded::ExitReason;
use zabkeeper_runtime_mio::metrics::Timer;
use zabkeeper_runtime_mio::parts::Observation;
use zabkeeper_runtime_mio::tls::NodeTls;

/// Time for which an observation is reused, so that frequent requests do not burden the node.
const OBSERVATION_CACHE_TTL: Duration = Duration::from_millis(250);
const OBSERVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The node that the admin port observes, if it is attached, and the last attempt to observe it.
#[derive(Debug, Default)]
pub(super) struct NodeMonitor {
    attached_node: OnceLock<AttachedNode>,
    last_attempt: Arc<Mutex<Option<ObserveAttempt>>>,
}

#[derive(Debug)]
pub(super) struct AttachedNode {
    pub(super) handle: Handle,
    /// The address at which the node serves clients.
    pub(super) endpoint: String,
    pub(super) attached_at: Instant,
}

impl AttachedNode {
    /// Connects to the client ports of nodes, with this node's certificate if it has one.
    pub(super) fn connector(&self) -> Connector {
        self.handle.tls().map(NodeTls::connector).unwrap_or_default()
    }

    /// A client that finds the leader through this node.
    pub(super) fn admin_client(&self, timeout: Duration) -> AdminClient {
        let endpoint = self.handle.local_request_addr().to_string();
        AdminClient::new(vec![endpoint], timeout).with_connector(self.connector())
    }
}

/// The last attempt to observe the node.
#[derive(Debug)]
struct ObserveAttempt {
    requested_at: Instant,
    attempted_at: Instant,
    /// The time at which the node answered. If it did not answer, the time at which its silence
    /// began.
    last_responsive_at: Instant,
    /// Number of iterations that the node's event loop had completed by the end of the
    /// attempt.
    loop_iterations: u64,
    observation: Option<Arc<Observation>>,
}

impl ObserveAttempt {
    /// A failed attempt is always reused for a while, because another one would delay the probes.
    fn is_outdated(&self, not_before: Option<Instant>) -> bool {
        let is_too_early = not_before.is_some_and(|time| self.requested_at < time);
        self.attempted_at.elapsed() >= OBSERVATION_CACHE_TTL
            || (is_too_early && self.observation.is_some())
    }
}

/// The state of the node.
#[derive(Clone, Debug)]
pub(super) enum NodeState {
    /// The node is starting, or waits to be added to an ensemble.
    Starting,
    Running(Arc<Observation>),
    /// The node has not answered for this duration.
    Unresponsive(Duration),
    /// The node is stopping, and may still write to the disk.
    Stopping,
    Exited(ExitReason),
}

impl NodeMonitor {
    pub(super) fn attach(&self, handle: Handle, endpoint: String) {
        // Ignore further calls, as `AdminPort::attach` documents.
        let _ =
            self.attached_node.set(AttachedNode { handle, endpoint, attached_at: Instant::now() });
    }

    pub(super) fn attached_node(&self) -> Option<&AttachedNode> {
        self.attached_node.get()
    }

    pub(super) fn tls(&self) -> Option<&NodeTls> {
        self.attached_node()?.handle.tls()
    }

    /// The state of the node. Simultaneous calls share one observation.
    pub(super) async fn current_state(&self) -> NodeState {
        self.state_after(None).await
    }

    /// Like [`Self::current_state`], but includes all that the node has done before the call.
    pub(super) async fn uncached_state(&self) -> NodeState {
        self.state_after(Some(Instant::now())).await
    }

    async fn state_after(&self, not_before: Option<Instant>) -> NodeState {
        let Some(running) = self.attached_node() else { return NodeState::Starting };
        if let Some(reason) = running.handle.exit_reason() {
            return NodeState::Exited(reason);
        }
        let mut last = Arc::clone(&self.last_attempt).lock_owned().await;
        if last.as_ref().is_none_or(|last| last.is_outdated(not_before)) {
            let handle = running.handle.clone();
            // The thread continues if the request is dropped, so it must hold the lock itself.
            let refresh = spawn_blocking(move || {
                *last = Some(observe(&handle, last.as_ref()));
                last
            });
            match refresh.await {
                Ok(refreshed) => last = refreshed,
                // The admin port is being closed.
                Err(_) => return NodeState::Stopping,
            }
        }
        match last.as_ref() {
            Some(ObserveAttempt { observation: Some(observation), .. }) => {
                NodeState::Running(Arc::clone(observation))
            }
            Some(_) if running.handle.has_loop_ended() => NodeState::Stopping,
            Some(last) => NodeState::Unresponsive(last.last_responsive_at.elapsed()),
            None => NodeState::Starting,
        }
    }
}

fn observe(handle: &Handle, previous: Option<&ObserveAttempt>) -> ObserveAttempt {
    let requested_at = Instant::now();
    let observation = handle.observe(OBSERVE_TIMEOUT);
    let now = Instant::now();
    // The period without an answer begins with the first unanswered request. If the event loop has
    // completed an iteration since the last attempt, the node is not stuck, so a new period begins.
    let loop_iterations = handle.metrics().histogram(Timer::Turn).count();
    let still_stuck = previous
        .filter(|last| last.observation.is_none() && last.loop_iterations == loop_iterations);
    let stuck_since = still_stuck.map_or(requested_at, |last| last.last_responsive_at);
    let responsive_at = if observation.is_some() { now } else { stuck_since };
    ObserveAttempt {
        requested_at,
        attempted_at: now,
        last_responsive_at: responsive_at,
        loop_iterations,
        observation: observation.map(Arc::new),
    }
}
