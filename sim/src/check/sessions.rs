//! Invariants of sessions. SessionExactlyOnce (24): each command of a session takes effect once and
//! in order. In addition, a session must not end too early, and the entry that ends a session must
//! delete its keys. The checks do not use the session code of the store.

use crate::plan::options::DRIFT_DIVISOR;
use crate::variants::unknown_variant;
use crate::violation::{CheckResult, ensure, fail};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::types::{Revision, SessionId, Txid};
use zabkeeper_core::zab::Entry;
use zabkeeper_tree::api::{
    Attachment, Command, Effect, KeyValue, Owner, Path, Query, Response, Secret, SessionCommand,
    SessionError, SessionSeq, Stat, StepResult, TxnResult, ZkCommand, ZkResponse, session_password,
};
use zabkeeper_tree::store::Store;

/// Recorded state of all sessions.
#[derive(Clone, Debug, Default)]
pub struct SessionChecker {
    open_sessions: BTreeMap<SessionId, OpenSession>,
    /// For each open session, the time before which it must not end.
    lease_end_times: BTreeMap<SessionId, u64>,
    /// Time at which each command that opens, attaches or ends a session was first proposed.
    proposal_times: BTreeMap<Txid, u64>,
    /// Time at which the end of each session was proposed.
    end_times: BTreeMap<SessionId, u64>,
    /// Answer to each command of a session, by session and sequence number of the command.
    responses: BTreeMap<(SessionId, u64), Response>,
    /// Numbers that occur in generated key names, by the parent key and the revision that created
    /// the parent.
    sequential_suffixes: BTreeMap<(Path, Revision), BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug)]
struct OpenSession {
    secret: Secret,
    attached_at: Revision,
    last_seq: u64,
    /// Lowest sequence number of a command whose answer the client may still await.
    first_awaited_seq: u64,
    /// Earliest time at which a leader may end the session for lack of keepalives.
    expires_at: u64,
    /// Longest timeout that the session has had, in milliseconds.
    timeout_millis: u64,
}

/// Applied entry and its results.
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct AppliedEntry<'a> {
    pub entry: &'a Entry,
    /// Answer to the command in the entry.
    pub response: &'a Response,
    pub effects: &'a [Effect],
    /// State of the tree after the entry was applied.
    pub tree: &'a Store,
}

impl SessionChecker {
    /// Records the time until which a client relies on its session. Checks that the session has not
    /// ended earlier.
    pub fn record_lease(&mut self, session: SessionId, until: u64) -> CheckResult {
        let lease_end = self.lease_end_times.entry(session).or_default();
        *lease_end = until.max(*lease_end);
        match self.end_times.get(&session) {
            Some(ended_at) => check_not_ended_early(session, *ended_at, until),
            None => Ok(()),
        }
    }

    /// Records that a client no longer relies on its session, because it closes it.
    pub(crate) fn release_lease(&mut self, session: SessionId) {
        self.lease_end_times.remove(&session);
    }

    pub(crate) fn is_open(&self, session: SessionId) -> bool {
        self.open_sessions.contains_key(&session)
    }

    /// True if the command with this number is the one that its session executes next.
    pub(crate) fn is_next(&self, seq: SessionSeq) -> bool {
        let open = self.open_sessions.get(&seq.attachment.session);
        open.is_some_and(|open| seq.sequence == open.last_seq + 1)
    }

    /// The open sessions with this secret, each with the number of its last command.
    pub(crate) fn sessions_with_secret(&self, secret: Secret) -> Vec<(Attachment, u64)> {
        let sessions = self.open_sessions.iter().filter(|(_, open)| open.secret == secret);
        sessions
            .map(|(id, open)| (Attachment { session: *id, since: open.attached_at }, open.last_seq))
            .collect()
    }

    /// The open sessions, each with its longest timeout in milliseconds.
    pub fn timeouts(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.open_sessions.iter().map(|(id, open)| (*id, open.timeout_millis))
    }

