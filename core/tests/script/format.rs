//! Converts votes, messages and journal records to the notation of the scripts.

use zabkeeper_core::zab::{Entry, EntryBody, Message, PeerState, Record, Vote};

pub(crate) fn format_vote(vote: &Vote) -> String {
    let peer_state = match vote.stance {
        PeerState::Looking => "looking".to_owned(),
        PeerState::Following(epoch) => format!("following{}", epoch_suffix(epoch)),
        PeerState::Leading(epoch) => format!("leading{}", epoch_suffix(epoch)),
    };
    let candidate = &vote.candidate;
    format!(
        "vote {peer_state} {} for {} {} {}",
        vote.round, candidate.node, candidate.epoch, candidate.txid
    )
}

fn epoch_suffix(epoch: Option<zabkeeper_core::types::Epoch>) -> String {
    epoch.map_or_else(|| "(no epoch)".to_owned(), |epoch| format!("({epoch})"))
}

pub(crate) fn format_entries(list: &[Entry]) -> String {
    let format_entry = |entry: &Entry| match &entry.body {
        EntryBody::Command(payload) => {
            format!("{}={}", entry.txid, String::from_utf8_lossy(payload.as_slice()))
        }
        EntryBody::Membership(_) => format!("{}=membership", entry.txid),
        EntryBody::Lives(boot_tokens) => {
            let nodes: Vec<_> = boot_tokens.iter().map(|(node, _)| node.to_string()).collect();
            format!("{}=lives({})", entry.txid, nodes.join(" "))
        }
    };
    format!("[{}]", list.iter().map(format_entry).collect::<Vec<_>>().join(" "))
}

pub(crate) fn format_message(msg: &Message) -> String {
    match msg {
        Message::FollowerInfo(info) => format!("FOLLOWER-INFO accepted={}", info.accepted),
        Message::Rejected(reason) => format!("REJECTED {reason:?}"),
        Message::LeaderInfo { epoch, .. } => format!("LEADER-INFO {epoch}"),
        Message::EpochAck(ack) => format!(
            "EPOCH-ACK {} current={} last={} base={} commit={}{}",
            ack.epoch,
            ack.current,
            ack.last.txid,
            ack.base,
            ack.commit,
            if ack.counted { "" } else { " uncounted" }
        ),
        Message::EpochNack { accepted } => format!("EPOCH-NACK accepted={accepted}"),
        Message::Truncate { to } => format!("TRUNCATE {}", to.txid),
        Message::Snapshot(header) => format!("SNAPSHOT {}", header.at.txid),
        Message::SnapshotResume { at, from } => format!("SNAPSHOT-RESUME {at} from={from}"),
        Message::SnapshotChunk { from, bytes, last } => {
            format!("CHUNK {from}+{} last={last}", bytes.len())
        }
        Message::SnapshotChunkAck { upto, done } => format!("CHUNK-ACK {upto} done={done}"),
        Message::LogEntries { entries: list } => format!("LOG-ENTRIES {}", format_entries(list)),
        Message::LogEntriesAck { upto } => format!("LOG-ENTRIES-ACK {upto}"),
        Message::NewLeader { epoch, end } => format!("NEW-LEADER {epoch} end={}", end.txid),
        Message::NewLeaderAck { epoch, end, full } => {
            let full = if *full { " full" } else { "" };
            format!("NEW-LEADER-ACK {epoch} end={end}{full}")
        }
        Message::UpToDate { epoch, commit, full } => {
            let full = if *full { " full" } else { "" };
            format!("UP-TO-DATE {epoch} commit={commit}{full}")
        }
        Message::Propose { epoch, entries: list } => {
            format!("PROPOSE {epoch} {}", format_entries(list))
        }
        Message::Ack { epoch, upto } => format!("ACK {epoch} {upto}"),
        Message::Commit { epoch, upto } => format!("COMMIT {epoch} {upto}"),
        Message::Ping { epoch, nonce, commit, full } => {
            let full = if *full { " full" } else { "" };
            format!("PING {epoch} #{nonce} commit={commit}{full}")
        }
        Message::Alive { epoch, .. } => format!("ALIVE {epoch}"),
        Message::Pong { epoch, nonce, room: write_budget, full, .. } => {
            let write_budget = write_budget
                .map_or(String::new(), |write_budget| format!(" room for {write_budget}"));
            let full = if *full { " full" } else { "" };
            format!("PONG {epoch} #{nonce}{write_budget}{full}")
        }
        Message::Forward { requests } => {
            let format_request = |request: &zabkeeper_core::zab::ForwardedWrite| {
                String::from_utf8_lossy(request.body.as_slice()).into_owned()
            };
            format!(
                "FORWARD [{}]",
                requests.iter().map(format_request).collect::<Vec<_>>().join(" ")
            )
        }
        Message::ForwardRefused { why: reason, .. } => format!("FORWARD-REFUSED {reason:?}"),
        Message::Report { report } => format!("REPORT {}", String::from_utf8_lossy(report)),
        Message::LeaderTransfer { epoch, successor } => {
            format!("LEADER-TRANSFER {epoch} to {successor}")
        }
        Message::ReadIndex { id: u64::MAX } => "READ-INDEX requests ACKs".to_owned(),
        Message::ReadIndexAck { id: u64::MAX, .. } => "READ-INDEX-ACK grants ACKs".to_owned(),
        Message::ReadIndex { id } if *id == u64::MAX - 1 => "READ-INDEX declines ACKs".to_owned(),
        Message::ReadIndexAck { id, index } if *id == u64::MAX - 1 => {
            format!("READ-INDEX-ACK lowers to {index}")
        }
        Message::ReadIndex { id } => format!("READ-INDEX #{id}"),
        Message::ReadIndexAck { id, index } => format!("READ-INDEX-ACK #{id} {index}"),
    }
}

pub(crate) fn format_record(record: &Record) -> String {
    match record {
        Record::Promise(promise) => format!("promise {} to {}", promise.epoch, promise.leader),
        Record::Append { entries: list, commit } => {
            format!("append {} commit={commit}", format_entries(list))
        }
        Record::Truncate(to) => format!("truncate {}", to.txid),
        Record::Enter(epoch) => format!("enter {epoch}"),
        Record::Install { base, .. } => format!("install {}", base.at.txid),
        Record::Prune(base) => format!("prune {}", base.at.txid),
        Record::Commit(txid) => format!("commit {txid}"),
        Record::Begin(_) => "begin".to_owned(),
    }
}
