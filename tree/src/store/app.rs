//! Implementation of [`Application`] for the tree.

use super::codec::command::{self, CommandRef, KeyOp};
use super::codec::txn::StepOp;
use super::codec::zookeeper::ZkCommandRef;
use super::expiry::keepalives::{ExpiryState, Keepalives};
use super::snapshot::checkpoint::CheckpointCursor;
use super::snapshot::format::ElementKind;
use super::snapshot::frozen::FrozenSnapshot;
use super::tree::Store;
use super::watch::history::MAX_CHANGES_SCANNED_PER_RESPONSE;
use super::zookeeper;
use crate::api::{
    Acl, AclDenial, Attachment, CallerId, Command, Effect, Key, Query, Response, SessionCommand,
};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{LoadError, Request};
use zabkeeper_core::types::{
    ConnId, Digest, EntryMeta, Instant, Now, Payload, Revision, SessionId, Version,
};
use zabkeeper_core::zab::{ItemChange, KeepaliveGrace, SnapshotItem};

use alloc::boxed::Box;
use alloc::vec::Vec;

/// Ending a session with at least this many ephemeral keys counts as a long operation: see
/// [`Application::is_slow_to_apply`].
const MIN_KEYS_OF_SLOW_SESSION_END: usize = 1_000;

/// While there are fewer open sessions than this, clients can open further ones even if the state
/// has reached its memory limit.
const MAX_SESSIONS_WHEN_STORE_FULL: usize = 10_000;

/// Cost of a refused query. A listing may have read most of a page before it is refused.
const REFUSED_QUERY_COST: usize = 100;

/// Copying this much text of users and roles costs as much as copying one more name or grant.
const ACCESS_BYTES_PER_COST_UNIT: usize = 256;

#[inline]
fn with_acl_denial(response: Response, denial: Option<Box<AclDenial>>) -> Response {
    match denial {
        None => response,
        Some(denial) => Response::AuditedAcl(Box::new((*denial, response))),
    }
}

impl Application for Store {
    type Query = Query;
    type Response = Response;
    type Effect = Effect;
    type LeaderState = ExpiryState;
    type Keepalives = Keepalives;
    // Includes the caller, so that nobody gets the result of another caller's copy of a command.
    /// A read-only connection has no attachment. It sends no commands, but its reads keep their order.
    type CommandId = (CallerId, Option<Attachment>, u64);

    fn empty() -> Self {
        Self::default()
    }

    fn set_feature_level(&mut self, level: Version) {
        self.feature_level = level;
    }

