//! Measures the speed of the disk and of the journal: `cargo bench --bench storage [-- DIR]`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{self, PathBuf};
use std::process;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{Command, Path};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{BootToken, Digest, Epoch, Incarnation, NodeId, Txid, WallTime};
use zabkeeper_core::zab::{
    Checkpoint, Entry, EntryBody, ItemChange, LogBase, Member, Membership, Position, Record,
};
use zabkeeper_runtime_mio::storage::{BootstrapConfig, DiskStorage, OpenedStorage, Options, open};

/// First argument of the child process, which measures how fast a node opens a large tree.
const START_FLAG: &str = "--start";
const FLUSH_COUNT: u32 = 3000;
const CHECKPOINT_KEYS: usize = 100_000;
/// Number of keys in the large tree. Each checkpoint adds `KEYS_PER_CHECKPOINT` of them.
const LARGE_TREE_KEYS: u64 = 1_000_000;
const KEYS_PER_CHECKPOINT: u64 = 50_000;

fn main() -> Result<(), Box<dyn Error>> {
    // Skip the argument `--bench`, which Cargo adds.
    let mut args = std::env::args().skip(1).filter(|arg| !arg.starts_with("--bench"));
    let first = args.next();
    if let (Some(START_FLAG), Some(dir)) = (first.as_deref(), args.next()) {
        return measure_startup(path::Path::new(&dir));
    }
    let parent = first.map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = parent.join(format!("zabkeeper-bench-{}", process::id()));
    fs::create_dir_all(&dir)?;
    let result = run_benchmarks(&dir);
    fs::remove_dir_all(&dir)?;
    result
}

fn run_benchmarks(dir: &path::Path) -> Result<(), Box<dyn Error>> {
    print_rate(
        "bare write through the cache and fdatasync of 300 bytes, zeroed file",
        measure_raw_fsync(dir)?,
        1,
    );
    let node_dir = dir.join("node");
    let mut store = open_node(&node_dir)?.store;
    let mut last = Position::ZERO;
    for records_per_flush in [1, 64] {
        let name = format!("journal, {records_per_flush} records of 200 bytes a flush");
        print_rate(
            &name,
            measure_journal(&mut store, &mut last, records_per_flush)?,
            records_per_flush,
        );
    }
    let started = Instant::now();
    store.checkpoint(&make_checkpoint(last))?;
    println!("checkpoint of {CHECKPOINT_KEYS} keys: {:?}", started.elapsed());
    store.close()?;
    let started = Instant::now();
    let opened = open_node(&node_dir)?;
    let open_time = started.elapsed();
    let mut key_count = 0;
    let mut items = opened.items;
    while items.next_element().map_err(|damage| damage.to_string())?.is_some() {
        key_count += 1;
    }
    let entries = opened.recovered.entries.len();
    println!(
        "open with {entries} entries: {open_time:?}; {key_count} keys read: {:?}",
        started.elapsed()
    );
    measure_large_tree(&dir.join("large"))
}

/// Measures how fast a large tree is written in checkpoints, and how fast a node opens it. The keys
/// look like `directory/key-0000001`, and the values have 100 bytes.
fn measure_large_tree(dir: &path::Path) -> Result<(), Box<dyn Error>> {
    let mut store = open_node(dir)?.store;
    let mut tree = Store::empty();
    let mut at = Position::ZERO;
    let mut checkpoint_time = Duration::ZERO;
    for n in 0..LARGE_TREE_KEYS {
        let path = Path::parse(&format!("directory/key-{n:07}"))?;
        let value = vec![n as u8; 100].into();
        let body = EntryBody::Command(Command::Set { path, value }.encode());
        let txid = at.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
        let entry = Entry::new(at, txid, WallTime::default(), None, body);
        at = entry.position();
        if let EntryBody::Command(command) = &entry.body {
            tree.apply_command(at.meta(), command);
        }
        store.append(&Record::append(vec![entry]))?;
        if (n + 1) % KEYS_PER_CHECKPOINT == 0 {
            store.flush()?;
            tree.begin_checkpoint();
            let (changes, _) = tree.read_checkpoint(usize::MAX);
            let started = Instant::now();
            store.checkpoint(&Checkpoint { at, digest: tree.digest(), changes })?;
            checkpoint_time += started.elapsed();
            store.append(&Record::Prune(LogBase { at, membership: membership() }))?;
            store.flush()?;
        }
    }
    println!(
        "{} checkpoints of {KEYS_PER_CHECKPOINT} new keys, compactions included: {checkpoint_time:?}",
        LARGE_TREE_KEYS / KEYS_PER_CHECKPOINT
    );
    store.close()?;
    // Open the tree in a separate process. The current process would reuse memory from earlier
    // measurements, so the measured memory usage would be too low.
    let program = std::env::current_exe()?;
    let status = process::Command::new(program).arg(START_FLAG).arg(dir).status()?;
    if status.success() { Ok(()) } else { Err("the start failed".into()) }
}

