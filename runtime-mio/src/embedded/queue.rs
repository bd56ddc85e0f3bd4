//! What the handles of an embedded node share with its frontend.

use super::error::{CallError, Refusal};
use super::pending::{self, Pending, Promise, lock};
use crate::engine::monitoring::observation::Observation;
use std::mem;
use std::sync::Mutex;
use std::sync::mpsc::SyncSender;
use std::time::Instant;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{Replica, Request};
use zabkeeper_core::types::{NodeId, Revision};
use zabkeeper_core::zab::Limits;

/// How far a node has come, and who leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeState {
    /// The last entry that the node has applied. Changes of the members are entries too.
    pub revision: Revision,
    /// A leader that is cut off still reports this for up to `Timeouts.SyncMs`, so two nodes may do
    /// so at a time. Only a command can decide something for the whole ensemble.
    pub is_leader: bool,
    /// `None` while the node knows no leader, or catches up with a new one. Like `is_leader`, it may
    /// be outdated.
    pub leader: Option<NodeId>,
}

/// Receives the answer, with the replica that has given it.
pub(super) type Callback<A> = Box<dyn FnOnce(Outcome<'_, A>) + Send>;
pub(super) type Outcome<'a, A> = Result<(&'a Replica<A>, <A as Application>::Response), CallError>;

pub(super) struct Call<A: Application> {
    pub(super) request: Request<A::Query>,
    pub(super) deadline: Instant,
    pub(super) callback: Callback<A>,
}

impl<A: Application> Call<A> {
    fn command_bytes(&self) -> usize {
        match &self.request {
            Request::Write(command) => command.len(),
            Request::Read { .. } => 0,
        }
    }
}

pub(super) struct CallQueue<A: Application> {
    limits: Limits,
    inner: Mutex<Inner<A>>,
}

struct Inner<A: Application> {
    calls: Vec<Call<A>>,
    command_bytes: usize,
    observers: Vec<SyncSender<Observation>>,
    state: NodeState,
    /// True if the node follows a leader, or leads, and has applied what it knows to be committed.
    is_up_to_date: bool,
    watchers: Vec<Promise<NodeState>>,
    is_closed: bool,
}

impl<A: Application> CallQueue<A> {
    pub(super) fn new(limits: Limits) -> Self {
        let (calls, command_bytes, observers, state, watchers) = Default::default();
        let (is_up_to_date, is_closed) = (false, false);
        let inner =
            Inner { calls, command_bytes, observers, state, is_up_to_date, watchers, is_closed };
        Self { limits, inner: Mutex::new(inner) }
    }

    /// Returns true if the event loop must be woken.
    pub(super) fn push(&self, call: Call<A>) -> bool {
        let bytes = call.command_bytes();
        let mut inner = lock(&self.inner);
        let refusal = if bytes > self.limits.command_bytes {
            Refusal::TooLarge
        } else if inner.is_closed {
            Refusal::Stopped
        } else if inner.calls.len() >= self.limits.pending_requests
            || inner.command_bytes >= self.limits.pending_bytes
        {
            Refusal::Busy
        } else {
            inner.command_bytes += bytes;
            inner.calls.push(call);
            return inner.calls.len() == 1;
        };
        drop(inner);
        (call.callback)(Err(refusal.into()));
        false
    }

    pub(super) fn has_calls(&self) -> bool {
        !lock(&self.inner).calls.is_empty()
    }

    pub(super) fn take_calls(&self) -> Vec<Call<A>> {
        let mut inner = lock(&self.inner);
        inner.command_bytes = 0;
        mem::take(&mut inner.calls)
    }

    pub(super) fn take_expired_calls(&self, now: Instant) -> Vec<Call<A>> {
        let mut inner = lock(&self.inner);
        let expired = Vec::from_iter(inner.calls.extract_if(.., |call| call.deadline <= now));
        inner.command_bytes -= expired.iter().map(Call::command_bytes).sum::<usize>();
        expired
    }

    /// Drops `observer` if the event loop has ended, or has left too many unanswered.
    pub(super) fn add_observer(&self, observer: SyncSender<Observation>) {
        const MAX_OBSERVERS: usize = 64;
        let mut inner = lock(&self.inner);
        if !inner.is_closed && inner.observers.len() < MAX_OBSERVERS {
            inner.observers.push(observer);
        }
    }

    pub(super) fn take_observers(&self) -> Vec<SyncSender<Observation>> {
        mem::take(&mut lock(&self.inner).observers)
    }

    /// The applied revision, unless it may be far behind.
    pub(super) fn recent_revision(&self) -> Option<Revision> {
        let inner = lock(&self.inner);
        (inner.is_up_to_date && !inner.is_closed).then_some(inner.state.revision)
    }

    pub(super) fn watch(&self, last: NodeState) -> Pending<NodeState> {
        let mut inner = lock(&self.inner);
        if inner.is_closed {
            return Pending::ready(Err(Refusal::Stopped.into()));
        } else if inner.state != last {
            return Pending::ready(Ok(inner.state));
        }
        let (promise, pending) = pending::channel();
        pending::add_waiter(&mut inner.watchers, promise);
        pending
    }

    pub(super) fn publish(&self, state: NodeState, is_up_to_date: bool) {
        let mut inner = lock(&self.inner);
        inner.is_up_to_date = is_up_to_date;
        if mem::replace(&mut inner.state, state) != state {
            let watchers = mem::take(&mut inner.watchers);
            // A waker may run its task at once, and that may call the node again.
            drop(inner);
            watchers.into_iter().for_each(|watcher| watcher.complete_with(|| Ok(state)));
        }
    }

    /// Refuses all later calls.
    pub(super) fn close(&self) {
        let mut inner = lock(&self.inner);
        inner.is_closed = true;
        inner.observers.clear();
        let unanswered = mem::take(&mut inner.watchers);
        drop(inner);
        drop(unanswered);
    }
}
