//! Timeouts that the leader enforces: it ends silent sessions and deletes expired keys.
//!
//! The leader proposes commands for this purpose. A command has no effect if its session is
//! attached again, or one of its keys changes, before the command is applied.
//!
//! Every replica reports the keepalives from its clients to the leader with its next heartbeat. So
//! keepalives need no log entries.

use super::keepalives::{DeletionProposal, ExpiryState, Keepalives, TrackedSession};
use crate::api::{
    Attachment, CallerId, Check, Command, ExpectedState, Key, Path, Query, SessionCommand, Stat,
    Step, Txn, ZOOKEEPER_FEATURE_LEVEL,
};
use crate::store::codec::command::{peek_session_seq, split_caller};
use crate::store::codec::primitives::{Reader, put_varint};
use crate::store::session::record::SessionKind;
use crate::store::tree::Store;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::ops::Bound;
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Micros, Now, Payload, Revision, SessionId};
use zabkeeper_core::zab::KeepaliveGrace;

/// Interval at which the leader checks sessions and keys.
const SWEEP_INTERVAL: Micros = Micros::millis(100);

/// Pause before the leader continues with the sessions, if a step has reached one of its limits.
const BACKLOG_RETRY_DELAY: Micros = Micros::millis(10);

/// Maximum number of sessions that the leader ends in one step. Also the maximum number of newly
/// attached sessions that it begins to track in one step.
const MAX_SESSIONS_PER_STEP: usize = 1_500;

/// Maximum number of timers of sessions that the leader examines in one step.
const MAX_TIMERS_PER_STEP: usize = 5_000;

/// Maximum number of proposed ends of sessions that are not applied yet. Flow control does not
/// apply to the leader's own commands, so they could otherwise pile up in front of a slow disk.
const MAX_PENDING_SESSION_ENDS: usize = 20_000;

/// Maximum number of sessions in one report to the leader.
const MAX_SESSIONS_PER_REPORT: usize = 10_000;

/// While a replica stores too many keepalives, it checks this many of them for each keepalive that
/// it receives. More than half of the stored keepalives then belong to ended or unknown sessions.
/// So on average, the replica deletes more keepalives than it adds.
const CLEANUP_CHECKS_PER_INSERT: usize = 4;

/// Maximum number of expired keys that the leader considers in one sweep. Keys whose deletion is
/// proposed but not applied count too, so deletions cannot pile up in front of a slow disk.
const MAX_EXPIRED_KEYS_PER_SWEEP: usize = 15_000;
/// Maximum total length of these keys, in bytes. A transaction contains each key twice.
const MAX_EXPIRED_KEY_BYTES: usize = 2 << 20;

/// Maximum number of expired keys that the leader deletes in one transaction. Also the maximum
/// number of keys that get a transaction of their own in one sweep, see
/// [`SWEEPS_BEFORE_SINGLE_DELETE`].
const MAX_KEYS_PER_BATCH: usize = 250;
/// Maximum total length of the keys in one transaction, in bytes.
const MAX_BATCH_KEY_BYTES: usize = 64 << 10;

/// For each key that has made a transaction fail, the leader divides [`MAX_EXPIRED_KEYS_PER_SWEEP`]
/// keys into this many transactions. If keys continue to change at the same rate, most of these
/// succeed.
const DELETE_BATCHES_PER_CONFLICT: usize = 8;

/// If an expired key still exists this many sweeps after the leader proposed its deletion, the
/// leader proposes the deletion again, in a transaction for this key alone. The first transaction
/// also deletes other keys, and has no effect if any of them has changed.
const SWEEPS_BEFORE_SINGLE_DELETE: u32 = 10;

impl ExpiryState {
    /// Restarts the timeouts of the sessions that were imported from ZooKeeper, and that no client
    /// has resumed yet.
    pub const fn keep_imported_sessions_alive(&mut self, now: Now) {
        self.imported_keepalive_at = now.at;
    }
}

impl Store {
    /// Records a keepalive if the request proves that the client of a session is alive.
    pub(crate) fn record_request_keepalive(
        &self,
        keepalives: &mut Keepalives,
        now: Now,
        request: &Request<Query>,
    ) {
        let keepalive = match request {
            Request::Read { query, .. } => query.session().map(|id| (query.split_caller().0, id)),
            Request::Write(command) => {
                peek_session_seq(command).map(|it| (split_caller(command).0, it.attachment.session))
            }
        };
        if let Some((caller, session)) = keepalive
            && self.accepts_keepalive(caller, session)
        {
            self.record_keepalive(keepalives, now, session);
        }
    }

