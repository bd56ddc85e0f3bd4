//! Timeouts that the leader enforces: it ends silent sessions and deletes expired keys.
//!
//! The leader proposes commands for this purpose. A command has no effect if its session is
//! attached again, or one of its keys changes, before the command is applied.
//!
//! Every replica reports the keepalives from its clients to the leader with its next heartbeat. So
//! keepalives need no log entries.

use super::key::Key;
use super::path::Path;
use super::session::{Attachment, SessionCommand};
use super::signs::{Proposed, Reign, Signs};
use super::stat::Stat;
use super::tree::Tree;
use super::txn::{Check, Expected, Step, Txn};
use super::types::{Command, Query};
use super::wire::{Reader, put_number};
use crate::replica::{App, Request};
use crate::words::{Instant, Micros, Now, Payload, SessionId};
use crate::zab::Hearing;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::ops::Bound;

/// Interval at which the leader checks sessions and keys.
const SWEEP: Micros = Micros::millis(100);

/// Pause before the leader continues with the sessions, if a step has reached one of its limits.
const SOON: Micros = Micros::millis(10);

/// Maximum number of sessions that the leader ends in one step. Also the maximum number of newly
/// attached sessions that it begins to track in one step.
const ENDED: usize = 1_500;

/// Maximum number of timers of sessions that the leader examines in one step.
const EXAMINED: usize = 5_000;

/// Maximum number of proposed ends of sessions that are not applied yet. Flow control does not
/// apply to the leader's own commands, so they could otherwise pile up in front of a slow disk.
const ENDING: usize = 20_000;

/// Maximum number of sessions in one report to the leader.
const PART: usize = 10_000;

/// While a replica stores too many keepalives, it checks this many of them for each keepalive that
/// it receives. More than half of the stored keepalives then belong to ended or unknown sessions.
/// So on average, the replica deletes more keepalives than it adds.
const CHECKED: usize = 4;

/// Maximum number of expired keys that the leader considers in one check. Keys whose deletion is
/// proposed but not applied count too, so deletions cannot pile up in front of a slow disk.
const EXPIRED: usize = 15_000;
/// Maximum total length of these keys, in bytes. A transaction contains each key twice.
const EXPIRED_BYTES: usize = 2 << 20;

/// Maximum number of expired keys that the leader deletes in one transaction. Also the maximum
/// number of keys that get a transaction of their own in one check, see [`ALONE`].
const TOGETHER: usize = 250;
/// Maximum total length of the keys in one transaction, in bytes.
const TOGETHER_BYTES: usize = 64 << 10;

/// For each key that has made a transaction fail, the leader divides [`EXPIRED`] keys into this
/// many transactions. If keys continue to change at the same rate, most of these succeed.
const SPLIT: usize = 8;

/// If an expired key still exists this many checks after the leader proposed its deletion, the
/// leader proposes the deletion again, in a transaction for this key alone. The first transaction
/// also deletes other keys, and has no effect if any of them has changed.
const ALONE: u32 = 10;

impl Tree {
    /// Records a keepalive if the request proves that the client of a session is alive.
    pub(super) fn note_sign(&self, signs: &mut Signs, now: Now, request: &Request<Query>) {
        let session = match request {
            Request::Read { query: Query::Session(by), .. } => Some(by.session),
            Request::Read { .. } => None,
            Request::Write(command) => super::command::number_of(command).map(|it| it.by.session),
        };
        if let Some(session) = session {
            self.note_client(signs, now, session);
        }
    }

    /// Records a keepalive of a session whose client is connected to this replica.
    pub(super) fn note_client(&self, signs: &mut Signs, now: Now, session: SessionId) {
        // Deletes the keepalives of unknown and ended sessions, to limit the memory for keepalives.
        for _ in 0..CHECKED {
            if let Some(ended) = self.next_ended(&signs.heard, &mut signs.checked) {
                signs.heard.remove(&ended);
                signs.fresh.remove(&ended);
            }
        }
        signs.hear(session, now.at);
    }

