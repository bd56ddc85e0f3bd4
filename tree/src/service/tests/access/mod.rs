//! Authentication and access control, with a real store in place of the replica.

use super::*;
use crate::api::{
    ACCESS_FEATURE_LEVEL, AccessCommand, AccessMode, AccessName, AccessResponse, CallerId, Grant,
    Permission, VerifiedIdentity,
};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{EntryMeta, WallTime};

mod acls;
mod authentication;
mod catch_up;
mod credentials;
mod embedded;
mod explain;
mod permissions;
mod read_only;
mod strangers;
mod zookeeper;

const ANN_TOKEN: Token = Token::new([1; 32]);
const UNKNOWN_TOKEN: Token = Token::new([2; 32]);

fn name(text: &str) -> AccessName {
    AccessName::parse(text).unwrap()
}

fn grant(permission: Permission, prefix: &str) -> Grant {
    Grant { prefix: path(prefix), permission }
}

fn add_user(user: &str, token: Option<Token>) -> AccessCommand {
    AccessCommand::AddUser {
        user: name(user),
        roles: vec![name("app")],
        certificate_names: Vec::new(),
        token: token.map(|token| TokenDigest::new(*token.reveal())),
    }
}

fn remove_grant(permission: Permission) -> AccessCommand {
    AccessCommand::RemoveGrants { role: name("app"), grants: vec![grant(permission, "a")] }
}

/// The user `ann` is added by the second entry.
fn revoke_ann_token() -> AccessCommand {
    AccessCommand::RevokeToken { user: name("ann"), token_id: Revision::new(2) }
}

fn change_op(command: AccessCommand) -> Op {
    Op::Write(Command::Access(Box::new(command)))
}

fn set_key(key: &str) -> Command {
    Command::Set { path: path(key), value: b"x".as_slice().into() }
}

fn unenforced_watch_denial(key: &str) -> AuditKind {
    let missing = Some(grant(Permission::Watch, key));
    AuditKind::Denied { operation: "watch", missing, is_enforced: false }
}

fn is_written(result: &RequestResult<Response>) -> bool {
    matches!(result, RequestResult::Done { response: Response::Written(Ok(_)), .. })
}

fn refused(refusal: Refusal) -> RequestResult<Response> {
    RequestResult::Refused(refusal)
}

#[track_caller]
fn response(result: RequestResult<Response>) -> Response {
    match result {
        RequestResult::Done { response, .. } => response,
        result => panic!("not executed: {result:?}"),
    }
}

struct AccessHarness {
    node: ServiceHarness,
    revision: u64,
}

impl AccessHarness {
    /// The user `ann` has a token, and may read, write and watch `/a`.
    fn new(mode: AccessMode) -> Self {
        Self::with_limits(mode, |_| ())
    }

    fn with_limits(mode: AccessMode, configure: impl FnOnce(&mut Limits)) -> Self {
        let mut harness = Self { node: ServiceHarness::new(configure), revision: 0 };
        harness.node.transport.store.set_feature_level(ACCESS_FEATURE_LEVEL);
        let permissions = [Permission::Read, Permission::Write, Permission::Watch];
        let grants = permissions.map(|permission| grant(permission, "a")).into();
        harness.change(AccessCommand::AddRole { role: name("app"), grants });
        harness.change(add_user("ann", Some(ANN_TOKEN)));
        harness.change(AccessCommand::SetMode(mode));
        harness
    }

    fn apply(&mut self, command: &[u8]) -> Response {
        self.revision += 1;
        let meta = EntryMeta { revision: Revision::new(self.revision), time: WallTime::default() };
        self.node.transport.applied_revision = meta.revision;
        let store = &mut self.node.transport.store;
        let response = store.apply_audited(meta, &command.into());
        let effects: Vec<Effect> = store.drain_effects().collect();
        self.node.service.on_applied(meta.revision, &effects);
        response
    }

    /// Applies a command that another node has received.
    fn apply_as_admin(&mut self, command: Command) -> Response {
        self.apply(&Command::AsCaller(CallerId::Admin, Box::new(command)).encode())
    }

    #[track_caller]
    fn change(&mut self, command: AccessCommand) {
        let response = self.apply_as_admin(Command::Access(Box::new(command)));
        assert_eq!(response, Response::Access(Box::new(AccessResponse::Changed)));
    }

    fn execute(&mut self, requests: Vec<ClientRequest<Query>>) {
        for ClientRequest { ticket, request, .. } in requests {
            let response = match request {
                Request::Write(command) => self.apply(&command),
                Request::Read { query, .. } => self.node.transport.store.query_audited(&query),
            };
            let revision = Revision::new(self.revision);
            self.node.service.on_result(ticket, RequestResult::Done { revision, response });
        }
    }

    fn run_until_idle(&mut self) {
        loop {
            let requests = self.node.read_all();
            self.execute(requests);
            self.node.service.take_cancelled();
            let now = at_millis(self.node.now_millis);
            self.node.service.write_replies(now, &mut self.node.transport);
            if !self.node.service.has_work(self.node.backlog) {
                return;
            }
        }
    }

    fn replies(&mut self, conn: ConnId) -> Vec<RequestResult<Response>> {
        self.run_until_idle();
        let transport = &mut self.node.transport;
        let replies = match transport.clients.get_mut(&conn) {
            Some(client) => mem::take(&mut client.replies),
            None => transport.last_replies.remove(&conn).unwrap_or_default(),
        };
        replies.into_iter().map(|reply| reply.result).collect()
    }

    #[track_caller]
    fn call(&mut self, conn: ConnId, op: Op) -> RequestResult<Response> {
        self.node.send(conn, 1, op);
        let [result] = self.replies(conn).try_into().unwrap();
        result
    }

    fn call_locally(&mut self, op: Op) -> RequestResult<Response> {
        let request =
            InboundRequest { id: 1, timeout: Micros::millis(5_000), bytes: 0, op: Ok(op) };
        self.node.service.refresh_access(&mut self.node.transport);
        self.node.service.submit_local(at_millis(0), request, node_status);
        loop {
            if let Some((_, result)) = self.node.service.next_local_reply() {
                return result;
            }
            let requests = self.node.read_all();
            let has_work = self.node.service.has_work(self.node.backlog);
            assert!(has_work || !requests.is_empty(), "the request waits for nothing");
            self.execute(requests);
        }
    }

    fn connect_with_tls(&mut self, identity: VerifiedIdentity) -> ConnId {
        let conn = self.node.connect();
        self.node.service.set_identity(conn, identity);
        conn
    }

    fn connect_as(&mut self, user: &str) -> ConnId {
        self.connect_with_tls(VerifiedIdentity::UserName(name(user)))
    }

    fn connect_with_ann_token(&mut self) -> ConnId {
        let conn = self.connect_with_tls(VerifiedIdentity::Anonymous);
        response(self.call(conn, Op::Authenticate(Some(ANN_TOKEN))));
        conn
    }

    fn is_open(&self, conn: ConnId) -> bool {
        self.node.transport.clients.contains_key(&conn)
    }

    fn audit_kinds(&mut self) -> Vec<AuditKind> {
        self.node.service.take_audit_events().into_iter().map(|event| event.kind).collect()
    }
}
