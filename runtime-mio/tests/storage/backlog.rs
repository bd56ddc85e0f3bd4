//! Tests that the storage threads wake the event loop when they need more of a checkpoint.

use crate::support::*;
use std::sync::Mutex;
use std::sync::mpsc::{channel, sync_channel};
use zabkeeper_core::types::{Epoch, Txid};
use zabkeeper_core::zab::Position;
use zabkeeper_runtime_mio::storage::{StorageCommand, StorageThread};

#[test]
fn storage_notifies_when_checkpoint_backlog_clears() {
    let dir = ScratchDir::new("backlog");
    // The threads stop in each notification until the test has examined the backlog.
    let ((notifier, notifications), (resume, resumed)) = (sync_channel(0), channel::<()>());
    let resumed = Mutex::new(resumed);
    let notify = move || _ = (notifier.send(()), resumed.lock().unwrap().recv());
    let handle = StorageThread::spawn(open_node(&dir).store, notify).unwrap();
    let at = Position { txid: Txid::new(Epoch::new(1), 1).unwrap(), ..Position::ZERO };
    let changes = make_checkpoint(at, 1, &[("a", Some(vec![1; 1 << 20]))]).changes;
    handle.submit(vec![StorageCommand::CheckpointPart { at: at.txid, changes }]);
    let mut backlogs = Vec::new();
    while backlogs.last() != Some(&false) {
        notifications.recv_timeout(std::time::Duration::from_secs(60)).expect("a notification");
        backlogs.push(handle.has_checkpoint_backlog());
        resume.send(()).unwrap();
    }
    assert!(backlogs[0], "the first flush is reported before the part is finished");
    drop((notifications, resume));
    handle.stop();
}
