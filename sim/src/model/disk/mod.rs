//! Model of a machine's disk, including the loss of unflushed data in a crash.
//!
//! The journal and the state store are separate files. The operations on each file are flushed in
//! order. A crash keeps all flushed operations and, for each file, a random prefix of the unflushed
//! ones.

pub mod archive;
pub mod op;
pub mod queue;
pub mod space;

use super::size;
use archive::LogArchive;
use op::DiskOp;
use queue::{DiskFile, DiskQueue, Flush, QueuedOp};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Payload, Revision, Rng, RngExt, Txid, WriteId};
use zabkeeper_core::zab::{
    Checkpoint, Identity, JournalState, LogBase, Position, Record, RecoveredState, ReplayError,
    SnapshotItem, stream,
};
use zabkeeper_tree::store::Store;

/// Durable state of the application.
#[derive(Clone, Debug)]
pub struct StoredState {
    /// Last entry that the state contains.
    pub at: Position,
    /// Digest of the state.
    pub digest: Digest,
    /// Keys and values of the state.
    pub items: BTreeMap<Payload, Payload>,
}

/// Result of a finished flush, as reported to the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlushCompletion {
    /// All records up to the one with this id are durable.
    Persisted(WriteId),
    /// The state store contains all entries up to this txid.
    Checkpointed(Txid),
    /// Id of a staged snapshot, and the number of its parts that are durable.
    Staged(u64, u64),
    /// The staged snapshot with this id is durable.
    Sealed(u64),
}

/// Disk of a machine: the durable data, and the operations that wait to be flushed.
#[derive(Clone, Debug)]
pub struct Disk {
    /// Identity of the node that owns the disk.
    pub identity: Identity,
    /// State that results from all durable journal records.
    pub journal_state: JournalState,
    /// Durable log, and the pruned entries that the disk keeps so that followers can catch up.
    pub archive: LogArchive,
    /// The durable state of the application.
    pub state: StoredState,
    /// End of the latest stall of the disk. During a stall, no flush completes.
    pub stalled_until: u64,
    /// End of the latest stall of the state store. During a stall, its flushes do not complete.
    pub store_stalled_until: u64,
    /// True if the next flush will fail.
    pub fail_next_flush: bool,
    staged_snapshot: Option<(u64, BTreeMap<Payload, Payload>)>,
    /// Durable staged snapshot that no journal record refers to yet.
    sealed_snapshot: Option<(u64, StoredState)>,
    /// Sequence number of the operation that replaced the state with a snapshot, or 0 if there was
    /// none. Checkpoints that were queued before this operation are ignored, because they belong to
    /// the replaced state.
    snapshot_install_seq: u64,
    /// Bytes submitted so far for the snapshot that is being staged.
    pub(crate) submitted_snapshot_bytes: u64,
    journal_queue: DiskQueue,
    store_queue: DiskQueue,
    last_op_seq: u64,
    /// False if the state is a user's machine, which only its replica can load.
    has_tree: bool,
    durable_snapshot_progress: SnapshotProgress,
}

/// Amount of a staged snapshot.
#[derive(Clone, Copy, Debug, Default)]
struct SnapshotProgress {
    part_count: u64,
    bytes: u64,
}

/// Maximum number of bytes that one flush of the journal writes.
const MAX_JOURNAL_FLUSH_BYTES: u64 = 4 << 20;

/// Maximum number of bytes that one flush of the state store writes.
const MAX_STORE_FLUSH_BYTES: u64 = 256 << 10;

impl Disk {
    /// Creates an initialised, empty disk.
    pub fn new(identity: Identity, base: LogBase) -> Self {
        Self {
            identity,
            archive: LogArchive::new(base.at),
            journal_state: JournalState::new(base),
            state: StoredState {
                at: Position::ZERO,
                digest: Store::empty().digest(),
                items: BTreeMap::new(),
            },
            stalled_until: 0,
            store_stalled_until: 0,
            fail_next_flush: false,
            staged_snapshot: None,
            sealed_snapshot: None,
            snapshot_install_seq: 0,
            submitted_snapshot_bytes: 0,
            journal_queue: DiskQueue::default(),
            store_queue: DiskQueue::default(),
            last_op_seq: 0,
            has_tree: true,
            durable_snapshot_progress: SnapshotProgress::default(),
        }
    }

