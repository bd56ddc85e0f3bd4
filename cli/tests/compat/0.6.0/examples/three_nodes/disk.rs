//! What a node keeps through a crash.

use super::App;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{BootToken, Incarnation, NodeId, Now, Payload};
use zabkeeper_core::zab::{
    Checkpoint, Identity, ItemChange, JournalState, Membership, Position, Record, RecoveredState,
    SnapshotItem,
};
use zabkeeper_core::{Config, Outputs, Replica};

pub(crate) struct Disk {
    identity: Identity,
    /// The first one is always a `Prune`, which gives the start of the log.
    pub(crate) records: Vec<Record>,
    /// The state after the entry `applied`.
    items: BTreeMap<Payload, Payload>,
    applied: Position,
    pub(crate) checkpoint_parts: Vec<ItemChange>,
    pub(crate) staged_parts: Vec<Vec<SnapshotItem>>,
    /// The id and the position of the staged parts, once they are complete and durable.
    pub(crate) sealed: Option<(u64, Position)>,
    pub(crate) installed_snapshots: usize,
}

impl Disk {
    pub(crate) fn new(node: NodeId, initial_members: Arc<Membership>) -> Self {
        // A real runtime chooses a random number, by which the others recognize a replaced disk.
        let incarnation = Incarnation::new(node.get().into());
        let identity = Identity { list: initial_members.list_digest(), node, incarnation };
        Self {
            identity,
            records: vec![Record::Prune(RecoveredState::fresh(identity, initial_members).base)],
            items: BTreeMap::new(),
            applied: Position::ZERO,
            checkpoint_parts: Vec::new(),
            staged_parts: Vec::new(),
            sealed: None,
            installed_snapshots: 0,
        }
    }

    pub(crate) fn append(&mut self, record: Record) {
        self.records.push(record.clone());
        match record {
            Record::Install { stage, .. } => self.switch_to_snapshot(stage),
            Record::Prune(_) => self.records = self.replay().to_records(),
            _ => {}
        }
    }

    /// Does nothing if the switch has already happened.
    fn switch_to_snapshot(&mut self, installed: u64) {
        if let Some((_, at)) = self.sealed.take_if(|(stage, _)| *stage == installed) {
            let items = self.staged_parts.drain(..).flatten();
            self.items = items.map(|item| (item.key, item.value)).collect();
            self.applied = at;
            self.installed_snapshots += 1;
        }
    }

    pub(crate) fn drop_staged_snapshot(&mut self) {
        self.staged_parts.clear();
        self.sealed = None;
    }

    fn replay(&self) -> JournalState {
        let Some(Record::Prune(base)) = self.records.first() else {
            unreachable!("the journal begins with the start of the log")
        };
        let mut journal = JournalState::new(base.clone());
        for record in &self.records {
            journal.apply(record).expect("the records are those that the core has written");
        }
        journal
    }

    pub(crate) fn complete_checkpoint(&mut self, checkpoint: Checkpoint) {
        for change in self.checkpoint_parts.drain(..).chain(checkpoint.changes) {
            match change.value {
                Some(value) => self.items.insert(change.key, value),
                None => self.items.remove(&change.key),
            };
        }
        self.applied = checkpoint.at;
    }

    /// Creates a replica from the records and the last checkpoint.
    pub(crate) fn start(&mut self, seed: u64, now: Now) -> (Replica<App>, Outputs<App>) {
        let mut journal = self.replay();
        // A crash may have come between an `Install` record and the switch of the state.
        if let Some(stage) = journal.installed {
            self.switch_to_snapshot(stage);
        }
        self.drop_staged_snapshot();
        self.checkpoint_parts.clear();
        // This record lets the other nodes detect a start from an old copy of the disk.
        let boot = journal.boot_record(self.identity.node, BootToken::new(seed));
        journal.apply(&boot).expect("a boot record fits any journal");
        self.records.push(boot);

        let mut app = App::empty();
        for (key, value) in &self.items {
            app.load(key, value).expect("the items are those of a checkpoint");
        }
        app.finish_load(self.applied.revision).expect("the checkpoint is complete");

        let mut config = Config::new(self.identity.node);
        // With so short a log, an absent node soon needs a snapshot.
        config.limits.checkpoint_entries = 10;
        config.limits.retain_entries = 10;
        let recovered = journal.into_recovered(self.identity, self.applied);
        Replica::restore(config, recovered, app, seed, now).expect("the disk is intact")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use super::super::increment;
    use super::super::runtime::Runtime;
    use zabkeeper_core::types::Digest;
    use zabkeeper_core::zab::LogBase;

    /// A node of an ensemble that has counted to 25, and the node's disk before the ensemble formed.
    fn used_and_empty_disk() -> (Disk, Disk) {
        let ids = [1, 2, 3].map(NodeId::new);
        let mut runtime = Runtime::new(ids);
        ids.into_iter().for_each(|id| runtime.start(id));
        let leader = runtime.wait_for_leader();
        for _ in 0..25 {
            runtime.execute(leader, increment());
        }
        (runtime.disks.remove(&leader).unwrap(), Runtime::new(ids).disks.remove(&leader).unwrap())
    }

    #[test]
    fn shortened_journal_has_the_same_content() {
        let (used, empty) = used_and_empty_disk();
        for mut disk in [used, empty] {
            for seed in 100..102 {
                let before = disk.replay();
                disk.records = before.to_records();
                assert_eq!(disk.replay(), before);
                disk.start(seed, Now::default());
            }
        }
    }

    #[test]
    fn start_completes_an_interrupted_installation() {
        let (used, mut disk) = used_and_empty_disk();
        let items = used.items.clone().into_iter().map(|(key, value)| SnapshotItem { key, value });
        disk.staged_parts.push(items.collect());
        disk.sealed = Some((7, used.applied));
        let membership = used.replay().log.membership_at(used.applied.txid);
        let base = LogBase { at: used.applied, membership };
        disk.records.extend(used.replay().promise.map(Record::Promise));
        disk.records.push(Record::Install { base, stage: 7, digest: Digest::ZERO });
        let (replica, _) = disk.start(100, Now::default());
        assert!(!disk.items.is_empty() && disk.items == used.items);
        assert_eq!(replica.applied_revision(), used.applied.revision);
    }
}
