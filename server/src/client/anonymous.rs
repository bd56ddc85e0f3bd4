//! `AnonymousAccess` on the native port, and the token that lifts it for the owner of the node.

use super::protocol::Protocol;
use super::session_secrets::SessionSecrets;
use super::sockets::ClientSockets;
use crate::context::Context;
use crate::settings::AnonymousAccess;
use crate::undelete_token::UndeleteToken;
use zabkeeper_core::types::{ConnId, Operation};
use zabkeeper_tree::api::{
    Command, Op, OperatorRequest, Refusal, RequestResult, Response, SessionCommand, SessionError,
};
use zabkeeper_tree::service::{AuditActor, AuditEvent, AuditKind, InboundRequest};

/// Replaces a request with its refusal, unless the client may send it without credentials.
pub(super) fn check(
    cx: &Context,
    sockets: &mut ClientSockets,
    id: ConnId,
    request: &mut InboundRequest,
) {
    let shared = sockets.shared.clone();
    let (Some(socket), Ok(op)) = (sockets.get_mut(id), &mut request.op) else { return };
    let is_local = socket.conn.is_local();
    let Protocol::Native(codec) = &mut socket.protocol else { return };
    let addr = socket.conn.peer().ip().to_canonical();
    if let Op::Authenticate(token) = op
        && let Some(token) = token.take_if(|it| UndeleteToken::has_format(it.reveal()))
        && is_local
        && shared.undelete_token.matches(token.reveal())
    {
        // The client stays anonymous for the service, so ACLs and roles still apply.
        codec.log_in();
    }
    if !codec.awaits_login {
        return;
    }
    // The mode can change while the connection is open.
    let requires_node_tls = cx.tls().into_iter().any(|tls| tls.mode().requires_node_tls());
    let refusal = if needs_login(op, shared.anonymous_access, requires_node_tls) {
        // After `AuthenticationRequired`, a client would connect again and again.
        Some(RequestResult::Refused(Refusal::PermissionDenied))
    } else if let Op::Write(Command::Session(command)) = op {
        codec.session_secrets.record(command);
        refuse_kill(cx, command, &codec.session_secrets)
    } else {
        None
    };
    let Some(refusal) = refusal else { return };
    let operation = if op.is_write() { "a write" } else { "a request" };
    request.op = Err(Box::new(refusal));
    let mut actor = AuditActor::default();
    actor.addr = Some(addr);
    let kind = AuditKind::MissingCredentials { operation };
    sockets.audit_events.push(AuditEvent::new(kind, actor, cx.replica.applied_revision()));
}

/// Without certificates, a node cannot tell the requests of other nodes from those of strangers.
fn needs_login(op: &Op, access: AnonymousAccess, requires_node_tls: bool) -> bool {
    let is_closed = access == AnonymousAccess::Closed;
    match op {
        Op::Status | Op::Authenticate(_) => false,
        Op::Operator(request) if matches!(**request, OperatorRequest::Identify) => false,
        Op::Operator(_) => requires_node_tls,
        Op::SessionClients(_) => is_closed && requires_node_tls,
        _ => is_closed,
    }
}

/// The reply to a command that ends a session whose secret the client has not shown.
fn refuse_kill(
    cx: &Context,
    command: &SessionCommand,
    secrets: &SessionSecrets,
) -> Option<RequestResult<Response>> {
    let SessionCommand::End(attachment) = command else { return None };
    let revision = cx.replica.applied_revision();
    let is_shown = |secret: &_| secrets.contains(secret);
    match cx.replica.app().check_session_secret(attachment.session, is_shown) {
        Some(true) => None,
        // The session has ended. A later one may exist although this node does not know it yet.
        None if attachment.since <= revision => None,
        // The session's own client gets here after it has reconnected. This error makes it claim
        // the session with the secret, and then repeat the command.
        Some(false) | None => {
            let response = Response::Session(Err(SessionError::Denied));
            Some(RequestResult::Done { revision, response })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::zab::AdminRequest;
    use zabkeeper_tree::api::Path;

    #[test]
    fn operators_need_a_login_only_if_nodes_have_certificates() {
        let request = Box::new(OperatorRequest::Execute(AdminRequest::MoveLeader(None)));
        for access in [AnonymousAccess::Closed, AnonymousAccess::Keys] {
            for requires_node_tls in [false, true] {
                let needs = |op| needs_login(&op, access, requires_node_tls);
                assert_eq!(needs(Op::Operator(request.clone())), requires_node_tls);
                let write = Op::Write(Command::Clear { path: Path::root() });
                assert_eq!(needs(write), access == AnonymousAccess::Closed);
                assert!(!needs(Op::Status));
            }
        }
    }
}
