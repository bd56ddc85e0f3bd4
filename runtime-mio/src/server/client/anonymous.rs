//! `AnonymousAccess` on the native port, and the token that lifts it for the owner of the node.

use super::protocol::Protocol;
use super::sockets::ClientSockets;
use crate::server::context::Context;
use crate::server::undelete_token::UndeleteToken;
use zabkeeper_core::api::{Op, OperatorRequest, Refusal, RequestResult};
use zabkeeper_core::service::{AuditActor, AuditEvent, AuditKind, InboundRequest};
use zabkeeper_core::types::{ConnId, Operation};

/// Replaces a request with its refusal, unless the client may send it without credentials.
#[cold]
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
        codec.awaits_login = false;
    }
    // The mode can change while the connection is open.
    let requires_node_tls = cx.tls.iter().any(|tls| tls.mode().requires_node_tls());
    if codec.awaits_login && needs_login(op, requires_node_tls) {
        let operation = if op.is_write() { "a write" } else { "a request" };
        // After `AuthenticationRequired`, a client would connect again and again.
        request.op = Err(Box::new(RequestResult::Refused(Refusal::PermissionDenied)));
        let mut actor = AuditActor::default();
        actor.addr = Some(addr);
        let kind = AuditKind::MissingCredentials { operation };
        sockets.audit_events.push(AuditEvent::new(kind, actor, cx.replica.applied_revision()));
    }
}

/// Without certificates, a node cannot tell the requests of other nodes from those of strangers.
fn needs_login(op: &Op, requires_node_tls: bool) -> bool {
    match op {
        Op::Status | Op::Authenticate(_) => false,
        Op::Operator(request) if matches!(**request, OperatorRequest::Identify) => false,
        Op::Operator(_) | Op::SessionClients(_) => requires_node_tls,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::api::{Command, Path};
    use zabkeeper_core::zab::AdminRequest;

    #[test]
    fn operators_need_a_login_only_if_nodes_have_certificates() {
        let request = Box::new(OperatorRequest::Execute(AdminRequest::MoveLeader(None)));
        for requires_node_tls in [false, true] {
            let needs = |op| needs_login(&op, requires_node_tls);
            assert_eq!(needs(Op::Operator(request.clone())), requires_node_tls);
            assert!(needs(Op::Write(Command::Clear { path: Path::root() })) && !needs(Op::Status));
        }
    }
}
