//! Monotone progress: CommitMonotone and AppliedMonotone (18), TruncSafe (19),
//! JournalFirst (44).

use super::global_log::GlobalLog;
use crate::model::host::Host;
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{Record, Status};

/// Last entry that each running process considers committed, and last entry that it has applied.
#[derive(Debug, Default)]
pub struct ProgressChecker {
    committed_and_applied: BTreeMap<NodeId, (Txid, Txid)>,
    /// Last entry that each process knew to be committed before it handled the current event.
    previous_commit: BTreeMap<NodeId, Txid>,
}

impl ProgressChecker {
    /// Checks that a process does not start with an older state than the one in its state store.
    pub fn on_start(&mut self, host: &Host, status: &Status) -> CheckResult {
        ensure!(
            status.applied >= host.disk.state.at.txid,
            "AppliedMonotone (18)",
            "{} starts at {}, before its stored state at {}",
            host.id,
            status.applied,
            host.disk.state.at.txid
        );
        self.committed_and_applied.insert(host.id, (status.committed, status.applied));
        Ok(())
    }

    /// Checks the progress of a process after it has handled an event.
    pub fn on_step(&mut self, host: &Host, status: &Status) -> CheckResult {
        let (committed, applied) =
            self.committed_and_applied.get(&host.id).copied().unwrap_or_default();
        ensure!(
            status.committed >= committed,
            "CommitMonotone (18)",
            "{}'s commit goes back from {committed} to {}",
            host.id,
            status.committed
        );
        ensure!(
            status.applied >= applied,
            "AppliedMonotone (18)",
            "{}'s state goes back from {applied} to {}",
            host.id,
            status.applied
        );
        // Another check ensures that a quorum has flushed what a node considers committed.
        ensure!(
            status.applied <= status.committed,
            "AppliedMonotone (18)",
            "{} has applied {} but only {} is committed",
            host.id,
            status.applied,
            status.committed
        );
        let disk = &host.disk.journal_state.log;
        // While a snapshot is being installed, the log begins after the applied state.
        check_journal_has(host, status.base.min(status.applied), "drops from its memory")?;
        ensure!(
            status.durable <= disk.last().txid,
            "DurableBeforeAck (14)",
            "{} takes {} for durable but its disk ends at {}",
            host.id,
            status.durable,
            disk.last().txid
        );
        // Until the ensemble has formed, a quorum needs all voters. A node must consider the
        // ensemble formed as soon as it considers the first membership committed.
        let forming = status.membership.version().is_zero();
        let formed =
            forming.then(|| host.issued_journal.log.membership_at(status.committed).version());
        ensure!(
            formed.is_none_or(Txid::is_zero),
            "what is committed is in force",
            "{} knows {} to be committed and acts as if the ensemble had not formed by {:?}",
            host.id,
            status.committed,
            formed
        );
        self.previous_commit.insert(host.id, committed);
        self.committed_and_applied.insert(host.id, (status.committed, status.applied));
        Ok(())
    }

    /// Checks the message with which a leader allows a follower to serve clients. The message must
    /// tell the follower which entries on its disk are committed. Otherwise, the follower would
    /// learn this only with the next commit, which may be much later.
    pub fn check_up_to_date(
        &self,
        leader: NodeId,
        follower: &Host,
        epoch: Epoch,
        commit_sent: Txid,
    ) -> CheckResult {
        let journal = &follower.disk.journal_state;
        let known_commit = self.previous_commit.get(&leader).copied().unwrap_or_default();
        let expected = known_commit.min(journal.log.last().txid);
        ensure!(
            journal.current != epoch || commit_sent >= expected,
            "a follower that joins learns the commit",
            "{leader} tells {} that {commit_sent} is committed; it knows {known_commit}, and the disk there has {expected}",
            follower.id
        );
        Ok(())
    }
}

/// Checks that a node relies only on entries that its own journal has flushed.
pub(crate) fn check_journal_has(host: &Host, upto: Txid, action: &str) -> CheckResult {
    let flushed = host.disk.journal_state.log.last().txid;
    ensure!(
        upto <= flushed,
        "JournalFirst (44)",
        "{} {action} the entries up to {upto} but its journal ends at {flushed}",
        host.id
    );
    Ok(())
}

/// Checks that a truncation removes no committed entry, and that a snapshot replaces a log only if
/// the snapshot is newer than the last entry of the log.
pub fn check_truncation(host: &Host, record: &Record, log: &GlobalLog) -> CheckResult {
    let last = host.issued_journal.log.last().txid;
    match record {
        Record::Truncate(to) => {
            let lost = host
                .issued_journal
                .log
                .entries_after(to.txid)
                .find(|entry| log.committed_position(entry.txid) == Some(entry.position()));
            ensure!(
                lost.is_none(),
                "TruncSafe (19)",
                "{} cuts its log from {last} to {}, with the committed {}",
                host.id,
                to.txid,
                lost.map_or(Txid::ZERO, |entry| entry.txid)
            );
        }
        Record::Install { base, .. } => {
            ensure!(
                base.at.txid > last,
                "TruncSafe (19)",
                "{} replaces its log up to {last} by a snapshot at {}",
                host.id,
                base.at.txid
            );
        }
        _ => {}
    }
    Ok(())
}