    /// A replica that lags may not know the session yet, so it cannot tell who its user is.
    #[inline]
    pub(crate) fn accepts_keepalive(&self, caller: CallerId, session: SessionId) -> bool {
        self.access().may_use_session(caller, session) || self.get_session(session).is_none()
    }

    /// Records a keepalive of a session whose client is connected to this replica.
    pub(crate) fn record_keepalive(
        &self,
        keepalives: &mut Keepalives,
        now: Now,
        session: SessionId,
    ) {
        // Deletes the keepalives of unknown and ended sessions, to limit the memory for keepalives.
        for _ in 0..CLEANUP_CHECKS_PER_INSERT {
            if let Some(ended) =
                self.next_ended_session(&keepalives.last_received, &mut keepalives.cleanup_cursor)
            {
                keepalives.last_received.remove(&ended);
                keepalives.unreported_sessions.remove(&ended);
            }
        }
        keepalives.record(session, now.at);
    }

    /// If `tracked` has far more entries than there are sessions, advances `cursor` to the next
    /// entry. Returns that session if it is not open.
    fn next_ended_session<T>(
        &self,
        tracked: &BTreeMap<SessionId, T>,
        cursor: &mut SessionId,
    ) -> Option<SessionId> {
        if tracked.len() <= 2 * self.indexes.session_count() + 1_000 {
            return None;
        }
        let next = tracked.range((Bound::Excluded(*cursor), Bound::Unbounded)).next();
        // After the last session, the search starts again with the first one.
        *cursor = next.map(|(session, _)| *session).unwrap_or_default();
        self.get_session(*cursor).is_none().then_some(*cursor)
    }

    /// Returns keepalives that this replica has not reported to the leader. If `include_all` is
    /// true, the leader is new, and needs the last keepalive of every session. This call then
    /// returns the first part of them, and the following calls return the rest.
    pub(crate) fn build_keepalive_report(
        &self,
        keepalives: &mut Keepalives,
        now: Now,
        include_all: bool,
    ) -> Option<Payload> {
        if include_all {
            keepalives.full_report_cursor = Some(SessionId::new(0));
        }
        let sessions: Vec<SessionId> = match keepalives.full_report_cursor {
            Some(next) => {
                let sessions = keepalives.last_received.range(next..).map(|(session, _)| *session);
                sessions.take(MAX_SESSIONS_PER_REPORT).collect()
            }
            None => core::iter::from_fn(|| keepalives.unreported_sessions.pop_first())
                .take(MAX_SESSIONS_PER_REPORT)
                .collect(),
        };
        if keepalives.full_report_cursor.is_some() {
            let last = sessions.last().filter(|_| sessions.len() == MAX_SESSIONS_PER_REPORT);
            keepalives.full_report_cursor =
                last.map(|last| SessionId::new(last.get().saturating_add(1)));
            for session in &sessions {
                keepalives.unreported_sessions.remove(session);
            }
        }
        if sessions.is_empty() {
            return None;
        }
        let mut report = Vec::new();
        let mut previous_id = 0;
        for session in sessions {
            let last_keepalive =
                keepalives.last_received.get(&session).copied().unwrap_or_default();
            put_varint(&mut report, session.get() - previous_id);
            put_varint(&mut report, now.at.since(last_keepalive).get() / 1000);
            previous_id = session.get();
        }
        Some(report.into())
    }

    /// Processes the keepalives that another replica reports to this leader. Ignores unknown
    /// sessions, and the rest of the report after malformed data.
    pub(crate) fn on_keepalive_report(&self, expiry: &mut ExpiryState, now: Now, report: &[u8]) {
        mutant!(HearOwnClients => return);
        let mut reader = Reader(report);
        let mut session = 0_u64;
        while let (Ok(id_delta), Ok(age)) = (reader.varint(), reader.varint()) {
            session = session.saturating_add(id_delta);
            let age = age.saturating_mul(1000);
            let last_keepalive = Instant::from_micros(now.at.as_micros().saturating_sub(age));
            expiry.record_keepalive(SessionId::new(session), last_keepalive);
        }
    }

