//! Lifetimes of keys: a key with a time to live exists for at least that time after its value was
//! set, whatever the wall clocks show.

use super::ensure;
use std::collections::BTreeMap;
use zabkeeper_core::store::{Command, Found, Owner, Path, Step};
use zabkeeper_core::words::{NodeId, Revision, Txid};
use zabkeeper_core::zab::Entry;

/// A clock may run fast by up to 1/`DRIFT` of the elapsed time, see
/// [`Options::drift_ppm`](crate::run::options::Options).
const DRIFT: u64 = 20;

/// Records when each entry was proposed, and since when each process can measure the ages of keys.
/// A process can measure the age of a key only if it had already caught up with all committed
/// entries, and installed its last snapshot, when the value was set.
#[derive(Clone, Debug, Default)]
pub struct Lifetimes {
    /// For each node, the number of its starts, and the time since which its current process can
    /// measure the ages of keys.
    processes: BTreeMap<NodeId, (u64, u64)>,
    /// For each entry, the time at which a process first logged it, and the time since which that
    /// process could measure the ages of keys. The second time is `None` if the process could not
    /// measure them yet.
    proposed: BTreeMap<Txid, (u64, Option<u64>)>,
    /// Txid of each committed entry, by revision.
    entries: BTreeMap<Revision, Txid>,
}

impl Lifetimes {
    /// Records that a process logs an entry.
    pub fn logged(&mut self, node: NodeId, boot: u64, at: Txid, now: u64) {
        let process = self.processes.get(&node).filter(|process| process.0 == boot);
        self.proposed.entry(at).or_insert((now, process.map(|process| process.1)));
    }

    /// Records that a process serves clients and has applied all committed entries.
    pub fn caught_up(&mut self, node: NodeId, boot: u64, now: u64) {
        let process = self.processes.entry(node).or_insert((boot, now));
        if process.0 != boot {
            *process = (boot, now);
        }
    }

    /// Records that a process replaces its state with a snapshot. The process does not know when
    /// the keys in the snapshot were set.
    pub fn installed(&mut self, node: NodeId, boot: u64, now: u64) {
        if let Some(process) = self.processes.get_mut(&node).filter(|process| process.0 == boot) {
            process.1 = now;
        }
    }

    /// Records a committed entry.
    pub fn committed(&mut self, entry: &Entry) {
        self.entries.insert(entry.revision, entry.txid);
    }

    /// Returns the keys that a leader's own command deletes because they have expired.
    pub fn expired(command: &Command) -> Vec<&Path> {
        match command {
            Command::Transact(txn) => txn.steps().map(Step::path).collect(),
            _ => Vec::new(),
        }
    }

    /// Checks that a key had expired when a leader deleted it.
    pub fn deleted(&self, entry: &Entry, key: &Found) -> super::Check {
        let millis = match key.stat.owner {
            Owner::TimeToLive(millis) => millis,
            Owner::Container { used: true } => 0,
            Owner::Container { used: false } => 300_000,
            Owner::None | Owner::Session(_) => u64::MAX,
        };
        let set = match key.stat.owner {
            Owner::Container { .. } => key.stat.created,
            _ => key.stat.modified,
        };
        let begun = self.entries.get(&set).and_then(|txid| self.proposed.get(txid));
        let (Some((begun, _)), Some((ended, leader_since))) =
            (begun, self.proposed.get(&entry.txid))
        else {
            return Ok(());
        };
        // If the leader was up to date when the value was set, it measures the age of the key with
        // its monotonic clock. Otherwise, it relies on wall clocks, which may jump, so the age is
        // not checked.
        let known = leader_since.is_some_and(|since| since <= *begun);
        let least = millis.saturating_mul(1000 - 1000 / DRIFT);
        ensure!(
            key.stat.children == 0 && (!known || *ended - *begun >= least),
            "keys last for their time",
            "{key:?} was deleted after {} µs",
            *ended - *begun
        );
        Ok(())
    }
}
