//! Opens, attaches and ends sessions, and applies each sequenced command exactly once.

use super::record::{IssuingSession, SessionKind, SessionState};
use crate::api::{
    AccessMode, Attachment, CallerId, CommandError, Key, Response, Secret, SessionCommand,
    SessionError, SessionInfo, SessionSeq, TxnFailure, TxnResult, ZOOKEEPER_FEATURE_LEVEL,
    session_password,
};
use crate::store::access::checker::RoleChecker;
use crate::store::codec::command::CommandRef;
use crate::store::codec::results;
use crate::store::codec::zookeeper::Handshake;
use crate::store::snapshot::format::{
    parse_session_key, result_key, session_key, session_key_range,
};
use crate::store::tree::Store;
use crate::store::tree::apply_limits::{
    MAX_SINGLE_RESULT_BYTES, MAX_STORED_RESULT_BYTES, RESULT_OVERHEAD_BYTES,
    stored_result_charged_bytes,
};
use crate::store::tree::node::Node;
use alloc::vec::Vec;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::{EntryMeta, Micros, Revision, SessionId};

/// Maximum number of sessions in one response.
const MAX_SESSIONS_PER_PAGE: u32 = 10_000;

/// Distance from a session id that is taken to the next candidate. It is large, so that no later
/// revision gets there, and odd, so that the candidates include all numbers.
const SESSION_ID_PROBE_STEP: u64 = (1 << 62) + 1;

impl Store {
    pub(crate) fn apply_session_command(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        command: SessionCommand,
    ) -> Response {
        Response::Session(match command {
            SessionCommand::Open { secret, timeout, stores_results } => {
                let session =
                    SessionState::new(SessionKind::Native, secret, timeout, meta.revision);
                return self.open_session(meta, roles, SessionState { stores_results, ..session });
            }
            SessionCommand::Attach { session: id, secret, timeout, max_attached_at } => {
                self.claimed_native_session(roles, id, secret).and_then(|session| {
                    // Another client has attached the session. A delayed copy of this command must
                    // not take the session away from that client.
                    if session.attached_at > max_attached_at {
                        return Err(SessionError::Moved);
                    }
                    Ok(self.attach_session(meta, id, session, timeout))
                })
            }
            SessionCommand::Claim { attachment: Attachment { session: id, since }, secret } => {
                self.claimed_native_session(roles, id, secret).and_then(|session| {
                    if session.attached_at != since {
                        return Err(SessionError::Moved);
                    }
                    Ok(self.put_owned_session(meta, id, &session))
                })
            }
            SessionCommand::End(attachment) => {
                self.attached_session(roles, attachment).map(|session| {
                    let info = self.session_info(attachment.session, &session);
                    self.end_session(meta, attachment.session, &session);
                    info
                })
            }
        })
    }

    /// Opens or resumes the session of a ZooKeeper client. As in ZooKeeper, the last resume wins.
    pub(crate) fn apply_handshake(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        Handshake { session, secret, timeout_millis, cluster, last_zxid_seen }: Handshake,
    ) -> Response {
        // Every other write of ZooKeeper's clients needs such a session. So below this level, the
        // state contains nothing that older releases cannot read.
        if self.feature_level < ZOOKEEPER_FEATURE_LEVEL {
            return Response::Session(Err(SessionError::Denied));
        }
        let kind = SessionKind::ZooKeeper(cluster);
        let Some(id) = session else {
            let secret =
                secret.unwrap_or_else(|| session_password(self.new_session_id(meta.revision)));
            let session = SessionState::new(kind, secret, timeout_millis, meta.revision);
            return self.open_session(meta, roles, session);
        };
        let Some(session) = self.get_session(id) else {
            return Response::Session(Err(SessionError::Gone));
        };
        // A ZooKeeper client has no identity but its secret: its user is a setting of the node, and
        // can change.
        let is_admitted = roles.require_user(self.access()).is_ok()
            && Some(session.secret) == secret
            && session.kind.admits_resume(cluster, last_zxid_seen);
        if !is_admitted {
            return Response::Session(Err(SessionError::Denied));
        }
        let session = SessionState { kind, owner: roles.caller(), ..session };
        Response::Session(Ok(self.attach_session(meta, id, session, timeout_millis)))
    }