    /// Records the proposal of a command that opens, attaches or ends a session.
    pub fn on_proposed(&mut self, at: Txid, now: u64) {
        self.proposal_times.entry(at).or_insert(now);
    }

    /// Checks a committed command.
    pub fn apply(&mut self, command: &Command, applied: &AppliedEntry<'_>) -> CheckResult {
        match command {
            Command::Session(command) => self.check_session_command(*command, applied),
            Command::Sequenced(seq, command) => {
                self.check_sequenced_command(*seq, command, applied)
            }
            Command::ZooKeeper(command) => {
                self.check_session_command(to_session_command(command, applied), applied)
            }
            Command::DeleteExpired { .. } | Command::Undelete(_) => Ok(()),
            command => self.check_atomicity(command, applied),
        }
    }

    fn check_session_command(
        &mut self,
        command: SessionCommand,
        applied: &AppliedEntry<'_>,
    ) -> CheckResult {
        let at = applied.entry.revision;
        let Response::Session(response) = applied.response else {
            return unexpected_response(
                "a command about a session is answered by the session",
                applied,
            );
        };
        let proposed_at = self.proposal_times.get(&applied.entry.txid).copied().unwrap_or_default();
        match command {
            SessionCommand::Open { secret, timeout: timeout_millis, .. } => {
                let id = SessionId::new(at.get());
                // A leader whose clock runs fast may end the session early, by up to `1 /
                // DRIFT_DIVISOR` of the timeout. This does not harm clients, because their leases
                // are even shorter.
                let timeout_micros = timeout_millis * 1000;
                let expires_at = proposed_at + timeout_micros - timeout_micros / DRIFT_DIVISOR;
                self.open_sessions.insert(
                    id,
                    OpenSession {
                        secret,
                        attached_at: at,
                        last_seq: 0,
                        first_awaited_seq: 1,
                        expires_at,
                        timeout_millis,
                    },
                );
                expect_response(response.map(|info| info.attachment.session), Ok(id), applied)
            }
            SessionCommand::Attach { session: id, secret, max_attached_at, timeout } => {
                let Some(open) = self.open_sessions.get_mut(&id) else {
                    return expect_response(response.map(|_| ()), Err(SessionError::Gone), applied);
                };
                // A client may still hold a session of an earlier ensemble. A session of this
                // ensemble may have the same id but a different secret.
                if open.secret != secret {
                    return expect_response(
                        response.map(|_| ()),
                        Err(SessionError::Denied),
                        applied,
                    );
                }
                if open.attached_at > max_attached_at {
                    return expect_response(
                        response.map(|_| ()),
                        Err(SessionError::Moved),
                        applied,
                    );
                }
                open.attached_at = at;
                open.timeout_millis = timeout.max(open.timeout_millis);
                expect_response(response.map(|info| info.attachment.since), Ok(at), applied)
            }
            SessionCommand::Claim { attachment, secret } => {
                let expected = self.expected_claim_result(attachment, secret);
                expect_response(response.map(|info| info.attachment), expected, applied)
            }
            SessionCommand::End(attachment) => {
                self.check_session_end(attachment, response.map(|_| ()), proposed_at, applied)
            }
            _ => unknown_variant(),
        }
    }

    fn expected_claim_result(
        &self,
        attachment: Attachment,
        secret: Secret,
    ) -> Result<Attachment, SessionError> {
        match self.open_sessions.get(&attachment.session) {
            None => Err(SessionError::Gone),
            Some(open) if open.secret != secret => Err(SessionError::Denied),
            Some(open) if open.attached_at != attachment.since => Err(SessionError::Moved),
            Some(_) => Ok(attachment),
        }
    }