    /// If `tracked` has far more entries than there are sessions, advances `cursor` to the next
    /// entry. Returns that session if it is not open.
    fn next_ended<T>(
        &self,
        tracked: &BTreeMap<SessionId, T>,
        cursor: &mut SessionId,
    ) -> Option<SessionId> {
        if tracked.len() <= 2 * self.derived.sessions() + 1_000 {
            return None;
        }
        let next = tracked.range((Bound::Excluded(*cursor), Bound::Unbounded)).next();
        // After the last session, the search starts again with the first one.
        *cursor = next.map(|(session, _)| *session).unwrap_or_default();
        self.session(*cursor).is_none().then_some(*cursor)
    }

    /// Returns keepalives that this replica has not reported to the leader. If `all` is true, the
    /// leader is new, and needs the last keepalive of every session. This call then returns the
    /// first part of them, and the following calls return the rest.
    pub(super) fn report_signs(&self, signs: &mut Signs, now: Now, all: bool) -> Option<Payload> {
        if all {
            signs.repeat = Some(SessionId::new(0));
        }
        let sessions: Vec<SessionId> = match signs.repeat {
            Some(next) => {
                let sessions = signs.heard.range(next..).map(|(session, _)| *session);
                sessions.take(PART).collect()
            }
            None => core::iter::from_fn(|| signs.fresh.pop_first()).take(PART).collect(),
        };
        if signs.repeat.is_some() {
            let last = sessions.last().filter(|_| sessions.len() == PART);
            signs.repeat = last.map(|last| SessionId::new(last.get().saturating_add(1)));
            sessions.iter().for_each(|session| _ = signs.fresh.remove(session));
        }
        if sessions.is_empty() {
            return None;
        }
        let mut report = Vec::new();
        let mut before = 0;
        for session in sessions {
            let heard = signs.heard.get(&session).copied().unwrap_or_default();
            put_number(&mut report, session.get() - before);
            put_number(&mut report, now.at.since(heard).get() / 1000);
            before = session.get();
        }
        Some(report.into())
    }

    /// Processes the keepalives that another replica reports to this leader. Ignores unknown
    /// sessions, and the rest of the report after malformed data.
    pub(super) fn hear_signs(&self, reign: &mut Reign, now: Now, report: &[u8]) {
        planted!(HearOwnClients => return);
        let mut reader = Reader(report);
        let mut session = 0_u64;
        while let (Ok(step), Ok(age)) = (reader.number(), reader.number()) {
            session = session.saturating_add(step);
            let age = age.saturating_mul(1000);
            let heard = Instant::from_micros(now.at.as_micros().saturating_sub(age));
            reign.hear(SessionId::new(session), heard);
        }
    }

    /// Returns the commands that the leader must propose, and the time of its next step.
    pub(super) fn sweep(
        &self,
        reign: &mut Reign,
        signs: &mut Signs,
        now: Now,
        hearing: Hearing,
    ) -> (Vec<Payload>, Option<Instant>) {
        self.update_timers(signs, now);
        let idle = self.derived.sessions() == 0 && self.derived.expiring() == 0;
        if let Some(next) = reign.wakes().filter(|next| now.at < *next) {
            return (Vec::new(), (!idle).then_some(next));
        }
        // A leader that is new or was paused may have missed keepalives. So it ends no session
        // until the other replicas have had time to report theirs.
        if reign.next.is_none_or(|next| now.at.since(next) > hearing.silence) {
            reign.patient = now.at.after(hearing.silence);
        }
        let is_check = reign.next.is_none_or(|next| next <= now.at);
        if is_check {
            reign.next = Some(now.at.after(SWEEP));
        }
        reign.soon = None;
        if idle {
            signs.fresh.clear();
            reign.heard.clear();
            reign.timers.clear();
            return (Vec::new(), None);
        }
        for session in mem::take(&mut signs.fresh) {
            reign.hear(session, signs.heard.get(&session).copied().unwrap_or_default());
        }
        for (since, session) in self.derived.attached_after(reign.seen).take(ENDED) {
            reign.seen = since;
            // Attaching a session may have changed its timeout, so the session is checked
            // immediately.
            reign.forget(session);
            reign.heard.insert(session, (now.at, now.at));
            reign.timers.insert((now.at, session));
            // The timer of a session that its client has ended may not fire for another day.
            for _ in 0..CHECKED {
                if let Some(ended) = self.next_ended(&reign.heard, &mut reign.checked) {
                    reign.forget(ended);
                }
            }
        }
        let mut commands = self.silent(reign, signs, now.at, hearing);
        let is_behind = self.derived.attached_after(reign.seen).next().is_some()
            || reign.timers.first().is_some_and(|(at, _)| *at <= now.at);
        reign.soon = is_behind.then(|| now.at.after(SOON));
        if is_check {
            commands.extend(self.expired(reign, signs, now.at));
        }
        (commands.iter().map(Command::encode).collect(), reign.wakes())
    }

