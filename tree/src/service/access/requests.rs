//! Checks a request before it starts, and adds its caller.

use super::audit_queue::AuditKind;
use super::operations::{
    FORGED_REQUEST_MESSAGE, access_command, is_forged, operation_name, query_as, without_sequence,
};
use crate::api::{
    AccessCommand, AccessError, AccessMode, AccessResponse, CallerId, Command, Credential, Grant,
    Op, Path, Permission, Query, Refusal, RequestResult, Response, SessionCommand, Token,
    VerifiedIdentity,
};
use crate::service::Service;
use crate::service::conn::{BlockedOn, Conn, ReceivedRequest};
use crate::service::transport::{Transport, status_result};
use crate::store::AccessTable;
use alloc::boxed::Box;
use alloc::string::ToString;
use zabkeeper_core::types::{ConnId, Instant, Operation, ReadLevel, slot_index};

/// Why a request does not start now.
enum Interruption {
    Blocked(BlockedOn),
    Rejected(Box<RequestResult<Response>>),
}

impl Interruption {
    fn rejected(result: RequestResult<Response>) -> Self {
        Self::Rejected(Box::new(result))
    }
}

impl From<Refusal> for Interruption {
    fn from(refusal: Refusal) -> Self {
        Self::rejected(RequestResult::Refused(refusal))
    }
}

/// True if the store makes all decisions about a request, so that [`Service::check_access`] can be
/// skipped.
#[inline]
pub(in crate::service) fn is_checked_by_store(conn: &Conn, op: Option<&Op>) -> bool {
    let is_ordinary = match op {
        Some(Op::Write(command)) => !matches!(
            without_sequence(command),
            Command::Access(_)
                | Command::Session(SessionCommand::Claim { .. })
                | Command::AsCaller(..)
                | Command::WithCredential(..)
                | Command::Expiry(_)
                | Command::Undelete(_)
                | Command::Sequenced(..)
        ),
        Some(Op::Read { query, .. }) => {
            !matches!(query, Query::Access(_) | Query::AsCaller(..) | Query::WithCredential(..))
        }
        _ => false,
    };
    is_ordinary && conn.access.refusal().is_none() && !conn.access.needs_lookup()
}

impl Service {
    /// Replaces a request with its rejection, unless the connection may send it. Fails if the
    /// request must wait.
    #[cold]
    pub(in crate::service) fn check_access(
        &mut self,
        conn_id: ConnId,
        request: &mut ReceivedRequest,
        transport: &mut impl Transport,
    ) -> Result<(), BlockedOn> {
        match self.check_request(conn_id, request, transport) {
            Ok(()) => {}
            Err(Interruption::Blocked(reason)) => return Err(reason),
            Err(Interruption::Rejected(result)) => request.inbound.op = Err(result),
        }
        Ok(())
    }

    fn check_request(
        &mut self,
        conn_id: ConnId,
        request: &mut ReceivedRequest,
        transport: &mut impl Transport,
    ) -> Result<(), Interruption> {
        let op = match &mut request.inbound.op {
            Ok(op) => op,
            // A stranger learns nothing from the codec either.
            Err(result) => {
                let is_from_codec = matches!(
                    **result,
                    RequestResult::Invalid(_) | RequestResult::Refused(Refusal::TooLarge)
                );
                return if is_from_codec { self.check_caller(conn_id, "request") } else { Ok(()) };
            }
        };
        if let Op::Authenticate(token) = op
            && let Some(presented) = token
        {
            self.accept_token(conn_id, presented, transport)?;
            // The request comes here again after a lookup.
            *token = None;
        }
        if self.needs_user_lookup(conn_id, op)? {
            return Err(self.await_user_lookup(conn_id, request.deadline));
        }
        self.check_caller(conn_id, operation_name(op))?;
        if self.needs_catch_up(conn_id, op) {
            if self.backlog.is_leaderless && !op.is_write() {
                return Err(Refusal::NoLeader.into());
            }
            return Err(self.await_user_lookup(conn_id, request.deadline));
        }
        self.check_operation(conn_id, op, transport.access())
    }

    fn await_user_lookup(&mut self, conn_id: ConnId, deadline: Instant) -> Interruption {
        let (slot, level) = (slot_index(conn_id), ReadLevel::Linearizable);
        let query = self.empty_query();
        let request_id = self.outbox.submit_read(slot, deadline, query, level);
        Interruption::Blocked(BlockedOn::UserLookup(request_id))
    }

    fn accept_token(
        &mut self,
        conn_id: ConnId,
        token: &Token,
        transport: &mut impl Transport,
    ) -> Result<(), Interruption> {
        let Some(conn) = self.conns.get_mut(conn_id) else { return Ok(()) };
        let refusal = if !conn.access.is_encrypted() {
            Refusal::TlsRequired
        } else if !conn.pipeline.is_empty() {
            // Otherwise, earlier requests would outlive the revocation of an earlier token.
            return Err(Interruption::Blocked(BlockedOn::UnsentReplies));
        } else {
            let digest = transport.digest_token(token).ok_or(Refusal::Unsupported)?;
            if conn.access.try_token(digest, transport.access()) {
                self.check_conn(conn_id, transport);
                return Ok(());
            }
            Refusal::AuthenticationRequired
        };
        self.audit_refusal(conn_id, "authenticate", refusal);
        Err(refusal.into())
    }

