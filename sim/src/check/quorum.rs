//! Quorums of disks: CommittedNeverLost (10), CommitNeedsQuorum (17).

use super::global_log::GlobalLog;
use super::{CheckResult, ensure};
use crate::world::host::Host;
use crate::world::host_index;
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Entry, JournalState, MemberKind, Membership, Position};

/// True if a machine with this journal has the history up to `at`. If the log starts after `at`,
/// the machine's state store contains the effects of this history.
pub fn has_history(journal: &JournalState, at: Position) -> bool {
    at.txid < journal.log.base().at.txid || journal.log.position_at(at.txid) == Some(at)
}

/// Voters of a membership.
pub fn voters(membership: &Membership) -> impl Iterator<Item = NodeId> {
    let members = membership.members().iter();
    members.filter(|(_, member)| member.kind == MemberKind::Voter).map(|(node, _)| *node)
}

/// True if the voters for which `counts` returns true form a quorum of this membership. Until the
/// ensemble has formed, a quorum needs all voters. Afterwards, it needs a majority.
pub fn is_quorum(membership: &Membership, formed: bool, counts: impl Fn(NodeId) -> bool) -> bool {
    let voter_count = voters(membership).count();
    let needed = if formed { voter_count / 2 + 1 } else { voter_count };
    voters(membership).filter(|node| counts(*node)).count() >= needed
}

/// Memberships that a machine with this journal must use for quorums, see [`required_memberships`].
pub fn active_memberships(host: &Host, journal: &JournalState) -> Vec<Arc<Membership>> {
    required_memberships(journal, host.disk.state.at.txid)
}

/// Last entry that a node considers committed after a restart with this journal. `stored` is the
/// last entry that the node has applied to its state store.
pub fn known_committed(journal: &JournalState, stored: Txid) -> Txid {
    journal.committed.max(journal.log.base().at.txid).max(stored)
}

/// Memberships that a node with this journal must use for quorums: the newest one and, unless it is
/// known to be committed, also the one before it. An election or a commit needs a quorum of each of
/// them. Entries up to `stored` are known to be committed, because the node has applied them to its
/// state store.
pub fn required_memberships(journal: &JournalState, stored: Txid) -> Vec<Arc<Membership>> {
    let newest = journal.log.membership_at(journal.log.last().txid);
    let committed = known_committed(journal, stored);
    let before = |entry: &Entry| entry.txid < newest.version();
    let start = journal.log.base().at.txid;
    if newest.version() <= committed {
        return vec![newest];
    }
    let before = journal.log.iter().take_while(|entry| before(entry)).last();
    let before = journal.log.membership_at(before.map_or(start, |entry| entry.txid));
    vec![before, newest]
}

/// Checks that entries committed after `before` are on a quorum of disks. A new membership also
/// needs a quorum of the previous one.
pub fn check_commit_has_quorum(hosts: &[Host], log: &GlobalLog, before: Txid) -> CheckResult {
    let on_quorum = |membership: &Membership, at: Position| {
        let formed = !membership.version().is_zero();
        let has_entry = |node| {
            hosts[host_index(node)].quorum_journals().any(|journal| has_history(journal, at))
        };
        is_quorum(membership, formed, has_entry)
    };
    let memberships = log.memberships();
    let new = memberships.iter().zip(&memberships[1..]).rev();
    for (old, new) in new.take_while(|(_, new)| new.version() > before) {
        let at = log.committed_position(new.version()).unwrap_or_default();
        ensure!(
            on_quorum(old, at),
            "CommitNeedsQuorum (17)",
            "the membership {} is committed without a quorum of the one before it",
            new.version()
        );
    }
    let end = log.last_committed();
    ensure!(
        on_quorum(log.membership(), end),
        "CommitNeedsQuorum (17)",
        "{} is committed without being on a quorum of disks",
        end.txid
    );
    Ok(())
}

/// Checks that a power cut at this moment cannot lose a committed entry, whichever quorum restarts.
///
/// A quorum elects its member with the greatest durable epoch and txid. In every quorum, this
/// member must therefore have the last committed entry.
pub fn check_committed_never_lost(hosts: &[Host], log: &GlobalLog) -> CheckResult {
    let end = log.last_committed();
    if end.txid.is_zero() {
        return Ok(());
    }
    let formed = log.formed_at().is_some();
    let history_of =
        |host: &Host| (host.disk.journal_state.current, host.disk.journal_state.log.last().txid);
    let eligible = hosts.iter().filter(|host| !host.disk_replaced);
    for host in eligible.filter(|host| !has_history(&host.disk.journal_state, end)) {
        let would_vote = |node| {
            let voter: &Host = &hosts[host_index(node)];
            !voter.disk_replaced && history_of(voter) <= history_of(host)
        };
        let memberships = active_memberships(host, &host.disk.journal_state);
        ensure!(
            !memberships.iter().all(|membership| is_quorum(membership, formed, would_vote)),
            "CommittedNeverLost (10)",
            "{} is committed, but a quorum of disks would elect {}, whose disk ends at {} in {}",
            end.txid,
            host.id,
            host.disk.journal_state.log.last().txid,
            host.disk.journal_state.current
        );
    }
    Ok(())
}
