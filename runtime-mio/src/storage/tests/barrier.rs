//! The last checkpoint of a node that stops must not overtake its journal.

use super::random;
use crate::storage::{BootstrapConfig, Options, StorageCommand, StorageThread, open};
use zabkeeper_core::types::{
    BootToken, Digest, Epoch, Incarnation, NodeId, Txid, WallTime, WriteId,
};
use zabkeeper_core::zab::{Checkpoint, Entry, EntryBody, Position, Record};

#[test]
fn a_checkpoint_behind_a_barrier_is_stored_only_if_the_journal_is() {
    let bootstrap = BootstrapConfig {
        node: NodeId::new(1),
        membership: random::membership(Txid::ZERO),
        incarnation: Incarnation::new(1),
        secret: 2,
        life: BootToken::new(3),
    };
    let body = EntryBody::Command(vec![1].into());
    let entry =
        Entry::new(Position::ZERO, Txid::first(Epoch::new(1)), WallTime::default(), None, body);
    let at = entry.position();
    // The journal's thread fails if it gets this entry without the first.
    let second =
        Entry::new(at, at.txid.next().unwrap(), WallTime::default(), None, entry.body.clone());
    for (appended, expected) in [(entry, at), (second, Position::ZERO)] {
        let dir = tempfile::tempdir().unwrap();
        let reopen = || open(dir.path(), &Options::default(), &bootstrap).unwrap();
        let storage = StorageThread::spawn(reopen().store, || {}).unwrap();
        let record = Record::append(vec![appended]);
        storage.submit_one(StorageCommand::Persist { id: WriteId::new(1), record });
        storage.submit_barrier();
        let checkpoint = Checkpoint { at, digest: Digest::ZERO, changes: Vec::new() };
        storage.submit_one(StorageCommand::Checkpoint(checkpoint));
        storage.stop();
        assert_eq!(reopen().recovered.applied, expected);
    }
}
