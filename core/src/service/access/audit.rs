//! Collects the events for the audit log, which the runtime writes.

use super::change_text::describe_change;
use super::requests::without_sequence;
use crate::api::{
    AccessCommand, AccessMode, AccessName, AccessResponse, Caller, Command, Grant, Op, Query,
    Refusal, RequestResult, Response, VerifiedIdentity,
};
use crate::service::Service;
use crate::store::AccessTable;
use crate::types::{ConnId, RequestId, Revision};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::net::IpAddr;

/// Further refusals are only counted until the runtime takes the events. Changes have the same
/// number of places again, so that refusals cannot displace them.
const MAX_QUEUED_EVENTS: usize = 4096;

/// Something that the audit log records.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AuditEvent {
    /// What has happened.
    pub kind: AuditKind,
    /// Who has caused it.
    pub actor: AuditActor,
    /// The revision at which the decision was made.
    pub revision: Revision,
}

impl AuditEvent {
    /// Creates an event.
    pub const fn new(kind: AuditKind, actor: AuditActor, revision: Revision) -> Self {
        Self { kind, actor, revision }
    }
}

/// The sender of an audited request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct AuditActor {
    /// The caller whose permissions applied.
    pub caller: Caller,
    /// The name of the user, even if it has no record.
    pub name: Option<AccessName>,
    /// The client's address. `None` for this process itself.
    pub addr: Option<IpAddr>,
}