    /// Returns commands that end the sessions whose timeout has passed without a keepalive.
    fn silent(
        &self,
        reign: &mut Reign,
        signs: &Signs,
        now: Instant,
        hearing: Hearing,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        let mut examined = 0;
        while commands.len() < ENDED
            && examined < EXAMINED
            && let Some((at, id)) = reign.timers.first().copied()
            && at <= now
            && self.make_room_for_end(reign)
        {
            examined += 1;
            reign.timers.pop_first();
            // If the session was attached again, the timer belongs to the earlier client. The
            // session gets a new timer when the leader processes the new attachment.
            let Some(session) = self.session(id).filter(|it| it.since <= reign.seen) else {
                reign.heard.remove(&id);
                continue;
            };
            let heard = reign.heard.get(&id).map_or(now, |(heard, _)| *heard);
            // A keepalive may reach the leader late. The maximum delay is the time for which a
            // disconnected follower still serves clients, plus one heartbeat.
            let timeout = Micros::millis(session.timeout);
            let mut end = heard.after(timeout).after(hearing.silence).after(SWEEP);
            if hearing.blind > heard {
                // Another replica may have received a newer keepalive, without reporting it to this
                // leader. The client relies on that keepalive, so the leader waits for the timeout
                // a second time.
                end = end.after(timeout);
            }
            let end = end.max(reign.patient).max(signs.earlier_leases.end(id));
            if end <= now {
                let attachment = Attachment { session: id, since: session.since };
                commands.push(Command::Session(SessionCommand::End(attachment)));
                reign.ending.push_back(attachment);
                // The leader proposes the end of a session only once. If the session is attached
                // again before this command is applied, the command has no effect, and the leader
                // tracks the session like a new one.
                reign.heard.remove(&id);
            } else {
                reign.timers.insert((end, id));
                planted!(DropRenewedTimer => if heard > reign.patient { reign.timers.remove(&(end, id)); });
                reign.heard.insert(id, (heard, end));
            }
        }
        commands
    }

    /// Forgets the oldest proposed end of a session if the list is full and this end is no longer
    /// pending. Returns true if the leader may propose another one.
    fn make_room_for_end(&self, reign: &mut Reign) -> bool {
        let is_over =
            |by: &Attachment| self.session(by.session).is_none_or(|it| it.since != by.since);
        if reign.ending.len() >= ENDING && reign.ending.front().is_some_and(is_over) {
            reign.ending.pop_front();
        }
        reign.ending.len() < ENDING
    }

