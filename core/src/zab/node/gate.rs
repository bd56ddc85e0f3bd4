//! Access control between nodes. Accepts votes and connections only from members of this ensemble,
//! and only if their disks are the ones that the ensemble has on record.

use crate::words::{ClusterId, ConnId, Incarnation, ListDigest, NodeId, Version};
use crate::zab::cx::Cx;
use crate::zab::error::{CloseReason, PeerFault};
use crate::zab::event::Action;
use crate::zab::fresh::Worth;
use crate::zab::membership::change::CHANGES_SINCE;
use crate::zab::membership::list::Membership;
use crate::zab::message::{FollowerInfo, Message, Rejection, Vote};
use crate::zab::note::Note;
use crate::zab::state::Newcomer;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The result of checking a vote from another member of this ensemble.
pub(super) struct Vouched {
    /// True if the vote does not count, because the vote or the voter's disk is out of date.
    pub(super) old: bool,
    pub(super) worth: Worth,
}

/// Checks the sender of a vote. Returns `None` unless the sender is another member of this
/// ensemble, with the disk that the ensemble has on record.
///
/// Learners pass this check because they need to find the leader, too. Their votes are never
/// counted.
pub(super) fn vouch(cx: &mut Cx<'_>, vote: &Vote) -> Option<Vouched> {
    let (to, from) = (vote.from, vote.from);
    if !is_of_this_ensemble(cx, vote.cluster, vote.list) {
        cx.note(Note::ForeignVote(from));
        if cx.s.ensemble.member(from).is_some() && from != cx.s.node() {
            let members = cx.s.log.base().membership.clone().without_lives();
            let why = Rejection::WrongCluster { members };
            cx.out.push(Action::NotifyRejected { to, why });
        }
        return None;
    }
    if from == cx.s.node() {
        // If this node has taken over the address of another member, it receives the votes that it
        // sends to that member. Such a vote does not mean that another node uses the same id.
        let is_own = vote.lives.present().is_some_and(|life| cx.s.lives.present() == Some(life));
        if !is_own {
            cx.note(Note::DuplicateId(from));
        }
        return None;
    }
    // The sender must be a member, but its candidate need not be one. A member that missed the
    // removal of its candidate still has to learn who leads.
    if cx.s.ensemble.member(from).is_none() {
        cx.note(Note::StrangerVote(from));
        if let Some(version) = cx.s.settled_version() {
            cx.out.push(Action::NotifyRejected { to, why: Rejection::NotMember { version } });
        }
        return None;
    }
    if is_other_disk(cx, from, vote.cluster, vote.incarnation)
        && !may_have_reused_id(cx, from, vote.cluster)
    {
        cx.note(Note::WrongDisk { node: from, presents: vote.incarnation });
        cx.out.push(Action::NotifyRejected { to, why: Rejection::WrongDisk });
        return None;
    }
    // An outdated vote does not count: it comes from an old copy of a disk, or was only delayed.
    // These two cases look the same, so do not reject the sender: its disk may be valid.
    let old = !vote.lives.drawn.is_empty() && !cx.is_newest(from, &vote.lives);
    let rest = cx.s.cfg.timeouts.resend_max;
    planted!(EnsemblesMix: old = old && !formed_apart(cx, vote.cluster));
    let worth = match old {
        true => Worth::Nothing,
        false => cx.s.fresh.hear(from, vote.stamp, cx.now.at, rest),
    };
    Some(Vouched { old, worth })
}

/// True if a member votes for a candidate that is unknown to this node, because this node has
/// missed a membership change.
pub(super) fn names_newer_members(cx: &Cx<'_>, vote: &Vote) -> bool {
    let ensemble = &cx.s.ensemble;
    vote.membership > ensemble.latest().version()
        && vote.cluster == cx.s.cluster()
        && ensemble.member(vote.from).is_some()
        && ensemble.member(vote.candidate.node).is_none()
}

/// Refuses a connection, because this node does not lead. If the other node has missed a membership
/// change, sends it the newest membership.
pub(super) fn redirect(cx: &mut Cx<'_>, conn: ConnId, newcomer: &Newcomer) {
    send_newer_members(cx, conn, &newcomer.info);
    cx.close(conn, CloseReason::NotLeading);
}

/// Sends the newest membership to a node that has missed a change and can decode the message.
fn send_newer_members(cx: &mut Cx<'_>, conn: ConnId, info: &FollowerInfo) {
    let latest = cx.s.ensemble.latest().clone();
    let version = cx.s.cfg.versions.common(info.versions);
    if version >= Some(CHANGES_SINCE) && info.membership < latest.version() {
        let members = latest.without_lives();
        cx.send(conn, Message::Rejected(Rejection::Redirect { members }));
    }
}