    /// Checks the secret of a session. Returns the session as it is once it belongs to the caller.
    pub(super) fn claimed_native_session(
        &self,
        roles: &RoleChecker,
        id: SessionId,
        secret: Secret,
    ) -> Result<SessionState, SessionError> {
        let session = self.get_session(id).ok_or(SessionError::Gone)?;
        roles.require_claimable_session(self.access(), id).map_err(|_| SessionError::Denied)?;
        if session.secret != secret || session.kind != SessionKind::Native {
            return Err(SessionError::Denied);
        }
        Ok(SessionState { owner: roles.caller(), ..session })
    }

    /// The id of a session that is opened at this revision: the revision, unless an imported session
    /// has this number.
    fn new_session_id(&self, revision: Revision) -> SessionId {
        let mut id = revision.get();
        while id == 0 || self.internal_element(&session_key(SessionId::new(id))).is_some() {
            id = id.wrapping_add(SESSION_ID_PROBE_STEP);
        }
        SessionId::new(id)
    }

    fn open_session(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        session: SessionState,
    ) -> Response {
        if roles.require_user(self.access()).is_err() {
            return Response::PermissionDenied;
        }
        let id = self.new_session_id(meta.revision);
        self.indexes.attach_session(id, None, meta.revision);
        let session = SessionState { owner: roles.caller(), ..session };
        Response::Session(Ok(self.put_owned_session(meta, id, &session)))
    }

    fn attach_session(
        &mut self,
        meta: EntryMeta,
        id: SessionId,
        session: SessionState,
        timeout_millis: u64,
    ) -> SessionInfo {
        let attached_at = meta.revision;
        if session.timeout_millis > timeout_millis {
            self.earlier_timeouts.record(id, attached_at, Micros::millis(session.timeout_millis));
        }
        self.indexes.attach_session(id, Some(session.attached_at), attached_at);
        self.put_owned_session(meta, id, &SessionState { timeout_millis, attached_at, ..session })
    }

    /// Writes a session whose owner may have changed.
    fn put_owned_session(
        &mut self,
        meta: EntryMeta,
        id: SessionId,
        session: &SessionState,
    ) -> SessionInfo {
        self.indexes.access.set_session_owner(id, session.owner);
        self.put_session(meta, id, session);
        self.session_info(id, session)
    }

    /// Applies a sequenced command, unless it was applied before, or an earlier command is missing.
    pub(crate) fn apply_sequenced(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        seq: SessionSeq,
        command: CommandRef<'_>,
    ) -> Response {
        let SessionSeq { attachment, sequence, first_unacked } = seq;
        let mut session = match self.attached_session(roles, attachment) {
            Ok(session) => session,
            Err(error) => return Response::Session(Err(error)),
        };
        if matches!(command, CommandRef::ZooKeeper(_)) == (session.kind == SessionKind::Native) {
            return Response::Session(Err(SessionError::Denied));
        }
        let is_duplicate = sequence <= session.last_sequence;
        mutant!(DoAgain: is_duplicate = false);
        if is_duplicate {
            return self.replay_result(attachment.session, sequence);
        }
        let has_gap = sequence > session.last_sequence + 1;
        mutant!(AllowGaps: has_gap = false);
        if has_gap {
            return Response::Session(Err(SessionError::Gap));
        }
        self.delete_acked_results(attachment.session, &mut session, first_unacked);
        let max_result_bytes = MAX_STORED_RESULT_BYTES
            .saturating_sub(session.stored_result_bytes + RESULT_OVERHEAD_BYTES);
        if session.stores_results && max_result_bytes < MAX_SINGLE_RESULT_BYTES {
            self.put_session(meta, attachment.session, &session);
            return Response::Session(Err(SessionError::Full));
        }
        let max_result_bytes = if session.stores_results { max_result_bytes } else { u64::MAX };
        let response = self.dispatch(
            meta,
            roles,
            command,
            Some(IssuingSession { session: attachment.session, max_result_bytes }),
        );
        if session.stores_results && session.stored_result_bytes > 0 && is_too_large(&response) {
            // The result might fit if no earlier results were stored. So the client can confirm
            // these results, and then send the command again.
            self.put_session(meta, attachment.session, &session);
            return Response::Session(Err(SessionError::Full));
        }
        session.last_sequence = sequence;
        if session.stores_results
            && let Some(bytes) = results::encode(&response)
        {
            session.stored_result_bytes += stored_result_charged_bytes(&response);
            self.put_internal(meta, &result_key(attachment.session, sequence), &bytes);
        }
        self.put_session(meta, attachment.session, &session);
        response
    }

