//! Fuzz targets for the content of the tree: commands from the log, and elements of snapshots and
//! checkpoints.

use crate::input::split_length_prefixed;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, EntryMeta, Revision, WallTime};
use zabkeeper_tree::api::{Command, ZOOKEEPER_FEATURE_LEVEL};
use zabkeeper_tree::store::Store;

/// Fuzz target for a log of commands. A byte before each command contains its length. Loading a
/// snapshot of the final tree must give an equal tree.
///
/// The log is applied at the first feature level, and at the one that adds users and ZooKeeper's
/// commands.
pub fn tree_commands(input: &[u8]) {
    apply_log(Store::empty(), input);
    let mut tree = Store::empty();
    tree.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
    apply_log(tree, input);
}

fn apply_log(mut tree: Store, input: &[u8]) {
    let known_commands = split_length_prefixed(input).filter(|command| Store::supports(command));
    for (command, number) in known_commands.zip(1..) {
        if let Ok(decoded) = Command::decode(command) {
            assert_eq!(decoded.encode().as_slice(), command, "{decoded:?}");
        }
        let meta =
            EntryMeta { revision: Revision::new(number), time: WallTime::from_millis(number) };
        let _ = tree.apply(meta, &command.into());
    }
    tree.begin_checkpoint();
    let _ = tree.read_checkpoint(usize::MAX);
    let reloaded = reload_from_snapshot(&mut tree).expect("a good tree makes a good snapshot");
    assert_eq!(reloaded.digest(), tree.digest());
    assert_eq!(reloaded.access(), tree.access());
}

/// Fuzz target for the elements of a snapshot. A byte before each key and each value contains its
/// length. If the elements form a valid tree, loading a snapshot of this tree must give an equal
/// tree.
pub fn snapshots(input: &[u8]) {
    let mut tree = Store::empty();
    let parts: Vec<&[u8]> = split_length_prefixed(input).collect();
    let (pairs, _) = parts.as_chunks();
    let loaded = pairs.iter().all(|[key, value]| tree.load(key, value).is_ok());
    if loaded && tree.finish_load(MAX_REVISION).is_ok() {
        let digest = tree.digest();
        let reloaded = reload_from_snapshot(&mut tree).expect("a good tree makes a good snapshot");
        assert_eq!(reloaded.digest(), digest);
        assert_eq!(reloaded.len(), tree.len());
        assert_eq!(reloaded.access(), tree.access());
    }
}

/// The revision of the loaded trees. Loading fails if an element is newer, so this is the highest
/// possible revision.
const MAX_REVISION: Revision = Revision::new(u64::MAX);

/// Creates another tree from a snapshot of this tree.
fn reload_from_snapshot(tree: &mut Store) -> Option<Store> {
    let id = ConnId::new(1);
    tree.open_snapshot(id);
    let mut reloaded = Store::empty();
    loop {
        let (items, is_last) = tree.read_snapshot(id, 64);
        items.iter().try_for_each(|item| reloaded.load(&item.key, &item.value)).ok()?;
        if is_last {
            break;
        }
    }
    reloaded.finish_load(MAX_REVISION).ok()?;
    Some(reloaded)
}
