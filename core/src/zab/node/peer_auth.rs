//! Access control between nodes. Accepts votes and connections only from members of this ensemble,
//! and only if their disks are the ones that the ensemble has on record.

use crate::types::{ClusterId, ConnId, Incarnation, MemberListDigest, NodeId, Version};
use crate::zab::context::Context;
use crate::zab::error::{CloseReason, PeerFault};
use crate::zab::event::Action;
use crate::zab::membership::change::MIN_RECONFIG_LEVEL;
use crate::zab::membership::config::Membership;
use crate::zab::message::{FollowerInfo, Message, Rejection, Vote};
use crate::zab::note::Note;
use crate::zab::replay_guard::Freshness;
use crate::zab::state::IdentifiedPeer;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The result of checking a vote from another member of this ensemble.
pub(super) struct VoteCheck {
    /// True if the vote does not count, because the vote or the voter's disk is out of date.
    pub(super) is_outdated: bool,
    pub(super) freshness: Freshness,
}

/// Checks the sender of a vote. Returns `None` unless the sender is another member of this
/// ensemble, with the disk that the ensemble has on record.
///
/// Learners pass this check because they need to find the leader, too. Their votes are never
/// counted.
pub(super) fn verify_voter(cx: &mut Context<'_>, vote: &Vote) -> Option<VoteCheck> {
    let from = vote.from;
    if !is_of_this_ensemble(cx, vote.cluster, vote.list) {
        cx.note(Note::ForeignVote(from));
        if cx.state.ensemble.member(from).is_some() && from != cx.state.node() {
            let members = cx.state.log.base().membership.clone().without_boot_tokens();
            let why = Rejection::WrongCluster { members };
            cx.out.push(Action::NotifyRejected { to: from, why });
        }
        return None;
    }
    if from == cx.state.node() {
        // If this node has taken over the address of another member, it receives the votes that it
        // sends to that member. Such a vote does not mean that another node uses the same id.
        let is_own =
            vote.lives.current().is_some_and(|token| cx.state.boot_tokens.current() == Some(token));
        if !is_own {
            cx.note(Note::DuplicateId(from));
        }
        return None;
    }
    // The sender must be a member, but its candidate need not be one. A member that missed the
    // removal of its candidate still has to learn who leads.
    if cx.state.ensemble.member(from).is_none() {
        cx.note(Note::StrangerVote(from));
        if let Some(version) = cx.state.stable_membership_version() {
            cx.out.push(Action::NotifyRejected { to: from, why: Rejection::NotMember { version } });
        }
        return None;
    }
    if is_foreign_or_wrong_disk(cx, from, vote.cluster, vote.incarnation)
        && !may_have_reused_id(cx, from, vote.cluster)
    {
        cx.note(Note::WrongDisk { node: from, presents: vote.incarnation });
        cx.out.push(Action::NotifyRejected { to: from, why: Rejection::WrongDisk });
        return None;
    }
    // An outdated vote does not count: it comes from an old copy of a disk, or was only delayed.
    // These two cases look the same, so do not reject the sender: its disk may be valid.
    let is_outdated = !vote.lives.drawn.is_empty() && !cx.verify_boot_tokens(from, &vote.lives);
    let reset_after = cx.state.cfg.timeouts.resend_max;
    mutant!(EnsemblesMix: is_outdated = is_outdated && !is_foreign_cluster(cx, vote.cluster));
    let freshness = if is_outdated {
        Freshness::Unverified
    } else {
        cx.state.replay_guard.check_stamp(from, vote.stamp, cx.now.at, reset_after)
    };
    Some(VoteCheck { is_outdated, freshness })
}

/// True if a member votes for a candidate that is unknown to this node, because this node has
/// missed a membership change.
pub(super) fn names_unknown_candidate(cx: &Context<'_>, vote: &Vote) -> bool {
    let ensemble = &cx.state.ensemble;
    vote.membership > ensemble.latest().version()
        && vote.cluster == cx.state.cluster()
        && ensemble.member(vote.from).is_some()
        && ensemble.member(vote.candidate.node).is_none()
}

/// Refuses a connection, because this node does not lead. If the other node has missed a membership
/// change, sends it the newest membership.
pub(super) fn refuse_as_non_leader(cx: &mut Context<'_>, conn: ConnId, peer: &IdentifiedPeer) {
    send_newer_membership(cx, conn, &peer.info);
    cx.close(conn, CloseReason::NotLeading);
}

/// Sends the newest membership to a node that has missed a change and can decode the message.
fn send_newer_membership(cx: &mut Context<'_>, conn: ConnId, info: &FollowerInfo) {
    let latest = cx.state.ensemble.latest().clone();
    let version = cx.state.cfg.versions.common(info.versions);
    if version >= Some(MIN_RECONFIG_LEVEL) && info.membership < latest.version() {
        let members = latest.without_boot_tokens();
        cx.send(conn, Message::Rejected(Rejection::Redirect { members }));
    }
}

