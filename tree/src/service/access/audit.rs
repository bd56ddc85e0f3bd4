//! Creates the events for the audit log.

use super::audit_queue::{AuditActor, AuditEvent, AuditKind, PendingChange};
use super::change_text::describe_change;
use crate::api::{
    AccessCommand, AccessMode, Attachment, CallerId, Grant, Path, Refusal, RequestResult, Response,
    VerifiedIdentity,
};
use crate::service::Service;
use crate::store::{AccessTable, Store};
use zabkeeper_core::types::{ConnId, RequestId, Revision};

impl Service {
    pub(in crate::service) fn audit_actor(&self, conn_id: ConnId) -> AuditActor {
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
        self.audit_request(conn_id, request_id, revision, |operation| AuditKind::Denied {
            operation,
            missing: Some(Grant { prefix: denial.path, permission: denial.permission }),
            is_enforced: denial.is_enforced,
        });
        RequestResult::Done { revision, response }
    }

    /// The same for the refusal of an ACL.
    #[cold]
    pub(in crate::service) fn extract_acl_denial(
        &mut self,
        conn_id: Option<ConnId>,
        request_id: RequestId,
        result: RequestResult<Response>,
    ) -> RequestResult<Response> {
        let RequestResult::Done { revision, response: Response::AuditedAcl(audited) } = result
        else {
            return result;
        };
        let (denial, response) = *audited;
        let kind = |operation| AuditKind::DeniedByAcl { operation, denial };
        self.audit_request(conn_id, request_id, revision, kind);
        RequestResult::Done { revision, response }
    }

    /// `kind` takes the name of the request's operation.
    fn audit_request(
        &mut self,
        conn_id: Option<ConnId>,
        request_id: RequestId,
        revision: Revision,
        kind: impl FnOnce(&'static str) -> AuditKind,
    ) {
        let conn = conn_id.and_then(|conn_id| self.conns.get(conn_id));
        let request = conn.and_then(|conn| conn.pipeline.find_unanswered(request_id));
        if let Some((conn_id, request)) = conn_id.zip(request) {
            let kind = kind(request.operation);
            let actor = self.audit_actor(conn_id);
            self.access.audit.push(AuditEvent { kind, actor, revision });
        }
    }

    /// The result of a request whose credential was revoked before the store executed it.
    #[cold]
    pub(in crate::service) fn refuse_revoked_credential(
        &mut self,
        conn_id: Option<ConnId>,
        request_id: RequestId,
    ) -> RequestResult<Response> {
        if let Some(conn_id) = conn_id
            && let Some(conn) = self.conns.get(conn_id)
            && conn.pipeline.find_unanswered(request_id).is_some()
        {
            self.audit(conn_id, AuditKind::InvalidCredentials);
        }
        RequestResult::Refused(Refusal::AuthenticationRequired)
    }

    #[cold]
    pub(in crate::service) fn audit_recursive_delete(&mut self, conn_id: ConnId, path: &Path) {
        self.audit(conn_id, AuditKind::RecursiveDelete { path: path.clone() });
    }

    #[cold]
    pub(in crate::service) fn audit_if_kill(
        &mut self,
        conn_id: ConnId,
        attachment: Attachment,
        store: Option<&Store>,
    ) {
        let session = attachment.session;
        let is_own = self.conns.get(conn_id).is_some_and(|it| it.session == Some(session));
        let describe =
            |store: &Store| Some(store.session_info(session, &store.get_session(session)?));
        let info = store.filter(|_| !is_own).and_then(describe);
        if info.is_some_and(|info| info.attachment == attachment && info.keys > 0) {
            self.audit(conn_id, AuditKind::SessionKill { session });
        }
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
        let actor = AuditActor { caller: CallerId::Process, ..AuditActor::default() };
        let description = describe_change(command);
        let change = PendingChange { description, actor, is_from_admin: true };
        self.access.audit.pending_changes.insert(request_id, change);
    }
}
