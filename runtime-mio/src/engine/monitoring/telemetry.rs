//! Keeps the operator informed: writes log lines at a limited rate, updates the metrics, and adds
//! data to the node's status.

use super::loop_timing::{LoopPhase, LoopTimer};
use super::observation::LogLine;
use super::role_stats::RoleStats;
use crate::event_log::{self, LogRateLimiter, NoteLine};
use crate::metrics::{Counter, Metrics, Timer};
use log::Level;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use zabkeeper_core::types::{Instant, Micros, NodeId, Now, Revision};
use zabkeeper_core::zab::{MisaddressedVotes, Node, Note, Status};
use zabkeeper_tree::api::SessionInfo;

/// Pause before the same line is logged again. The pause doubles each time.
const MIN_REPEAT_PAUSE: Micros = Micros::millis(10_000);
const MAX_REPEAT_PAUSE: Micros = Micros::millis(600_000);

/// The log lines and metrics of the event loop.
pub struct Telemetry {
    node: NodeId,
    metrics: Arc<Metrics>,
    rate_limiter: LogRateLimiter,
    loop_timer: LoopTimer,
    role_stats: RoleStats,
    last_role_line: Option<RoleLine>,
    /// The votes that arrived from unexpected addresses, grouped by the node that they name as
    /// sender.
    misaddressed_votes_by_node: BTreeMap<NodeId, MisaddressedRecord>,
    recent_lines: VecDeque<LogLine>,
}

/// A logged line about the node's role.
struct RoleLine {
    text: String,
    logged_at: Instant,
    /// The time for which the same line is not logged again.
    repeat_pause: Micros,
}

/// The user's code runs in whichever phase finds work for it, so the phase does not show the cause.
const SLOW_USER_CODE_ADVICE: &str = ". These times include your `apply` and the closures of your \
    reads. Keep each call below 5 ms, or raise Timeouts.SyncMs";
const MAX_RECENT_LINES: usize = 50;
/// Time for which the status shows votes from an unexpected address, measured from the arrival of
/// the last one.
const MISADDRESSED_VOTES_TTL: Micros = Micros::millis(600_000);

/// Votes that name the same node as sender, but did not come from that node's address.
struct MisaddressedRecord {
    last_source: SocketAddr,
    last_received_at: Instant,
    vote_count: u64,
}

impl Telemetry {
    pub(crate) fn new(node: NodeId, metrics: Arc<Metrics>) -> Self {
        Self {
            node,
            metrics,
            rate_limiter: LogRateLimiter::default(),
            loop_timer: LoopTimer::default(),
            role_stats: RoleStats::default(),
            last_role_line: None,
            misaddressed_votes_by_node: BTreeMap::new(),
            recent_lines: VecDeque::new(),
        }
    }

    /// The metrics, which only the event loop updates.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Counts and logs a problem. Limits the number of log lines, because clients or other machines
    /// may cause the problem often.
    pub fn log_and_count(&mut self, counter: Counter, level: Level, now: Now, text: &str) {
        self.metrics.increment(counter);
        self.log_rate_limited(counter, level, now, text);
    }

    /// Logs a warning like [`Self::log_and_count`], but does not increment `counter`.
    pub fn log_warning(&mut self, counter: Counter, now: Now, text: &str) {
        self.log_rate_limited(counter, Level::Warn, now, text);
    }

    pub fn log_rate_limited(&mut self, counter: Counter, level: Level, now: Now, text: &str) {
        if self.rate_limiter.log(counter, level, now.at, text) {
            self.remember_line(now, level, text);
        } else {
            self.metrics.increment(Counter::LogHeldBack);
        }
    }

    fn remember_line(&mut self, now: Now, level: Level, text: &str) {
        if self.recent_lines.len() == MAX_RECENT_LINES {
            self.recent_lines.pop_front();
        }
        self.recent_lines.push_back(LogLine { at: now.wall, level, text: text.to_owned() });
    }

    /// The latest log lines, oldest first.
    pub fn recent_lines(&self) -> Vec<LogLine> {
        self.recent_lines.iter().cloned().collect()
    }

    /// Returns false if there were too many events of this kind recently. Otherwise, counts the
    /// event and returns true.
    pub(crate) fn count_unless_rate_limited(&mut self, counter: Counter, now: Now) -> bool {
        let allowed = self.rate_limiter.try_acquire(counter, now.at).is_some();
        if allowed {
            self.metrics.increment(counter);
        }
        allowed
    }

