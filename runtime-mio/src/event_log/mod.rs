//! Turns the core's [`Note`]s, which report transitions and problems, into log lines for operators.
//!
//! The level is `error` if the operator must act, and `warn` if the node has a problem but can
//! continue. It is `info` if the node's role or log has changed, and `debug` otherwise.

use crate::metrics::Counter;
use log::Level;
use std::collections::BTreeMap;
use zabkeeper_core::types::{Instant, Micros};
use zabkeeper_core::zab::{
    AdminRequest, ChangeStep, CloseReason, HaltReason, LeaveReason, MemberKind, Membership,
    NotReadyReason, Note, PeerFault, Rejection, SyncKind, TargetRole,
};

/// The counter, log level and text for a note. The text names nodes by their addresses in
/// `members`.
pub(crate) fn describe_note(note: &Note, members: &Membership) -> (Counter, Level, String) {
    describe_membership_note(note, members)
        .or_else(|| describe_transition(note))
        .or_else(|| describe_problem(note))
        .unwrap_or_else(|| (Counter::NoteOther, Level::Debug, format!("{note:?}")))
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

/// Returns the counter, log level and text for a note about the formation of the ensemble or a
/// committed membership. Returns `None` for other notes.
fn describe_membership_note(note: &Note, members: &Membership) -> Option<(Counter, Level, String)> {
    if let Note::MembershipCommitted(at) = note {
        let ensemble =
            members.cluster().map_or_else(String::new, |id| format!(" of ensemble {id}"));
        let text = format!("the membership of {at}{ensemble} is committed");
        return Some((Counter::NoteMembershipCommitted, Level::Info, text));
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
    Some((Counter::NoteForming, Level::Info, text))
}

/// Returns the counter, log level and text for a note about a change of the node's role or log.
/// Returns `None` for other notes.
fn describe_transition(note: &Note) -> Option<(Counter, Level, String)> {
    let description = match note {
        Note::Looking { round, candidate } => (
            Counter::NoteLooking,
            Level::Info,
            format!(
                "looking for a leader in round {round}; the log of this node ends at {} of {}",
                candidate.txid, candidate.epoch
            ),
        ),
        Note::Elected { leader, round } => {
            (Counter::NoteElected, Level::Info, format!("{leader} is elected in round {round}"))
        }
        Note::Joins { leader, epoch } => {
            (Counter::NoteJoins, Level::Info, format!("joining {leader}, the leader of {epoch}"))
        }
        Note::RoundLeft(round) => (
            Counter::NoteRoundLeft,
            Level::Info,
            format!("the votes of {round} gave no candidate a majority; starting the next round"),
        ),
        Note::Unready(NotReadyReason::Disk(duration)) => (
            Counter::NoteUnready,
            Level::Warn,
            format!("not voting: the disk has not completed a write for {duration}"),
        ),
        Note::Unready(NotReadyReason::NotVoter(version)) => (
            Counter::NoteUnready,
            Level::Warn,
            format!(
                "this node is missing in the newest list of members that it knows ({version}); \
                 asking the others whether it was removed"
            ),
        ),
        Note::EpochProposed(epoch) => {
            (Counter::NoteEpochProposed, Level::Debug, format!("proposing to lead {epoch}"))
        }
        Note::EpochAccepted { epoch, leader, counted } => (
            Counter::NoteEpochAccepted,
            Level::Debug,
            match counted {
                true => format!("promised {epoch} to {leader}"),
                false => {
                    format!("{epoch} was promised to another node: joining {leader} without a vote")
                }
            },
        ),
        Note::SyncPlanned { peer, kind } => (
            Counter::NoteSyncPlanned,
            Level::Info,
            format!("synchronising {peer}: {}", describe_sync_kind(*kind)),
        ),
        Note::Truncated { from, to } => (
            Counter::NoteTruncated,
            Level::Info,
            format!(
                "truncated the log from {from} to {to}: the leader lacks these entries, which were \
                 not committed"
            ),
        ),
        Note::SnapshotResumed { at, bytes } => (
            Counter::NoteSnapshotResumed,
            Level::Info,
            format!("resuming the snapshot at {at}: {bytes} bytes were received before"),
        ),
        Note::Installing { leader, bytes } => (
            Counter::NoteInstalling,
            Level::Info,
            format!("receiving a snapshot from {leader}: {bytes} bytes are stored"),
        ),
        Note::Sealing { at, bytes } => (
            Counter::NoteSealing,
            Level::Info,
            format!("received the snapshot at {at} ({bytes} bytes): flushing it to disk"),
        ),
        Note::Installed(at) => (
            Counter::NoteInstalled,
            Level::Info,
            format!("installed the leader's snapshot at {at}"),
        ),
        Note::Established { epoch, last } => (
            Counter::NoteEstablished,
            Level::Info,
            format!("leading {epoch}; all entries up to {last} are committed"),
        ),
        Note::Serving { epoch, leader } => (
            Counter::NoteServing,
            Level::Info,
            format!("serving clients in {epoch}, following {leader}"),
        ),
        Note::LeadershipTransferred { epoch, to } => (
            Counter::NoteLeadershipTransferred,
            Level::Info,
            format!("the leader of {epoch} transferred its leadership to {to}"),
        ),
        Note::FollowerReady(peer) => {
            (Counter::NoteFollowerReady, Level::Info, format!("{peer} is up to date"))
        }
        Note::Pruned(at) => {
            (Counter::NotePruned, Level::Debug, format!("removed log entries up to {at}"))
        }
        Note::Resubmitted(count) => (
            Counter::NoteResubmitted,
            Level::Debug,
            format!(
                "sent {count} requests to the new leader, because the previous one had not logged them"
            ),
        ),
        _ => return None,
    };
    Some(description)
}

/// Returns the counter, log level and text for a note about a problem. Returns `None` for other
/// notes.
fn describe_problem(note: &Note) -> Option<(Counter, Level, String)> {
    let description = match note {
        Note::FollowerGone(peer) => {
            (Counter::NoteFollowerGone, Level::Warn, format!("lost follower {peer}"))
        }
        Note::TransferFailed { to } => (
            Counter::NoteTransferFailed,
            Level::Warn,
            match to {
                Some(to) => {
                    format!("{to} is not up to date, and cannot take over the leadership")
                }
                None => "no other node is up to date and can take over the leadership".to_owned(),
            },
        ),
        Note::SteppedDown { epoch, why } => (
            Counter::NoteSteppedDown,
            Level::Warn,
            match epoch {
                Some(epoch) => format!("stopped leading {epoch}: {}", describe_leave_reason(*why)),
                None => format!("gave up trying to lead: {}", describe_leave_reason(*why)),
            },
        ),
        Note::LeftLeader { leader, why } => (
            Counter::NoteLeftLeader,
            Level::Warn,
            format!("left the leader {leader}: {}", describe_follower_leave_reason(*why)),
        ),
        Note::PeerFault { conn, fault } => (
            Counter::NotePeerFault,
            Level::Warn,
            format!("the peer on {conn} broke the protocol: {}", describe_peer_fault(fault)),
        ),
        Note::StaleConn(conn) => (
            Counter::NoteStaleConn,
            Level::Debug,
            format!("ignored data from the closed connection {conn}"),
        ),
        Note::ForeignVote(node) => (
            Counter::NoteForeignVote,
            Level::Warn,
            format!(
                "ignored a vote from {node}, because its list of nodes differs; compare the \
                 configuration files"
            ),
        ),
        Note::StrangerVote(node) => (
            Counter::NoteStrangerVote,
            Level::Warn,
            format!("ignored a vote from {node}, which is not a voter of this ensemble"),
        ),
        Note::WrongDisk { node, presents } => (
            Counter::NoteWrongDisk,
            Level::Error,
            format!(
                "refused {node}: its data directory ({presents}) is not the one that the ensemble \
                 knows. It was wiped, replaced or copied"
            ),
        ),
        Note::OldDisk(node) => (
            Counter::NoteOldDisk,
            Level::Error,
            format!(
                "refused {node}: its data directory is an old copy, also runs elsewhere, or has lost \
                 acknowledged data"
            ),
        ),
        Note::LivesProposed(count) => (
            Counter::NoteLivesProposed,
            Level::Debug,
            format!("recording the restarts of {count} nodes"),
        ),
        Note::DuplicateId(node) => (
            Counter::NoteDuplicateId,
            Level::Error,
            format!("two nodes use the id {node}; stop one and correct its configuration"),
        ),
        Note::RejectedBy { peer, why } => (
            Counter::NoteRejectedBy,
            rejection_level(why),
            match peer {
                Some(peer) => format!("{peer} refuses this node: {}", describe_rejection(why)),
                None => format!("a node refuses this one: {}", describe_rejection(why)),
            },
        ),
        _ => return None,
    };
    Some(description)
}

fn describe_sync_kind(kind: SyncKind) -> &'static str {
    match kind {
        SyncKind::Diff => "it lacks only the end of the log",
        SyncKind::Trunc => {
            "it truncates entries that the leader lacks, and gets the end of the log"
        }
        SyncKind::Snap => "it needs a snapshot",
    }
}

/// The reason why a follower left its leader, as text.
fn describe_follower_leave_reason(why: LeaveReason) -> String {
    match why {
        LeaveReason::InitTimeout => {
            "it was unreachable, or silent while this node caught up".to_owned()
        }
        LeaveReason::HigherEpoch(epoch) => format!("this node has already promised {epoch}"),
        why => describe_leave_reason(why),
    }
}

/// The reason why a leader stepped down, or why a follower left its leader, as text.
/// [`describe_follower_leave_reason`] replaces the texts that would be wrong for a follower.
fn describe_leave_reason(why: LeaveReason) -> String {
    match why {
        LeaveReason::InitTimeout => "no quorum joined in time".to_owned(),
        LeaveReason::Silence => "the other side was silent for too long".to_owned(),
        LeaveReason::Disconnected => "the connection ended".to_owned(),
        LeaveReason::Behind(node) => format!("the history of {node} is newer"),
        LeaveReason::HigherEpoch(epoch) => format!("another node has promised {epoch}"),
        LeaveReason::Refused => "it does not accept connections".to_owned(),
        LeaveReason::SlowDisk => "the disk of this node is too slow".to_owned(),
        LeaveReason::CounterFull => "the entry numbers of the epoch are exhausted".to_owned(),
        LeaveReason::Fault => "the protocol was broken".to_owned(),
        LeaveReason::Halting => "this node is halting".to_owned(),
        LeaveReason::Rejected => "it refused this node".to_owned(),
    }
}

fn describe_peer_fault(fault: &PeerFault) -> String {
    match fault {
        PeerFault::Unexpected(what) => format!("an unexpected message: {what}"),
        PeerFault::Epoch { got, expected } => format!("a message for {got} during {expected}"),
        PeerFault::Gap => "its entries do not continue the log".to_owned(),
        PeerFault::Beyond(at) => format!("it refers to {at}, which was never sent"),
        PeerFault::Chunk(at) => format!("a part of a snapshot out of order, at byte {at}"),
        PeerFault::OldSnapshot(at) => format!("a snapshot at {at}, older than the log"),
        PeerFault::SnapshotDigest => {
            "a damaged snapshot, or one that only a newer release can read".to_owned()
        }
        PeerFault::Unsupported(at) => {
            format!("entry {at} is a command that only a newer release knows")
        }
        PeerFault::Version(version) => {
            format!(
                "it continued with version {version} of the protocol, which this node does not support"
            )
        }
        PeerFault::History(at) => format!("its log ends at {at}, and not where it announced"),
        other => format!("{other:?}"),
    }
}

/// The reason why a connection is closed, as text.
pub(crate) fn describe_close_reason(why: &CloseReason) -> String {
    match why {
        CloseReason::RoleChange => "this node changed its role".to_owned(),
        CloseReason::NotLeading => "this node does not lead".to_owned(),
        CloseReason::Replaced => "the peer opened a newer connection".to_owned(),
        CloseReason::Fault(fault) => {
            format!("the peer broke the protocol: {}", describe_peer_fault(fault))
        }
        CloseReason::Rejected => "the peer does not belong here".to_owned(),
        CloseReason::Silent => "the peer was silent for too long".to_owned(),
        CloseReason::TooSlow => "the peer is too slow to be synchronised".to_owned(),
        CloseReason::StaleEpoch => "the peer has promised a higher epoch".to_owned(),
        other => format!("{other:?}"),
    }
}

/// A removal is no error, because an operator has requested it. It remains a warning until a
/// majority has confirmed it.
pub(crate) const fn rejection_level(why: &Rejection) -> Level {
    match why {
        Rejection::NotMember { .. } => Level::Warn,
        _ => Level::Error,
    }
}

pub(crate) const fn halt_level(reason: &HaltReason) -> Level {
    match reason {
        HaltReason::NotMember => Level::Info,
        _ => Level::Error,
    }
}

/// The reason why one node refuses another, as text.
pub(crate) fn describe_rejection(why: &Rejection) -> String {
    match why {
        Rejection::WrongCluster { members } if members.members().is_empty() => {
            "the lists of nodes differ; make the configuration files agree".to_owned()
        }
        Rejection::WrongCluster { members } => format!(
            "its list of nodes differs: {}; make the configuration files agree",
            format_members(members)
        ),
        Rejection::WrongDisk => {
            "this node's data directory is new, or a copy; start the node with Join, and run \
             `zabkeeper member replace`"
                .to_owned()
        }
        Rejection::NotMember { version } => {
            format!("this node was removed, or never added to the members ({version})")
        }
        Rejection::Redirect { members } => {
            format!("it does not lead; the newest members are {}", format_members(members))
        }
        Rejection::NotBefore { epoch, wait } => format!(
            "this node has promised a later epoch than {epoch}; a new election lets it join in {wait}"
        ),
        Rejection::OldDisk => {
            "its data directory is an old copy, also runs elsewhere, or has lost acknowledged data"
                .to_owned()
        }
        Rejection::Version { speaks } => {
            format!("it only supports version {speaks} of the protocol")
        }
    }
}

/// An operator's request as text, for the log.
pub(crate) fn describe_admin_request(request: &AdminRequest) -> String {
    match request {
        AdminRequest::MoveLeader(None) => "transfers the leadership".to_owned(),
        AdminRequest::MoveLeader(Some(to)) => format!("transfers the leadership to {to}"),
        AdminRequest::Change(change) => {
            let steps: Vec<String> = change.steps.iter().map(describe_change_step).collect();
            format!("changes the members (change {}): {}", change.id.get(), steps.join(", "))
        }
        AdminRequest::Cancel(id) => format!("cancels change {}", id.get()),
        AdminRequest::RaiseLevel(level) => format!("raises the feature level to {level}"),
    }
}

fn describe_change_step(step: &ChangeStep) -> String {
    match step {
        ChangeStep::Add { addresses, kind: MemberKind::Voter, .. } => {
            format!("add {} as a voter", addresses.get("request"))
        }
        ChangeStep::Add { addresses, kind: MemberKind::Learner, .. } => {
            format!("add {} as a learner", addresses.get("request"))
        }
        ChangeStep::SetRole { node, role: TargetRole::Voter } => format!("make {node} a voter"),
        ChangeStep::SetRole { node, role: TargetRole::Learner } => format!("make {node} a learner"),
        ChangeStep::SetRole { node, role: TargetRole::Removed } => format!("remove {node}"),
        ChangeStep::SetAddresses { node, .. } => format!("change the addresses of {node}"),
    }
}

/// The ids and addresses of all members, as text.
pub(crate) fn format_members(membership: &Membership) -> String {
    let members = membership.members().iter();
    let texts: Vec<String> = members
        .map(|(id, member)| format!("{id} {} {}", member.election_addr(), member.message_addr()))
        .collect();
    format!("[{}]", texts.join(", "))
}

/// Limits the number of log lines of each kind, so that other machines cannot fill the disk by
/// causing log lines.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimiter {
    windows: BTreeMap<Counter, RateWindow>,
}

