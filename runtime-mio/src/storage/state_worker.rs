//! The thread that writes the application's state, so that checkpoints and incoming snapshots do
//! not delay the journal.

use super::command::StorageCompletion;
use super::error::StorageFailure;
use super::shared::StorageShared;
use super::state::generations::Generations;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Digest, Txid};
use zabkeeper_core::zab::{Checkpoint, ItemChange, Position, SnapshotItem};

/// Interval between progress reports while a snapshot is being made durable and verified.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A job for the state thread. `bytes` is the size of the job's data.
pub(super) enum StateJob {
    BeginSnapshot { snapshot_id: u64 },
    WriteSnapshotPart { snapshot_id: u64, items: Vec<SnapshotItem>, bytes: usize },
    DiscardSnapshot { snapshot_id: u64 },
    CheckpointPart { at: Txid, changes: Vec<ItemChange>, bytes: usize },
    Checkpoint { checkpoint: Checkpoint, bytes: usize },
    SealSnapshot { snapshot_id: u64, at: Position, digest: Digest },
    AdoptSnapshot { snapshot_id: u64 },
    RemoveOlderThan { generation: u64 },
    AwaitJournal(Receiver<()>),
}

/// Runs the jobs of the state thread, and merges tables between the jobs.
pub(super) fn run_state_worker(
    mut generations: Generations,
    jobs: &Receiver<StateJob>,
    shared: &StorageShared,
) -> Result<(), StorageFailure> {
    // Assume that a compaction is due, because the previous process of this node may have ended
    // during a merge and left many tables.
    let mut is_compacting = true;
    loop {
        // Waiting jobs take precedence over a compaction, but one compaction step follows each job.
        // Otherwise, a steady stream of jobs could delay the compaction forever. Between the parts
        // of a checkpoint or snapshot, `compact_step` does nothing.
        let timeout =
            if is_compacting { Some(Duration::ZERO) } else { generations.compaction_retry_delay() };
        let job = match timeout {
            None => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(timeout) => jobs.recv_timeout(timeout),
        };
        match job {
            Ok(job) => {
                if shared.allows_compression.load(Ordering::Relaxed) {
                    generations.allow_compression();
                }
                if run_state_job(&mut generations, job, shared)?.is_break() {
                    return Ok(());
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        is_compacting = generations.compact_step()?;
        // While disk space is scarce, continue merging before the next job, because compactions
        // remove old values.
        while is_compacting
            && generations.needs_compaction_before_write()
            && !shared.is_stopping.load(Ordering::Relaxed)
        {
            is_compacting = generations.compact_step()?;
        }
    }
}

fn run_state_job(
    generations: &mut Generations,
    job: StateJob,
    shared: &StorageShared,
) -> Result<ControlFlow<()>, StorageFailure> {
    match job {
        // The snapshot was discarded after this job was submitted, so there is nothing to begin.
        StateJob::BeginSnapshot { snapshot_id } if !shared.wants_snapshot(snapshot_id) => {}
        StateJob::BeginSnapshot { snapshot_id } => {
            // Report an error of this call even if the snapshot was discarded, because the call
            // changes the current state.
            generations.reclaim_space_for_snapshot()?;
            shared.write_snapshot(snapshot_id, || generations.begin_snapshot(snapshot_id))?;
        }
        StateJob::WriteSnapshotPart { snapshot_id, items, bytes } => {
            // Do not write parts of a snapshot that was discarded after this job was submitted.
            let parts = if shared.wants_snapshot(snapshot_id) {
                shared
                    .write_snapshot(snapshot_id, || generations.stage_part(snapshot_id, &items))?
            } else {
                None
            };
            shared.on_command_stored(bytes);
            if let Some(parts) = parts {
                shared.push_completion(StorageCompletion::Staged { stage: snapshot_id, parts });
            }
        }
        StateJob::DiscardSnapshot { snapshot_id } => generations.discard_snapshot(snapshot_id),
        StateJob::SealSnapshot { snapshot_id, at, digest } => {
            seal_snapshot(generations, snapshot_id, at, digest, shared)?
        }
        StateJob::AdoptSnapshot { snapshot_id } => _ = generations.adopt_snapshot(snapshot_id)?,
        StateJob::RemoveOlderThan { generation } => generations.remove_older_than(generation),
        StateJob::AwaitJournal(confirmation) => {
            // The journal's thread reports why it has ended without the flush.
            if confirmation.recv().is_err() {
                return Ok(ControlFlow::Break(()));
            }
        }
        StateJob::CheckpointPart { at, changes, bytes } => {
            generations.write_checkpoint_part(at, &changes)?;
            shared.on_checkpoint_part_stored(bytes);
        }
        StateJob::Checkpoint { checkpoint, bytes } => {
            generations.write_checkpoint(&checkpoint)?;
            shared.on_command_stored(bytes);
            shared.push_completion(StorageCompletion::Checkpointed(checkpoint.at.txid));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Makes a received snapshot durable. Does nothing if the snapshot was discarded, because some of
/// its parts may not have been written.
fn seal_snapshot(
    generations: &mut Generations,
    snapshot_id: u64,
    at: Position,
    digest: Digest,
    shared: &StorageShared,
) -> Result<(), StorageFailure> {
    let mut last_report_at = Instant::now();
    let mut should_continue = |parts| {
        if last_report_at.elapsed() >= PROGRESS_INTERVAL {
            last_report_at = Instant::now();
            shared.push_completion(StorageCompletion::Staged { stage: snapshot_id, parts });
        }
        shared.wants_snapshot(snapshot_id)
    };
    let mut seal = || generations.seal_with_progress(snapshot_id, at, digest, &mut should_continue);
    if shared.wants_snapshot(snapshot_id)
        && shared.write_snapshot(snapshot_id, &mut seal)? == Some(true)
        && let Some(generation) = generations.sealed_generation(snapshot_id)
    {
        shared.on_snapshot_sealed(snapshot_id, generation);
        shared.push_completion(StorageCompletion::Sealed(snapshot_id));
    }
    Ok(())
}