    /// Creates a disk on which these records are durable.
    pub fn with_records(
        identity: Identity,
        base: LogBase,
        records: &[Record],
    ) -> Result<Self, ReplayError> {
        let mut disk = Self::new(identity, base);
        for record in records {
            disk.journal_state.apply(record)?;
            disk.archive.apply(record);
        }
        Ok(disk)
    }

    /// Queues an operation. It becomes durable with a later flush.
    pub fn push(&mut self, mut op: DiskOp) {
        self.last_op_seq += 1;
        match &mut op {
            DiskOp::StageOpen(_) => self.submitted_snapshot_bytes = 0,
            DiskOp::Stage(_, items) => self.submitted_snapshot_bytes += size::items_bytes(items),
            DiskOp::Seal { bytes, .. } => *bytes = self.submitted_snapshot_bytes,
            _ => {}
        }
        let seq = self.last_op_seq;
        let is_journal_op = matches!(op, DiskOp::Record(..) | DiskOp::SetRetention(_));
        let file = if is_journal_op { DiskFile::Journal } else { DiskFile::Store };
        self.queue_mut(file).push(seq, op);
    }

    /// Queue of operations for a file.
    pub fn queue(&self, file: DiskFile) -> &DiskQueue {
        match file {
            DiskFile::Journal => &self.journal_queue,
            DiskFile::Store => &self.store_queue,
        }
    }

    fn queue_mut(&mut self, file: DiskFile) -> &mut DiskQueue {
        match file {
            DiskFile::Journal => &mut self.journal_queue,
            DiskFile::Store => &mut self.store_queue,
        }
    }

    /// Bytes of snapshot parts that are not durable yet.
    pub fn unflushed_snapshot_bytes(&self) -> u64 {
        let parts = self.store_queue.iter().filter(|queued| matches!(queued.op, DiskOp::Stage(..)));
        parts.map(|queued| queued.bytes).sum()
    }

    /// Durable bytes of the newest staged snapshot, or `None` if all of its parts are durable. The
    /// queue may still have parts of an earlier snapshot, which do not count.
    pub fn durable_snapshot_bytes(&self) -> Option<u64> {
        let mut durable_bytes = self.durable_snapshot_progress.bytes;
        let mut has_unflushed_parts = false;
        for queued in self.store_queue.iter() {
            match queued.op {
                DiskOp::StageOpen(_) => {
                    durable_bytes = 0;
                    has_unflushed_parts = false;
                }
                DiskOp::Stage(..) => has_unflushed_parts = true,
                _ => {}
            }
        }
        has_unflushed_parts.then_some(durable_bytes)
    }

    /// End of the latest stall that affects a file. During a stall, its flushes do not complete.
    pub fn stalled_until(&self, file: DiskFile) -> u64 {
        match file {
            DiskFile::Journal => self.stalled_until,
            DiskFile::Store => self.stalled_until.max(self.store_stalled_until),
        }
    }

    /// Begins a flush of up to `max_ops` operations of a file. Returns `None` if another flush is
    /// in progress or no operation waits. Each simulated byte represents `scale` real bytes.
    pub fn begin_flush(&mut self, file: DiskFile, max_ops: u64, scale: u64) -> Option<Flush> {
        let max_bytes = match file {
            DiskFile::Journal => MAX_JOURNAL_FLUSH_BYTES,
            DiskFile::Store => MAX_STORE_FLUSH_BYTES,
        };
        self.queue_mut(file).begin_flush(max_ops.max(1), (max_bytes / scale).max(1))
    }

