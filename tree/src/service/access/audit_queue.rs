//! The events for the audit log, and their queue, from which the runtime takes them.

use crate::api::{
    AccessName, AccessResponse, AclDenial, CallerId, Grant, Path, RequestResult, Response,
};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::net::IpAddr;
use zabkeeper_core::types::{RequestId, Revision};

/// Further refusals are only counted until the runtime takes the events. Changes have the same
/// number of places again, so that refusals cannot displace them.
const MAX_QUEUED_EVENTS: usize = 4096;

/// Something that the audit log records.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AuditEvent {
    /// What has happened.
    pub kind: AuditKind,
    /// The client that caused the event.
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
    pub caller: CallerId,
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
    /// An ACL has refused a request.
    DeniedByAcl { operation: &'static str, denial: AclDenial },
    /// A client has asked to delete a subtree. The log entry lacks the client's address.
    RecursiveDelete { path: Path },
    /// A client has asked to end a session that has ephemeral keys, and that it does not use. The log
    /// entry does not tell this from a client that closes its own session.
    SessionKill { session: zabkeeper_core::types::SessionId },
}

/// A change of users, roles or the mode that has no result yet.
#[derive(Clone, Debug)]
pub(super) struct PendingChange {
    pub(super) description: String,
    pub(super) actor: AuditActor,
    /// The changes of others are only logged if they succeed. Otherwise, anybody could fill the
    /// log.
    pub(super) is_from_admin: bool,
}

#[derive(Clone, Debug, Default)]
pub(in crate::service) struct AuditQueue {
    events: Vec<AuditEvent>,
    dropped_count: u64,
    pub(super) pending_changes: BTreeMap<RequestId, PendingChange>,
}

impl AuditQueue {
    pub(super) fn push(&mut self, event: AuditEvent) {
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
