//! Approximate sizes of messages and disk operations in bytes: their contents and a fixed overhead.
//! They are used to model transfer times and to check the sizes of queues, so they need not be
//! exact.

use crate::world::disk::DiskOp;
use crate::world::net::Packet;
use zabkeeper_core::replica::{App as _, Request};
use zabkeeper_core::store::{Answer, Command, Found, Op, Query, Stepped, Tree, bytes_of};
use zabkeeper_core::words::End;
use zabkeeper_core::zab::{Change, Entry, Item, Message, Record};

/// Fixed overhead in bytes of each message, record or datagram.
pub const FIXED: u64 = 64;

/// Size in bytes of the shortest encoded check or step of a transaction.
const SHORTEST_ELEMENT: usize = 4;

/// Real size of `things` items whose total size in the simulation is `bytes` bytes. Each simulated
/// byte of contents represents `scale` real bytes. The fixed overhead of an item is not scaled.
pub fn real(bytes: u64, things: u64, scale: u64) -> u64 {
    let fixed = (things * FIXED).min(bytes);
    fixed + (bytes - fixed) * scale
}

/// Total size of the keys and values in a part of a state.
pub fn items(items: &[Item]) -> u64 {
    items.iter().map(|item| (item.key.len() + item.value.len()) as u64).sum()
}

/// Size of changed elements of the tree. Elements that concern only this server are excluded,
/// because their size does not scale with the size of the tree.
pub fn changes(changes: &[Change]) -> u64 {
    let value = |change: &Change| change.value.as_ref().map_or(0, |value| value.len());
    let state = changes.iter().filter(|change| !Tree::is_own(&change.key));
    state.map(|change| (change.key.len() + value(change)) as u64).sum()
}

/// Size of log entries.
pub fn entries(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.size() as u64).sum()
}

/// Size of a message between nodes.
pub fn message(message: &Message) -> u64 {
    let contents = match message {
        Message::SnapshotChunk { bytes, .. } => bytes.len() as u64,
        Message::LogEntries { entries: list } | Message::Propose { entries: list, .. } => {
            entries(list)
        }
        Message::Forward { requests } => {
            requests.iter().map(|request| FIXED + request.body.len() as u64).sum()
        }
        _ => 0,
    };
    FIXED + contents
}

/// Size of a client's request to the core.
pub fn request(request: &Request<Query>) -> u64 {
    match request {
        Request::Write(command) => FIXED + command.len() as u64,
        Request::Read { .. } => FIXED,
    }
}

/// Size of a client's operation, before a node accepts it.
pub fn asked(op: &Op) -> usize {
    let value = match op {
        Op::Write(command) => command.value_bytes(),
        Op::Read { query: Query::Get { path }, .. } => path.as_str().len(),
        Op::Read { .. } | Op::Status => 0,
    };
    (FIXED as usize + value).max(SHORTEST_ELEMENT * elements(op))
}

/// Number of checks and steps in a client's operation.
pub fn elements(op: &Op) -> usize {
    fn count(command: &Command) -> usize {
        match command {
            Command::Transact(txn) => txn.checks.len() + txn.steps().count(),
            Command::Numbered(_, command) => count(command),
            _ => 0,
        }
    }
    match op {
        Op::Write(command) => count(command),
        Op::Read { .. } | Op::Status => 0,
    }
}

/// Size of an answer to a client.
pub fn ending(end: &End<Answer>) -> usize {
    let value = |found: &Found| FIXED as usize + found.value.as_ref().map_or(0, |it| it.len());
    let End::Done { answer, .. } = end else { return FIXED as usize };
    match answer {
        Answer::Node(Some(found)) => value(found),
        Answer::List(Some(page)) => FIXED as usize + page.nodes.iter().map(value).sum::<usize>(),
        Answer::Transacted(done) => {
            let step = |step: &Stepped| match step {
                Stepped::Got(Some(found)) => value(found),
                Stepped::Held | Stepped::Got(None) | Stepped::Written(_) | Stepped::Named(..) => {
                    FIXED as usize
                }
            };
            FIXED as usize + done.steps.iter().flatten().map(step).sum::<usize>()
        }
        Answer::Changes(changes) => {
            let told = changes.told.iter().map(|told| bytes_of(&told.effects));
            FIXED as usize + told.sum::<usize>()
        }
        _ => FIXED as usize,
    }
}

/// Size of a packet on a connection between nodes. Client traffic does not use up bandwidth, so its
/// size is 0.
pub fn packet(packet: &Packet) -> u64 {
    match packet {
        Packet::Message(_, message) => self::message(message),
        Packet::Open | Packet::Request(_) | Packet::Reply(_) | Packet::Fin => 0,
    }
}

/// Size of an operation that is written to a disk.
pub fn disk_op(op: &DiskOp) -> u64 {
    let contents = match op {
        DiskOp::Record(_, Record::Append { entries: list, .. }) => entries(list),
        DiskOp::Stage(_, list) => items(list),
        DiskOp::Checkpoint(checkpoint) => changes(&checkpoint.changes),
        DiskOp::Seal { bytes, .. } => *bytes,
        DiskOp::Keep(_) => return 0,
        DiskOp::Record(..) | DiskOp::StageOpen(_) | DiskOp::StageDrop(_) => 0,
    };
    FIXED + contents
}