    /// Completes the current flush. Returns an error if the core has written something that breaks
    /// the storage rules.
    pub fn end_flush(&mut self, file: DiskFile) -> Result<Vec<FlushCompletion>, String> {
        let mut persisted = None;
        let mut completions = Vec::new();
        for queued in self.queue_mut(file).end_flush() {
            match &queued.op {
                DiskOp::Record(id, _) => persisted = Some(FlushCompletion::Persisted(*id)),
                DiskOp::Checkpoint(checkpoint) => {
                    completions.push(FlushCompletion::Checkpointed(checkpoint.at.txid));
                }
                DiskOp::StageOpen(_) => {
                    self.durable_snapshot_progress = SnapshotProgress::default()
                }
                DiskOp::Stage(stage, items) => {
                    let mut stream = Vec::new();
                    for item in items {
                        stream::encode_item(item, &mut stream);
                    }
                    self.durable_snapshot_progress.part_count += 1;
                    self.durable_snapshot_progress.bytes += stream.len() as u64;
                    completions.push(FlushCompletion::Staged(
                        *stage,
                        self.durable_snapshot_progress.part_count,
                    ));
                }
                DiskOp::Seal { stage, .. } => completions.push(FlushCompletion::Sealed(*stage)),
                DiskOp::StageDrop(_) | DiskOp::SetRetention(_) => {}
            }
            self.apply(queued)?;
        }
        completions.extend(persisted);
        Ok(completions)
    }

    /// Simulates a power loss: each file keeps a random prefix of its unflushed operations.
    pub fn crash(&mut self, rng: &mut Rng) -> Result<(), String> {
        let mut pick_survivors = |queue: &DiskQueue| match rng.weighted_index(&[2, 1, 2]) {
            0 => 0,
            1 => queue.len(),
            _ => rng.between(0, queue.len() as u64) as usize,
        };
        let survivors = [pick_survivors(&self.journal_queue), pick_survivors(&self.store_queue)];
        let mut journal = self.journal_queue.crash(survivors[0]);
        let mut store = self.store_queue.crash(survivors[1]);
        while let Some(queued) = pop_oldest(&mut journal, &mut store) {
            self.apply(queued)?;
        }
        // A restart drops staged snapshots that the journal does not refer to.
        self.staged_snapshot = None;
        self.sealed_snapshot = None;
        self.archive.retain_all();
        Ok(())
    }

    /// Returns the data that a starting process recovers from the disk, and the application's
    /// state.
    pub fn recover(&self) -> Result<(RecoveredState, Store), String> {
        let tree = load_tree(
            self.state.at.revision,
            self.state
                .items
                .iter()
                .map(|(key, value)| SnapshotItem { key: key.clone(), value: value.clone() }),
        )?;
        if tree.digest() != self.state.digest {
            return Err(format!(
                "the stored state at {} has the digest {}, not {}",
                self.state.at.txid,
                tree.digest(),
                self.state.digest
            ));
        }
        let recovered = self.journal_state.clone().into_recovered(self.identity, self.state.at);
        Ok((recovered, tree))
    }

    pub(crate) fn recover_for_machine(&mut self) -> RecoveredState {
        self.has_tree = false;
        self.journal_state.clone().into_recovered(self.identity, self.state.at)
    }

    fn apply(&mut self, queued: QueuedOp) -> Result<(), String> {
        match queued.op {
            DiskOp::Record(id, record) => {
                self.prepare_record(queued.seq, &record)?;
                self.journal_state
                    .apply(&record)
                    .map_err(|error| format!("record {id} breaks the journal: {error}"))?;
                self.archive.apply(&record);
            }
            DiskOp::SetRetention(retention) => self.archive.set_retention(retention),
            DiskOp::StageOpen(stage) => {
                self.staged_snapshot = Some((stage, BTreeMap::new()));
                self.sealed_snapshot = None;
            }
            DiskOp::Stage(stage, items) => match &mut self.staged_snapshot {
                Some((open, staged)) if *open == stage => {
                    staged.extend(items.into_iter().map(|item| (item.key, item.value)));
                }
                _ => return Err(format!("a part of stage {stage}, which is not open")),
            },
            DiskOp::Seal { stage, at, digest, .. } => {
                self.seal_staged_snapshot(stage, at, digest)?
            }
            DiskOp::StageDrop(stage) => {
                self.staged_snapshot.take_if(|(open, _)| *open == stage);
                self.sealed_snapshot.take_if(|(sealed, _)| *sealed == stage);
            }
            DiskOp::Checkpoint(_) if queued.seq < self.snapshot_install_seq => {}
            DiskOp::Checkpoint(checkpoint) => self.apply_checkpoint(checkpoint)?,
        }
        Ok(())
    }