    /// The stored result of a command, with the revision at which the command was applied.
    fn stored_result(&self, id: SessionId, sequence: u64) -> Option<(Revision, Response)> {
        let stored = self.internal_element(&result_key(id, sequence));
        mutant!(ForgetAnswers: stored = stored.filter(|it| it.stat().created > self.history.start_revision()));
        let stored = stored?;
        results::decode(stored.value()).ok().map(|response| (stored.stat().created, response))
    }

    /// Returns the stored result of a command that was applied before.
    fn replay_result(&mut self, id: SessionId, sequence: u64) -> Response {
        match self.stored_result(id, sequence) {
            Some((revision, response)) => {
                self.duplicate_of_revision = Some(revision);
                response
            }
            None => Response::Session(Err(SessionError::Answered)),
        }
    }

    /// Returns the result of a sequenced command if the command need not be logged. There are two
    /// such cases: the command was applied before, or it must fail because the previous command is
    /// missing.
    ///
    /// The previous command is not missing if its number is below `first_unacked`: the client has
    /// already received the result of that command, and this replica is only lagging behind.
    pub(crate) fn result_without_logging(
        &self,
        caller: CallerId,
        SessionSeq { attachment, sequence, first_unacked }: SessionSeq,
        is_in_flight: impl Fn(&(CallerId, Option<Attachment>, u64)) -> bool,
    ) -> Option<(Revision, Response)> {
        let roles = RoleChecker::new(caller);
        mutant!(StoredReplyToOtherUser: roles = RoleChecker::new(CallerId::Process));
        // A command that lacks a permission is logged, so that it is refused and audited in order.
        let session =
            self.attached_session(&roles, attachment).ok().filter(|_| !roles.has_denial())?;
        mutant!(DoAgain => return None);
        if sequence <= session.last_sequence {
            return self.stored_result(attachment.session, sequence);
        }
        let previous = sequence - 1;
        let is_in_order = previous <= session.last_sequence
            || previous < first_unacked
            || is_in_flight(&(caller, Some(attachment), previous));
        (!is_in_order).then(|| (self.last_revision(), Response::Session(Err(SessionError::Gap))))
    }

    /// Deletes the results of all commands before the number `first_unacked`, since the client has
    /// received them.
    fn delete_acked_results(
        &mut self,
        id: SessionId,
        session: &mut SessionState,
        first_unacked: u64,
    ) {
        while session.stored_result_bytes > 0 && session.first_unacked < first_unacked {
            let key = result_key(id, session.first_unacked);
            let bytes = self.internal_element(&key).map_or(0, stored_result_node_bytes);
            session.stored_result_bytes = session.stored_result_bytes.saturating_sub(bytes);
            self.remove_element(&key);
            session.first_unacked += 1;
        }
        session.first_unacked = session.first_unacked.max(first_unacked);
    }