/// Accepts a connection if the node at the other end belongs to the ensemble. Otherwise closes the
/// connection.
pub(super) fn admit_peer(
    cx: &mut Context<'_>,
    conn: ConnId,
    info: FollowerInfo,
) -> Option<IdentifiedPeer> {
    if cx.is_epoch_implausible(info.accepted) {
        close_on_violation(cx, conn, PeerFault::EpochTooFar(info.accepted));
        return None;
    }
    if cx.state.ensemble.member(info.node).is_none()
        && cx.state.stable_membership_version().is_none()
    {
        // An incomplete membership change may have removed the peer. The peer must keep running
        // until the change is complete, so do not reject it yet.
        cx.close(conn, CloseReason::NotLeading);
        return None;
    }
    if is_foreign_or_wrong_disk(cx, info.node, info.cluster, info.incarnation)
        && may_have_reused_id(cx, info.node, info.cluster)
    {
        // Either this node's log is outdated or the peer's disk is wrong. In both cases the peer
        // must not follow this node, but a rejection could help to halt a valid member.
        cx.close(conn, CloseReason::NotLeading);
        return None;
    }
    match verify_peer(cx, &info) {
        Ok(version) => Some(IdentifiedPeer { info, version }),
        Err(why) => {
            let is_removed = matches!(why, Rejection::NotMember { .. });
            cx.send(conn, Message::Rejected(why));
            if is_removed {
                // The node must ask the present voters before it halts.
                send_newer_membership(cx, conn, &info);
            }
            cx.close(conn, CloseReason::Rejected);
            None
        }
    }
}

/// Checks that a node belongs to the ensemble, and returns the protocol version for its connection.
fn verify_peer(cx: &mut Context<'_>, info: &FollowerInfo) -> Result<Version, Rejection> {
    if !is_of_this_ensemble(cx, info.cluster, info.list) {
        // The peer may not belong to this ensemble, so do not disclose the list of members.
        let members = Arc::new(Membership::initial(BTreeMap::new()));
        return Err(Rejection::WrongCluster { members });
    }
    let supported = cx.state.cfg.versions;
    let version =
        supported.common(info.versions).ok_or(Rejection::Version { speaks: supported })?;
    if !info.versions.contains(cx.state.ensemble.latest().level()) {
        return Err(Rejection::Version { speaks: supported });
    }
    if info.node == cx.state.node() {
        cx.note(Note::DuplicateId(info.node));
        return Err(Rejection::WrongDisk);
    }
    if cx.state.ensemble.member(info.node).is_none() && !is_foreign_cluster(cx, info.cluster) {
        return Err(Rejection::NotMember { version: cx.state.ensemble.committed().version() });
    }
    if is_foreign_or_wrong_disk(cx, info.node, info.cluster, info.incarnation) {
        cx.note(Note::WrongDisk { node: info.node, presents: info.incarnation });
        return Err(Rejection::WrongDisk);
    }
    mutant!(EnsemblesMix => if is_foreign_cluster(cx, info.cluster) { return Ok(version); });
    if cx.verify_boot_tokens(info.node, &info.lives) {
        Ok(version)
    } else {
        Err(Rejection::OldDisk)
    }
}

/// True if a node may belong to this ensemble: it names the same cluster id, or was configured with
/// the same initial members.
fn is_of_this_ensemble(
    cx: &Context<'_>,
    cluster: Option<ClusterId>,
    list_digest: MemberListDigest,
) -> bool {
    cluster.is_some() && cluster == cx.state.cluster() || list_digest == cx.state.identity.list
}

/// True if a node belongs to another ensemble, or if the id of its disk is not the one that this
/// ensemble has recorded.
fn is_foreign_or_wrong_disk(
    cx: &Context<'_>,
    node: NodeId,
    cluster: Option<ClusterId>,
    incarnation: Incarnation,
) -> bool {
    mutant!(EnsemblesMix => if is_foreign_cluster(cx, cluster) { return false; });
    let is_different =
        cx.state.ensemble.incarnation_of(node).is_some_and(|known| known != incarnation);
    is_foreign_cluster(cx, cluster) || mutant!(WipedNodeCounts, is_different => false)
}

/// True if a node may be a member although this node's log records another disk for its id. This
/// node does not count such a member towards a quorum, but may have to elect it.
fn may_have_reused_id(cx: &Context<'_>, node: NodeId, cluster: Option<ClusterId>) -> bool {
    cx.state.ensemble.is_id_provisional(node) && !is_foreign_cluster(cx, cluster)
}

/// True if a node is known to belong to another ensemble.
fn is_foreign_cluster(cx: &Context<'_>, cluster: Option<ClusterId>) -> bool {
    cx.state.cluster().zip(cluster).is_some_and(|(ours, theirs)| ours != theirs)
}

/// Closes the connection of a peer that broke the protocol.
pub(super) fn close_on_violation(cx: &mut Context<'_>, conn: ConnId, fault: PeerFault) {
    cx.note(Note::PeerFault { conn, fault: fault.clone() });
    cx.close(conn, CloseReason::Fault(fault));
}

/// Closes connections whose peer has not identified itself in time.
pub(super) fn close_unidentified(cx: &mut Context<'_>) {
    let now = cx.now.at;
    let init = cx.state.cfg.timeouts.init;
    let expired = cx.state.unidentified_peers.iter().filter(|(_, at)| now >= at.after(init));
    for conn in expired.map(|(conn, _)| *conn).collect::<Vec<_>>() {
        cx.state.unidentified_peers.remove(&conn);
        cx.close(conn, CloseReason::Silent);
    }
}