    /// Returns the commands that the leader must propose, and the time of its next step.
    pub(crate) fn run_expiry(
        &self,
        expiry: &mut ExpiryState,
        keepalives: &mut Keepalives,
        now: Now,
        grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        self.update_timers(keepalives, now);
        let is_idle = self.indexes.session_count() == 0 && self.indexes.expiring_key_count() == 0;
        if let Some(next) = expiry.next_step_at().filter(|next| now.at < *next) {
            return (Vec::new(), (!is_idle).then_some(next));
        }
        // A leader that is new or was paused may have missed keepalives. So it ends no session
        // until the other replicas have had time to report theirs.
        if expiry.next_sweep_at.is_none_or(|next| now.at.since(next) > grace.silence) {
            expiry.no_expiry_before = now.at.after(grace.silence);
        }
        let is_sweep_due = expiry.next_sweep_at.is_none_or(|next| next <= now.at);
        if is_sweep_due {
            expiry.next_sweep_at = Some(now.at.after(SWEEP_INTERVAL));
        }
        expiry.backlog_retry_at = None;
        if is_idle {
            keepalives.unreported_sessions.clear();
            expiry.tracked_sessions.clear();
            expiry.session_timers.clear();
            return (Vec::new(), None);
        }
        for session in mem::take(&mut keepalives.unreported_sessions) {
            expiry.record_keepalive(
                session,
                keepalives.last_received.get(&session).copied().unwrap_or_default(),
            );
        }
        self.track_attached_sessions(expiry, now.at);
        let mut ended = self.ends_to_repeat_with_caller(expiry);
        ended.extend(self.end_timed_out_sessions(expiry, keepalives, now.at, grace));
        let end_command = |attachment| {
            let end = Command::Session(SessionCommand::End(attachment));
            Command::AsCaller(expiry.caller_of_session_ends, Box::new(end))
        };
        let mut commands: Vec<Command> = ended.into_iter().map(end_command).collect();
        let is_behind =
            self.indexes.sessions_attached_after(expiry.last_attachment).next().is_some()
                || expiry.session_timers.first().is_some_and(|(at, _)| *at <= now.at);
        expiry.backlog_retry_at = is_behind.then(|| now.at.after(BACKLOG_RETRY_DELAY));
        if is_sweep_due {
            // Below this level there are no ACLs, and older releases know only transactions.
            let has_acls = self.feature_level >= ZOOKEEPER_FEATURE_LEVEL;
            let to_command = if has_acls { Command::Expiry } else { Command::Txn };
            let txns = self.delete_expired_keys(expiry, keepalives, now);
            commands.extend(txns.into_iter().map(to_command));
        }
        (commands.iter().map(Command::encode).collect(), expiry.next_step_at())
    }

    /// Begins to track the sessions that were opened or attached since the last step.
    fn track_attached_sessions(&self, expiry: &mut ExpiryState, now: Instant) {
        for (attached_at, session) in
            self.indexes.sessions_attached_after(expiry.last_attachment).take(MAX_SESSIONS_PER_STEP)
        {
            expiry.last_attachment = attached_at;
            // Attaching a session may have changed its timeout, so the session is checked
            // immediately.
            expiry.untrack_session(session);
            expiry
                .tracked_sessions
                .insert(session, TrackedSession { last_keepalive: now, next_check_at: now });
            expiry.session_timers.insert((now, session));
            // The timer of a session that its client has ended may not fire for another day.
            for _ in 0..CLEANUP_CHECKS_PER_INSERT {
                if let Some(ended) =
                    self.next_ended_session(&expiry.tracked_sessions, &mut expiry.cleanup_cursor)
                {
                    expiry.untrack_session(ended);
                }
            }
        }
    }

    /// The leader's commands name their caller as soon as all nodes can read that, so the history
    /// shows which sessions have expired. By then, access may be on, and may have made earlier
    /// proposals fail. So this function returns, once, the sessions that these should have ended.
    fn ends_to_repeat_with_caller(&self, expiry: &mut ExpiryState) -> Vec<Attachment> {
        let has_callers = self.access().version() != Revision::ZERO
            || self.feature_level() >= crate::api::ACCESS_FEATURE_LEVEL;
        if !has_callers || expiry.caller_of_session_ends == CallerId::Process {
            return Vec::new();
        }
        expiry.caller_of_session_ends = CallerId::Process;
        let is_attached =
            |it: &Attachment| self.indexes.session_attached_at(it.since) == Some(it.session);
        expiry.pending_session_ends.iter().copied().filter(is_attached).collect()
    }