    fn check_session_end(
        &mut self,
        attachment: Attachment,
        result: Result<(), SessionError>,
        proposed_at: u64,
        applied: &AppliedEntry<'_>,
    ) -> CheckResult {
        let id = attachment.session;
        let Some(open) = self.open_sessions.get(&id).copied() else {
            return expect_response(result, Err(SessionError::Gone), applied);
        };
        if open.attached_at != attachment.since {
            return expect_response(result, Err(SessionError::Moved), applied);
        }
        self.open_sessions.remove(&id);
        expect_response(result, Ok(()), applied)?;
        self.end_times.insert(id, proposed_at);
        let lease_end = self.lease_end_times.remove(&id).unwrap_or_default();
        check_not_ended_early(id, proposed_at, lease_end)?;
        // A node submits the end of a session whose id no client has received. Only the leader's
        // own proposals, which have no origin, must wait for the timeout.
        if applied.entry.origin.is_none() {
            check_not_ended_early(id, proposed_at, open.expires_at)?;
        }
        check_no_ephemeral_keys(id, applied)
    }

    fn check_sequenced_command(
        &mut self,
        seq: SessionSeq,
        command: &Command,
        applied: &AppliedEntry<'_>,
    ) -> CheckResult {
        let id = seq.attachment.session;
        let refusal = match self.open_sessions.get_mut(&id) {
            None => Some(SessionError::Gone),
            Some(open) if open.attached_at != seq.attachment.since => Some(SessionError::Moved),
            Some(open) if seq.sequence > open.last_seq + 1 => Some(SessionError::Gap),
            Some(open) if seq.sequence <= open.last_seq => {
                let first = self.responses.get(&(id, seq.sequence));
                let forgotten_response = Response::Session(Err(SessionError::Answered));
                ensure!(
                    applied.effects.is_empty()
                        && (*applied.response == forgotten_response
                            || first
                                .is_some_and(|first| is_same_response(first, applied.response))),
                    "SessionExactlyOnce (24)",
                    "{seq:?} was answered {first:?}, and now did {:?}: {:?}",
                    applied.effects,
                    applied.response
                );
                ensure!(
                    seq.sequence < open.first_awaited_seq
                        || *applied.response != forgotten_response,
                    "SessionExactlyOnce (24)",
                    "the answer to {seq:?} is forgotten, though its client awaits it"
                );
                return Ok(());
            }
            // The session has too many stored answers. The client may send the command again, with
            // the same sequence number.
            Some(_) if *applied.response == Response::Session(Err(SessionError::Full)) => {
                Some(SessionError::Full)
            }
            Some(open) => {
                open.last_seq += 1;
                open.first_awaited_seq = open.first_awaited_seq.max(seq.first_unacked);
                None
            }
        };
        if let Some(error) = refusal {
            ensure!(
                applied.effects.is_empty() && *applied.response == Response::Session(Err(error)),
                "SessionExactlyOnce (24)",
                "{seq:?} should be refused as {error:?}, and did {:?}: {:?}",
                applied.effects,
                applied.response
            );
            return Ok(());
        }
        self.responses.insert((id, seq.sequence), applied.response.clone());
        self.check_atomicity(command, applied)
    }

    /// Checks that a command that changes the tree is carried out completely or not at all.
    fn check_atomicity(&mut self, command: &Command, applied: &AppliedEntry<'_>) -> CheckResult {
        let failed = match applied.response {
            Response::Written(outcome) => {
                outcome.is_err() && !matches!(command, Command::Clear { .. })
            }
            Response::Txn(txn_result) => txn_result.steps.is_err(),
            Response::ZooKeeper(ZkResponse::Written(result)) => result.is_err(),
            _ => return unexpected_response("a command of the tree has an outcome", applied),
        };
        ensure!(
            !failed || applied.effects.is_empty(),
            "all or nothing",
            "{command:?} led to {:?}, and changed {:?}",
            applied.response,
            applied.effects
        );
        let Response::Txn(TxnResult { steps: Ok(steps), .. }) = applied.response else {
            return Ok(());
        };
        for step in steps {
            if let StepResult::CreatedSequential(path, _) = step {
                self.check_suffix_increases(path, applied)?;
            }
        }
        Ok(())
    }

