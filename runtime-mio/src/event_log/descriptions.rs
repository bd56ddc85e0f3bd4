//! Describes the core's reasons, faults and requests in words, for log lines.

use log::Level;
use zabkeeper_core::zab::{
    AdminRequest, ChangeStep, CloseReason, HaltReason, LeaveReason, MemberKind, Membership,
    PeerFault, Rejection, SyncKind, TargetRole,
};

pub(super) fn describe_sync_kind(kind: SyncKind) -> &'static str {
    match kind {
        SyncKind::Diff => "it lacks only the end of the log",
        SyncKind::Trunc => {
            "it truncates entries that the leader lacks, and gets the end of the log"
        }
        SyncKind::Snap => "it needs a snapshot",
    }
}

/// The reason why a follower left its leader, as text.
pub(super) fn describe_follower_leave_reason(reason: LeaveReason) -> String {
    match reason {
        LeaveReason::InitTimeout => {
            "it was unreachable, or silent while this node caught up".to_owned()
        }
        LeaveReason::HigherEpoch(epoch) => format!("this node has already promised {epoch}"),
        LeaveReason::Fault => "this node cannot use what it has sent".to_owned(),
        reason => describe_leave_reason(reason),
    }
}

/// The reason why a leader stepped down, or why a follower left its leader, as text.
/// [`describe_follower_leave_reason`] replaces the texts that would be wrong for a follower.
pub(super) fn describe_leave_reason(reason: LeaveReason) -> String {
    match reason {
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

/// What a peer has done, as the predicate of a sentence. Data of a newer version of the program is
/// no violation of the protocol.
pub(super) fn describe_peer_fault(fault: &PeerFault) -> String {
    match fault {
        PeerFault::SnapshotDigest | PeerFault::Unsupported(_) => {
            format!("sent what this node cannot read: {}", describe_fault_details(fault))
        }
        _ => format!("broke the protocol: {}", describe_fault_details(fault)),
    }
}

fn describe_fault_details(fault: &PeerFault) -> String {
    match fault {
        PeerFault::Unexpected(what) => format!("an unexpected message: {what}"),
        PeerFault::Epoch { got, expected } => format!("a message for {got} during {expected}"),
        PeerFault::Gap => "its entries do not continue the log".to_owned(),
        PeerFault::Beyond(at) => format!("it refers to {at}, which was never sent"),
        PeerFault::Chunk(at) => format!("a part of a snapshot out of order, at byte {at}"),
        PeerFault::OldSnapshot(at) => format!("a snapshot at {at}, older than the log"),
        PeerFault::SnapshotDigest => {
            "a damaged snapshot, or one that only another version of this program can decode"
                .to_owned()
        }
        PeerFault::Unsupported(at) => {
            format!(
                "entry {at} is a command that only a newer version of this program knows; upgrade this node"
            )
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
pub(crate) fn describe_close_reason(reason: &CloseReason) -> String {
    match reason {
        CloseReason::RoleChange => "this node changed its role".to_owned(),
        CloseReason::NotLeading => "this node does not lead".to_owned(),
        CloseReason::Replaced => "the peer opened a newer connection".to_owned(),
        CloseReason::Fault(fault) => format!("the peer {}", describe_peer_fault(fault)),
        CloseReason::Rejected => "the peer does not belong here".to_owned(),
        CloseReason::Silent => "the peer was silent for too long".to_owned(),
        CloseReason::TooSlow => "the peer is too slow to be synchronised".to_owned(),
        CloseReason::SnapshotFailed => "the peer needs a newer snapshot".to_owned(),
        CloseReason::StaleEpoch => "the peer has promised a higher epoch".to_owned(),
        other => format!("{other:?}"),
    }
}

/// A removal is no error, because an operator has requested it. It remains a warning until a
/// majority has confirmed it.
pub(crate) const fn rejection_level(reason: &Rejection) -> Level {
    match reason {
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

/// Such an ensemble has no lists of nodes to compare, and its planner says what to do.
pub(crate) fn follows_zoo_cfg(members: &Membership) -> bool {
    members.members().values().any(|member| member.server_name().is_some())
}

/// The reason why one node refuses another that knows these `members`, as text.
pub(crate) fn describe_rejection(reason: &Rejection, members: &Membership) -> String {
    match reason {
        Rejection::WrongCluster { .. } if follows_zoo_cfg(members) => {
            "it belongs to another ensemble".to_owned()
        }
        Rejection::WrongDisk if follows_zoo_cfg(members) => {
            "it knows this node by another data directory".to_owned()
        }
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
        .map(|(id, member)| {
            let name = member.server_name().map_or(String::new(), |name| format!(" ({name})"));
            format!("{id}{name} {} {}", member.election_addr(), member.message_addr())
        })
        .collect();
    format!("[{}]", texts.join(", "))
}
