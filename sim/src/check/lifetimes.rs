//! Lifetimes of keys: a key with a time to live exists for at least that time after its value was
//! set, whatever the wall clocks show.

use crate::plan::options::DRIFT_DIVISOR;
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::{NodeId, Revision, Txid};
use zabkeeper_core::zab::Entry;
use zabkeeper_tree::api::{Command, KeyValue, Owner, Path, Step};

/// Records when each entry was proposed, and since when each process can measure the ages of keys.
/// A process can measure the age of a key only if it had already caught up with all committed
/// entries, and installed its last snapshot, when the value was set.
#[derive(Clone, Debug, Default)]
pub struct TtlChecker {
    caught_up_processes: BTreeMap<NodeId, CaughtUpProcess>,
    proposals: BTreeMap<Txid, ProposalTimes>,
    /// Txid of each committed entry, by revision.
    txid_by_revision: BTreeMap<Revision, Txid>,
}

/// Process that can measure the ages of keys.
#[derive(Clone, Copy, Debug)]
struct CaughtUpProcess {
    boot_number: u64,
    measures_key_ages_since: u64,
}

#[derive(Clone, Copy, Debug)]
struct ProposalTimes {
    /// Time at which a process first logged the entry.
    logged_at: u64,
    /// Time since which that process could measure the ages of keys, if it could.
    measures_key_ages_since: Option<u64>,
}

impl TtlChecker {
    /// Records that a process logs an entry.
    pub fn on_logged(&mut self, node: NodeId, boot: u64, at: Txid, now: u64) {
        let process =
            self.caught_up_processes.get(&node).filter(|process| process.boot_number == boot);
        let measures_since = process.map(|process| process.measures_key_ages_since);
        self.proposals
            .entry(at)
            .or_insert(ProposalTimes { logged_at: now, measures_key_ages_since: measures_since });
    }

    /// Records that a process serves clients and has applied all committed entries.
    pub fn on_caught_up(&mut self, node: NodeId, boot: u64, now: u64) {
        if self.caught_up_processes.get(&node).is_none_or(|process| process.boot_number != boot) {
            self.caught_up_processes
                .insert(node, CaughtUpProcess { boot_number: boot, measures_key_ages_since: now });
        }
    }

    /// Records that a process replaces its state with a snapshot. The process does not know when
    /// the keys in the snapshot were set.
    pub fn on_snapshot_installed(&mut self, node: NodeId, boot: u64, now: u64) {
        if let Some(process) = self.caught_up_processes.get_mut(&node)
            && process.boot_number == boot
        {
            process.measures_key_ages_since = now;
        }
    }

    /// Records a committed entry.
    pub fn on_committed(&mut self, entry: &Entry) {
        self.txid_by_revision.insert(entry.revision, entry.txid);
    }

    /// Returns the keys that a leader's own command deletes because they have expired.
    pub fn expired_paths(command: &Command) -> Vec<&Path> {
        match command {
            Command::Txn(txn) | Command::Expiry(txn) => txn.steps().map(Step::path).collect(),
            _ => Vec::new(),
        }
    }

    /// Checks that a key had expired when a leader deleted it.
    pub fn check_expired(&self, entry: &Entry, key: &KeyValue) -> CheckResult {
        let millis = match key.stat.owner {
            Owner::TimeToLive(millis) => millis,
            Owner::Container { used: true } => 0,
            Owner::Container { used: false } => 300_000,
            Owner::None | Owner::Session(_) => u64::MAX,
        };
        let set_revision = match key.stat.owner {
            Owner::Container { .. } => key.stat.created,
            _ => key.stat.modified,
        };
        let write =
            self.txid_by_revision.get(&set_revision).and_then(|txid| self.proposals.get(txid));
        let (Some(write), Some(deletion)) = (write, self.proposals.get(&entry.txid)) else {
            return Ok(());
        };
        // If the leader was up to date when the value was set, it measures the age of the key with
        // its monotonic clock. Otherwise, it relies on wall clocks, which may jump, so the age is
        // not checked.
        let age_is_known =
            deletion.measures_key_ages_since.is_some_and(|since| since <= write.logged_at);
        let min_age = millis.saturating_mul(1000 - 1000 / DRIFT_DIVISOR);
        ensure!(
            key.stat.children == 0
                && (!age_is_known || deletion.logged_at - write.logged_at >= min_age),
            "keys last for their time",
            "{key:?} was deleted after {} µs",
            deletion.logged_at - write.logged_at
        );
        Ok(())
    }
}