    /// Returns the sessions whose timeout has passed without a keepalive. The leader must end them.
    fn end_timed_out_sessions(
        &self,
        expiry: &mut ExpiryState,
        keepalives: &Keepalives,
        now: Instant,
        grace: KeepaliveGrace,
    ) -> Vec<Attachment> {
        let mut ended = Vec::new();
        let mut examined = 0;
        while ended.len() < MAX_SESSIONS_PER_STEP
            && examined < MAX_TIMERS_PER_STEP
            && let Some((at, id)) = expiry.session_timers.first().copied()
            && at <= now
            && self.can_propose_session_end(expiry)
        {
            examined += 1;
            expiry.session_timers.pop_first();
            // If the session was attached again, the timer belongs to the earlier client. The
            // session gets a new timer when the leader processes the new attachment.
            let Some(session) =
                self.get_session(id).filter(|it| it.attached_at <= expiry.last_attachment)
            else {
                expiry.tracked_sessions.remove(&id);
                continue;
            };
            let mut last_keepalive =
                expiry.tracked_sessions.get(&id).map_or(now, |tracked| tracked.last_keepalive);
            if matches!(session.kind, SessionKind::Imported(_)) {
                last_keepalive = last_keepalive.max(expiry.imported_keepalive_at);
            }
            // A keepalive may reach the leader late. The maximum delay is the time for which a
            // disconnected follower still serves clients, plus one heartbeat.
            let timeout = Micros::millis(session.timeout_millis);
            let mut expires_at =
                last_keepalive.after(timeout).after(grace.silence).after(SWEEP_INTERVAL);
            if grace.blind > last_keepalive && session.kind == SessionKind::Native {
                // Another replica may have received a newer keepalive, without reporting it to this
                // leader. The client relies on that keepalive, so the leader waits for the timeout
                // a second time. A ZooKeeper client relies only on keepalives that a leader has
                // confirmed.
                expires_at = expires_at.after(timeout);
            }
            let expires_at =
                expires_at.max(expiry.no_expiry_before).max(keepalives.earlier_leases.deadline(id));
            if expires_at <= now {
                let attachment = Attachment { session: id, since: session.attached_at };
                ended.push(attachment);
                expiry.pending_session_ends.push_back(attachment);
                expiry.record_expiry(self.session_info(id, &session));
                // The leader proposes the end of a session only once. If the session is attached
                // again before this command is applied, the command has no effect, and the leader
                // tracks the session like a new one.
                expiry.tracked_sessions.remove(&id);
            } else {
                expiry.session_timers.insert((expires_at, id));
                mutant!(DropRenewedTimer => if last_keepalive > expiry.no_expiry_before { expiry.session_timers.remove(&(expires_at, id)); });
                expiry
                    .tracked_sessions
                    .insert(id, TrackedSession { last_keepalive, next_check_at: expires_at });
            }
        }
        ended
    }

    /// Forgets the oldest proposed end of a session if the list is full and this end is no longer
    /// pending. Returns true if the leader may propose another one.
    fn can_propose_session_end(&self, expiry: &mut ExpiryState) -> bool {
        let is_resolved = |attachment: &Attachment| {
            self.get_session(attachment.session).is_none_or(|it| it.attached_at != attachment.since)
        };
        if expiry.pending_session_ends.len() >= MAX_PENDING_SESSION_ENDS
            && expiry.pending_session_ends.front().is_some_and(is_resolved)
        {
            expiry.pending_session_ends.pop_front();
        }
        expiry.pending_session_ends.len() < MAX_PENDING_SESSION_ENDS
    }

    /// Returns transactions that delete expired keys. A transaction has no effect if one of its
    /// keys changes before the transaction is applied.
    ///
    /// A [`Command::DeleteExpired`] is not suitable, since its effect depends on wall clocks.
    fn delete_expired_keys(
        &self,
        expiry: &mut ExpiryState,
        keepalives: &mut Keepalives,
        now: Now,
    ) -> Vec<Txn> {
        let expired = keepalives.key_timers.expired_keys(
            self.all_elements(),
            now,
            MAX_EXPIRED_KEYS_PER_SWEEP,
            MAX_EXPIRED_KEY_BYTES,
        );
        let earlier_proposals = mem::take(&mut expiry.proposed_deletions);
        let with_proposal = |(key, stat): (Key, Stat)| {
            let proposal = earlier_proposals.get(&(key.clone(), stat.last_change())).copied();
            ExpiredKey { key, stat, proposal }
        };
        let expired: Vec<ExpiredKey> = expired.into_iter().map(with_proposal).collect();
        let failed_batches = FailedBatches::detect(&expired);
        let has_failed =
            |key: &&ExpiredKey| key.proposal.is_some_and(|it| failed_batches.contains(it));
        // A few keys of failed transactions can wait for transactions of their own. More of them
        // would use up the limits of the sweeps, and hold up the keys that expire later.
        let stuck: Vec<&ExpiredKey> = expired.iter().filter(has_failed).collect();
        let should_rebatch = next_batch_key_count(&stuck, MAX_KEYS_PER_BATCH) < stuck.len();
        let mut batched = Vec::new();
        let mut singles = Vec::new();
        for key in &expired {
            match key.proposal {
                None => batched.push(key),
                Some(DeletionProposal {
                    sweeps_since_first_proposal: Some(SWEEPS_BEFORE_SINGLE_DELETE..),
                    ..
                }) if singles.len() < MAX_KEYS_PER_BATCH => {
                    singles.push(key);
                }
                Some(_) if should_rebatch && has_failed(&key) => batched.push(key),
                Some(proposal) => {
                    let sweeps =
                        proposal.sweeps_since_first_proposal.map(|sweeps| sweeps.saturating_add(1));
                    key.record_proposal(
                        expiry,
                        DeletionProposal { sweeps_since_first_proposal: sweeps, ..proposal },
                    );
                }
            }
        }
        let mut txns = Vec::new();
        let mut remaining = batched.as_slice();
        while !remaining.is_empty() {
            let (keys, rest) = remaining
                .split_at(next_batch_key_count(remaining, failed_batches.next_batch_size()));
            txns.push(propose_deletion(expiry, keys, ExpiredKey::sweeps_since_proposal));
            remaining = rest;
        }
        for key in singles {
            txns.push(propose_deletion(expiry, &[key], |_| None));
        }
        txns
    }
}

