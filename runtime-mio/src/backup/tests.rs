//! Tests of restores that are interrupted, or whose backup file changes during the restore.

use super::*;
use crate::config::ServerConfig;
use crate::storage::{self, OpenError};
use std::cell::Cell;
use std::sync::Arc;
use zabkeeper_core::replica::App;
use zabkeeper_core::store::{Command, Path, Tree};
use zabkeeper_core::words::{ConnId, Moment, Revision, WallTime};
use zabkeeper_core::zab::Member;

/// A backup of a state with one key.
fn backup(value: &str) -> Vec<u8> {
    let mut tree = Tree::empty();
    let moment = Moment { revision: Revision::new(1), time: WallTime::default() };
    let path = Path::parse("key").unwrap();
    tree.apply(moment, &Command::Set { path, value: value.as_bytes().into() }.encode());
    let head = serde_json::json!({
        "revision": 1, "last": [1, 1], "time_ms": 0, "digest": tree.digest().get(),
        "feature_level": 1, "cluster": null, "node": "n1",
    });
    let reader = ConnId::new(1);
    tree.open_snapshot(reader);
    let mut writer = Writer::default();
    let mut file = writer.head(&serde_json::from_value(head).unwrap());
    file.extend(writer.elements(&tree.read_snapshot(reader, usize::MAX).0));
    file.extend(writer.end());
    file
}

fn config(dir: &std::path::Path) -> ServerConfig {
    let node = NodeId::new(1);
    let member = Member::initial("localhost:1", "localhost:2");
    let members = Arc::new(Membership::initial([(node, member)].into()));
    ServerConfig::new(node, members, "localhost:3".into(), dir.join("data"))
}

/// Restores a backup from a file whose content changes from `first` to `second` after the file was
/// verified.
fn restore_from(
    first: &[u8],
    second: &[u8],
    config: &ServerConfig,
) -> Result<Restored, RestoreFailure> {
    let verified = Cell::new(false);
    let open = || Reader::new(if verified.replace(true) { second } else { first });
    restore(open, config)
}

#[test]
fn no_node_starts_in_a_directory_until_its_restore_has_succeeded() {
    let dir = tempfile::tempdir().unwrap();
    let (config, file) = (config(dir.path()), backup("one"));
    let interrupted = restore_from(&file, &file[..file.len() - 1], &config).unwrap_err();
    assert!(matches!(interrupted, RestoreFailure::Backup(_)), "{interrupted}");

    let bootstrap = storage::Bootstrap {
        node: config.node,
        membership: config.membership.clone(),
        incarnation: zabkeeper_core::words::Incarnation::new(1),
        secret: 1,
        life: zabkeeper_core::words::Life::new(1),
    };
    let open = || storage::open(&config.data_dir, &config.storage, &bootstrap);
    let refused = open().map(|_| ()).unwrap_err();
    assert!(matches!(refused, OpenError::Partial(_)), "{refused}");
    assert!(StoppedNode::open(&config.data_dir).is_err());

    let restored = restore_from(&file, &file, &config).unwrap();
    assert_eq!(restored.keys, 2);
    let mut items = open().unwrap().items;
    assert!(items.next_element().unwrap().is_some());
    let used = restore_from(&file, &file, &config).unwrap_err();
    assert!(matches!(used, RestoreFailure::Used(_)), "{used}");
}

#[test]
fn a_backup_that_is_replaced_during_the_restore_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let refused = restore_from(&backup("one"), &backup("two"), &config).unwrap_err();
    assert!(matches!(refused, RestoreFailure::Backup(BackupError::Changed)), "{refused}");
    assert!(!config.data_dir.exists());
}

#[test]
fn a_backup_that_is_overwritten_after_its_head_was_read_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (config, first) = (config(dir.path()), backup("one"));
    let head = Reader::new(&first[..]).unwrap().head().clone();
    let items = Reader::new(&backup("two")[..]).unwrap().next_part().unwrap().unwrap();
    let mut writer = Writer::default();
    let mixed = [writer.head(&head), writer.elements(&items), writer.end()].concat();
    let refused = restore_from(&first, &mixed, &config).unwrap_err();
    assert!(matches!(refused, RestoreFailure::Backup(BackupError::Changed)), "{refused}");
    restore_from(&first, &first, &config).unwrap();
}