    /// Counts and logs a transition or a problem of the node. Limits how often warnings and
    /// repeated lines are logged.
    pub(crate) fn log_note(&mut self, now: Now, note: &Note, node: &Node) {
        self.role_stats.on_note(now.at, note, node.log().last().revision, &self.metrics);
        let members = node.ensemble().latest();
        let NoteLine { counter, level, text } = event_log::describe_note(note, members);
        if let Some(loss_counter) = event_log::leader_loss_counter(note) {
            self.metrics.increment(loss_counter);
        }
        let text = format!("{}: {text}", self.node);
        if level <= Level::Warn {
            self.log_and_count(counter, level, now, &text);
            return;
        }
        self.metrics.increment(counter);
        if level == Level::Info {
            self.log_role_line(now, text);
        } else {
            log::debug!("{text}");
        }
    }

    /// Counts the entries that a leader has proposed and committed since the last call.
    pub(crate) fn count_entries(&mut self, node: &Node, applied: Revision) {
        self.role_stats.count_entries(node, applied, &self.metrics);
    }

    /// The time since the node last became the leader.
    pub fn leader_uptime(&self, now: Now) -> Micros {
        self.role_stats.leader_uptime(now.at)
    }

    /// Logs a line at the level `info`, or at `debug` if it has only just been logged.
    fn log_role_line(&mut self, now: Now, text: String) {
        let mut repeat_pause = MIN_REPEAT_PAUSE;
        if let Some(last) = &self.last_role_line
            && last.text == text
        {
            if now.at.since(last.logged_at) < last.repeat_pause {
                log::debug!("{text}");
                return;
            }
            repeat_pause = last.repeat_pause.doubled(MAX_REPEAT_PAUSE);
        }
        log::info!("{text}");
        self.remember_line(now, Level::Info, &text);
        self.last_role_line = Some(RoleLine { text, logged_at: now.at, repeat_pause });
    }

    /// Sessions with keys have a rate limit of their own, so that others cannot hide a lost lock.
    #[cold]
    pub fn on_session_expired(&mut self, now: Now, session: &SessionInfo) {
        let SessionInfo { attachment, timeout, keys, .. } = *session;
        self.metrics.increment(Counter::SessionExpired);
        self.metrics.add(Counter::SessionExpiredKeys, keys);
        let id = attachment.session.get();
        let noun = if keys == 1 { "key" } else { "keys" };
        let text = format!(
            "{}: session {id} ({id:#x}) expired after its timeout of {timeout} ms; deleted {keys} \
             ephemeral {noun}",
            self.node
        );
        if keys == 0 {
            self.log_rate_limited(Counter::SessionExpired, Level::Info, now, &text);
        } else {
            self.log_warning(Counter::SessionExpiredKeys, now, &text);
        }
    }

    /// Records a vote that names `node` as its sender, but came from the unexpected address `from`.
    /// According to the membership, the node's address is `name`, which resolves to `addr`.
    pub(crate) fn on_misaddressed_vote(
        &mut self,
        now: Now,
        node: NodeId,
        from: SocketAddr,
        name: &str,
        addr: SocketAddr,
    ) {
        self.metrics.increment(Counter::ElectionElsewhere);
        let previous =
            self.misaddressed_votes_by_node.get(&node).filter(|record| record.is_recent(now.at));
        let votes = previous.map_or(1, |record| record.vote_count.saturating_add(1));
        let is_new_source = previous.is_none_or(|record| record.last_source != from);
        self.misaddressed_votes_by_node.insert(
            node,
            MisaddressedRecord { last_source: from, last_received_at: now.at, vote_count: votes },
        );
        if is_new_source {
            let text = format!("a vote of {node} comes from {from}; {name} is {addr}");
            self.log_warning(Counter::ElectionElsewhere, now, &text);
        }
    }

    /// Forgets the unexpected votes of `node` if the last of them came from `addr`, because `addr`
    /// has become the node's expected address.
    pub(crate) fn on_expected_source(&mut self, node: NodeId, addr: SocketAddr) {
        if self
            .misaddressed_votes_by_node
            .get(&node)
            .is_some_and(|record| record.last_source == addr)
        {
            self.misaddressed_votes_by_node.remove(&node);
        }
    }