    /// Checks that numbers in generated names only increase, even after deletions.
    fn check_suffix_increases(&mut self, path: &Path, applied: &AppliedEntry<'_>) -> CheckResult {
        let parent = path.parent().unwrap_or_default();
        let Some(KeyValue { stat: Stat { created, .. }, .. }) = get_key(applied.tree, &parent)
        else {
            return Ok(());
        };
        // A generated name consists of a prefix and a number of ten digits. The prefix can end with
        // digits as well, so exactly the last ten are compared.
        let name = path.name();
        let digits = name.get(name.len().saturating_sub(10)..).unwrap_or(name).to_owned();
        let names = self.sequential_suffixes.entry((parent, created)).or_default();
        ensure!(
            names.last().is_none_or(|last| *last < digits),
            "numbers in names rise",
            "{path} comes after {names:?}"
        );
        names.insert(digits);
        Ok(())
    }
}

/// The native command with the same rules as a ZooKeeper client's handshake.
pub(crate) fn to_session_command(
    command: &ZkCommand,
    applied: &AppliedEntry<'_>,
) -> SessionCommand {
    match *command {
        ZkCommand::Open { secret, timeout_millis: timeout, .. } => {
            SessionCommand::Open { secret, timeout, stores_results: false }
        }
        ZkCommand::OpenWithDerivedPassword { timeout_millis: timeout, .. } => {
            let secret = session_password(SessionId::new(applied.entry.revision.get()));
            SessionCommand::Open { secret, timeout, stores_results: false }
        }
        ZkCommand::Resume { session, secret, timeout_millis: timeout, .. } => {
            let max_attached_at = Revision::new(u64::MAX);
            SessionCommand::Attach { session, secret, timeout, max_attached_at }
        }
        _ => unknown_variant(),
    }
}

pub(super) fn get_key(tree: &Store, path: &Path) -> Option<KeyValue> {
    match tree.query_ignoring_acls(&Query::Get { path: path.clone() }) {
        Response::KeyValue(found) => found,
        _ => None,
    }
}

/// Checks that a session did not end while its client could still rely on it.
fn check_not_ended_early(id: SessionId, ended_at: u64, until: u64) -> CheckResult {
    ensure!(
        ended_at >= until,
        "a session ends after its time",
        "{id} ends {ended_at}, and its client holds that it lives until {until}"
    );
    Ok(())
}

/// Checks that no key of an ended session is left.
fn check_no_ephemeral_keys(id: SessionId, applied: &AppliedEntry<'_>) -> CheckResult {
    let query = Query::List {
        path: Path::root(),
        recursive: true,
        after: None,
        limit: u32::MAX,
        with_values: false,
    };
    let Response::List(Some(page)) = applied.tree.query_ignoring_acls(&query) else {
        return Ok(());
    };
    let leftover = page.nodes.iter().find(|found| found.stat.owner == Owner::Session(id));
    ensure!(leftover.is_none(), "what ends with a session ends with it", "{id} left {leftover:?}");
    Ok(())
}

/// True if two answers to a command are equal. Ignores the values that a transaction has read,
/// because the store omits them when it repeats an answer.
pub(crate) fn is_same_response(first: &Response, repeated: &Response) -> bool {
    let without_values = |response: &Response| {
        let mut response = response.clone();
        if let Response::Txn(TxnResult { steps: Ok(steps), .. }) = &mut response {
            for step in steps {
                if let StepResult::Read(Some(found)) = step {
                    found.value = None;
                }
            }
        }
        response
    };
    first == repeated || without_values(first) == without_values(repeated)
}

pub(crate) fn unexpected_response(rule: &'static str, applied: &AppliedEntry<'_>) -> CheckResult {
    fail!(rule, "{:?} led to {:?}", applied.entry, applied.response);
}

fn expect_response<T: PartialEq + Debug>(
    actual: Result<T, SessionError>,
    expected: Result<T, SessionError>,
    applied: &AppliedEntry<'_>,
) -> CheckResult {
    ensure!(
        actual == expected,
        "sessions are what was said of them",
        "{:?} led to {actual:?}, not to {expected:?}",
        applied.entry
    );
    Ok(())
}
