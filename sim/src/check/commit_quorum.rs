//! Committed entries are on a quorum of disks: CommittedNeverLost (10), CommitNeedsQuorum (17).

use super::global_log::GlobalLog;
use super::quorum::{active_memberships, has_history, is_quorum};
use crate::model::host::{Host, host_index};
use crate::violation::{CheckResult, ensure};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Membership, Position};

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
    let formed = log.first_membership_txid().is_some();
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
