//! A small interface for applications, and its adapter to [`Application`].

use super::application::{Application, LoadError};
use crate::types::{ConnId, Digest, Digester, EntryMeta, Payload, Revision};
use crate::zab::{ItemChange, SnapshotItem};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::{fmt, mem};

/// Maximum number of bytes of the serialized state in one element.
const CHUNK_BYTES: usize = 64 << 10;

/// The limit of [`Application::read_checkpoint`] assumes small elements, so a chunk counts as many.
const ELEMENTS_PER_CHUNK: usize = 256;

/// A deterministic state machine whose state is small enough to be serialized at once.
///
/// [`Default`] must return the state before the first command. To replicate the machine, pass a
/// [`StateMachineApp`] to [`Replica::restore`](crate::Replica::restore).
///
/// # Costs and limits
///
/// * The replica serializes the whole state, and does nothing else meanwhile: twice for each
///   checkpoint or outgoing snapshot, and once for the digest in each
///   [`Replica::status`](crate::Replica::status). If that takes as long as the timeout of the
///   leader, the ensemble elects another one.
/// * Each checkpoint writes the whole state to disk. A checkpoint or snapshot in progress keeps a
///   serialized copy in memory.
/// * The limits on the size of the state do not apply. A node whose disk is full refuses all
///   commands.
/// * There are no watches, sessions or deduplication: a command that is sent twice is applied
///   twice.
///
/// For states of more than a few megabytes, or for these features, implement [`Application`].
pub trait StateMachine: Clone + Default + fmt::Debug {
    /// A query that reads the state.
    type Query: Clone + fmt::Debug + PartialEq;
    /// The response to a query or command.
    type Response: Clone + fmt::Debug + PartialEq;

    /// Applies a committed command. The new state and the response may depend only on the state and
    /// the arguments. Must never panic: the response to an invalid command should be an error.
    fn apply(&mut self, meta: EntryMeta, command: &[u8]) -> Self::Response;

    /// Answers a query from the current state.
    fn query(&self, query: &Self::Query) -> Self::Response;

    /// Serializes the state. Equal states must give equal bytes, on every node and in every release
    /// that shares an ensemble or a disk: replicas verify a restored state by the digest of these
    /// bytes. So do not write the entries of a hash map in their order of iteration.
    fn snapshot(&self) -> Vec<u8>;

    /// Reverses [`StateMachine::snapshot`]. The bytes come from the disk or the network, so invalid
    /// ones must give an error, not a panic.
    fn restore(snapshot: &[u8]) -> Result<Self, LoadError>;

    /// True if this release can execute the command: see [`Application::supports`].
    fn supports(_command: &[u8]) -> bool {
        true
    }

    /// A hash that is equal on all nodes that have applied the same commands, and that
    /// [`StateMachine::restore`] keeps. By default, it is that of [`StateMachine::snapshot`].
    ///
    /// A machine that keeps a running hash in its state is serialized less often, and may then
    /// write its hash maps in any order.
    fn digest(&self) -> Digest {
        Digester::after(Digest::ZERO).bytes(&self.snapshot()).finish()
    }
}

/// The [`Application`] that replicates a [`StateMachine`]. [`Default`] creates it.
///
/// Checkpoints and snapshots contain the serialized state in chunks of 64 KiB. The key of an
/// element is the index of its chunk. The value is the number of chunks, followed by the chunk.
/// Both numbers are big-endian and have 8 bytes.
#[derive(Clone, Debug, Default)]
pub struct StateMachineApp<M> {
    machine: M,
    /// Number of chunks in the state store. A checkpoint with fewer chunks must delete the others.
    stored_chunk_count: u64,
    unread_checkpoint: VecDeque<ItemChange>,
    unread_snapshots: BTreeMap<ConnId, VecDeque<SnapshotItem>>,
    /// The chunks that were loaded so far, by index.
    loaded_chunks: BTreeMap<u64, Vec<u8>>,
}

impl<M: StateMachine> StateMachineApp<M> {
    /// The current state, for inspection.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// The current state, for an application that wraps this one. Replicas differ unless they all
    /// make the same changes.
    pub const fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Like [`Application::begin_checkpoint`], for a state that was serialized elsewhere.
    pub fn begin_checkpoint_with(&mut self, items: Vec<SnapshotItem>) {
        let chunk_count = items.len() as u64;
        let writes =
            items.into_iter().map(|item| ItemChange { key: item.key, value: Some(item.value) });
        let deletions = (chunk_count..self.stored_chunk_count)
            .map(|index| ItemChange { key: chunk_key(index), value: None });
        self.unread_checkpoint = writes.chain(deletions).collect();
        self.stored_chunk_count = chunk_count;
    }