/// Accepts a connection if the node at the other end belongs to the ensemble. Otherwise closes the
/// connection.
pub(super) fn let_in(cx: &mut Cx<'_>, conn: ConnId, info: FollowerInfo) -> Option<Newcomer> {
    if cx.is_too_far(info.accepted) {
        expel(cx, conn, PeerFault::EpochTooFar(info.accepted));
        return None;
    }
    if cx.s.ensemble.member(info.node).is_none() && cx.s.settled_version().is_none() {
        // An incomplete membership change may have removed the peer. The peer must keep running
        // until the change is complete, so do not reject it yet.
        cx.close(conn, CloseReason::NotLeading);
        return None;
    }
    if is_other_disk(cx, info.node, info.cluster, info.incarnation)
        && may_have_reused_id(cx, info.node, info.cluster)
    {
        // Either this node's log is outdated or the peer's disk is wrong. In both cases the peer
        // must not follow this node, but a rejection could help to halt a valid member.
        cx.close(conn, CloseReason::NotLeading);
        return None;
    }
    match recognise(cx, &info) {
        Ok(version) => Some(Newcomer { info, version }),
        Err(why) => {
            let is_removed = matches!(why, Rejection::NotMember { .. });
            cx.send(conn, Message::Rejected(why));
            if is_removed {
                // The node must ask the present voters before it halts.
                send_newer_members(cx, conn, &info);
            }
            cx.close(conn, CloseReason::Rejected);
            None
        }
    }
}

/// Checks that a node belongs to the ensemble, and returns the protocol version for its connection.
fn recognise(cx: &mut Cx<'_>, info: &FollowerInfo) -> Result<Version, Rejection> {
    if !is_of_this_ensemble(cx, info.cluster, info.list) {
        // The peer may not belong to this ensemble, so do not disclose the list of members.
        let members = Arc::new(Membership::initial(BTreeMap::new()));
        return Err(Rejection::WrongCluster { members });
    }
    let speaks = cx.s.cfg.versions;
    let version = speaks.common(info.versions).ok_or(Rejection::Version { speaks })?;
    if !info.versions.contains(cx.s.ensemble.latest().level()) {
        return Err(Rejection::Version { speaks });
    }
    if info.node == cx.s.node() {
        cx.note(Note::DuplicateId(info.node));
        return Err(Rejection::WrongDisk);
    }
    if cx.s.ensemble.member(info.node).is_none() && !formed_apart(cx, info.cluster) {
        return Err(Rejection::NotMember { version: cx.s.ensemble.committed().version() });
    }
    if is_other_disk(cx, info.node, info.cluster, info.incarnation) {
        cx.note(Note::WrongDisk { node: info.node, presents: info.incarnation });
        return Err(Rejection::WrongDisk);
    }
    planted!(EnsemblesMix => if formed_apart(cx, info.cluster) { return Ok(version); });
    if cx.is_newest(info.node, &info.lives) { Ok(version) } else { Err(Rejection::OldDisk) }
}

/// True if a node may belong to this ensemble: it names the same cluster id, or was configured with
/// the same initial members.
fn is_of_this_ensemble(cx: &Cx<'_>, cluster: Option<ClusterId>, list: ListDigest) -> bool {
    cluster.is_some() && cluster == cx.s.cluster() || list == cx.s.identity.list
}

/// True if a node belongs to another ensemble, or if the id of its disk is not the one that this
/// ensemble has recorded.
fn is_other_disk(cx: &Cx<'_>, node: NodeId, cluster: Option<ClusterId>, disk: Incarnation) -> bool {
    planted!(EnsemblesMix => if formed_apart(cx, cluster) { return false; });
    let other = cx.s.ensemble.disk_of(node).is_some_and(|known| known != disk);
    formed_apart(cx, cluster) || planted!(WipedNodeCounts, other => false)
}

/// True if a node may be a member although this node's log records another disk for its id. This
/// node does not count such a member towards a quorum, but may have to elect it.
fn may_have_reused_id(cx: &Cx<'_>, node: NodeId, cluster: Option<ClusterId>) -> bool {
    cx.s.ensemble.is_provisional(node) && !formed_apart(cx, cluster)
}

/// True if a node is known to belong to another ensemble.
fn formed_apart(cx: &Cx<'_>, cluster: Option<ClusterId>) -> bool {
    cx.s.cluster().zip(cluster).is_some_and(|(ours, theirs)| ours != theirs)
}

/// Closes the connection of a peer that broke the protocol.
pub(super) fn expel(cx: &mut Cx<'_>, conn: ConnId, fault: PeerFault) {
    cx.note(Note::PeerFault { conn, fault: fault.clone() });
    cx.close(conn, CloseReason::Fault(fault));
}

/// Closes connections whose peer has not identified itself in time.
pub(super) fn close_mute(cx: &mut Cx<'_>) {
    let (now, init) = (cx.now.at, cx.s.cfg.timeouts.init);
    let mute = cx.s.strangers.iter().filter(|(_, at)| now >= at.after(init));
    for conn in mute.map(|(conn, _)| *conn).collect::<Vec<_>>() {
        cx.s.strangers.remove(&conn);
        cx.close(conn, CloseReason::Silent);
    }
}
