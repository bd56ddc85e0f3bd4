//! The handle of an embedded node, for any application.

use super::error::CallError;
use super::exit::ExitSignal;
use super::members::MemberCall;
use super::pending::{self, Pending, assert_may_block};
use super::queue::{Call, CallQueue, NodeState, Outcome};
use crate::admin_client::AdminError;
use crate::engine::exit_reason::ExitReason;
use crate::engine::handle::{EngineHandle, NotRunningError};
use crate::engine::monitoring::prometheus::render_metrics;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{Replica, Request};
use zabkeeper_core::types::{NodeId, Payload, ReadLevel};
use zabkeeper_core::zab::Status;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MAX_TIMEOUT: Duration = Duration::from_hours(24);
const OBSERVATION_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends calls to an [`ApplicationNode`](super::ApplicationNode), from any thread. The methods work
/// like those of [`NodeHandle`](super::NodeHandle).
pub struct ApplicationHandle<A: Application> {
    pub(super) engine: EngineHandle,
    pub(super) queue: Arc<CallQueue<A>>,
    pub(super) exit: Arc<ExitSignal>,
    timeout: Duration,
}

impl<A: Application + 'static> ApplicationHandle<A> {
    pub(super) fn new(engine: EngineHandle, queue: Arc<CallQueue<A>>) -> Self {
        Self { engine, queue, exit: Arc::default(), timeout: DEFAULT_TIMEOUT }
    }

    /// Replicates a command, and returns the response of [`Application::apply`].
    pub fn propose(&self, command: impl Into<Payload>) -> Pending<A::Response>
    where
        A::Response: Send,
    {
        self.call(Request::Write(command.into()), |_, response| Ok(response))
    }

    /// Returns the response of [`Application::query`].
    pub fn read(&self, query: A::Query, level: ReadLevel) -> Pending<A::Response>
    where
        A::Response: Send,
    {
        self.call(Request::Read { query, level }, |_, response| Ok(response))
    }

    /// `finish` runs on the event loop, if the request has succeeded.
    pub(super) fn call<T: Send + 'static>(
        &self,
        request: Request<A::Query>,
        finish: impl FnOnce(&Replica<A>, A::Response) -> Result<T, CallError> + Send + 'static,
    ) -> Pending<T> {
        let (promise, pending) = pending::channel();
        let callback = Box::new(|outcome: Outcome<'_, A>| {
            promise.complete_with(|| outcome.and_then(|(replica, answer)| finish(replica, answer)));
        });
        if self.queue.push(Call { request, deadline: Instant::now() + self.timeout, callback }) {
            self.engine.wake();
        }
        pending
    }

    /// A handle whose calls wait this long, but at most a day.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(MAX_TIMEOUT), ..self.clone() }
    }

    /// Returns the node's state as soon as it differs from `last`.
    pub fn changed(&self, last: NodeState) -> Pending<NodeState> {
        self.queue.watch(last)
    }

    /// The role, log positions and members of the node.
    pub fn status(&self) -> Result<Status, NotRunningError> {
        assert_may_block();
        self.engine.status()
    }

    /// The node's metrics, in the text format of Prometheus.
    pub fn metrics_text(&self) -> String {
        let (observer, observation) = sync_channel(1);
        self.queue.add_observer(observer);
        self.engine.wake();
        let mut observation = observation.recv_timeout(OBSERVATION_TIMEOUT).ok();
        observation.iter_mut().for_each(|it| it.disk = self.engine.disk_space());
        render_metrics(observation.as_ref(), &self.engine.shared.metrics)
    }

    /// The id of this node among the members.
    pub fn id(&self) -> NodeId {
        self.engine.shared.node
    }

    /// Makes the node with this `RequestAddr` a voter, and returns its id.
    pub fn add_member(&self, request_addr: &str) -> Pending<NodeId, AdminError> {
        let request_addr = request_addr.to_owned();
        MemberCall::spawn(&self.engine, self.timeout, move |call| call.add_member(&request_addr))
    }

    /// Removes a member, which then stops.
    pub fn remove_member(&self, node: NodeId) -> Pending<(), AdminError> {
        MemberCall::spawn(&self.engine, self.timeout, move |call| call.remove_member(node))
    }

    /// Makes this voter the leader.
    pub fn move_leader(&self, to: NodeId) -> Pending<(), AdminError> {
        MemberCall::spawn(&self.engine, self.timeout, move |call| call.move_leader(to))
    }

    /// Returns the reason once the node has ended.
    pub fn stopped(&self) -> impl Future<Output = ExitReason> + Send + use<A> {
        self.exit.wait()
    }

    /// Asks the node to stop.
    pub fn stop(&self) {
        self.engine.stop();
    }
}

impl<A: Application> Clone for ApplicationHandle<A> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            queue: Arc::clone(&self.queue),
            exit: Arc::clone(&self.exit),
            timeout: self.timeout,
        }
    }
}

impl<A: Application> fmt::Debug for ApplicationHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.engine.shared.node;
        f.debug_struct("ApplicationHandle").field("node", &node).finish_non_exhaustive()
    }
}
