//! Lifetimes of keys: a key with a time to live exists for at least that time after its value was
//! set, whatever the wall clocks show.

use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::api::{Command, KeyValue, Owner, Path, Step};
use zabkeeper_core::types::{NodeId, Revision, Txid};
use zabkeeper_core::zab::Entry;

/// A clock may run fast by up to 1/`DRIFT_DIVISOR` of the elapsed time, see
/// [`SimOptions::drift_ppm`](crate::plan::options::SimOptions).
const DRIFT_DIVISOR: u64 = 20;

/// Records when each entry was proposed, and since when each process can measure the ages of keys.
/// A process can measure the age of a key only if it had already caught up with all committed
/// entries, and installed its last snapshot, when the value was set.
#[derive(Clone, Debug, Default)]
pub struct TtlChecker {
    /// For each node, the number of its starts, and the time since which its current process can
    /// measure the ages of keys.
    measuring_since: BTreeMap<NodeId, (u64, u64)>,
    /// For each entry, the time at which a process first logged it, and the time since which that
    /// process could measure the ages of keys. The second time is `None` if the process could not
    /// measure them yet.
    proposal_times: BTreeMap<Txid, (u64, Option<u64>)>,
    /// Txid of each committed entry, by revision.
    txid_by_revision: BTreeMap<Revision, Txid>,
}

impl TtlChecker {
    /// Records that a process logs an entry.
    pub fn on_logged(&mut self, node: NodeId, boot: u64, at: Txid, now: u64) {
        let process = self.measuring_since.get(&node).filter(|process| process.0 == boot);
        self.proposal_times.entry(at).or_insert((now, process.map(|process| process.1)));
    }

    /// Records that a process serves clients and has applied all committed entries.
    pub fn on_caught_up(&mut self, node: NodeId, boot: u64, now: u64) {
        let process = self.measuring_since.entry(node).or_insert((boot, now));
        if process.0 != boot {
            *process = (boot, now);
        }
    }

    /// Records that a process replaces its state with a snapshot. The process does not know when
    /// the keys in the snapshot were set.
    pub fn on_snapshot_installed(&mut self, node: NodeId, boot: u64, now: u64) {
        if let Some(process) =
            self.measuring_since.get_mut(&node).filter(|process| process.0 == boot)
        {
            process.1 = now;
        }
    }

    /// Records a committed entry.
    pub fn on_committed(&mut self, entry: &Entry) {
        self.txid_by_revision.insert(entry.revision, entry.txid);
    }

    /// Returns the keys that a leader's own command deletes because they have expired.
    pub fn expired_paths(command: &Command) -> Vec<&Path> {
        match command {
            Command::Txn(txn) => txn.steps().map(Step::path).collect(),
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
        let set_at =
            self.txid_by_revision.get(&set_revision).and_then(|txid| self.proposal_times.get(txid));
        let (Some((set_at, _)), Some((deleted_at, leader_since))) =
            (set_at, self.proposal_times.get(&entry.txid))
        else {
            return Ok(());
        };
        // If the leader was up to date when the value was set, it measures the age of the key with
        // its monotonic clock. Otherwise, it relies on wall clocks, which may jump, so the age is
        // not checked.
        let age_is_known = leader_since.is_some_and(|since| since <= *set_at);
        let min_age = millis.saturating_mul(1000 - 1000 / DRIFT_DIVISOR);
        ensure!(
            key.stat.children == 0 && (!age_is_known || *deleted_at - *set_at >= min_age),
            "keys last for their time",
            "{key:?} was deleted after {} µs",
            *deleted_at - *set_at
        );
        Ok(())
    }
}
