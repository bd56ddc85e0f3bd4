//! Bounded growth (L6): limits on the sizes of queues, and on the rate of some actions.

use crate::model::disk::queue::DiskFile;
use crate::model::host::Host;
use crate::plan::Plan;
use crate::plan::fault::{Fault, PlannedFault};
use crate::plan::options::SimOptions;
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Action, Entry, Record, Status};

/// Checks that a process holds no more requests than its limits allow.
pub fn check_request_limits(host: &Host, status: &Status) -> CheckResult {
    let limits = &host.config.limits;
    ensure!(
        status.waiting <= limits.pending_requests,
        "bounded queues (L6)",
        "{} holds {} requests, the limit is {}",
        host.id,
        status.waiting,
        limits.pending_requests
    );
    let deferred_reads =
        host.process.as_ref().map_or(0, |process| process.replica.deferred_unordered_reads());
    ensure!(
        deferred_reads <= limits.pending_requests,
        "bounded queues (L6)",
        "{} has put off {deferred_reads} reads, the limit is {}",
        host.id,
        limits.pending_requests
    );
    Ok(())
}

/// Checks that a leader proposes writes of clients only while the backlog of its journal is within
/// its limit. `host.issued_journal` must not include the records of `actions` yet.
pub(crate) fn check_journal_backlog(host: &Host, actions: &[Action]) -> CheckResult {
    let appends_write = |action: &Action| match action {
        Action::Persist { record: Record::Append { entries, .. }, .. } => {
            entries.iter().any(|entry| entry.origin.is_some())
        }
        _ => false,
    };
    let leads = host.process.as_ref().is_some_and(|process| process.node().is_established());
    if !leads || !actions.iter().any(appends_write) {
        return Ok(());
    }
    let flushed = host.disk.journal_state.log.last().txid;
    let bytes: usize = host.issued_journal.log.entries_after(flushed).map(Entry::size).sum();
    let limit = host.config.limits.retain_bytes.max(host.config.limits.min_checkpoint_bytes());
    check_queue_size(host.id, "unflushed bytes before a proposal", bytes as u64, limit as u64)
}

/// Maximum sizes of the queues of a node in bytes, derived from its configured limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueLimits {
    /// Maximum size in bytes of the log in memory.
    pub log_bytes: u64,
    /// Maximum size in bytes of the data that waits to be written to the journal.
    pub journal_bytes: u64,
    /// Maximum size in bytes of the snapshot parts that wait to be written to the state store.
    pub queued_snapshot_bytes: u64,
    /// Maximum size in bytes of the messages in transit on a connection to a peer, except for
    /// forwarded client requests.
    pub peer_in_flight_bytes: u64,
    /// Maximum number of bytes that a process may receive, apply and send in one loop iteration.
    pub bytes_per_loop_iteration: u64,
}

impl QueueLimits {
    /// Computes the limits of a run whose largest value has `max_value_bytes` bytes.
    pub fn new(options: &SimOptions, max_value_bytes: u64) -> Self {
        let limits = &options.limits;
        // The size of a queue may exceed its limit by one element or message.
        let slack = max_value_bytes + limits.message_bytes as u64 + 8_192;
        let window = limits.window_bytes as u64 + slack;
        let parts = limits.window_chunks * slack;
        let log = 4 * limits.retain_bytes.max(limits.checkpoint_bytes) as u64;
        // In some runs, the limits are so small that the fixed overhead of each log entry matters.
        // Raise the limit by an eighth to account for this overhead.
        let log = log + log / 8;
        Self {
            log_bytes: log + limits.pending_bytes as u64 + 2 * window,
            journal_bytes: log + limits.pending_bytes as u64 + 2 * window,
            queued_snapshot_bytes: 2 * parts,
            peer_in_flight_bytes: 2 * window + parts,
            // In one loop iteration, a process may handle its input, a part of a checkpoint, and
            // the entries that it applies. For each peer, it may also handle all unacknowledged
            // entries and snapshot parts.
            bytes_per_loop_iteration: u64::from(options.nodes) * (window + parts)
                + limits.checkpoint_part as u64 * max_value_bytes
                + 3 * window,
        }
    }
}

/// Current size of a queue, and its limit.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct QueueSize {
    pub name: &'static str,
    pub bytes: u64,
    pub limit_bytes: u64,
}

/// Sizes of the queues of a node.
pub fn queue_sizes(host: &Host, status: &Status, limits: &QueueLimits) -> [QueueSize; 3] {
    let disk = &host.disk;
    [
        QueueSize {
            name: "log bytes",
            bytes: status.log_bytes as u64,
            limit_bytes: limits.log_bytes,
        },
        QueueSize {
            name: "bytes for the journal",
            bytes: disk.queue(DiskFile::Journal).bytes(),
            limit_bytes: limits.journal_bytes,
        },
        QueueSize {
            name: "bytes staged",
            bytes: disk.unflushed_snapshot_bytes(),
            limit_bytes: limits.queued_snapshot_bytes,
        },
    ]
}

/// Checks the size of a queue against its limit.
pub fn check_queue_size(node: NodeId, name: &str, bytes: u64, limit: u64) -> CheckResult {
    ensure!(
        bytes <= limit,
        "bounded queues (L6)",
        "{node}: {name}: {bytes} wait, there is room for {limit}"
    );
    Ok(())
}

/// Kind of action whose rate is limited for each node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "the names describe the actions")]
pub enum RateLimitedAction {
    Datagram,
    Dial,
    Election,
    Halt,
}

/// Number of rate-limited actions of each node in the current second of virtual time.
#[derive(Debug, Default)]
pub struct ActionRates {
    /// True if forged or repeated messages reach the nodes.
    pub has_forged_messages: bool,
    current_second: u64,
    counts: BTreeMap<(NodeId, RateLimitedAction), u64>,
}

