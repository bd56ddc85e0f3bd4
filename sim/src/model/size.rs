//! Approximate sizes of messages and disk operations in bytes: their contents and a fixed overhead.
//! They are used to model transfer times and to check the sizes of queues, so they need not be
//! exact.

use crate::variants::unknown_variant;
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application as _;
use zabkeeper_core::zab::{Entry, ItemChange, Message, SnapshotItem};
use zabkeeper_tree::api::{
    Command, KeyValue, Op, Query, RequestResult, Response, StepResult, total_effect_bytes,
};
use zabkeeper_tree::store::Store;

/// Fixed overhead in bytes of each message, record or datagram.
pub const ITEM_OVERHEAD_BYTES: u64 = 64;

/// Size in bytes of the shortest encoded check or step of a transaction.
const MIN_TXN_ELEMENT_BYTES: usize = 4;

/// Real size of `count` items whose total size in the simulation is `bytes` bytes. Each simulated
/// byte of contents represents `scale` real bytes. The fixed overhead of an item is not scaled.
pub fn unscaled_bytes(bytes: u64, count: u64, scale: u64) -> u64 {
    let overhead = (count * ITEM_OVERHEAD_BYTES).min(bytes);
    overhead + (bytes - overhead) * scale
}

/// Total size of the keys and values in a part of a state.
pub fn items_bytes(items: &[SnapshotItem]) -> u64 {
    items.iter().map(|item| (item.key.len() + item.value.len()) as u64).sum()
}

/// Size of changed elements of the tree. Elements that concern only this server are excluded,
/// because their size does not scale with the size of the tree.
pub fn changes_bytes(changes: &[ItemChange]) -> u64 {
    let value_len = |change: &ItemChange| change.value.as_ref().map_or(0, |value| value.len());
    let state = changes.iter().filter(|change| !Store::is_node_local(&change.key));
    state.map(|change| (change.key.len() + value_len(change)) as u64).sum()
}

/// Size of log entries.
pub fn entries_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.size() as u64).sum()
}

/// Size of a message between nodes.
pub fn message_bytes(message: &Message) -> u64 {
    let contents = match message {
        Message::SnapshotChunk { bytes, .. } => bytes.len() as u64,
        Message::LogEntries { entries } | Message::Propose { entries, .. } => {
            entries_bytes(entries)
        }
        Message::Forward { requests } => {
            requests.iter().map(|request| ITEM_OVERHEAD_BYTES + request.body.len() as u64).sum()
        }
        _ => 0,
    };
    ITEM_OVERHEAD_BYTES + contents
}

/// Size of a client's request to the core.
pub fn request_bytes(request: &Request<Query>) -> u64 {
    match request {
        Request::Write(command) => ITEM_OVERHEAD_BYTES + command.len() as u64,
        Request::Read { .. } => ITEM_OVERHEAD_BYTES,
    }
}

/// Size of a client's operation, before a node accepts it.
pub fn client_op_bytes(op: &Op) -> usize {
    let value = match op {
        Op::Write(command) => command.max_value_bytes(),
        Op::Read { query: Query::Get { path }, .. } => path.as_str().len(),
        Op::Read { .. } | Op::Status | Op::Authenticate(_) => 0,
        _ => unknown_variant(),
    };
    (ITEM_OVERHEAD_BYTES as usize + value).max(MIN_TXN_ELEMENT_BYTES * txn_element_count(op))
}

/// Number of checks and steps in a client's operation.
pub fn txn_element_count(op: &Op) -> usize {
    fn count_elements(command: &Command) -> usize {
        match command {
            Command::Txn(txn) => txn.checks.len() + txn.steps().count(),
            Command::Sequenced(_, command) => count_elements(command),
            _ => 0,
        }
    }
    match op {
        Op::Write(command) => count_elements(command),
        Op::Read { .. } | Op::Status | Op::Authenticate(_) => 0,
        _ => unknown_variant(),
    }
}

/// Size of an answer to a client.
pub fn result_bytes(result: &RequestResult<Response>) -> usize {
    let entry_size = |entry: &KeyValue| {
        ITEM_OVERHEAD_BYTES as usize + entry.value.as_ref().map_or(0, |it| it.len())
    };
    let RequestResult::Done { response, .. } = result else {
        return ITEM_OVERHEAD_BYTES as usize;
    };
    match response {
        Response::KeyValue(Some(entry)) => entry_size(entry),
        Response::List(Some(page)) => {
            ITEM_OVERHEAD_BYTES as usize + page.nodes.iter().map(entry_size).sum::<usize>()
        }
        Response::Txn(txn_result) => {
            let step = |step: &StepResult| match step {
                StepResult::Read(Some(entry)) => entry_size(entry),
                StepResult::CheckPassed
                | StepResult::Read(None)
                | StepResult::Written(_)
                | StepResult::CreatedSequential(..) => ITEM_OVERHEAD_BYTES as usize,
                _ => unknown_variant(),
            };
            ITEM_OVERHEAD_BYTES as usize
                + txn_result.steps.iter().flatten().map(step).sum::<usize>()
        }
        Response::Changes(changes) => {
            let revision_changes = changes
                .changes
                .iter()
                .map(|revision_changes| total_effect_bytes(&revision_changes.effects));
            ITEM_OVERHEAD_BYTES as usize + revision_changes.sum::<usize>()
        }
        _ => ITEM_OVERHEAD_BYTES as usize,
    }
}
