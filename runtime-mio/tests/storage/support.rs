//! Helpers for the storage tests.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use zabkeeper_core::types::{BootToken, Digest, Epoch, Incarnation, NodeId, Txid, WallTime};
use zabkeeper_core::zab::{
    Checkpoint, Entry, EntryBody, ItemChange, Member, Membership, Position, SnapshotItem,
};
use zabkeeper_runtime_mio::storage::{
    BootstrapConfig, OpenedStorage, Options, StateIter, StorageEngine, open, open_with_engine,
};

/// A directory for one test, which is removed at the end.
pub(crate) struct ScratchDir(PathBuf);

impl ScratchDir {
    pub(crate) fn new(name: &str) -> Self {
        static NEXT_DIR_ID: AtomicU64 = AtomicU64::new(0);
        let n = NEXT_DIR_ID.fetch_add(1, Ordering::Relaxed);
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join(format!("storage-{name}-{}-{n}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }
}

impl Deref for ScratchDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A mounted file system for one test, which is unmounted at the end.
pub(crate) struct TestMount {
    pub(crate) dir: PathBuf,
    mount_point: Option<ScratchDir>,
}

impl TestMount {
    pub(crate) fn tmpfs(name: &str, options: &str) -> Self {
        let mount_point = ScratchDir::new(name);
        if let Err(error) = run_program(
            "mount",
            &["-t", "tmpfs", "-o", options, "tmpfs", &path_string(&mount_point)],
        ) {
            panic!("mounting a tmpfs needs root: {error}");
        }
        Self { dir: mount_point.to_path_buf(), mount_point: Some(mount_point) }
    }

    /// Mounts the image of a file system. If mounting fails, returns the reason as an error.
    pub(crate) fn image(name: &str, image: &Path) -> Result<Self, String> {
        let mount_point = ScratchDir::new(name);
        run_program(
            "mount",
            &["-o", "loop,noatime", &path_string(image), &path_string(&mount_point)],
        )?;
        Ok(Self { dir: mount_point.to_path_buf(), mount_point: Some(mount_point) })
    }

    pub(crate) fn remount(&mut self, options: &str) {
        run_program("mount", &["-o", &format!("remount,{options}"), &path_string(&self.dir)])
            .unwrap();
    }
}

impl Drop for TestMount {
    fn drop(&mut self) {
        if let Err(error) = run_program("umount", &[&path_string(&self.dir)]) {
            // The file system may still be in use. A lazy unmount detaches it at once, and
            // completes when its last file is closed.
            eprintln!("{error}");
            let _ = run_program("umount", &["-l", &path_string(&self.dir)]);
        }
        drop(self.mount_point.take());
    }
}

/// Runs a program. If the program fails, returns its error output.
pub(crate) fn run_program(program: &str, args: &[&str]) -> Result<(), String> {
    let output =
        Command::new(program).args(args).output().map_err(|e| format!("{program}: {e}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()))
    }
}

pub(crate) fn path_string(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

/// The id of the next start of a node. As in production, each start has a different id.
static NEXT_BOOT_TOKEN: AtomicU64 = AtomicU64::new(1);

pub(crate) fn bootstrap(node: u32, member_count: u32, incarnation: u64) -> BootstrapConfig {
    let member = |id: u32| {
        let member = Member::initial(format!("host{id}:1"), format!("host{id}:2"));
        (NodeId::new(id), member)
    };
    BootstrapConfig {
        node: NodeId::new(node),
        membership: Arc::new(Membership::initial((1..=member_count).map(member).collect())),
        incarnation: Incarnation::new(incarnation),
        secret: incarnation,
        life: BootToken::new(NEXT_BOOT_TOKEN.fetch_add(1, Ordering::Relaxed)),
    }
}

pub(crate) fn open_node(dir: &Path) -> OpenedStorage {
    open(dir, &Options::default(), &bootstrap(1, 3, 11)).unwrap_or_else(|error| panic!("{error}"))
}

pub(crate) fn open_with(dir: &Path, engine: StorageEngine) -> OpenedStorage {
    let opened = open_with_engine(dir, &Options::default(), &bootstrap(1, 3, 11), Some(engine));
    opened.unwrap_or_else(|error| panic!("{error}"))
}

/// Creates `count` entries in the given epoch. The first one follows the position `last`.
pub(crate) fn make_entries(
    mut last: Position,
    epoch: u64,
    count: usize,
    command_bytes: usize,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for n in 0..count {
        let next_in_epoch = (last.txid.epoch().get() == epoch).then(|| last.txid.next().unwrap());
        let txid = next_in_epoch.unwrap_or(Txid::first(Epoch::new(epoch)));
        let body = EntryBody::Command(vec![n as u8; command_bytes].into());
        let entry = Entry::new(last, txid, WallTime::default(), None, body);
        last = entry.position();
        entries.push(entry);
    }
    entries
}

pub(crate) fn item(key: &str, value: &[u8]) -> SnapshotItem {
    SnapshotItem { key: key.as_bytes().into(), value: value.into() }
}

pub(crate) fn make_checkpoint(
    at: Position,
    digest: u64,
    changes: &[(&str, Option<Vec<u8>>)],
) -> Checkpoint {
    let change = |(key, value): &(&str, Option<Vec<u8>>)| ItemChange {
        key: key.as_bytes().into(),
        value: value.clone().map(Into::into),
    };
    Checkpoint { at, digest: Digest::new(digest), changes: changes.iter().map(change).collect() }
}

pub(crate) fn try_load_elements(mut items: StateIter) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let mut elements = BTreeMap::new();
    while let Some((key, value)) =
        items.next_element().map_err(|corruption| corruption.to_string())?
    {
        let key = String::from_utf8(key.to_vec()).unwrap();
        assert_eq!(elements.insert(key, value.to_vec()), None, "an element twice");
    }
    Ok(elements)
}

pub(crate) fn load_elements(items: StateIter) -> BTreeMap<String, Vec<u8>> {
    try_load_elements(items).unwrap()
}

pub(crate) fn list_files(dir: &Path) -> Vec<String> {
    let mut names = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(next) = dirs.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            names.push(path.strip_prefix(dir).unwrap().to_str().unwrap().to_owned());
            if path.is_dir() {
                dirs.push(path);
            }
        }
    }
    names.retain(|name| name != "LOCK");
    names.sort();
    names
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    for name in list_files(from) {
        let source = from.join(&name);
        let target = to.join(&name);
        if source.is_dir() {
            fs::create_dir_all(target).unwrap();
        } else {
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::copy(source, target).unwrap();
        }
    }
}
