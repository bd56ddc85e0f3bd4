//! Measures how long checkpoints of a machine with 200 MB delay three embedded nodes, with a standard
//! map and with a persistent one. Run it with `cargo bench -p zabkeeper --bench large_state`.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::error::Error;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::embedded::NodeHandle;

const STATE_BYTES: u32 = 200_000_000;
/// An encoded entry has about this many bytes for its key and the length of its value.
const ENTRY_OVERHEAD_BYTES: u32 = 7;
const ENTRIES_PER_FILL: u32 = 5000;
/// The commands add up to 1 MB per second at most, which makes a checkpoint due every 16 s.
const COMMAND_BYTES: usize = 10_000;
const COMMAND_INTERVAL: Duration = Duration::from_millis(10);
const READ_INTERVAL: Duration = Duration::from_millis(2);
const CHECKPOINTS_PER_NODE: u64 = 2;

trait Map: Clone + Default + Debug + Serialize + DeserializeOwned + Send + 'static {
    const IS_PERSISTENT: bool = false;

    fn set(&mut self, key: u32, value: String);
}

impl Map for HashMap<u32, String> {
    fn set(&mut self, key: u32, value: String) {
        self.insert(key, value);
    }
}

impl Map for rpds::RedBlackTreeMapSync<u32, String> {
    const IS_PERSISTENT: bool = true;

    fn set(&mut self, key: u32, value: String) {
        self.insert_mut(key, value);
    }
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Table<T>(T);

#[derive(Serialize, Deserialize)]
enum Command {
    Fill { first_key: u32, value_bytes: u32 },
    Set { key: u32, value: String },
}

impl<T: Map> Machine for Table<T> {
    const NAME: &'static str = "table";
    const CLONE_IS_SNAPSHOT: bool = T::IS_PERSISTENT;
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, command: Command) {
        match command {
            Command::Fill { first_key, value_bytes } => {
                for key in first_key..first_key + ENTRIES_PER_FILL {
                    self.0.set(key, "x".repeat(value_bytes as usize));
                }
            }
            Command::Set { key, value } => self.0.set(key, value),
        }
    }
}

fn count_checkpoints<M: Machine>(handle: &NodeHandle<M>) -> u64 {
    let text = handle.metrics_text();
    let count =
        text.lines().find_map(|line| line.strip_prefix("zabkeeper_disk_checkpoints_total "));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Repeats a call until `is_done` is set. Returns the longest duration of a call.
fn longest_call(is_done: &AtomicBool, interval: Duration, call: impl Fn()) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_done.load(Ordering::Relaxed) {
        let started_at = Instant::now();
        call();
        longest = longest.max(started_at.elapsed());
        thread::sleep(interval.saturating_sub(started_at.elapsed()));
    }
    longest
}

fn measure<T: Map>(name: &str, entry_bytes: u32) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let nodes = ServerOptions::local(3, dir.path())?.into_iter().map(Node::<Table<T>>::start);
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let timeout = Duration::from_secs(120);
    let handles: Vec<_> = nodes.iter().map(|node| node.handle().with_timeout(timeout)).collect();
    let value_bytes = entry_bytes - ENTRY_OVERHEAD_BYTES;
    for first_key in (0..STATE_BYTES / entry_bytes).step_by(ENTRIES_PER_FILL as usize) {
        handles[0].propose(Command::Fill { first_key, value_bytes }).wait()?;
    }
    for handle in &handles {
        handle.read(|_| ()).wait()?;
    }
    let epoch = || handles[0].status().map(|status| status.current.get());
    let first_epoch = epoch()?;
    let is_done = &AtomicBool::new(false);
    let (command, pause) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            longest_call(is_done, COMMAND_INTERVAL, || {
                let command = Command::Set { key: 0, value: "x".repeat(COMMAND_BYTES) };
                // An election may leave the result unknown. The epochs report that.
                let _ = handles[0].propose(command).wait();
            })
        });
        // A local read waits only for its own node.
        let readers = Vec::from_iter(handles.iter().map(|handle| {
            let read = move || handle.read_local(|_| ()).wait().expect("the node runs");
            scope.spawn(move || longest_call(is_done, READ_INTERVAL, read))
        }));
        while handles.iter().any(|handle| count_checkpoints(handle) < CHECKPOINTS_PER_NODE) {
            thread::sleep(Duration::from_millis(500));
        }
        is_done.store(true, Ordering::Relaxed);
        let pauses = readers.into_iter().map(|reader| reader.join().expect("no panic"));
        (writer.join().expect("no panic"), pauses.max().unwrap_or_default())
    });
    println!(
        "{name}, {entry_bytes} bytes per entry: longest pause {} ms, longest command {} ms, {} elections",
        pause.as_millis(),
        command.as_millis(),
        epoch()? - first_epoch
    );
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    for entry_bytes in [1000, 100] {
        measure::<HashMap<u32, String>>("HashMap", entry_bytes)?;
        measure::<rpds::RedBlackTreeMapSync<u32, String>>("rpds", entry_bytes)?;
    }
    Ok(())
}