#[derive(Clone, Copy, Debug)]
struct RateWindow {
    started_at: Instant,
    logged: u32,
    suppressed: u64,
}

impl LogRateLimiter {
    const MAX_LINES_PER_WINDOW: u32 = 10;
    const WINDOW_LENGTH: Micros = Micros::millis(60_000);

    /// Returns `None` if the current time window already has the maximum number of lines of this
    /// kind. Otherwise, counts the line, and returns how many suppressed lines have not been
    /// reported yet.
    pub(crate) fn try_acquire(&mut self, kind: Counter, now: Instant) -> Option<u64> {
        let new_window = RateWindow { started_at: now, logged: 0, suppressed: 0 };
        let window = self.windows.entry(kind).or_insert(new_window);
        let mut unreported = 0;
        if now.since(window.started_at) > Self::WINDOW_LENGTH {
            unreported = window.suppressed;
            *window = new_window;
        }
        if window.logged < Self::MAX_LINES_PER_WINDOW {
            window.logged += 1;
            return Some(unreported);
        }
        window.suppressed += 1;
        None
    }

    /// Logs a line and returns true. Returns false if there were too many lines of this kind.
    pub(crate) fn log(&mut self, kind: Counter, level: Level, now: Instant, text: &str) -> bool {
        match self.try_acquire(kind, now) {
            None => return false,
            Some(0) => log::log!(level, "{text}"),
            Some(unreported) => log::log!(level, "{text} ({unreported} more like this in between)"),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{ConnId, Epoch, NodeId, Round, Txid};

    #[test]
    fn notes_use_standard_id_notation() {
        let note = Note::Established { epoch: Epoch::new(3), last: Txid::first(Epoch::new(2)) };
        let members = &Membership::initial(BTreeMap::new());
        let (kind, level, text) = describe_note(&note, members);
        assert_eq!((kind, level), (Counter::NoteEstablished, Level::Info));
        assert_eq!(text, "leading e3; all entries up to 2.1 are committed");
        let note = Note::Elected { leader: NodeId::new(2), round: Round::new(5) };
        assert_eq!(describe_note(&note, members).2, "n2 is elected in round r5");
        let note = Note::PeerFault { conn: ConnId::new(7), fault: PeerFault::Gap };
        assert_eq!(describe_note(&note, members).1, Level::Warn);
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
            let text = describe_note(&Note::LeftLeader { leader, why }, members).2;
            assert!(text.starts_with(&format!("left the leader n1: {follower_text}")), "{text}");
            let text = describe_note(&Note::SteppedDown { epoch: None, why }, members).2;
            assert_eq!(text, format!("gave up trying to lead: {leader_text}"));
        }
        let note = Note::LeftLeader { leader, why: LeaveReason::Rejected };
        assert_eq!(describe_note(&note, members).2, "left the leader n1: it refused this node");
    }

    #[test]
    fn repeated_log_lines_of_one_kind_are_limited() {
        let mut limiter = LogRateLimiter::default();
        let at = |s: u64| Instant::from_micros(s * 1_000_000);
        let passed =
            (0..100).filter(|_| limiter.try_acquire(Counter::PeerSilent, at(1)).is_some()).count();
        assert_eq!(passed, 10);
        assert_eq!(limiter.try_acquire(Counter::PeerBroken, at(1)), Some(0));
        assert_eq!(limiter.try_acquire(Counter::PeerSilent, at(62)), Some(90));
        assert_eq!(limiter.try_acquire(Counter::PeerSilent, at(62)), Some(0));
    }
}
