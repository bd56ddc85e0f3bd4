//! What a node keeps through a crash.

use super::counter::Counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{BootToken, Incarnation, NodeId, Now, Payload};
use zabkeeper_core::zab::{
    Checkpoint, Identity, ItemChange, JournalState, Membership, Position, Record, RecoveredState,
    SnapshotItem,
};
use zabkeeper_core::{Config, Outputs, Replica, StateMachineApp};

pub(crate) type App = StateMachineApp<Counter>;

pub(crate) struct Disk {
    identity: Identity,
    initial_members: Arc<Membership>,
    /// A real journal drops the records that a checkpoint has made unnecessary.
    records: Vec<Record>,
    /// The state after the entry `applied`.
    items: BTreeMap<Payload, Payload>,
    applied: Position,
    pub(crate) checkpoint_parts: Vec<ItemChange>,
    pub(crate) staged_parts: Vec<Vec<SnapshotItem>>,
    pub(crate) installed_snapshots: usize,
}

impl Disk {
    pub(crate) fn new(node: NodeId, initial_members: Arc<Membership>) -> Self {
        // A real runtime chooses a random number, by which the others recognize a replaced disk.
        let incarnation = Incarnation::new(node.get().into());
        Self {
            identity: Identity { list: initial_members.list_digest(), node, incarnation },
            initial_members,
            records: Vec::new(),
            items: BTreeMap::new(),
            applied: Position::ZERO,
            checkpoint_parts: Vec::new(),
            staged_parts: Vec::new(),
            installed_snapshots: 0,
        }
    }

    pub(crate) fn append(&mut self, record: Record) {
        if let Record::Install { base, .. } = &record {
            let items = self.staged_parts.drain(..).flatten();
            self.items = items.map(|item| (item.key, item.value)).collect();
            self.applied = base.at;
            self.installed_snapshots += 1;
        }
        self.records.push(record);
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
        self.checkpoint_parts.clear();
        self.staged_parts.clear();
        let fresh = RecoveredState::fresh(self.identity, Arc::clone(&self.initial_members));
        let mut journal = JournalState::new(fresh.base);
        for record in &self.records {
            journal.apply(record).expect("the records are those that the core has written");
        }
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