/// The kinds of [`AuditEvent`]. `operation` names the kind of request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum AuditKind {
    /// A request lacked a permission. Without `missing`, any user could have sent it.
    Denied { operation: &'static str, missing: Option<Grant>, is_enforced: bool },
    /// The client's token or certificate belongs to no user, or to several.
    InvalidCredentials,
    /// A request was refused because the client has neither a certificate nor a token.
    MissingCredentials { operation: &'static str },
    /// A request was refused because the connection is not encrypted.
    PlainText { operation: &'static str },
    /// Users, roles or the access mode were changed. If `is_confirmed` is false, the node has not
    /// learned the result, for example because the client has disconnected.
    Changed { description: String, is_confirmed: bool },
    /// There was no space for this number of events.
    Dropped { count: u64 },
}

/// A change of users, roles or the mode that has no result yet.
#[derive(Clone, Debug)]
struct PendingChange {
    description: String,
    actor: AuditActor,
    /// The changes of others are only logged if they succeed. Otherwise, anybody could fill the log.
    is_from_admin: bool,
}

#[derive(Clone, Debug, Default)]
pub(in crate::service) struct AuditQueue {
    events: Vec<AuditEvent>,
    dropped_count: u64,
    pending_changes: BTreeMap<RequestId, PendingChange>,
}

impl AuditQueue {
    fn push(&mut self, event: AuditEvent) {
        let is_change = matches!(event.kind, AuditKind::Changed { .. });
        let max_count = if is_change { 2 * MAX_QUEUED_EVENTS } else { MAX_QUEUED_EVENTS };
        if self.events.len() < max_count {
            self.events.push(event);
        } else {
            self.dropped_count += 1;
        }
    }

    pub(super) fn take_events(&mut self) -> Vec<AuditEvent> {
        if self.dropped_count > 0 {
            self.events.push(AuditEvent {
                kind: AuditKind::Dropped { count: mem::take(&mut self.dropped_count) },
                actor: AuditActor::default(),
                revision: Revision::ZERO,
            });
        }
        mem::take(&mut self.events)
    }

    /// Logs the change that a request has made, if there is one.
    #[inline]
    pub(in crate::service) fn on_result(
        &mut self,
        request_id: RequestId,
        result: &RequestResult<Response>,
    ) {
        if !self.pending_changes.is_empty() {
            self.finish_change(request_id, result);
        }
    }

    fn finish_change(&mut self, request_id: RequestId, result: &RequestResult<Response>) {
        let Some(change) = self.pending_changes.remove(&request_id) else { return };
        let is_confirmed = matches!(
            result,
            RequestResult::Done { response: Response::Access(response), .. }
                if **response == AccessResponse::Changed
        );
        if is_confirmed || change.is_from_admin && *result == RequestResult::Unknown {
            let kind = AuditKind::Changed { description: change.description, is_confirmed };
            self.push(AuditEvent { kind, actor: change.actor, revision: result.seen_revision() });
        }
    }
}

impl Service {
    fn audit_actor(&self, conn_id: ConnId) -> AuditActor {
        self.conns.get(conn_id).map_or_else(AuditActor::default, |conn| AuditActor {
            caller: conn.access.caller(),
            name: conn.access.name().cloned(),
            addr: Some(conn.client_ip),
        })
    }

    pub(super) fn audit(&mut self, conn_id: ConnId, kind: AuditKind) {
        let actor = self.audit_actor(conn_id);
        let revision = self.applied_revision.max(self.access.table_version);
        self.access.audit.push(AuditEvent { kind, actor, revision });
    }

    /// Records that a client may do nothing.
    pub(super) fn audit_refusal(
        &mut self,
        conn_id: ConnId,
        operation: &'static str,
        refusal: Refusal,
    ) {
        let Some(conn) = self.conns.get(conn_id) else { return };
        let is_anonymous = *conn.access.identity() == VerifiedIdentity::Anonymous;
        let kind = match refusal {
            Refusal::TlsRequired => AuditKind::PlainText { operation },
            Refusal::PermissionDenied => {
                AuditKind::Denied { operation, missing: None, is_enforced: true }
            }
            _ if is_anonymous => AuditKind::MissingCredentials { operation },
            _ => AuditKind::InvalidCredentials,
        };
        self.audit(conn_id, kind);
    }

    /// Records a missing permission, unless access is `off`. Returns true if access is `on`.
    pub(super) fn deny_if_enforced(
        &mut self,
        conn_id: ConnId,
        operation: &'static str,
        missing: Option<Grant>,
    ) -> bool {
        let is_enforced = self.access.policy.is_enforced();
        if self.access.policy.mode != AccessMode::Off {
            self.audit(conn_id, AuditKind::Denied { operation, missing, is_enforced });
        }
        is_enforced
    }

    /// Removes the store's report of a missing permission from a result, and records it for the
    /// connection that has sent the request.
    #[cold]
    pub(in crate::service) fn extract_denial(
        &mut self,
        conn_id: Option<ConnId>,
        request_id: RequestId,
        result: RequestResult<Response>,
    ) -> RequestResult<Response> {
        let RequestResult::Done { revision, response: Response::Audited(audited) } = result else {
            return result;
        };
        let (denial, response) = *audited;
        let conn = conn_id.and_then(|conn_id| self.conns.get(conn_id));
        let request = conn.and_then(|conn| conn.pipeline.find_unanswered(request_id));
        if let Some((conn_id, request)) = conn_id.zip(request) {
            let kind = AuditKind::Denied {
                operation: request.operation,
                missing: Some(Grant { prefix: denial.path, permission: denial.permission }),
                is_enforced: denial.is_enforced,
            };
            let actor = self.audit_actor(conn_id);
            self.access.audit.push(AuditEvent { kind, actor, revision });
        }
        RequestResult::Done { revision, response }
    }

    /// Remembers a change until its result arrives. Returns the memory for this in bytes.
    pub(in crate::service) fn audit_change(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        command: &AccessCommand,
        table: &AccessTable,
    ) -> usize {
        let actor = self.audit_actor(conn_id);
        let description = describe_change(command);
        let bytes = description.len();
        let is_from_admin = table.is_admin(actor.caller);
        let change = PendingChange { description, actor, is_from_admin };
        self.access.audit.pending_changes.insert(request_id, change);
        bytes
    }

    pub(in crate::service) fn audit_local_change(
        &mut self,
        request_id: RequestId,
        command: &AccessCommand,
    ) {
        let actor = AuditActor { caller: Caller::Process, ..AuditActor::default() };
        let description = describe_change(command);
        let change = PendingChange { description, actor, is_from_admin: true };
        self.access.audit.pending_changes.insert(request_id, change);
    }
}

/// The kind of a request, for the audit log.
pub(in crate::service) fn operation_name(op: &Op) -> &'static str {
    match op {
        Op::Write(command) => command_name(command),
        Op::Read { query, .. } => query_name(query),
        Op::Status => "status",
        Op::Operator(_) => "operator request",
        Op::ZooKeeper(_) => "ZooKeeper request",
        Op::Authenticate(_) => "authenticate",
    }
}

pub(in crate::service) fn command_name(command: &Command) -> &'static str {
    match without_sequence(command) {
        Command::Add { .. } => "add",
        Command::Set { .. } => "set",
        Command::Delete { .. } | Command::Clear { .. } | Command::DeleteExpired { .. } => "delete",
        Command::Txn(_) => "transaction",
        Command::Session(_) => "session command",
        Command::ZooKeeper(_) => "ZooKeeper write",
        Command::Access(_) => "change of access",
        Command::Sequenced(..) | Command::Expiry(_) | Command::AsCaller(..) => "write",
    }
}

pub(in crate::service) const fn query_name(query: &Query) -> &'static str {
    match query {
        Query::Get { .. } => "get",
        Query::List { .. } => "list",
        Query::Watch { .. } => "watch",
        Query::Session(_) | Query::Sessions { .. } => "session query",
        Query::ZooKeeper(_) => "ZooKeeper read",
        Query::Access(_) => "query of access",
        Query::AsCaller(..) => "read",
    }
}