    /// Returns transactions that delete expired keys. A transaction has no effect if one of its
    /// keys changes before the transaction is applied.
    ///
    /// A [`Reap`](Command::Reap) is not suitable, since its effect depends on wall clocks.
    fn expired(&self, reign: &mut Reign, signs: &mut Signs, now: Instant) -> Vec<Command> {
        let expired = signs.timers.expired(&self.nodes, now, EXPIRED, EXPIRED_BYTES);
        let before = mem::take(&mut reign.expired);
        let known = |(key, stat): (Key, Stat)| {
            let proposed = before.get(&(key.clone(), stat.touched())).copied();
            Expired { key, stat, proposed }
        };
        let expired: Vec<Expired> = expired.into_iter().map(known).collect();
        let failed = Failed::among(&expired);
        let has_failed = |key: &&Expired| key.proposed.is_some_and(|it| failed.contains(it));
        // A few keys of failed transactions can wait for transactions of their own. More of them
        // would use up the limits of the checks, and hold up the keys that expire later.
        let stuck: Vec<&Expired> = expired.iter().filter(has_failed).collect();
        let retries = fitting(&stuck, TOGETHER) < stuck.len();
        let (mut together, mut alone) = (Vec::new(), Vec::new());
        for key in &expired {
            match key.proposed {
                None => together.push(key),
                Some(Proposed { checks: Some(ALONE..), .. }) if alone.len() < TOGETHER => {
                    alone.push(key);
                }
                Some(_) if retries && has_failed(&key) => together.push(key),
                Some(proposed) => {
                    let checks = proposed.checks.map(|checks| checks.saturating_add(1));
                    key.note(reign, Proposed { checks, ..proposed });
                }
            }
        }
        let mut commands = Vec::new();
        let mut rest = together.as_slice();
        while !rest.is_empty() {
            let keys;
            (keys, rest) = rest.split_at(fitting(rest, failed.next_size()));
            commands.push(propose(reign, keys, Expired::checks));
        }
        commands.extend(alone.chunks(1).map(|key| propose(reign, key, |_| None)));
        commands
    }
}

/// An expired key, and the last proposal to delete it.
struct Expired {
    key: Key,
    stat: Stat,
    proposed: Option<Proposed>,
}

impl Expired {
    /// Number of checks since the deletion was first proposed.
    fn checks(&self) -> Option<u32> {
        self.proposed.map_or(Some(0), |it| it.checks.map(|checks| checks.saturating_add(1)))
    }

    fn note(&self, reign: &mut Reign, proposed: Proposed) {
        reign.expired.insert((self.key.clone(), self.stat.touched()), proposed);
    }
}

/// Proposed transactions that have failed or will fail, because some of their keys have changed.
/// Maps the number of each transaction to the number of these keys.
struct Failed(BTreeMap<u64, usize>);

impl Failed {
    /// A transaction deletes all its keys or none. So it has failed if only some of its keys are
    /// still expired.
    fn among(expired: &[Expired]) -> Self {
        let mut changed = BTreeMap::new();
        for proposed in expired.iter().filter_map(|key| key.proposed) {
            let keys = changed.entry(proposed.txn).or_insert(proposed.keys);
            *keys = keys.saturating_sub(1);
        }
        changed.retain(|_, keys| *keys > 0);
        Self(changed)
    }

    fn contains(&self, proposed: Proposed) -> bool {
        self.0.contains_key(&proposed.txn)
    }

    /// Maximum number of keys in a new transaction. It is at least two, because the failure of a
    /// transaction with a single key leaves no trace, so the next ones would be large again.
    fn next_size(&self) -> usize {
        let changed: usize = self.0.values().sum();
        (EXPIRED / (SPLIT * changed).max(1)).clamp(2, TOGETHER)
    }
}

/// Number of keys at the front of `keys` that fit into a transaction of at most `most` keys. The
/// first key always fits.
fn fitting(keys: &[&Expired], most: usize) -> usize {
    let mut bytes = 0;
    let fits = |expired: &&&Expired| {
        let is_first = bytes == 0;
        bytes += expired.key.as_bytes().len();
        is_first || bytes <= TOGETHER_BYTES
    };
    keys.iter().take(most).take_while(fits).count()
}

/// Creates a transaction that deletes these keys, and records the proposal. If the value of any key
/// is set before the transaction is applied, the transaction has no effect.
fn propose(reign: &mut Reign, keys: &[&Expired], checks: fn(&Expired) -> Option<u32>) -> Command {
    reign.deletions += 1;
    let mut txn = Txn::default();
    for key in keys {
        key.note(reign, Proposed { txn: reign.deletions, keys: keys.len(), checks: checks(key) });
        let path = Path::from_key(&key.key);
        let expected = Expected::Revision(key.stat.modified);
        txn.checks.push(Check { path: path.clone(), expected });
        txn.then.push(Step::Delete { path, recursive: false });
    }
    Command::Transact(txn)
}