impl ActionRates {
    /// Creates counters that start at zero.
    pub fn new(has_forgeries: bool) -> Self {
        Self { has_forged_messages: has_forgeries, ..Self::default() }
    }

    /// Counts an action of a node. Returns how many actions of this kind the node has carried out
    /// in the current second.
    pub fn record(&mut self, node: NodeId, action: RateLimitedAction, now: u64) -> u64 {
        let second = now / 1_000_000;
        if second != self.current_second {
            self.current_second = second;
            self.counts.clear();
        }
        let count = self.counts.entry((node, action)).or_default();
        *count += 1;
        *count
    }

    /// The number of a node's actions of this kind in the second of the latest recorded action.
    pub(crate) fn count(&self, node: NodeId, action: RateLimitedAction) -> u64 {
        self.counts.get(&(node, action)).copied().unwrap_or(0)
    }
}

/// Maximum number of answers that a node sends to one peer in an interval of `resend_min`, however
/// many datagrams arrive.
const MAX_REPLIES_PER_RESEND_INTERVAL: u64 = 32;

/// Actions per second that elections may cause beyond those that timers cause.
const RATE_SLACK_PER_SECOND: u64 = 50;

const MAX_HALTS_PER_SECOND: u64 = 5;

/// True if the plan contains forged or repeated messages.
pub fn has_forged_messages(plan: &Plan) -> bool {
    let injects_messages = |planned: &PlannedFault| {
        matches!(
            planned.fault,
            Fault::ForgeVotes { .. } | Fault::ReplayVotes { .. } | Fault::FakePeer { .. }
        )
    };
    plan.options.net.replay > 0
        || plan.options.net.twice > 0
        || plan.faults.iter().any(injects_messages)
}

/// Maximum number of actions of this kind that a node may carry out in a second, derived from the
/// core's timeouts.
pub fn max_per_second(action: RateLimitedAction, options: &SimOptions, has_forgeries: bool) -> u64 {
    let per_second = |interval: u64| 1_000_000 / interval.max(1) + 1;
    let timeouts = &options.timeouts;
    let peers = u64::from(options.nodes) - 1;
    // Number of additional actions that elections may cause. If an epoch can hold only a few
    // entries, it soon ends, so elections are frequent.
    let election_slack = if options.limits.counter_max < 1_000 {
        2 * RATE_SLACK_PER_SECOND
    } else {
        RATE_SLACK_PER_SECOND
    };
    match action {
        // A node sends each peer three kinds of datagrams: its own votes at up to twice the resend
        // rate, one answer in each resend interval, and the votes of new elections.
        RateLimitedAction::Datagram if !has_forgeries => {
            peers * (3 * per_second(timeouts.resend_min) + election_slack)
        }
        // Forged or repeated datagrams cause up to `MAX_REPLIES_PER_RESEND_INTERVAL` more answers
        // in each resend interval.
        RateLimitedAction::Datagram => {
            peers
                * ((3 + MAX_REPLIES_PER_RESEND_INTERVAL) * per_second(timeouts.resend_min)
                    + election_slack)
        }
        RateLimitedAction::Dial => per_second(timeouts.redial) + RATE_SLACK_PER_SECOND,
        RateLimitedAction::Election => per_second(timeouts.finalize) + election_slack,
        RateLimitedAction::Halt => MAX_HALTS_PER_SECOND,
    }
}

/// Checks the number of a node's actions in this second against its limit.
pub fn check_rate(node: NodeId, action: RateLimitedAction, count: u64, limit: u64) -> CheckResult {
    ensure!(
        count <= limit,
        "bounded work (L6)",
        "{node}: {action:?}: {count} in a second, {limit} are enough"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(1);

    /// Limit for a node in an ensemble of three with default options, in actions per second.
    fn default_limit(action: RateLimitedAction, has_forgeries: bool) -> u64 {
        max_per_second(action, &SimOptions::fault_free(3), has_forgeries)
    }

    #[test]
    fn exceeding_a_rate_limit_is_a_violation() {
        for action in [
            RateLimitedAction::Datagram,
            RateLimitedAction::Dial,
            RateLimitedAction::Election,
            RateLimitedAction::Halt,
        ] {
            let mut rates = ActionRates::new(false);
            let limit = default_limit(action, false);
            let mut check_at =
                |at: u64| check_rate(NODE, action, rates.record(NODE, action, at), limit);
            for k in 0..limit {
                assert_eq!(check_at(5_000_000 + k), Ok(()), "{action:?}");
            }
            assert!(check_at(5_999_999).is_err(), "{action:?}");
            assert_eq!(check_at(6_000_000), Ok(()), "{action:?}: another second");
        }
    }

    #[test]
    fn datagram_reply_loop_exceeds_rate_limit() {
        // If two nodes answered each other without end, each would send one answer per round trip
        // of 200 us. The check notices this only if the limit is lower than the resulting rate.
        assert!(default_limit(RateLimitedAction::Datagram, false) < 1_000_000 / 200);
        assert!(default_limit(RateLimitedAction::Datagram, true) < 1_000_000 / 200);
    }

    #[test]
    fn exceeding_a_queue_limit_is_a_violation() {
        let limits = QueueLimits::new(&SimOptions::fault_free(3), 1 << 20);
        for (name, limit) in [
            ("log", limits.log_bytes),
            ("journal", limits.journal_bytes),
            ("staged", limits.queued_snapshot_bytes),
            ("peer", limits.peer_in_flight_bytes),
            ("turn", limits.bytes_per_loop_iteration),
        ] {
            assert_eq!(check_queue_size(NODE, name, limit, limit), Ok(()));
            assert!(check_queue_size(NODE, name, limit + 1, limit).is_err());
        }
    }
}
