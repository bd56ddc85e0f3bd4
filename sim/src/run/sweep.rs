//! Sweeps: runs of many seeds on several threads. The runs are independent of each other. Threads
//! share only the seed counter and the summary.

use crate::report::RunReport;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Summary of many runs.
#[derive(Clone, Debug, Default)]
pub struct SweepSummary {
    /// Number of runs.
    pub run_count: u64,
    /// Number of steps that the processes executed.
    pub steps: u64,
    /// Virtual time in microseconds.
    pub virtual_micros: u64,
    /// Number of committed entries.
    pub committed_entries: u64,
    /// Number of established leaders.
    pub leader_count: u64,
    /// Number of times that each transition and fault occurred.
    pub event_counts: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, Peak>,
    /// Failed runs by seed. Only the first few for each invariant are kept.
    pub failures: BTreeMap<u64, RunReport>,
    /// Number of failed runs.
    pub failure_count: u64,
}

/// Highest value of a measurement, and the seed that reached it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Peak {
    pub value: u64,
    pub seed: u64,
}

/// Number of failures that a summary keeps for each invariant.
const MAX_FAILURES_PER_INVARIANT: usize = 3;

/// Events that occur at least ten times in a sweep of two thousand seeds. If an event disappears
/// after a change to the code, the simulation has stopped testing it.
const EXPECTED_EVENTS: &[&str] = &[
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
    "client: dropped, SlowReader",
    "client: dropped, IncompleteRequest",
    "client: dropped, Idle",
    "client: dropped, MemoryPressure",
    "guests: Silent",
    "guests: Unfinished",
    "guests: NeverReading",
    "guests: SlowReading",
    "guests: StatusPolling",
    "guests: Pipelining",
    "guests: InvalidRequests",
    "guests: DeepPaths",
    "guests: WatchingLarge",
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
    "forged: FalseLeader",
    "forged: ThirdNodeInflated",
    "forged: SenderEmpty",
    "forged: SenderInflated",
    "forged: ReceiverInflated",
    "flood: many keys, and their deletion",
    "net: heartbeats that overtook",
    "stranger: FalseAck",
    "stranger: ClonedDisk",
    "stranger: OtherDisk",
    "stranger: AckWithoutInfo",
    "stranger: FuturePromise",
    "stranger: Silence",
    "a stranger is found out",
    "fault: disk failure",
    "fault: disk stall",
    "fault: echoes of old votes",
    "fault: isolation",
    "fault: isolation of a ZooKeeper client's node",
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
    "client: permission denied",
    "client: dropped, SessionLost",
    "client: dropped, Unavailable",
    "client: dropped, UnknownResult",
    "client: dropped, WatchMemory",
    "client: dropped, ZxidAhead",
    "guests: ZooKeeper(FourLetterWord)",
    "guests: ZooKeeper(Garbage)",
    "guests: ZooKeeper(NeverReading)",
    "guests: ZooKeeper(Silent)",
    "guests: ZooKeeper(Transacting)",
    "guests: ZooKeeper(Unfinished)",
    "guests: ZooKeeper(Watching)",
    "user: TLS required",
    "user: not authenticated",
    "user: permissions changed",
    "user: request not permitted",
    "user: session of another user",
    "user: token accepted",
    "user: watch ended",
    "user: watch event",
    "user: write not permitted",
    "user: written",
    "vote keys: exchange failed",
    "vote keys: exchanged",
    "zookeeper: event",
    "zookeeper: feature level raised",
    "zookeeper: gives up on a node",
    "zookeeper: missed event",
    "zookeeper: multi undone",
    "zookeeper: ping",
    "zookeeper: read",
    "zookeeper: read not permitted",
    "zookeeper: recovered",
    "zookeeper: session closed",
    "zookeeper: session expired",
    "zookeeper: session resumed",
    "zookeeper: write failed",
    "zookeeper: written",
];

impl SweepSummary {
    /// Returns the expected events that did not occur. After a few thousand seeds, there should be
    /// none.
    pub fn missing_events(&self) -> Vec<&'static str> {
        EXPECTED_EVENTS
            .iter()
            .copied()
            .filter(|name| !self.event_counts.contains_key(*name))
            .collect()
    }

    fn add(&mut self, mut report: RunReport) {
        self.run_count += 1;
        self.steps += report.steps;
        self.virtual_micros += report.virtual_micros;
        self.committed_entries += report.committed_entries as u64;
        self.leader_count += report.leader_count as u64;
        for (name, count) in std::mem::take(&mut report.event_counts) {
            *self.event_counts.entry(name).or_default() += count;
        }
        for (name, value) in std::mem::take(&mut report.peaks) {
            let peak = self.peaks.entry(name).or_default();
            *peak = Peak { value, seed: report.seed }.max(*peak);
        }
        let Some(violation) = &report.violation else { return };
        self.failure_count += 1;
        let violations = self.failures.values().filter_map(|earlier| earlier.violation.as_ref());
        if violations.filter(|earlier| earlier.invariant == violation.invariant).count()
            < MAX_FAILURES_PER_INVARIANT
        {
            self.failures.insert(report.seed, report);
        }
    }
}

/// The seeds that a sweep runs, and its options.
#[derive(Clone, Debug)]
pub struct SweepOptions {
    /// First seed.
    pub first_seed: u64,
    /// Number of seeds.
    pub seed_count: u64,
    /// Number of threads.
    pub jobs: usize,
    /// Number of failures after which the sweep stops; 0 for no limit.
    pub max_failures: u64,
}

/// Runs the seeds. `run_seed` runs a single seed, and `progress` receives the summary after each
/// run.
pub fn sweep(
    options: &SweepOptions,
    run_seed: impl Fn(u64) -> RunReport + Sync,
    progress: impl Fn(&SweepSummary) + Sync,
) -> SweepSummary {
    let next = AtomicU64::new(options.first_seed);
    let stop = AtomicBool::new(false);
    let total = Mutex::new(SweepSummary::default());
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed - options.first_seed >= options.seed_count
                        || stop.load(Ordering::Relaxed)
                    {
                        break;
                    }
                    let report = run_seed(seed);
                    let Ok(mut summary) = total.lock() else { break };
                    summary.add(report);
                    if options.max_failures > 0 && summary.failure_count >= options.max_failures {
                        stop.store(true, Ordering::Relaxed);
                    }
                    progress(&summary);
                }
            });
        }
    });
    total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}
