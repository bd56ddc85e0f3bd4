//! Deduplication of commands that clients send more than once.
//!
//! At most one copy of a command is in progress at this node. All requests for the command get its
//! result, even if the logged copy came from another node.

use crate::types::RequestId;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

/// Commands in progress, and the requests that wait for each.
#[derive(Clone, Debug)]
pub(super) struct InFlightCommands<Id> {
    /// The requests that wait for each command. Only the first of them was
    /// passed to the consensus node.
    waiters: BTreeMap<Id, Vec<RequestId>>,
    command_ids: BTreeMap<RequestId, Id>,
    /// Ids of answered requests for which the consensus node has not reported a result yet.
    early_answered_requests: BTreeSet<RequestId>,
    /// The ordered reads that wait for each command.
    waiting_reads: BTreeMap<Id, Vec<RequestId>>,
    /// Ordered reads whose commands are no longer in progress.
    released_reads: Vec<RequestId>,
}

impl<Id: Ord + Clone> InFlightCommands<Id> {
    pub(super) const fn new() -> Self {
        Self {
            waiters: BTreeMap::new(),
            command_ids: BTreeMap::new(),
            early_answered_requests: BTreeSet::new(),
            waiting_reads: BTreeMap::new(),
            released_reads: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.command_ids.is_empty() && self.early_answered_requests.is_empty()
    }

    /// True if the command that `command_id` identifies is in progress.
    pub(super) fn contains(&self, command_id: &Id) -> bool {
        self.waiters.contains_key(command_id)
    }

    /// Adds a request for a command. Returns true if the command is already in progress.
    pub(super) fn add_waiter(&mut self, command_id: Id, request_id: RequestId) -> bool {
        let waiters = self.waiters.entry(command_id.clone()).or_default();
        waiters.push(request_id);
        self.command_ids.insert(request_id, command_id);
        waiters.len() > 1
    }

    /// Makes a read wait until a command in progress has a result.
    pub(super) fn add_waiting_read(&mut self, command_id: Id, request_id: RequestId) {
        self.waiting_reads.entry(command_id).or_default().push(request_id);
    }

    /// Takes the reads that no longer wait, oldest first.
    pub(super) fn take_released_reads(&mut self) -> Vec<RequestId> {
        mem::take(&mut self.released_reads)
    }

    fn release_reads(&mut self, command_id: &Id) {
        if let Some(reads) = self.waiting_reads.remove(command_id) {
            self.released_reads.extend(reads);
        }
    }

    fn take_waiters(&mut self, command_id: &Id) -> Vec<RequestId> {
        let waiters = self.waiters.remove(command_id).unwrap_or_default();
        self.release_reads(command_id);
        for request_id in &waiters {
            self.command_ids.remove(request_id);
        }
        waiters
    }

    /// Removes a command that has a result, and returns all request ids to answer. The consensus
    /// node may still be processing a copy of the command.
    pub(super) fn complete(&mut self, command_id: &Id) -> Vec<RequestId> {
        let waiters = self.take_waiters(command_id);
        self.early_answered_requests.extend(waiters.first());
        waiters
    }

    /// Handles the result that the consensus node reports for a request id. Returns all request ids
    /// to answer.
    pub(super) fn on_result(&mut self, request_id: RequestId) -> Vec<RequestId> {
        if self.early_answered_requests.remove(&request_id) {
            return Vec::new();
        }
        match self.command_ids.get(&request_id).cloned() {
            Some(command_id) => self.take_waiters(&command_id),
            None => alloc::vec![request_id],
        }
    }

    /// Cancels a request. Returns true if the consensus node must continue to process it, because
    /// other requests wait for the same command.
    pub(super) fn cancel(&mut self, request_id: RequestId) -> bool {
        self.early_answered_requests.remove(&request_id);
        let Some(command_id) = self.command_ids.get(&request_id).cloned() else { return false };
        let is_first =
            self.waiters.get(&command_id).is_some_and(|it| it.first() == Some(&request_id));
        if is_first && self.waiters.get(&command_id).is_some_and(|it| it.len() > 1) {
            // Keep the cancelled request id, because the consensus node reports the result of the
            // command for this request id. Answering a cancelled request does no harm.
            return true;
        }
        self.command_ids.remove(&request_id);
        if let Some(waiters) = self.waiters.get_mut(&command_id) {
            waiters.retain(|other| *other != request_id);
            if waiters.is_empty() {
                self.waiters.remove(&command_id);
                self.release_reads(&command_id);
            }
        }
        false
    }
}