/// An expired key, and the last proposal to delete it.
struct ExpiredKey {
    key: Key,
    stat: Stat,
    proposal: Option<DeletionProposal>,
}

impl ExpiredKey {
    /// Number of sweeps since the deletion was first proposed.
    fn sweeps_since_proposal(&self) -> Option<u32> {
        self.proposal.map_or(Some(0), |it| {
            it.sweeps_since_first_proposal.map(|sweeps| sweeps.saturating_add(1))
        })
    }

    fn record_proposal(&self, expiry: &mut ExpiryState, proposal: DeletionProposal) {
        expiry.proposed_deletions.insert((self.key.clone(), self.stat.last_change()), proposal);
    }
}

/// Proposed transactions that have failed or will fail, because some of their keys have changed.
/// Maps the number of each transaction to the number of these keys.
struct FailedBatches(BTreeMap<u64, usize>);

impl FailedBatches {
    /// A transaction deletes all its keys or none. So it has failed if only some of its keys are
    /// still expired.
    fn detect(expired: &[ExpiredKey]) -> Self {
        let mut changed = BTreeMap::new();
        for proposal in expired.iter().filter_map(|key| key.proposal) {
            let keys = changed.entry(proposal.txn_number).or_insert(proposal.key_count);
            *keys = keys.saturating_sub(1);
        }
        changed.retain(|_, keys| *keys > 0);
        Self(changed)
    }

    fn contains(&self, proposal: DeletionProposal) -> bool {
        self.0.contains_key(&proposal.txn_number)
    }

    /// Maximum number of keys in a new transaction. It is at least two, because the failure of a
    /// transaction with a single key leaves no trace, so the next ones would be large again.
    fn next_batch_size(&self) -> usize {
        let changed: usize = self.0.values().sum();
        (MAX_EXPIRED_KEYS_PER_SWEEP / (DELETE_BATCHES_PER_CONFLICT * changed).max(1))
            .clamp(2, MAX_KEYS_PER_BATCH)
    }
}

/// Number of keys at the front of `keys` that fit into a transaction of at most `max_keys` keys.
/// The first key always fits.
fn next_batch_key_count(keys: &[&ExpiredKey], max_keys: usize) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for expired in keys.iter().take(max_keys) {
        bytes += expired.key.as_bytes().len();
        if count > 0 && bytes > MAX_BATCH_KEY_BYTES {
            break;
        }
        count += 1;
    }
    count
}

/// Creates a transaction that deletes these keys, and records the proposal. If the value of any key
/// is set before the transaction is applied, the transaction has no effect.
fn propose_deletion(
    expiry: &mut ExpiryState,
    keys: &[&ExpiredKey],
    sweeps_of: fn(&ExpiredKey) -> Option<u32>,
) -> Txn {
    expiry.deletion_txn_count += 1;
    let mut txn = Txn::default();
    for key in keys {
        key.record_proposal(
            expiry,
            DeletionProposal {
                txn_number: expiry.deletion_txn_count,
                key_count: keys.len(),
                sweeps_since_first_proposal: sweeps_of(key),
            },
        );
        let path = Path::from_key(&key.key);
        let expected = ExpectedState::Revision(key.stat.modified);
        txn.checks.push(Check { path: path.clone(), expected });
        txn.then.push(Step::Delete { path, recursive: false });
    }
    txn
}