    /// True if the session's stored results use more than half of [`MAX_STORED_RESULT_BYTES`], and
    /// the command does not confirm any of them.
    pub(crate) fn has_result_backlog(
        &self,
        caller: CallerId,
        SessionSeq { attachment, first_unacked, .. }: SessionSeq,
    ) -> bool {
        let has_backlog = |session: SessionState| {
            session.stored_result_bytes > MAX_STORED_RESULT_BYTES / 2
                && session.first_unacked >= first_unacked
        };
        self.access().may_use_session(caller, attachment.session)
            && self.get_session(attachment.session).is_some_and(has_backlog)
    }

    /// Ends a session, and deletes its ephemeral keys and stored results.
    fn end_session(&mut self, meta: EntryMeta, id: SessionId, session: &SessionState) {
        let keys: Vec<Key> = self.indexes.take_ephemeral_keys(id).into_iter().collect();
        mutant!(KeepOneKey: keys = keys.into_iter().skip(1).collect::<Vec<Key>>());
        self.remove_nodes(meta, &keys);
        let result_keys = result_key(id, 0)..=result_key(id, u64::MAX);
        let result_keys: Vec<Key> =
            self.internal_elements(result_keys).map(|(key, _)| key.clone()).collect();
        for key in &result_keys {
            self.remove_element(key);
        }
        self.remove_element(&session_key(id));
        self.indexes.detach_session(session.attached_at);
        self.indexes.access.set_session_owner(id, CallerId::Anonymous);
        self.earlier_timeouts.remove(id);
    }

    /// Returns the session of an attachment. Fails if the session has ended, is not the caller's,
    /// or was attached again.
    fn attached_session(
        &self,
        roles: &RoleChecker,
        attachment: Attachment,
    ) -> Result<SessionState, SessionError> {
        let session = self.get_session(attachment.session).ok_or(SessionError::Gone)?;
        if roles.require_session(self.access(), attachment.session).is_err() {
            // Each of these errors makes the client prove the secret: a native one claims its
            // session, and a ZooKeeper client resumes it on a new connection.
            let is_native = session.kind == SessionKind::Native;
            return Err(if is_native { SessionError::Denied } else { SessionError::Moved });
        }
        mutant!(IgnoreAttachment => return Ok(session));
        if session.attached_at != attachment.since {
            return Err(SessionError::Moved);
        }
        Ok(session)
    }

    /// Like [`Self::attached_session`], but does not decode a session that is still attached.
    pub(crate) fn check_attachment(
        &self,
        roles: &RoleChecker,
        attachment: Attachment,
    ) -> Result<(), SessionError> {
        if self.indexes.session_attached_at(attachment.since) == Some(attachment.session)
            && roles.require_session(self.access(), attachment.session).is_ok()
        {
            return Ok(());
        }
        self.attached_session(roles, attachment).map(|_| ())
    }

    /// True if the session is a native one, whose secret `is_shown` accepts. `None` if there is no
    /// such session. A ZooKeeper session never passes, because its secret may follow from its id.
    #[doc(hidden)]
    pub fn check_session_secret(
        &self,
        id: SessionId,
        is_shown: impl FnOnce(&Secret) -> bool,
    ) -> Option<bool> {
        let session = self.get_session(id)?;
        Some(session.kind == SessionKind::Native && is_shown(&session.secret))
    }

    pub(crate) fn get_session(&self, id: SessionId) -> Option<SessionState> {
        let node = self.internal_element(&session_key(id))?;
        Some(
            SessionState::decode(node.value())
                .expect("a session was written, or checked when loaded"),
        )
    }

    fn put_session(&mut self, meta: EntryMeta, id: SessionId, session: &SessionState) {
        let mut bytes = core::mem::take(&mut self.session_buffer);
        bytes.clear();
        session.encode_into(&mut bytes);
        self.put_internal(meta, &session_key(id), &bytes);
        self.session_buffer = bytes;
    }

