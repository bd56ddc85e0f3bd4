//! Turns the core's [`Note`]s, which report transitions and problems, into log lines for operators.
//!
//! The level is `error` if the operator must act, and `warn` if the node has a problem but can
//! continue. It is `info` if the node's role or log has changed, and `debug` otherwise.

use super::descriptions::{
    describe_follower_leave_reason, describe_leave_reason, describe_peer_fault, describe_rejection,
    describe_sync_kind, follows_zoo_cfg, rejection_level,
};
use crate::metrics::Counter;
use log::Level;
use zabkeeper_core::zab::{LeaveReason, Membership, NotReadyReason, Note};

/// The log line for a note, and the counter for notes of its kind.
pub(crate) struct NoteLine {
    pub(crate) counter: Counter,
    pub(crate) level: Level,
    pub(crate) text: String,
}

impl NoteLine {
    const fn new(counter: Counter, level: Level, text: String) -> Self {
        Self { counter, level, text }
    }

    const fn error(counter: Counter, text: String) -> Self {
        Self::new(counter, Level::Error, text)
    }

    const fn warn(counter: Counter, text: String) -> Self {
        Self::new(counter, Level::Warn, text)
    }

    const fn info(counter: Counter, text: String) -> Self {
        Self::new(counter, Level::Info, text)
    }

    const fn debug(counter: Counter, text: String) -> Self {
        Self::new(counter, Level::Debug, text)
    }
}

/// The line for a note. The text names nodes by their addresses in
/// `members`.
pub(crate) fn describe_note(note: &Note, members: &Membership) -> NoteLine {
    describe_membership_note(note, members)
        .or_else(|| describe_transition(note))
        .or_else(|| describe_sync_progress(note))
        .or_else(|| describe_identity_check(note, members))
        .or_else(|| describe_problem(note))
        .unwrap_or_else(|| NoteLine::debug(Counter::NoteOther, format!("{note:?}")))
}

/// If the node left its leader or stepped down as leader, returns the counter for the reason.
/// Returns `None` for other notes.
pub(crate) const fn leader_loss_counter(note: &Note) -> Option<Counter> {
    let (Note::SteppedDown { why, .. } | Note::LeftLeader { why, .. }) = note else {
        return None;
    };
    Some(match why {
        LeaveReason::InitTimeout => Counter::LossNoQuorum,
        LeaveReason::Silence => Counter::LossSilence,
        LeaveReason::Disconnected => Counter::LossDisconnected,
        LeaveReason::Behind(_) => Counter::LossBehind,
        LeaveReason::HigherEpoch(_) => Counter::LossHigherEpoch,
        LeaveReason::Refused => Counter::LossRefused,
        LeaveReason::SlowDisk => Counter::LossSlowDisk,
        LeaveReason::CounterFull => Counter::LossCounterFull,
        LeaveReason::Fault => Counter::LossFault,
        LeaveReason::Rejected => Counter::LossRejected,
        LeaveReason::Halting => Counter::LossHalting,
    })
}

/// The line for a note about the formation of the ensemble or a
/// committed membership. Returns `None` for other notes.
fn describe_membership_note(note: &Note, members: &Membership) -> Option<NoteLine> {
    if let Note::MembershipCommitted(at) = note {
        let ensemble =
            members.cluster().map_or_else(String::new, |id| format!(" of ensemble {id}"));
        let text = format!("the membership of {at}{ensemble} is committed");
        return Some(NoteLine::info(Counter::NoteMembershipCommitted, text));
    }
    let Note::Forming { missing, of } = note else {
        return None;
    };
    let text = match missing.as_slice() {
        [] => "the ensemble has not formed yet: all its nodes are running now".to_owned(),
        missing => format!(
            "the ensemble has not formed yet: waiting for {}; all {of} nodes must be running \
             for the first start",
            members.format_nodes(missing)
        ),
    };
    Some(NoteLine::info(Counter::NoteForming, text))
}

