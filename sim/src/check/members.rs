//! Checks the invariants of successive memberships: OneDirectoryPerNodeId (37), UniqueAddresses
//! (38), RolesFollowTargets (39), DoneIsDurable (40), OldDisksStayKnown (41), NothingAboveLevel
//! (42), NewVotersHaveLog (43).

use super::quorum::{is_quorum, known_committed};
use crate::model::host::{Host, host_index};
use crate::violation::{CheckResult, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{
    ChangeOutcome, Entry, JournalState, Member, MemberKind, Membership, RecordedToken, RoleStatus,
    SnapshotHeader, Status, TargetRole,
};

/// Checks that a node does not use a higher feature level than the committed one.
pub(super) fn check_feature_level_committed(host: &Host) -> CheckResult {
    let Some(process) = &host.process else { return Ok(()) };
    let applied = process.replica.app().feature_level();
    let committed = process.node().ensemble().committed().level();
    ensure!(
        applied <= committed,
        "NothingAboveLevel (42)",
        "{} applies commands of level {applied}, but level {committed} is committed",
        host.id
    );
    Ok(())
}

/// Checks a membership that a leader proposes. A node that becomes a voter must have entered the
/// leader's epoch, and may lack at most one flow-control window of the committed entries.
/// Otherwise, writes would have to wait for this node as soon as an old voter stops.
pub(super) fn check_new_voters_have_log(
    hosts: &[Host],
    leader: &Host,
    committed: &[Entry],
) -> CheckResult {
    let Some(process) = &leader.process else { return Ok(()) };
    let ensemble = process.node().ensemble();
    let proposed = ensemble.latest().version();
    let has_log = |journal: &JournalState| {
        let is_missing =
            |entry: &&Entry| journal.log.last().txid < entry.txid && entry.txid < proposed;
        let missing_bytes: usize = committed.iter().filter(is_missing).map(Entry::size).sum();
        journal.current >= proposed.epoch() && missing_bytes <= leader.config.limits.window_bytes
    };
    for node in ensemble.latest().voters().filter(|node| !ensemble.committed().is_voter(*node)) {
        ensure!(
            hosts[host_index(node)].quorum_journals().any(has_log),
            "NewVotersHaveLog (43)",
            "{} proposes {node} as a voter before it has the log",
            leader.id
        );
    }
    Ok(())
}

/// Checks that a snapshot carries the last membership that was committed up to its position.
pub(super) fn check_snapshot_membership(
    committed: &[Arc<Membership>],
    leader: NodeId,
    head: &SnapshotHeader,
) -> CheckResult {
    let at = head.at.txid;
    let sent = head.membership.version();
    let mut versions = committed.iter().map(|members| members.version());
    let missed = versions.rfind(|version| sent < *version && *version <= at);
    ensure!(
        missed.is_none(),
        "ConfigMonotone (27)",
        "{leader} sends a snapshot up to {at} with the members of {sent}, not those of {missed:?}"
    );
    Ok(())
}

/// Last recorded boot token of each member.
pub(super) fn boot_tokens(members: &Membership) -> BTreeMap<NodeId, RecordedToken> {
    members.members().iter().filter_map(|(node, member)| Some((*node, member.life?))).collect()
}

/// Checks a new membership against the committed ones in `before`. The new membership must contain
/// the last recorded boot token of each member, because a disk that lacks it is an old copy.
pub(super) fn check_successor(
    before: &[Arc<Membership>],
    recorded: &BTreeMap<NodeId, RecordedToken>,
    next: &Membership,
) -> CheckResult {
    let Some(last) = before.last().filter(|last| last.cluster().is_some()) else { return Ok(()) };
    for (node, boot_token) in recorded {
        let has_token =
            next.members().get(node).is_none_or(|member| member.life == Some(*boot_token));
        ensure!(
            has_token,
            "OldDisksStayKnown (41)",
            "the members in {} do not contain the last life of {node}'s disk",
            next.version()
        );
    }
    let mut addresses = BTreeSet::new();
    for (node, member) in next.members() {
        for earlier in before.iter().filter_map(|earlier| earlier.members().get(node)) {
            ensure!(
                earlier.incarnation.is_none() || earlier.incarnation == member.incarnation,
                "OneDirectoryPerNodeId (37)",
                "{node} is a member with another directory than in an earlier membership"
            );
        }
        for address in member.addresses.iter() {
            let is_unique = addresses.insert(address);
            ensure!(
                is_unique,
                "UniqueAddresses (38)",
                "two members in {} have the address {address:?}",
                next.version()
            );
        }
        check_role_change(last, next, *node, member)?;
    }
    let is_cancelled = |next: &Membership| {
        next.changes()
            .recent
            .last()
            .is_some_and(|record| record.outcome == ChangeOutcome::Cancelled)
    };
    for node in last.members().keys().filter(|node| !next.members().contains_key(node)) {
        let is_expected = last.changes().targets.get(node) == Some(&TargetRole::Removed);
        ensure!(
            is_expected || is_cancelled(next),
            "RolesFollowTargets (39)",
            "{node} is no longer a member in {}, without a change that removes it",
            next.version()
        );
    }
    Ok(())
}

/// Checks that the ensemble does not need the vote of a removed node any longer. The check passes
/// if the node was never a voter.
///
/// Otherwise, a membership in which the node is not a voter must be committed, and a quorum of that
/// membership must have recorded the commit on disk.
pub(crate) fn check_vote_not_needed(
    hosts: &[Host],
    committed: &[Arc<Membership>],
    removed: NodeId,
) -> CheckResult {
    let is_voter = |members: &Membership| {
        members.members().get(&removed).is_some_and(|member| member.kind == MemberKind::Voter)
    };
    if !committed.iter().any(|members| is_voter(members)) {
        return Ok(());
    }
    let mut without_voter = committed.iter().rev().take_while(|members| !is_voter(members));
    ensure!(
        without_voter.any(|members| is_commit_recorded(hosts, members)),
        "DoneIsDurable (40)",
        "{removed} leaves before a quorum has recorded that it no longer votes"
    );
    Ok(())
}

/// Checks that a leader reports a change as complete only when operators may stop the removed
/// nodes.
pub(super) fn check_completed_change_is_durable(hosts: &[Host], status: &Status) -> CheckResult {
    let changes = status.membership.changes();
    let leads = status.role == RoleStatus::Leading { established: true };
    let reports_done = leads && changes.status.is_none() && !changes.recent.is_empty();
    ensure!(
        !reports_done || is_commit_recorded(hosts, &status.membership),
        "DoneIsDurable (40)",
        "{} reports a change as complete before a quorum has recorded its commit",
        status.node
    );
    Ok(())
}

/// True if a quorum of `members` has recorded on disk that this membership is committed.
fn is_commit_recorded(hosts: &[Host], members: &Membership) -> bool {
    is_quorum(members, true, |node| {
        let host = &hosts[host_index(node)];
        let stored = if host.disk_replaced { Txid::ZERO } else { host.disk.state.at.txid };
        host.quorum_journals().any(|journal| known_committed(journal, stored) >= members.version())
    })
}

/// Checks that a membership that a node considers committed was really committed, with the same
/// feature level.
pub(super) fn check_membership_committed(
    committed: &[Arc<Membership>],
    node: NodeId,
    members: &Membership,
) -> CheckResult {
    let mut earlier = committed.iter().rev();
    let earlier = earlier.find(|earlier| earlier.version() == members.version());
    ensure!(
        members.version().is_zero()
            || earlier.is_some_and(|record| record.level() == members.level()),
        "ConfigMonotone (27)",
        "{node} holds the members in {} at level {} to be committed, which they are not",
        members.version(),
        members.level()
    );
    Ok(())
}

/// Checks that the role of a member changes only if the membership change in progress requires it.
fn check_role_change(
    last: &Membership,
    next: &Membership,
    node: NodeId,
    member: &Member,
) -> CheckResult {
    let before = last.members().get(&node).map_or(MemberKind::Learner, |member| member.kind);
    let target = match member.kind {
        MemberKind::Voter => TargetRole::Voter,
        MemberKind::Learner => TargetRole::Learner,
    };
    ensure!(
        member.kind == before || last.changes().targets.get(&node) == Some(&target),
        "RolesFollowTargets (39)",
        "{node} becomes a {:?} in {}, without a change that says so",
        member.kind,
        next.version()
    );
    Ok(())
}
