//! The queues between the event loop and the handshake thread.

use super::outcome::{Outcome, PerPortClass};
use crate::net::PortClass;
use crate::tls::node::NodeTls;
use crate::tls::port::PortTls;
use mio::net::TcpStream;
use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use zabkeeper_core::types::ConnId;

/// No connection is accepted while a class has this number of jobs and outcomes.
pub(super) const MAX_QUEUED_CONNECTIONS: usize = 64;

pub(super) enum Job {
    Accept(PortTls, TcpStream, SocketAddr),
    Dial(NodeTls, ConnId, SocketAddr),
}

#[derive(Default)]
pub(super) struct Queues {
    classes: Mutex<PerPortClass<LaneQueues>>,
    /// Saves the event loop from locking in every iteration.
    outcome_count: AtomicUsize,
    is_stopped: AtomicBool,
}

#[derive(Default)]
struct LaneQueues {
    jobs: Vec<Job>,
    outcomes: VecDeque<Outcome>,
}

impl Queues {
    pub(super) fn has_capacity(&self, class: PortClass) -> bool {
        let mut classes = self.lock();
        let queues = classes.get_mut(class);
        queues.jobs.len() + queues.outcomes.len() < MAX_QUEUED_CONNECTIONS
    }

    pub(super) fn push_job(&self, class: PortClass, job: Job) {
        self.lock().get_mut(class).jobs.push(job);
    }

    pub(super) fn take_jobs(&self, class: PortClass) -> Vec<Job> {
        mem::take(&mut self.lock().get_mut(class).jobs)
    }

    pub(super) fn push_outcome(&self, class: PortClass, outcome: Outcome) {
        let mut classes = self.lock();
        classes.get_mut(class).outcomes.push_back(outcome);
        self.outcome_count.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn take_outcome(&self, class: PortClass) -> Option<Outcome> {
        if !self.has_outcomes() {
            return None;
        }
        let outcome = self.lock().get_mut(class).outcomes.pop_front()?;
        self.outcome_count.fetch_sub(1, Ordering::AcqRel);
        Some(outcome)
    }

    pub(super) fn has_outcomes(&self) -> bool {
        self.outcome_count.load(Ordering::Acquire) > 0
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, PerPortClass<LaneQueues>> {
        self.classes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