/// The line for a note about a change of the node's role or log.
/// Returns `None` for other notes.
fn describe_transition(note: &Note) -> Option<NoteLine> {
    let line = match note {
        Note::Looking { round, candidate } => NoteLine::info(
            Counter::NoteLooking,
            format!(
                "looking for a leader in round {round}; the log of this node ends at {} of {}",
                candidate.txid, candidate.epoch
            ),
        ),
        Note::Elected { leader, round } => {
            NoteLine::info(Counter::NoteElected, format!("{leader} is elected in round {round}"))
        }
        Note::Joins { leader, epoch } => {
            NoteLine::info(Counter::NoteJoins, format!("joining {leader}, the leader of {epoch}"))
        }
        Note::RoundLeft(round) => NoteLine::info(
            Counter::NoteRoundLeft,
            format!("the votes of {round} gave no candidate a majority; starting the next round"),
        ),
        Note::Unready(NotReadyReason::Disk(duration)) => NoteLine::warn(
            Counter::NoteUnready,
            format!("not voting: the disk has not completed a write for {duration}"),
        ),
        Note::Unready(NotReadyReason::NotVoter(version)) => NoteLine::warn(
            Counter::NoteUnready,
            format!(
                "this node is missing in the newest list of members that it knows ({version}); \
                 asking the others whether it was removed"
            ),
        ),
        Note::EpochProposed(epoch) => {
            NoteLine::debug(Counter::NoteEpochProposed, format!("proposing to lead {epoch}"))
        }
        Note::EpochAccepted { epoch, leader, counted } => NoteLine::debug(
            Counter::NoteEpochAccepted,
            if *counted {
                format!("promised {epoch} to {leader}")
            } else {
                format!("{epoch} was promised to another node: joining {leader} without a vote")
            },
        ),
        Note::Established { epoch, last } => NoteLine::info(
            Counter::NoteEstablished,
            format!("leading {epoch}; all entries up to {last} are committed"),
        ),
        Note::Serving { epoch, leader } => NoteLine::info(
            Counter::NoteServing,
            format!("serving clients in {epoch}, following {leader}"),
        ),
        Note::LeadershipTransferred { epoch, to } => NoteLine::info(
            Counter::NoteLeadershipTransferred,
            format!("the leader of {epoch} transferred its leadership to {to}"),
        ),
        Note::FollowerReady(peer) => {
            NoteLine::info(Counter::NoteFollowerReady, format!("{peer} is up to date"))
        }
        Note::Pruned(at) => {
            NoteLine::debug(Counter::NotePruned, format!("removed log entries up to {at}"))
        }
        Note::Resubmitted(count) => NoteLine::debug(
            Counter::NoteResubmitted,
            format!(
                "sent {count} requests to the new leader, because the previous one had not logged them"
            ),
        ),
        _ => return None,
    };
    Some(line)
}

/// The line for a note about a problem. Returns `None` for other
/// notes.
fn describe_problem(note: &Note) -> Option<NoteLine> {
    let line = match note {
        Note::FollowerGone(peer) => {
            NoteLine::warn(Counter::NoteFollowerGone, format!("lost follower {peer}"))
        }
        Note::ForwardTooLarge { bytes, limit_bytes } => NoteLine::warn(
            Counter::NoteOther,
            format!(
                "refused a follower's write of {bytes} bytes, because this leader allows only \
                 {limit_bytes}; give all nodes the same Limits.ValueBytes"
            ),
        ),
        Note::SlowLeaderDisk { unflushed } => NoteLine::warn(
            Counter::NoteOther,
            format!(
                "handing over the leadership: a write has waited {} ms for this node's disk, while \
                 the other nodes keep up; check this disk",
                unflushed.get() / 1000
            ),
        ),
        Note::TransferFailed { to } => NoteLine::warn(
            Counter::NoteTransferFailed,
            match to {
                Some(to) => {
                    format!("{to} is not up to date, and cannot take over the leadership")
                }
                None => "no other node is up to date and can take over the leadership".to_owned(),
            },
        ),
        Note::SteppedDown { epoch, why } => NoteLine::warn(
            Counter::NoteSteppedDown,
            match epoch {
                Some(epoch) => format!("stopped leading {epoch}: {}", describe_leave_reason(*why)),
                None => format!("gave up trying to lead: {}", describe_leave_reason(*why)),
            },
        ),
        Note::LeftLeader { leader, why } => NoteLine::warn(
            Counter::NoteLeftLeader,
            format!("left the leader {leader}: {}", describe_follower_leave_reason(*why)),
        ),
        Note::PeerFault { conn, fault } => NoteLine::warn(
            Counter::NotePeerFault,
            format!("the peer on {conn} {}", describe_peer_fault(fault)),
        ),
        Note::StaleConn(conn) => NoteLine::debug(
            Counter::NoteStaleConn,
            format!("ignored data from the closed connection {conn}"),
        ),
        _ => return None,
    };
    Some(line)
}