/// Opens a directory and builds the tree from it.
fn measure_startup(dir: &path::Path) -> Result<(), Box<dyn Error>> {
    let memory_before = resident_bytes()?;
    let started = Instant::now();
    let opened = open_node(dir)?;
    let open_time = started.elapsed();
    let mut tree = Store::empty();
    let mut items = opened.items;
    while let Some((key, value)) = items.next_element().map_err(|damage| damage.to_string())? {
        tree.load(key, value)?;
    }
    tree.finish_load(opened.recovered.applied.revision)?;
    assert_eq!(tree.digest(), opened.digest);
    let keys = tree.len() as u64;
    let memory = resident_bytes()?.saturating_sub(memory_before);
    println!(
        "start with {keys} keys: open {open_time:?}, with the tree {:?}; {} bytes of memory a key",
        started.elapsed(),
        memory / keys
    );
    Ok(())
}

/// Resident memory of this process in bytes.
fn resident_bytes() -> Result<u64, Box<dyn Error>> {
    let statm = fs::read_to_string("/proc/self/statm")?;
    let pages: u64 = statm.split(' ').nth(1).ok_or("no figure")?.parse()?;
    Ok(pages * 4096)
}

fn print_rate(name: &str, elapsed: Duration, records_per_flush: u32) {
    let flushes = f64::from(FLUSH_COUNT) / elapsed.as_secs_f64();
    println!(
        "{name}: {flushes:.0} flushes/s, {:.0} records/s",
        flushes * f64::from(records_per_flush)
    );
}

fn measure_raw_fsync(dir: &path::Path) -> std::io::Result<Duration> {
    let file = File::create(dir.join("bare"))?;
    file.write_all_at(&vec![0; 1 << 20], 0)?;
    file.sync_all()?;
    let started = Instant::now();
    for n in 0..u64::from(FLUSH_COUNT) {
        file.write_all_at(&[7; 300], n * 300)?;
        file.sync_data()?;
    }
    Ok(started.elapsed())
}

fn measure_journal(
    store: &mut DiskStorage,
    last: &mut Position,
    records_per_flush: u32,
) -> Result<Duration, Box<dyn Error>> {
    let started = Instant::now();
    for flush in 0..FLUSH_COUNT {
        for _ in 0..records_per_flush {
            let txid = last.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
            let body = EntryBody::Command(vec![1; 200].into());
            let entry = Entry::new(*last, txid, WallTime::default(), None, body);
            *last = entry.position();
            store.append(&Record::append(vec![entry]))?;
        }
        store.flush()?;
        if flush % 500 == 0 {
            store.append(&Record::Prune(LogBase { at: *last, membership: membership() }))?;
        }
    }
    Ok(started.elapsed())
}

fn make_checkpoint(at: Position) -> Checkpoint {
    let change = |n: usize| ItemChange {
        key: format!("directory/key-{n:06}").into_bytes().into(),
        value: Some(vec![n as u8; 100].into()),
    };
    Checkpoint { at, digest: Digest::new(1), changes: (0..CHECKPOINT_KEYS).map(change).collect() }
}

fn membership() -> Arc<Membership> {
    let member = Member::initial("localhost:1", "localhost:2");
    let members = BTreeMap::from([(NodeId::new(1), member)]);
    Arc::new(Membership::initial(members))
}

fn open_node(dir: &path::Path) -> Result<OpenedStorage, Box<dyn Error>> {
    let bootstrap = BootstrapConfig {
        node: NodeId::new(1),
        membership: membership(),
        incarnation: Incarnation::new(1),
        secret: 1,
        life: BootToken::new(1),
    };
    Ok(open(dir, &Options::default(), &bootstrap)?)
}
