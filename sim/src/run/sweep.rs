//! Sweeps: runs of many seeds on several threads. The runs are independent of each other. Threads
//! share only the seed counter and the summary.

use crate::run::Report;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Summary of many runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of runs.
    pub seeds: u64,
    /// Number of steps that the processes executed.
    pub steps: u64,
    /// Virtual time in microseconds.
    pub time: u64,
    /// Number of committed entries.
    pub committed: u64,
    /// Number of established leaders.
    pub reigns: u64,
    /// Number of times that each transition and fault occurred.
    pub marks: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements, each with
    /// the seed that reached it.
    pub peaks: BTreeMap<&'static str, (u64, u64)>,
    /// Failed runs by seed. Only the first few for each invariant are kept.
    pub failures: BTreeMap<u64, Report>,
    /// Number of failed runs.
    pub failed: u64,
}

/// Number of failures that a summary keeps for each invariant.
const KEPT: usize = 3;

/// Events that occur at least ten times in a sweep of two thousand seeds. If an event disappears
/// after a change to the code, the simulation has stopped testing it.
const EXPECTED: &[&str] = &[
    "Elected",
    "EpochAccepted",
    "EpochProposed",
    "Established",
    "FollowerGone",
    "FollowerReady",
    "Forming",
    "Installed",
    "Joins",
    "LeadershipTransferred",
    "LeftLeader Disconnected",
    "LeftLeader Halting",
    "LeftLeader InitTimeout",
    "LeftLeader Silence",
    "Looking",
    "MembershipCommitted",
    "Pruned",
    "RejectedBy",
    "Resubmitted",
    "Sealing",
    "Serving",
    "StaleConn",
    "SteppedDown CounterFull",
    "SteppedDown Halting",
    "SteppedDown HigherEpoch",
    "SteppedDown InitTimeout",
    "SteppedDown Silence",
    "SteppedDown SlowDisk",
    "SyncPlanned Diff",
    "SyncPlanned Snap",
    "SyncPlanned Trunc",
    "Truncated",
    "WrongDisk",
    "net: connection attempt at a wrong address",
    "quiet without a quorum of the new voters",
    "client: calls a node",
    "client: read",
    "client: refused",
    "client: timed out",
    "client: unknown",
    "client: written",
    "client: listed",
    "client: transacted",
    "client: a transaction was undone",
    "client: waits for the disk",
    "client: all places are taken",
    "client: dropped, Stuck",
    "client: dropped, Unfinished",
    "client: dropped, Idle",
    "client: dropped, Greedy",
    "guests: Silent",
    "guests: Unfinished",
    "guests: Deaf",
    "guests: Slow",
    "guests: Curious",
    "guests: Eager",
    "guests: Confused",
    "guests: Deep",
    "guests: Watching",
    "guests: Transacting",
    "guests: WritingDeep",
    "guests: Uploading",
    "guests: Deleting",
    "watch: a deep key has changed",
    "crash",
    "disk wiped",
    "disk of another ensemble",
    "old disk put back",
    "twin",
    "fault: ambush",
    "fault: broken connections",
    "fault: cut connections",
    "fault: crash",
    "fault: crash in a step",
    "fault: forged votes",
    "fault: stranger",
    "fault: leadership transfer",
    "forged: FarRound",
    "forged: LastRound",
    "forged: Leads",
    "forged: OthersMore",
    "forged: OwnLess",
    "forged: OwnMore",
    "forged: YoursMore",
    "flood: many keys, and their deletion",
    "net: heartbeats that overtook",
    "stranger: Acknowledged",
    "stranger: Cloned",
    "stranger: OtherDisk",
    "stranger: OutOfTurn",
    "stranger: Promised",
    "stranger: Silence",
    "a stranger is found out",
    "fault: disk failure",
    "fault: disk stall",
    "fault: echoes of old votes",
    "fault: isolation",
    "fault: partition",
    "fault: pause",
    "fault: power cut",
    "fault: slow disk",
    "fault: slow links",
    "fault: state store stall",
    "fault: suspended machine",
    "fault: wall clock step",
    "fault: copied disk",
    "fault: old disk",
    "fault: wiped disk",
    "fault: disk of another ensemble",
    "halt: Storage",
    "halt: OldDisk",
    "halt: WrongDisk",
    "net: client connections cut",
    "net: connections cut",
    "net: datagrams cut off",
    "net: datagrams damaged",
    "net: datagrams doubled",
    "net: datagrams lost",
    "net: datagrams replayed",
    "net: half-open connections",
    "net: part of a message",
    "reads put off",
];

impl Summary {
    /// Returns the expected events that did not occur. After a few thousand seeds, there should be
    /// none.
    pub fn unseen(&self) -> Vec<&'static str> {
        EXPECTED.iter().copied().filter(|mark| !self.marks.contains_key(*mark)).collect()
    }

    fn add(&mut self, mut report: Report) {
        self.seeds += 1;
        self.steps += report.steps;
        self.time += report.time;
        self.committed += report.committed as u64;
        self.reigns += report.reigns as u64;
        for (mark, count) in std::mem::take(&mut report.marks) {
            *self.marks.entry(mark).or_default() += count;
        }
        for (what, value) in std::mem::take(&mut report.peaks) {
            let peak = self.peaks.entry(what).or_default();
            *peak = (value, report.seed).max(*peak);
        }
        let Some(violation) = &report.violation else { return };
        self.failed += 1;
        let same = self.failures.values().filter_map(|kept| kept.violation.as_ref());
        if same.filter(|kept| kept.invariant == violation.invariant).count() < KEPT {
            self.failures.insert(report.seed, report);
        }
    }
}

/// The seeds that a sweep runs, and its options.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// First seed.
    pub from: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Number of threads.
    pub jobs: usize,
    /// Number of failures after which the sweep stops; 0 for no limit.
    pub stop_after: u64,
}

/// Runs the seeds. `one` runs a single seed, and `progress` receives the summary after each run.
pub fn sweep(
    sweep: &Sweep,
    one: impl Fn(u64) -> Report + Sync,
    progress: impl Fn(&Summary) + Sync,
) -> Summary {
    let next = AtomicU64::new(sweep.from);
    let stop = AtomicBool::new(false);
    let total = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..sweep.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed - sweep.from >= sweep.seeds || stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let report = one(seed);
                    let Ok(mut sum) = total.lock() else { break };
                    sum.add(report);
                    if sweep.stop_after > 0 && sum.failed >= sweep.stop_after {
                        stop.store(true, Ordering::Relaxed);
                    }
                    progress(&sum);
                }
            });
        }
    });
    total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}