    /// True if a request must wait until the node knows all users. Requests that work without a
    /// leader do not wait for one.
    fn needs_user_lookup(&self, conn_id: ConnId, op: &Op) -> Result<bool, Refusal> {
        let Some(conn) = self.conns.get(conn_id).filter(|conn| conn.access.needs_lookup()) else {
            return Ok(false);
        };
        let is_refused = conn.access.refusal().is_some();
        if self.backlog.is_leaderless && (op.is_about_node() || op.is_local()) {
            return if is_refused { Err(Refusal::NoLeader) } else { Ok(false) };
        }
        Ok(is_refused || !matches!(op, Op::Status | Op::Operator(_)))
    }

    /// A query without a result, to wait for a fresh state.
    pub(in crate::service) fn empty_query(&self) -> Query {
        let query = Query::Sessions { after: None, limit: 0 };
        if self.access.policy.mode == AccessMode::Off {
            return query;
        }
        query_as(CallerId::Process, query)
    }

    fn check_caller(
        &mut self,
        conn_id: ConnId,
        operation: &'static str,
    ) -> Result<(), Interruption> {
        let refusal = self.conns.get(conn_id).and_then(|conn| conn.access.refusal());
        let Some(refusal) = refusal else { return Ok(()) };
        self.audit_refusal(conn_id, operation, refusal);
        Err(refusal.into())
    }

    fn check_operation(
        &mut self,
        conn_id: ConnId,
        op: &Op,
        table: &AccessTable,
    ) -> Result<(), Interruption> {
        let Some(conn) = self.conns.get(conn_id) else { return Ok(()) };
        let caller = conn.access.caller();
        if is_forged(op) {
            return Err(Interruption::rejected(RequestResult::Invalid(
                FORGED_REQUEST_MESSAGE.into(),
            )));
        }
        let supports_users = self.access.policy.supports_users;
        match op {
            Op::Status | Op::Authenticate(_) if caller == CallerId::Anonymous => {
                self.deny_if_enforced(conn_id, operation_name(op), None);
            }
            Op::Operator(_) if caller != CallerId::Node && !table.is_admin(caller) => {
                let missing = Grant { prefix: Path::root(), permission: Permission::Admin };
                if self.deny_if_enforced(conn_id, operation_name(op), Some(missing)) {
                    return Err(Refusal::PermissionDenied.into());
                }
            }
            Op::Read { query: Query::Access(_), .. } if !supports_users => {
                return Err(Refusal::Unsupported.into());
            }
            Op::Write(command) => match access_command(command) {
                _ if !supports_users && command.needs_access_level() => {
                    return Err(Refusal::Unsupported.into());
                }
                Some(AccessCommand::SetMode(AccessMode::On))
                    if *conn.access.identity() != VerifiedIdentity::Admin =>
                {
                    return Err(self.reject_enforcement(conn_id, command));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    /// The admin who turns access on must not depend on a token or role that can be lost.
    fn reject_enforcement(&mut self, conn_id: ConnId, command: &Command) -> Interruption {
        let missing = Some(Grant { prefix: Path::root(), permission: Permission::Admin });
        self.audit(
            conn_id,
            AuditKind::Denied {
                operation: "access on (needs the certificate of admin)",
                missing,
                is_enforced: true,
            },
        );
        let error = AccessError::CertificateRequired;
        // A response would tell a session's client that the sequence number is used.
        if matches!(command, Command::Sequenced(..)) {
            return Interruption::rejected(RequestResult::Invalid(error.to_string()));
        }
        Interruption::rejected(self.access_result(AccessResponse::Failed(error)))
    }

    /// The reply to [`Op::Authenticate`].
    pub(in crate::service) fn authentication_result(
        &self,
        conn_id: ConnId,
        table: &AccessTable,
    ) -> RequestResult<Response> {
        match self.conns.get(conn_id).map(|conn| table.authenticate(conn.access.identity())) {
            Some(Ok(found)) => self.access_result(AccessResponse::Authenticated(found)),
            Some(Err(_)) | None => RequestResult::Refused(Refusal::AuthenticationRequired),
        }
    }

    fn access_result(&self, response: AccessResponse) -> RequestResult<Response> {
        let response = Response::Access(Box::new(response));
        RequestResult::Done { revision: self.applied_revision, response }
    }

    /// The reply to a request for the status.
    pub(in crate::service) fn status_for(
        &self,
        caller: CallerId,
        transport: &mut impl Transport,
    ) -> RequestResult<Response> {
        let status = transport.status();
        let is_admin = transport.access().is_admin(caller) && !self.has_outdated_roles(caller);
        let may_see_digest = caller == CallerId::Node || is_admin;
        status_result(if may_see_digest { status } else { self.public_status(status) })
    }

    /// The credential to send with a request of a connection's caller.
    #[inline]
    pub(in crate::service) fn credential_of(
        &self,
        conn_id: ConnId,
        caller: CallerId,
    ) -> Option<Credential> {
        let CallerId::User(_) = caller else { return None };
        self.conns.get(conn_id)?.access.credential()
    }

    /// The caller to encode with a command. Older nodes would stop at a command that has one.
    pub(in crate::service) const fn logged_caller(&self, caller: CallerId) -> CallerId {
        if self.access.policy.supports_users { caller } else { CallerId::Anonymous }
    }
}

/// A planted bug: gives a write all permissions if this node's state allows it.
#[cfg(feature = "mutants")]
pub(in crate::service) fn caller_after_check_on_receipt(
    caller: CallerId,
    command: &Command,
    table: &AccessTable,
) -> CallerId {
    let is_simple = matches!(
        without_sequence(command),
        Command::Add { .. } | Command::Set { .. } | Command::Delete { .. }
    );
    let is_allowed = |path: &&Path| table.allows(caller, Permission::Write, path);
    if is_simple && command.paths().iter().all(is_allowed) { CallerId::Process } else { caller }
}