    fn seal_staged_snapshot(
        &mut self,
        stage: u64,
        at: Position,
        digest: Digest,
    ) -> Result<(), String> {
        let Some((_, items)) = self.staged_snapshot.take_if(|(open, _)| *open == stage) else {
            return Err(format!("stage {stage} is sealed but was never staged"));
        };
        let elements = items.iter();
        let elements =
            elements.map(|(key, value)| SnapshotItem { key: key.clone(), value: value.clone() });
        if self.has_tree && load_tree(at.revision, elements)?.digest() != digest {
            return Err(format!("the snapshot sealed at {} is another", at.txid));
        }
        self.sealed_snapshot = Some((stage, StoredState { at, digest, items }));
        Ok(())
    }

    fn prepare_record(&mut self, seq: u64, record: &Record) -> Result<(), String> {
        match record {
            Record::Install { base, stage, digest } => {
                let Some((_, stored)) = self.sealed_snapshot.take_if(|(sealed, _)| sealed == stage)
                else {
                    return Err(format!("stage {stage} is installed but is not sealed"));
                };
                if (stored.at, stored.digest) != (base.at, *digest) {
                    return Err(format!("the snapshot installed at {} is another", base.at.txid));
                }
                self.state = stored;
                self.snapshot_install_seq = seq;
            }
            Record::Prune(base) if base.at.txid > self.state.at.txid => {
                return Err(format!(
                    "CompactSafe (31): the log is pruned to {} but the stored state ends at {}",
                    base.at.txid, self.state.at.txid
                ));
            }
            _ => {}
        }
        Ok(())
    }

    fn apply_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        let at = checkpoint.at;
        if self.journal_state.log.position_at(at.txid) != Some(at) {
            return Err(format!(
                "AppliedMonotone (18): a checkpoint at {} is not in the durable log, which ends \
                 at {}",
                at.txid,
                self.journal_state.log.last().txid
            ));
        }
        if at.txid < self.state.at.txid {
            return Err(format!(
                "AppliedMonotone (18): the stored state goes back from {} to {}",
                self.state.at.txid, at.txid
            ));
        }
        for change in checkpoint.changes {
            match change.value {
                Some(value) => self.state.items.insert(change.key, value),
                None => self.state.items.remove(&change.key),
            };
        }
        self.state.at = at;
        self.state.digest = checkpoint.digest;
        Ok(())
    }
}

fn load_tree(at: Revision, mut items: impl Iterator<Item = SnapshotItem>) -> Result<Store, String> {
    let mut tree = Store::empty();
    items
        .try_for_each(|item| tree.load(&item.key, &item.value))
        .and_then(|()| tree.finish_load(at))
        .map_err(|error| format!("the stored state cannot be loaded: {error}"))?;
    Ok(tree)
}

/// Removes and returns the older of the two operations at the front of the queues.
fn pop_oldest(a: &mut VecDeque<QueuedOp>, b: &mut VecDeque<QueuedOp>) -> Option<QueuedOp> {
    let front_seq =
        |queue: &VecDeque<QueuedOp>| queue.front().map_or(u64::MAX, |queued| queued.seq);
    if front_seq(a) < front_seq(b) { a.pop_front() } else { b.pop_front() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::{Incarnation, NodeId};
    use zabkeeper_core::zab::Membership;

    #[test]
    fn parts_of_a_dropped_snapshot_do_not_count_for_the_next() {
        let membership = Arc::new(Membership::initial(BTreeMap::new()));
        let (list, node) = (membership.list_digest(), NodeId::new(1));
        let identity = Identity { list, node, incarnation: Incarnation::new(1) };
        let mut disk = Disk::new(identity, LogBase { at: Position::ZERO, membership });
        let part = || vec![SnapshotItem { key: vec![1].into(), value: vec![2].into() }];
        disk.push(DiskOp::StageOpen(1));
        disk.push(DiskOp::Stage(1, part()));
        assert_eq!(disk.durable_snapshot_bytes(), Some(0));
        disk.push(DiskOp::StageDrop(1));
        disk.push(DiskOp::StageOpen(2));
        assert_eq!(disk.durable_snapshot_bytes(), None);
        disk.push(DiskOp::Stage(2, part()));
        assert_eq!(disk.durable_snapshot_bytes(), Some(0));
    }
}