    fn supports(command: &[u8]) -> bool {
        command::decode_ref(command).is_ok()
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Response {
        self.current_command = Some(command.clone());
        let response = self.apply_command(meta, command);
        self.current_command = None;
        response
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a Payload>) -> usize {
        self.prefetch_keys(commands)
    }

    fn query(&self, query: &Query) -> Response {
        self.answer(query, &mut None)
    }

    fn apply_audited(&mut self, meta: EntryMeta, command: &Payload) -> Response {
        let response = self.apply(meta, command);
        with_acl_denial(response, self.acl_denial.take())
    }

    fn query_audited(&self, query: &Query) -> Response {
        let mut denial = None;
        let response = self.answer(query, &mut denial);
        // A listing that is answered has only met the ACL, for example just after its last key.
        let is_listed = match &response {
            Response::Audited(audited) => matches!(audited.1, Response::List(_)),
            response => matches!(response, Response::List(_)),
        };
        with_acl_denial(response, denial.filter(|_| !is_listed))
    }

    fn on_answered(&mut self, query: &Query, response: &Response) {
        self.recent_lists.record(query, response);
    }

    fn refusal_on_arrival(&self, query: &Query) -> Option<Response> {
        // This keepalive was not recorded. So it must not renew the client's lease, even if a claim
        // of the session is applied before the query would be answered.
        let (caller, Query::Session(attachment)) = query.split_caller() else { return None };
        (!self.accepts_keepalive(caller, attachment.session)).then(|| self.query(query))
    }

    fn response_cost(response: &Response) -> usize {
        match response {
            Response::Written(_)
            | Response::KeyValue(_)
            | Response::List(None)
            | Response::Status(_)
            | Response::LoadSample(_)
            | Response::Session(_) => 1,
            Response::ZooKeeper(response) => zookeeper::cost::response_cost(response),
            Response::Audited(audited) => Self::response_cost(&audited.1),
            Response::AuditedAcl(audited) => Self::response_cost(&audited.1),
            Response::PermissionDenied => REFUSED_QUERY_COST,
            Response::Access(response) => {
                1 + response.memory_bytes(ACCESS_BYTES_PER_COST_UNIT) / ACCESS_BYTES_PER_COST_UNIT
            }
            Response::Sessions { sessions, .. } => 1 + sessions.len(),
            Response::SessionClients(clients) => 1 + clients.len(),
            Response::Acl(acl) => 1 + acl.as_ref().and_then(Acl::entries).map_or(0, <[_]>::len),
            Response::Undeleted(skipped) => 1 + skipped.len(),
            Response::Txn(result) => 1 + result.steps.as_ref().map_or(0, Vec::len),
            Response::List(Some(page)) => 1 + page.nodes.len(),
            // The unit of cost is one reported change. The replica also examines up to
            // `MAX_CHANGES_SCANNED_PER_RESPONSE` changes, and examining 64 changes costs about as
            // much as reporting one.
            Response::Changes(report) => {
                MAX_CHANGES_SCANNED_PER_RESPONSE / 64 + report.changes.len()
            }
        }
    }

    fn drain_effects(&mut self) -> impl Iterator<Item = Effect> {
        if !self.effects.is_empty() {
            self.history.add(self.last_revision, &self.effects);
        }
        if !self.changed_acls.is_empty() {
            self.history
                .add_acl_changes(self.last_revision, core::mem::take(&mut self.changed_acls));
        }
        self.effects.drain(..)
    }

    fn command_id(command: &[u8]) -> Option<Self::CommandId> {
        let seq = command::peek_session_seq(command)?;
        Some((command::split_caller(command).0, Some(seq.attachment), seq.sequence))
    }

    fn ordered_read(query: &Query) -> Option<Self::CommandId> {
        let (caller, Query::ZooKeeper(query)) = query.split_caller() else { return None };
        Some((caller, query.attachment, query.after_sequence))
    }

    fn known_response(
        &self,
        command: &[u8],
        is_in_flight: impl Fn(&Self::CommandId) -> bool,
    ) -> Option<(Revision, Response)> {
        let seq = command::peek_session_seq(command)?;
        self.result_without_logging(self.valid_caller(command)?, seq, is_in_flight)
    }

    fn original_revision(&self) -> Option<Revision> {
        self.duplicate_of_revision
    }

    fn needs_undo_if_unanswered(command: &[u8]) -> bool {
        command::opens_zookeeper_session(command)
            || command::is_session_command(command)
                && matches!(
                    command::decode_ref(command),
                    Ok((_, CommandRef::Session(SessionCommand::Open { .. })))
                )
    }

    fn undo_command(command: &[u8], response: &Response) -> Option<Payload> {
        let info = match response {
            Response::Session(Ok(info)) => info,
            Response::Audited(audited) => return Self::undo_command(command, &audited.1),
            _ => return None,
        };
        // Without a credential, so that a revocation cannot keep the session open.
        let end = Command::Session(SessionCommand::End(info.attachment));
        Some(Command::AsCaller(command::split_caller(command).0, Box::new(end)).encode())
    }

    fn on_request(&self, keepalives: &mut Keepalives, now: Now, request: &Request<Query>) {
        self.record_request_keepalive(keepalives, now, request);
    }

    fn keep_alive(&self, keepalives: &mut Keepalives, now: Now, session: SessionId) {
        self.record_keepalive(keepalives, now, session);
    }

    fn update_timers(&self, keepalives: &mut Keepalives, now: Now) {
        keepalives.key_timers.update(&self.indexes, self.all_elements(), now);
        keepalives.earlier_leases.start_new_timers(&self.earlier_timeouts, now.at);
    }

    fn build_keepalive_report(
        &self,
        keepalives: &mut Keepalives,
        now: Now,
        include_all: bool,
    ) -> Option<Payload> {
        self.build_keepalive_report(keepalives, now, include_all)
    }

    fn on_keepalive_report(&self, expiry: &mut ExpiryState, now: Now, report: &[u8]) {
        self.on_keepalive_report(expiry, now, report);
    }

    fn on_leader_step(
        &self,
        expiry: &mut ExpiryState,
        keepalives: &mut Keepalives,
        now: Now,
        grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        self.run_expiry(expiry, keepalives, now, grace)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        command::is_session_command(command)
    }

    fn last_apply_cost(&self) -> usize {
        self.apply_cost_in_nodes
    }

    fn is_slow_to_apply(&self, command: &[u8]) -> bool {
        if command::is_large_transaction(command) {
            return true;
        }
        if !command::may_delete_many_keys(command) {
            return false;
        }
        let has_children = |path| {
            self.all_elements()
                .get(&Key::from_path(path))
                .is_some_and(|node| node.stat().children > 0)
        };
        let deletes_subtree =
            |(path, step)| matches!(step, StepOp::Delete { recursive: true }) && has_children(path);
        match command::decode_trusted(command) {
            Ok((_, CommandRef::Session(SessionCommand::End(attachment)))) => {
                self.indexes.ephemeral_key_count(attachment.session) >= MIN_KEYS_OF_SLOW_SESSION_END
            }
            Ok((_, CommandRef::Key(path, _))) => has_children(path),
            Ok((_, CommandRef::Txn(txn))) => {
                txn.steps(true).chain(txn.steps(false)).any(deletes_subtree)
            }
            _ => false,
        }
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes + self.access().memory_bytes()
    }

    fn element_count(&self) -> usize {
        self.total_element_count()
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        let caller = self.valid_caller(command).unwrap_or_default();
        let decoded = match command::decode_ref(command) {
            Ok((Some(seq), _)) if self.has_result_backlog(caller, seq) => return true,
            decoded => decoded.map(|(_, decoded)| decoded),
        };
        match decoded {
            Ok(CommandRef::Key(path, KeyOp::Set(value))) => {
                self.may_value_grow(caller, path, value.len())
            }
            Ok(CommandRef::Key(_, op)) => matches!(op, KeyOp::Add(_)),
            Ok(CommandRef::Txn(txn) | CommandRef::Expiry(txn)) => txn.stores_values(),
            Ok(CommandRef::Undelete(_)) => true,
            Ok(CommandRef::ZooKeeper(ZkCommandRef::Write(write))) => {
                self.may_zk_write_grow(caller, &write)
            }
            Ok(CommandRef::Access(command)) => {
                self.may_access_command_grow(caller, &command.decode())
            }
            // While the state exceeds its memory limit, commands that may make it grow are refused.
            // Clients may need a session to delete keys, so opening a session is refused only if
            // there are many sessions already.
            Ok(CommandRef::Session(command)) => {
                matches!(command, SessionCommand::Open { .. })
                    && self.indexes.session_count() >= MAX_SESSIONS_WHEN_STORE_FULL
            }
            Ok(CommandRef::ZooKeeper(ZkCommandRef::Handshake(handshake))) => {
                handshake.session.is_none()
                    && self.indexes.session_count() >= MAX_SESSIONS_WHEN_STORE_FULL
            }
            // An invalid command is refused, so the state does not grow.
            Err(_) => false,
        }
    }

    fn writes_data(&self, command: &[u8]) -> bool {
        match command::decode_ref(command) {
            Ok((_, CommandRef::Key(_, KeyOp::Set(_)))) => true,
            Ok((_, CommandRef::ZooKeeper(ZkCommandRef::Write(write)))) => write.writes_data(),
            _ => self.may_grow(command),
        }
    }

    fn digest(&self) -> Digest {
        self.digest
    }

    fn begin_checkpoint(&mut self) {
        assert!(self.checkpoint.is_none(), "the previous checkpoint was not read to its end");
        let dirty_keys = core::mem::take(&mut self.dirty_keys);
        self.checkpoint =
            Some(CheckpointCursor::new(dirty_keys, self.checkpoint_revision, self.last_revision));
        self.checkpoint_revision = self.last_revision;
        mutant!(SaveHistoryLate, self.history.begin_checkpoint() => ());
    }

    fn read_checkpoint(&mut self, max: usize) -> (Vec<ItemChange>, bool) {
        let Some(mut cursor) = self.checkpoint.take() else { return (Vec::new(), true) };
        let (mut changes, is_last) = cursor.read(self.all_elements(), max);
        self.checkpoint = Some(cursor);
        if !is_last {
            return (changes, false);
        }
        mutant!(SaveHistoryLate => self.history.begin_checkpoint_late());
        // Encoding one element of the history takes as long as encoding a few hundred other
        // elements, so each history element counts as 256 elements.
        for _ in 0..(max / 256).max(1) {
            match self.history.next_checkpoint_change() {
                Some(change) => changes.push(change),
                None => {
                    self.checkpoint = None;
                    return (changes, true);
                }
            }
        }
        (changes, false)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.frozen_snapshots.insert(id, FrozenSnapshot::new(self.last_revision));
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        let Some(mut snapshot) = self.frozen_snapshots.remove(&id) else {
            return (Vec::new(), true);
        };
        let (items, is_last) = snapshot.read(self.all_elements(), max_bytes);
        if !is_last {
            self.frozen_snapshots.insert(id, snapshot);
        }
        (items, is_last)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.frozen_snapshots.remove(&id);
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.load_element(key, value)
    }

    fn is_node_local(key: &[u8]) -> bool {
        matches!(ElementKind::split_name(key), Ok((ElementKind::HistoryBlock, _)))
    }

    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError> {
        if self.last_revision > revision {
            return Err(LoadError::Inconsistent("a node was changed after the state's position"));
        }
        self.mark_loaded(revision);
        mutant!(ForgetGap, self.history.finish_load(revision)? => ());
        mutant!(ForgetAnswers => self.history.reset_after(revision));
        self.build_from_loaded_elements()?;
        self.restore_acl_changes();
        Ok(())
    }
}