    /// Like [`Application::open_snapshot`], for a state that was serialized elsewhere.
    pub fn open_snapshot_with(&mut self, id: ConnId, items: Vec<SnapshotItem>) {
        self.unread_snapshots.insert(id, items.into());
    }

    /// Turns a serialized state into its elements. An empty serialization has one too, because a
    /// state without elements is the initial one.
    pub fn split_into_items(bytes: &[u8]) -> Vec<SnapshotItem> {
        let mut chunks: Vec<&[u8]> = bytes.chunks(CHUNK_BYTES).collect();
        if chunks.is_empty() {
            chunks.push(&[]);
        }
        let count = (chunks.len() as u64).to_be_bytes();
        let to_item = |(index, chunk)| SnapshotItem {
            key: chunk_key(index),
            value: [count.as_slice(), chunk].concat().into(),
        };
        (0..).zip(chunks).map(to_item).collect()
    }
}

/// Begins with this state instead of the initial one, as a restore from a backup does.
impl<M: StateMachine> From<M> for StateMachineApp<M> {
    fn from(machine: M) -> Self {
        Self { machine, ..Self::default() }
    }
}

fn chunk_key(index: u64) -> Payload {
    index.to_be_bytes().as_slice().into()
}

impl<M: StateMachine> Application for StateMachineApp<M> {
    type Query = M::Query;
    type Response = M::Response;
    type Effect = ();
    type LeaderState = ();
    type Keepalives = ();
    type CommandId = ();

    fn empty() -> Self {
        Self::default()
    }

    fn supports(command: &[u8]) -> bool {
        M::supports(command)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> M::Response {
        self.machine.apply(meta, command)
    }

    fn query(&self, query: &M::Query) -> M::Response {
        self.machine.query(query)
    }

    fn response_cost(_: &M::Response) -> usize {
        1
    }

    fn digest(&self) -> Digest {
        self.machine.digest()
    }

    fn begin_checkpoint(&mut self) {
        self.begin_checkpoint_with(Self::split_into_items(&self.machine.snapshot()));
    }

    fn read_checkpoint(&mut self, max: usize) -> (Vec<ItemChange>, bool) {
        let count = (max / ELEMENTS_PER_CHUNK).max(1).min(self.unread_checkpoint.len());
        let changes = self.unread_checkpoint.drain(..count).collect();
        (changes, self.unread_checkpoint.is_empty())
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.open_snapshot_with(id, Self::split_into_items(&self.machine.snapshot()));
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        let Some(unread) = self.unread_snapshots.get_mut(&id) else { return (Vec::new(), true) };
        let count = (max_bytes / CHUNK_BYTES).max(1).min(unread.len());
        let items = unread.drain(..count).collect();
        let is_last = unread.is_empty();
        if is_last {
            self.unread_snapshots.remove(&id);
        }
        (items, is_last)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.unread_snapshots.remove(&id);
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        const MALFORMED: LoadError = LoadError::Malformed("a chunk of the state");
        let index = u64::from_be_bytes(key.try_into().map_err(|_| MALFORMED)?);
        let (count, chunk) = value.split_first_chunk().ok_or(MALFORMED)?;
        let count = u64::from_be_bytes(*count);
        if self.loaded_chunks.is_empty() {
            self.stored_chunk_count = count;
        }
        if count != self.stored_chunk_count || index >= count {
            return Err(LoadError::Inconsistent("the chunks belong to different states"));
        }
        if self.loaded_chunks.insert(index, chunk.to_vec()).is_some() {
            return Err(LoadError::Inconsistent("a chunk of the state occurs twice"));
        }
        Ok(())
    }

    fn finish_load(&mut self, _: Revision) -> Result<(), LoadError> {
        let chunks: Vec<Vec<u8>> = mem::take(&mut self.loaded_chunks).into_values().collect();
        if chunks.len() as u64 != self.stored_chunk_count {
            return Err(LoadError::Inconsistent("a chunk of the state is missing"));
        }
        // Before the first checkpoint, the state store has no elements.
        if !chunks.is_empty() {
            self.machine = M::restore(&chunks.concat())?;
        }
        Ok(())
    }
}