    pub(crate) fn session_info(&self, id: SessionId, session: &SessionState) -> SessionInfo {
        let opened_at = self.internal_element(&session_key(id)).map(|it| it.stat().created_at);
        SessionInfo {
            attachment: Attachment { session: id, since: session.attached_at },
            opened_at: opened_at.unwrap_or_default(),
            timeout: session.timeout_millis,
            last: session.last_sequence,
            keys: self.indexes.ephemeral_key_count(id) as u64,
        }
    }

    /// Answers a client's query about its own session.
    pub(crate) fn query_session(&self, roles: &RoleChecker, attachment: Attachment) -> Response {
        Response::Session(
            self.attached_session(roles, attachment)
                .map(|session| self.session_info(attachment.session, &session)),
        )
    }

    /// True if this session is open, and belongs to a ZooKeeper client.
    pub fn is_zookeeper_session(&self, id: SessionId) -> bool {
        self.get_session(id).is_some_and(|session| session.kind != SessionKind::Native)
    }

    /// Lists the sessions whose ids are above `after`, in the order of their ids. While access is
    /// `on`, only an admin sees the sessions of others.
    pub(crate) fn list_sessions(
        &self,
        roles: &RoleChecker,
        after: Option<SessionId>,
        limit: u32,
    ) -> Response {
        let table = self.access();
        if roles.require_user(table).is_err() {
            return Response::PermissionDenied;
        }
        let first = SessionId::new(after.map_or(1, |after| after.get().saturating_add(1)));
        let limit = limit.min(MAX_SESSIONS_PER_PAGE) as usize;
        let ids: Vec<SessionId> =
            if table.mode() != AccessMode::On || table.is_admin(roles.caller()) {
                let keys = self.internal_elements(session_key_range(first)).map(|(key, _)| key);
                keys.filter_map(parse_session_key).map(|key| key.session).take(limit + 1).collect()
            } else {
                table.sessions_of(roles.caller(), first).take(limit + 1).collect()
            };
        let to_info = |id| Some(self.session_info(id, &self.get_session(id)?));
        let mut sessions: Vec<SessionInfo> = ids.into_iter().filter_map(to_info).collect();
        let has_more = sessions.len() > limit;
        sessions.truncate(limit);
        Response::Sessions { sessions, has_more }
    }
}

/// Number of bytes charged to a session for a stored result. Returns 0 for a malformed result, for
/// which [`check_stored_results`] returns an error.
fn stored_result_node_bytes(result: &Node) -> u64 {
    results::decode(result.value()).as_ref().map_or(0, stored_result_charged_bytes)
}

/// True if a transaction was undone because the transaction or its result was too large.
fn is_too_large(response: &Response) -> bool {
    let too_large = |failure: &TxnFailure| failure.error == CommandError::TooLarge;
    matches!(response, Response::Txn(TxnResult { steps: Err(failure), .. }) if too_large(failure))
}

/// Checks a loaded session. The stored results must have the recorded total size and valid sequence
/// numbers, and the session must not have been attached after the revision `revision`.
pub(crate) fn check_stored_results(
    session: &SessionState,
    results: &[(u64, &Node)],
    revision: Revision,
) -> Result<(), LoadError> {
    let bytes: u64 = results.iter().map(|(_, node)| stored_result_node_bytes(node)).sum();
    let expected = session.first_unacked..=session.last_sequence;
    if bytes != session.stored_result_bytes
        || results.iter().any(|(sequence, _)| !expected.contains(sequence))
    {
        return Err(LoadError::Inconsistent("a session has other answers than it says"));
    }
    if session.attached_at > revision {
        return Err(LoadError::Inconsistent("a session was attached after the state's position"));
    }
    results.iter().try_for_each(|(_, node)| match results::decode(node.value()) {
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_load_error("an answer that is kept")),
    })
}
