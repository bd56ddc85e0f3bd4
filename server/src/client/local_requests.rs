//! Callers within this process that wait for a result.

use rustc_hash::FxHashMap;
use std::sync::mpsc::SyncSender;
use zabkeeper_tree::api::{RequestResult, Response};

/// Waiting callers, by the id of their request.
#[derive(Default)]
pub(super) struct LocalRequests {
    reply_senders: FxHashMap<u64, SyncSender<RequestResult<Response>>>,
    last_id: u64,
}

impl LocalRequests {
    /// Adds a caller, and returns the id of its request.
    pub(super) fn add(&mut self, reply_sender: SyncSender<RequestResult<Response>>) -> u64 {
        self.last_id += 1;
        self.reply_senders.insert(self.last_id, reply_sender);
        self.last_id
    }

    /// Passes the result to the caller, unless the caller has stopped waiting.
    pub(super) fn complete(&mut self, id: u64, result: RequestResult<Response>) {
        if let Some(reply_sender) = self.reply_senders.remove(&id) {
            let _ = reply_sender.try_send(result);
        }
    }
}
