//! The thread that writes the application's state, so that checkpoints and incoming snapshots do
//! not delay the journal.

use super::error::Failure;
use super::staging::States;
use super::thread::{Completion, Shared};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use zabkeeper_core::words::{Digest, Txid};
use zabkeeper_core::zab::{Change, Checkpoint, Item, Position};

/// Interval between progress reports while a snapshot is being made durable and verified.
const PROGRESS: Duration = Duration::from_millis(100);

/// A job for the state thread. Each `usize` is the size in bytes of the job's data.
pub(super) enum StateJob {
    Open(u64),
    Add(u64, Vec<Item>, usize),
    Drop(u64),
    CheckpointPart(Txid, Vec<Change>, usize),
    Checkpoint(Checkpoint, usize),
    Seal { stage: u64, at: Position, digest: Digest },
    Adopt(u64),
    Retire(u64),
}

/// Runs the jobs of the state thread, and merges tables between the jobs.
pub(super) fn run_states(
    mut states: States,
    jobs: &Receiver<StateJob>,
    shared: &Shared,
) -> Result<(), Failure> {
    // Assume that a merge is due, because the previous process of this node may have ended during a
    // merge and left many tables.
    let mut merging = true;
    loop {
        // Waiting jobs take precedence over a merge, but one merge step follows each job.
        // Otherwise, a steady stream of jobs could delay the merge forever. Between the parts of a
        // checkpoint or snapshot, `fold` does nothing.
        let pause = if merging { Some(Duration::ZERO) } else { states.retries_in() };
        let job = match pause {
            None => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(pause) => jobs.recv_timeout(pause),
        };
        match job {
            Ok(job) => run_state_job(&mut states, job, shared)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        merging = states.fold()?;
        // While disk space is scarce, continue merging before the next job, because merges remove
        // old values.
        while merging && states.is_tight() && !shared.stop.load(Ordering::Relaxed) {
            merging = states.fold()?;
        }
    }
}

fn run_state_job(states: &mut States, job: StateJob, shared: &Shared) -> Result<(), String> {
    match job {
        // The snapshot was discarded after this job was submitted, so there is nothing to begin.
        StateJob::Open(stage) if !shared.wants(stage) => {}
        StateJob::Open(stage) => {
            // Report an error of this call even if the snapshot was discarded, because the call
            // changes the current state.
            states.make_room_for_copy()?;
            shared.write_snapshot(stage, || states.stage_open(stage))?;
        }
        StateJob::Add(stage, items, bytes) => {
            // Do not write parts of a snapshot that was discarded after this job was submitted.
            let parts = match shared.wants(stage) {
                true => shared.write_snapshot(stage, || states.stage(stage, &items))?,
                false => None,
            };
            shared.stored(bytes);
            if let Some(parts) = parts {
                shared.complete(Completion::Staged { stage, parts });
            }
        }
        StateJob::Drop(stage) => states.stage_drop(stage),
        StateJob::Seal { stage, at, digest } => seal(states, stage, at, digest, shared)?,
        StateJob::Adopt(stage) => _ = states.adopt(stage)?,
        StateJob::Retire(generation) => states.retire(generation),
        StateJob::CheckpointPart(at, changes, bytes) => {
            states.checkpoint_part(at, &changes)?;
            shared.stored_part(bytes);
        }
        StateJob::Checkpoint(checkpoint, bytes) => {
            states.checkpoint(&checkpoint)?;
            shared.stored(bytes);
            shared.complete(Completion::Checkpointed(checkpoint.at.txid));
        }
    }
    Ok(())
}

/// Makes a received snapshot durable. Does nothing if the snapshot was discarded, because some of
/// its parts may not have been written.
fn seal(
    states: &mut States,
    stage: u64,
    at: Position,
    digest: Digest,
    shared: &Shared,
) -> Result<(), String> {
    let mut told = Instant::now();
    let mut goes_on = |parts| {
        if told.elapsed() >= PROGRESS {
            told = Instant::now();
            shared.complete(Completion::Staged { stage, parts });
        }
        shared.wants(stage)
    };
    let mut seal = || states.seal_slowly(stage, at, digest, &mut goes_on);
    if shared.wants(stage)
        && shared.write_snapshot(stage, &mut seal)? == Some(true)
        && let Some(generation) = states.sealed(stage)
    {
        *shared.sealed() = Some((stage, generation));
        shared.complete(Completion::Sealed(stage));
    }
    Ok(())
}
