//! Tests of restores that are interrupted, or whose backup file changes during the restore.

use super::*;
use std::assert_matches;
use std::cell::Cell;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, EntryMeta, NodeId, Revision, WallTime};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::recovery::BackupError;
use zabkeeper_runtime_mio::recovery::{RestoreFailure, StoppedNode};
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::OpenError;
use zabkeeper_tree::api::{Command, Path};
use zabkeeper_tree::store::Store;

/// A backup of a state with one key.
fn backup_with_value(value: &str) -> Vec<u8> {
    let mut tree = Store::empty();
    let meta = EntryMeta { revision: Revision::new(1), time: WallTime::default() };
    let path = Path::parse("key").unwrap();
    tree.apply(meta, &Command::Set { path, value: value.as_bytes().into() }.encode());
    let header = serde_json::json!({
        "revision": 1, "last": [1, 1], "time_ms": 0, "digest": tree.digest().get(),
        "feature_level": 1, "cluster": null, "node": "n1",
    });
    let reader = ConnId::new(1);
    tree.open_snapshot(reader);
    let mut writer = BackupWriter::default();
    let mut file = writer.encode_header(&serde_json::from_value(header).unwrap());
    file.extend(writer.encode_elements(&tree.read_snapshot(reader, usize::MAX).0));
    file.extend(writer.encode_trailer());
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
fn restore_changing_file(
    first: &[u8],
    second: &[u8],
    config: &ServerConfig,
) -> Result<RestoredEnsemble, RestoreFailure> {
    let verified = Cell::new(false);
    let open = || BackupReader::new(if verified.replace(true) { second } else { first });
    restore(open, config)
}

#[test]
fn no_node_starts_in_a_directory_until_its_restore_has_succeeded() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let file = backup_with_value("one");
    let error = restore_changing_file(&file, &file[..file.len() - 1], &config).unwrap_err();
    assert_matches!(error, RestoreFailure::Backup(_), "{error}");

    let bootstrap = storage::BootstrapConfig {
        node: config.node,
        membership: config.membership.clone(),
        incarnation: zabkeeper_core::types::Incarnation::new(1),
        secret: 1,
        life: zabkeeper_core::types::BootToken::new(1),
    };
    let open = || storage::open(&config.data_dir, &config.storage, &bootstrap);
    let error = open().map(|_| ()).unwrap_err();
    assert_matches!(error, OpenError::Partial(_), "{error}");
    assert!(StoppedNode::open(&config.data_dir).is_err());

    let restored = restore_changing_file(&file, &file, &config).unwrap();
    assert_eq!(restored.keys, 2);
    let mut items = open().unwrap().items;
    assert!(items.next_element().unwrap().is_some());
    let error = restore_changing_file(&file, &file, &config).unwrap_err();
    assert_matches!(error, RestoreFailure::Used(_), "{error}");
}

#[test]
fn a_backup_that_is_replaced_during_the_restore_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let error =
        restore_changing_file(&backup_with_value("one"), &backup_with_value("two"), &config)
            .unwrap_err();
    assert_matches!(error, RestoreFailure::Backup(BackupError::Changed), "{error}");
    assert!(!config.data_dir.exists());
}

#[test]
fn a_backup_that_is_overwritten_after_its_header_was_read_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let first = backup_with_value("one");
    let header = BackupReader::new(&first[..]).unwrap().header().clone();
    let items =
        BackupReader::new(&backup_with_value("two")[..]).unwrap().next_part().unwrap().unwrap();
    let mut writer = BackupWriter::default();
    let mixed =
        [writer.encode_header(&header), writer.encode_elements(&items), writer.encode_trailer()]
            .concat();
    let error = restore_changing_file(&first, &mixed, &config).unwrap_err();
    assert_matches!(error, RestoreFailure::Backup(BackupError::Changed), "{error}");
    restore_changing_file(&first, &first, &config).unwrap();
}