/// The line for a note about synchronising a follower with its leader.
fn describe_sync_progress(note: &Note) -> Option<NoteLine> {
    let line = match note {
        Note::SyncPlanned { peer, kind } => NoteLine::info(
            Counter::NoteSyncPlanned,
            format!("synchronising {peer}: {}", describe_sync_kind(*kind)),
        ),
        Note::Truncated { from, to } => NoteLine::info(
            Counter::NoteTruncated,
            format!(
                "truncated the log from {from} to {to}: the leader lacks these entries, which were \
                 not committed"
            ),
        ),
        Note::SnapshotResumed { at, bytes } => NoteLine::info(
            Counter::NoteSnapshotResumed,
            format!("resuming the snapshot at {at}: {bytes} bytes were received before"),
        ),
        Note::Installing { leader, bytes } => NoteLine::info(
            Counter::NoteInstalling,
            format!("receiving a snapshot from {leader}: {bytes} bytes are stored"),
        ),
        Note::Sealing { at, bytes } => NoteLine::info(
            Counter::NoteSealing,
            format!("received the snapshot at {at} ({bytes} bytes): flushing it to disk"),
        ),
        Note::Installed(at) => NoteLine::info(
            Counter::NoteInstalled,
            format!("installed the leader's snapshot at {at}"),
        ),
        _ => return None,
    };
    Some(line)
}

/// The line for a note about the identity of a node.
fn describe_identity_check(note: &Note, members: &Membership) -> Option<NoteLine> {
    let line = match note {
        Note::ForeignVote(node) if follows_zoo_cfg(members) => NoteLine::warn(
            Counter::NoteForeignVote,
            format!("ignored a vote from {node} of another ensemble"),
        ),
        Note::ForeignVote(node) => NoteLine::warn(
            Counter::NoteForeignVote,
            format!(
                "ignored a vote from {node}, because its list of nodes differs; compare the \
                 configuration files, and check that it runs the same application"
            ),
        ),
        Note::StrangerVote(node) => NoteLine::warn(
            Counter::NoteStrangerVote,
            format!("ignored a vote from {node}, which is not a voter of this ensemble"),
        ),
        Note::WrongDisk { node, presents } => NoteLine::error(
            Counter::NoteWrongDisk,
            format!(
                "refused {node}: its data directory ({presents}) is not the one that the ensemble \
                 knows. It was wiped, replaced or copied"
            ),
        ),
        Note::OldDisk(node) => NoteLine::error(
            Counter::NoteOldDisk,
            format!(
                "refused {node}: its data directory is an old copy, also runs elsewhere, or has lost \
                 acknowledged data"
            ),
        ),
        Note::LivesProposed(count) => NoteLine::debug(
            Counter::NoteLivesProposed,
            format!("recording the restarts of {count} nodes"),
        ),
        Note::DuplicateId(node) => NoteLine::error(
            Counter::NoteDuplicateId,
            format!("two nodes use the id {node}; stop one and correct its configuration"),
        ),
        Note::RejectedBy { peer, why } => NoteLine::new(
            Counter::NoteRejectedBy,
            rejection_level(why),
            match peer {
                Some(peer) => {
                    format!("{peer} refuses this node: {}", describe_rejection(why, members))
                }
                None => format!("a node refuses this one: {}", describe_rejection(why, members)),
            },
        ),
        _ => return None,
    };
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use zabkeeper_core::types::{ConnId, Epoch, NodeId, Round, Txid};
    use zabkeeper_core::zab::PeerFault;

    #[test]
    fn notes_use_standard_id_notation() {
        let note = Note::Established { epoch: Epoch::new(3), last: Txid::first(Epoch::new(2)) };
        let members = &Membership::initial(BTreeMap::new());
        let NoteLine { counter, level, text } = describe_note(&note, members);
        assert_eq!((counter, level), (Counter::NoteEstablished, Level::Info));
        assert_eq!(text, "leading e3; all entries up to 2.1 are committed");
        let note = Note::Elected { leader: NodeId::new(2), round: Round::new(5) };
        assert_eq!(describe_note(&note, members).text, "n2 is elected in round r5");
        let note = Note::PeerFault { conn: ConnId::new(7), fault: PeerFault::Gap };
        assert_eq!(describe_note(&note, members).level, Level::Warn);
    }

    #[test]
    fn leave_reason_text_differs_for_leader_and_follower() {
        let members = &Membership::initial(BTreeMap::new());
        let leader = NodeId::new(1);
        for (why, follower_text, leader_text) in [
            (LeaveReason::InitTimeout, "it was unreachable", "no quorum joined in time"),
            (
                LeaveReason::HigherEpoch(Epoch::new(5)),
                "this node has already promised e5",
                "another node has promised e5",
            ),
        ] {
            let text = describe_note(&Note::LeftLeader { leader, why }, members).text;
            assert!(text.starts_with(&format!("left the leader n1: {follower_text}")), "{text}");
            let text = describe_note(&Note::SteppedDown { epoch: None, why }, members).text;
            assert_eq!(text, format!("gave up trying to lead: {leader_text}"));
        }
        let note = Note::LeftLeader { leader, why: LeaveReason::Rejected };
        assert_eq!(describe_note(&note, members).text, "left the leader n1: it refused this node");
    }
}