    /// Begins an iteration of the event loop. Call this after the wait for events.
    pub(crate) fn begin_iteration(&mut self, now: Now) {
        self.loop_timer.begin_iteration(now.at);
    }

    /// Ends a phase of the loop iteration.
    pub(crate) fn end_phase(&mut self, phase: LoopPhase, now: Now) {
        self.loop_timer.end_phase(phase, now.at);
    }

    /// Ends the loop iteration. The caller must have ended the last phase.
    pub(crate) fn end_iteration(&mut self, now: Now, runs_user_code: bool) {
        self.metrics.record_duration(Timer::Turn, self.loop_timer.elapsed());
        if let Some(slow) = self.loop_timer.end_iteration() {
            let advice = if runs_user_code { SLOW_USER_CODE_ADVICE } else { "" };
            let text = format!("{}: {slow}{advice}", self.node);
            self.log_and_count(Counter::TurnLong, Level::Warn, now, &text);
        }
    }

    /// Duration of the longest recent loop iteration.
    pub fn longest_iteration(&self) -> Micros {
        self.loop_timer.longest_iteration()
    }

    /// Adds the event loop's data to the status, and removes the random number that identifies the
    /// latest start of each member. These numbers are secret, because a member uses them to prove
    /// that its disk is not an old copy.
    pub(crate) fn enrich_and_redact_status(&self, now: Now, status: Status) -> Status {
        let membership = status.membership.without_boot_tokens();
        let mut misaddressed = self.misaddressed_votes(now);
        // Omit votes whose source address has since become the sender's address in the membership.
        misaddressed.retain(|entry| {
            let member = membership.members().get(&entry.node);
            member.is_none_or(|member| member.election_addr() != entry.from)
        });
        Status {
            longest_iteration: self.longest_iteration(),
            misaddressed_votes: misaddressed,
            membership,
            ..status
        }
    }

    fn misaddressed_votes(&self, now: Now) -> Vec<MisaddressedVotes> {
        let recent =
            self.misaddressed_votes_by_node.iter().filter(|(_, record)| record.is_recent(now.at));
        let to_entry = |(node, record): (&NodeId, &MisaddressedRecord)| MisaddressedVotes {
            node: *node,
            from: record.last_source.to_string(),
            votes: record.vote_count,
        };
        recent.map(to_entry).collect()
    }
}

impl MisaddressedRecord {
    fn is_recent(&self, now: Instant) -> bool {
        now < self.last_received_at.after(MISADDRESSED_VOTES_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::WallTime;

    #[test]
    fn a_long_turn_names_apply_only_if_the_node_runs_user_code() {
        for runs_user_code in [false, true] {
            let mut telemetry = Telemetry::new(NodeId::new(1), Arc::default());
            let end = Now { at: Instant::from_micros(2_000_000), wall: WallTime::default() };
            telemetry.begin_iteration(Now::default());
            telemetry.end_phase(LoopPhase::Peers, end);
            telemetry.end_iteration(end, runs_user_code);
            let line = format!("{:?}", telemetry.recent_lines);
            assert!(line.contains("took 2.00s"), "{line}");
            assert_eq!(line.contains("`apply`"), runs_user_code, "{line}");
        }
    }

    #[test]
    fn votes_from_other_addresses_are_shown_for_ten_minutes() {
        let minute = |minute: u64| Now {
            at: Instant::from_micros(minute * 60_000_000),
            wall: WallTime::default(),
        };
        let (node, from) = (NodeId::new(2), SocketAddr::from(([10, 0, 0, 9], 5)));
        let mut telemetry = Telemetry::new(NodeId::new(1), Arc::default());
        for (at, votes) in [(0, 1), (9, 2), (18, 3), (28, 1)] {
            telemetry.on_misaddressed_vote(minute(at), node, from, "host2:1", from);
            let expected = MisaddressedVotes { node, from: from.to_string(), votes };
            assert_eq!(telemetry.misaddressed_votes(minute(at + 9)), [expected]);
        }
        assert_eq!(telemetry.misaddressed_votes(minute(38)), []);
        telemetry.on_misaddressed_vote(minute(40), node, from, "host2:1", from);
        telemetry.on_expected_source(node, SocketAddr::from(([10, 0, 0, 2], 5)));
        assert_eq!(telemetry.misaddressed_votes(minute(40)).len(), 1);
        telemetry.on_expected_source(node, from);
        assert_eq!(telemetry.misaddressed_votes(minute(40)), []);
    }
}
