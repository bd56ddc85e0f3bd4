//! Short descriptions of inputs, messages and journal records for the trace.

#![allow(missing_docs, reason = "each function describes its argument")]

use std::fmt::Debug;
use zabkeeper_core::replica::{Input, Request};
use zabkeeper_core::zab::{Entry, EntryBody, Event, Message, Note, Record, Vote};
use zabkeeper_tree::api::{Command, Query};

/// Returns the variant name of an enum value.
pub fn variant_name(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let end = text.find(|c: char| !c.is_alphanumeric()).unwrap_or(text.len());
    text[..end].to_string()
}

/// Name under which a transition is counted: the name of its enum variant and, for some variants,
/// the kind or reason.
pub fn coverage_label(note: &Note) -> String {
    match note {
        Note::SyncPlanned { kind, .. } => format!("SyncPlanned {kind:?}"),
        Note::SteppedDown { why, .. } => format!("SteppedDown {}", variant_name(why)),
        Note::LeftLeader { why, .. } => format!("LeftLeader {}", variant_name(why)),
        Note::PeerFault { fault, .. } => format!("PeerFault {}", variant_name(fault)),
        note => variant_name(note),
    }
}

pub fn input(input: &Input<Query>) -> String {
    match input {
        Input::Event(Event::Received { conn, msg }) => format!("{conn} {}", message(msg)),
        Input::Event(Event::Notified(received)) => vote(received),
        Input::Event(event) => format!("{event:?}"),
        Input::Requests(requests) => {
            let requests = requests.iter().map(|request| match &request.request {
                Request::Write(bytes) => match Command::decode(bytes) {
                    Ok(command) => format!("{} {command:?}", request.ticket),
                    Err(_) => format!("{} ?", request.ticket),
                },
                Request::Read { query, level } => {
                    format!("{} {query:?} {level:?}", request.ticket)
                }
            });
            format!("requests {}", requests.collect::<Vec<_>>().join(", "))
        }
    }
}

pub fn vote(vote: &Vote) -> String {
    let candidate = &vote.candidate;
    format!(
        "VOTE {} {:?} {} for {} ({} {})",
        vote.from, vote.stance, vote.round, candidate.node, candidate.epoch, candidate.txid
    )
}

pub fn message(message: &Message) -> String {
    match message {
        Message::LogEntries { entries } => format!("LogEntries {}", entry_txids(entries)),
        Message::Propose { epoch, entries } => format!("Propose {epoch} {}", entry_txids(entries)),
        Message::SnapshotChunk { from, bytes, last } => {
            format!("SnapshotChunk from {from}: {} bytes, last {last}", bytes.len())
        }
        Message::Forward { requests } => {
            let seqs: Vec<u64> = requests.iter().map(|request| request.origin.seq).collect();
            format!("Forward {seqs:?}")
        }
        Message::FollowerInfo(info) => format!("FollowerInfo accepted {}", info.accepted),
        Message::LeaderInfo { epoch, .. } => format!("LeaderInfo {epoch}"),
        Message::EpochAck(ack) => {
            let counted = if ack.counted { "" } else { ", not counted" };
            format!("EpochAck {}: up to {} in {}{counted}", ack.epoch, ack.last.txid, ack.current)
        }
        Message::Truncate { to } => format!("Truncate {}", to.txid),
        Message::NewLeader { epoch, end } => format!("NewLeader {epoch} after {}", end.txid),
        Message::Snapshot(head) => format!("Snapshot at {}", head.at.txid),
        message => format!("{message:?}"),
    }
}

pub fn record(record: &Record) -> String {
    match record {
        Record::Append { entries, .. } => format!("Append {}", entry_txids(entries)),
        Record::Install { base, stage, .. } => format!("Install {} (stage {stage})", base.at.txid),
        Record::Prune(base) => format!("Prune {}", base.at.txid),
        Record::Promise(promise) => format!("Promise {} to {}", promise.epoch, promise.leader),
        Record::Truncate(to) => format!("Truncate {}", to.txid),
        record => format!("{record:?}"),
    }
}

fn entry_txids(entries: &[Entry]) -> String {
    let labels = entries.iter().map(|entry| match &entry.body {
        EntryBody::Command(_) => format!("{}", entry.txid),
        EntryBody::Membership(_) => format!("{} (membership)", entry.txid),
        EntryBody::Lives(_) => format!("{} (lives)", entry.txid),
    });
    format!("[{}]", labels.collect::<Vec<_>>().join(" "))
}

/// Formats a time , for example `+0.112034s`.
pub fn format_time(at: u64) -> String {
    format!("+{}.{:06}s", at / 1_000_000, at % 1_000_000)
}
