//! The checks that the service makes itself, and the audit events.

use super::*;
use crate::api::{
    AccessError, AccessQuery, CommandError, Credential, Secret, SessionCommand, Txn, UserId,
};
use core::assert_matches;

pub(super) fn watch_op(key: &str) -> Op {
    let watch = Watch { path: path(key), scope: WatchScope::Subtree, values: true };
    Op::Read { query: Query::Watch { watch, after: None }, level: ReadLevel::Linearizable }
}

pub(super) fn watch_end() -> Response {
    Response::Changes(WatchReport { changes: Vec::new(), status: WatchStatus::MustResume })
}

#[test]
fn operators_need_admin_or_the_certificate_of_a_node() {
    let identify = || Op::Operator(Box::new(OperatorRequest::Identify));
    for mode in [AccessMode::Off, AccessMode::LogOnly, AccessMode::On] {
        let mut harness = AccessHarness::new(mode);
        for identity in [VerifiedIdentity::Admin, VerifiedIdentity::Node] {
            let conn = harness.connect_with_tls(identity);
            response(harness.call(conn, identify()));
        }
        let ann = harness.connect_as("ann");
        response(harness.call(ann, Op::Status));
        let is_enforced = mode == AccessMode::On;
        assert_eq!(
            harness.call(ann, identify()) == refused(Refusal::PermissionDenied),
            is_enforced
        );
        assert_eq!(harness.node.transport.operator_requests.len(), if is_enforced { 2 } else { 3 });
        let missing = Some(grant(Permission::Admin, ""));
        let denial = AuditKind::Denied { operation: "operator request", missing, is_enforced };
        let expected = if mode == AccessMode::Off { vec![] } else { vec![denial] };
        assert_eq!(harness.audit_kinds(), expected);
    }
}

#[test]
fn only_the_certificate_of_admin_or_the_process_turns_access_on() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let grants = vec![grant(Permission::Admin, "")];
    harness.change(AccessCommand::AddGrants { role: name("app"), grants });
    let turn_on = || change_op(AccessCommand::SetMode(AccessMode::On));
    let ann = harness.connect_with_ann_token();
    let failed = AccessResponse::Failed(AccessError::CertificateRequired);
    assert_eq!(response(harness.call(ann, turn_on())), Response::Access(Box::new(failed)));
    assert_eq!(harness.node.transport.store.access().mode(), AccessMode::Off);
    harness.audit_kinds();

    let admin = harness.connect_with_tls(VerifiedIdentity::Admin);
    response(harness.call(admin, turn_on()));
    response(harness.call_locally(turn_on()));
    let events = harness.node.service.take_audit_events();
    let authors: Vec<CallerId> = events.iter().map(|event| event.actor.caller).collect();
    assert_eq!(authors, [CallerId::Admin, CallerId::Process]);
    let changed = AuditKind::Changed { description: "set access on".into(), is_confirmed: true };
    assert!(events.iter().all(|event| event.kind == changed));
}

#[test]
fn clients_cannot_name_their_caller() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_as("ann");
    let read = |query| Op::Read { query, level: ReadLevel::Linearizable };
    let token_id = Revision::new(2);
    let credential = Credential::Token { user: UserId(token_id), token_id };
    for op in [
        Op::Write(Command::WithCredential(credential, Box::new(set_key("a")))),
        read(Query::WithCredential(credential, Box::new(Query::Get { path: path("a") }))),
        Op::Write(Command::AsCaller(CallerId::Admin, Box::new(set_key("b")))),
        Op::Write(Command::Expiry(Txn::default())),
        read(Query::AsCaller(CallerId::Admin, Box::new(Query::Get { path: path("b") }))),
        read(Query::Access(Box::new(AccessQuery::Identify(VerifiedIdentity::Admin)))),
    ] {
        assert_matches!(harness.call(conn, op.clone()), RequestResult::Invalid(_));
        assert_matches!(harness.call_locally(op), RequestResult::Invalid(_));
    }
    let undelete = Op::Write(Command::Undelete([].into()));
    assert_matches!(harness.call(conn, undelete), RequestResult::Invalid(_));
}

#[test]
fn write_is_checked_when_it_is_applied_and_its_denial_is_audited() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_as("ann");
    harness.node.send(conn, 1, set());
    let writes = harness.node.read_all();
    harness.change(remove_grant(Permission::Write));
    harness.execute(writes);
    let [result] = harness.replies(conn).try_into().unwrap();
    assert_eq!(response(result), Response::Written(Err(CommandError::PermissionDenied)));

    let [event] = harness.node.service.take_audit_events().try_into().unwrap();
    let missing = Some(grant(Permission::Write, "a"));
    assert_eq!(event.kind, AuditKind::Denied { operation: "set", missing, is_enforced: true });
    assert_eq!((event.actor.name, event.actor.addr), (Some(name("ann")), Some(addr(1))));
    assert_eq!(event.revision, Revision::new(5));
}

#[test]
fn watch_ends_without_reporting_changes_after_the_revocation() {
    let revocations = [
        remove_grant(Permission::Read),
        remove_grant(Permission::Watch),
        revoke_ann_token(),
        AccessCommand::DeleteUser { user: name("ann") },
    ];
    for revocation in revocations {
        let mut harness = AccessHarness::new(AccessMode::On);
        let conn = harness.connect_with_ann_token();
        response(harness.call(conn, watch_op("a")));
        harness.change(add_user("bob", None));
        harness.apply_as_admin(set_key("a/before"));
        let [report] = harness.replies(conn).try_into().unwrap();
        assert_matches!(response(report), Response::Changes(report) if report.changes.len() == 1);

        harness.change(revocation);
        harness.apply_as_admin(set_key("a/after"));
        harness.node.service.write_replies(at_millis(0), &mut harness.node.transport);
        let [report] = harness.replies(conn).try_into().unwrap();
        assert_eq!(response(report), watch_end());
        assert_eq!(harness.node.service.conn_and_watch_counts(), (1, 0));
    }
}

#[test]
fn watch_ends_if_it_is_revoked_while_its_first_reply_waits() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_as("ann");
    harness.node.send(conn, 1, set());
    harness.node.send(conn, 2, watch_op("a"));
    let mut requests = harness.node.read_all();
    harness.execute(requests.split_off(1));
    harness.change(remove_grant(Permission::Watch));
    harness.run_until_idle();
    harness.execute(requests);
    let [_, _, report] = harness.replies(conn).try_into().unwrap();
    assert_eq!(response(report), watch_end());
}

#[test]
fn data_keeps_only_the_own_session_alive() {
    let mut harness = AccessHarness::new(AccessMode::On);
    harness.change(add_user("bob", None));
    let [ann, bob] = ["ann", "bob"].map(|user| harness.connect_as(user));
    let secret = Secret::new([1; 16]);
    let open = SessionCommand::Open { secret, timeout: 9_000, stores_results: true };
    let opened = response(harness.call(ann, Op::Write(Command::Session(open))));
    let Response::Session(Ok(info)) = opened else { panic!("{opened:?}") };
    let keepalives_after_data = |harness: &mut AccessHarness, conn| {
        harness.run_until_idle();
        harness.node.service.take_keepalives();
        harness.node.service.on_readable(at_millis(0), conn);
        harness.node.service.take_keepalives()
    };
    for (conn, expected) in [(bob, vec![]), (ann, vec![info.attachment.session])] {
        let query = Query::Session(info.attachment);
        harness.call(conn, Op::Read { query, level: ReadLevel::Linearizable });
        assert_eq!(keepalives_after_data(&mut harness, conn), expected);
    }
    harness.change(AccessCommand::DeleteUser { user: name("ann") });
    assert_eq!(keepalives_after_data(&mut harness, ann), []);
}

#[test]
fn forbidden_subtree_does_not_count_in_estimates() {
    let mut harness = AccessHarness::new(AccessMode::On);
    harness.apply_as_admin(set_key("a/x"));
    harness.apply_as_admin(set_key("b/x"));
    let conn = harness.connect_as("ann");
    harness.run_until_idle();
    let ServiceHarness { service, transport, .. } = &mut harness.node;
    for (key, is_allowed) in [("a", true), ("b", false)] {
        let clear = Command::Clear { path: path(key) };
        assert_eq!(service.implicit_key_count(conn, &clear, 9, transport) > 0, is_allowed);
        let list = Query::List {
            path: path(key),
            recursive: true,
            after: None,
            limit: 9,
            with_values: true,
        };
        assert_eq!(service.page_bytes(conn, &list, transport) > 0, is_allowed);
    }
}

#[test]
fn change_is_audited_even_if_its_author_disconnects() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let conns = [harness.connect_with_tls(VerifiedIdentity::Admin), harness.node.connect()];
    for conn in conns {
        let grants = vec![grant(Permission::Read, "a\nb")];
        harness.node.send(conn, 1, change_op(AccessCommand::AddRole { role: name("r"), grants }));
        harness.node.read_all();
        harness.node.service.on_closed(conn);
    }
    let description = r#"add role r with grants [read "/a\nb"]"#.into();
    assert_eq!(harness.audit_kinds(), [AuditKind::Changed { description, is_confirmed: false }]);
}

#[test]
fn with_access_on_only_admins_and_nodes_get_the_digest() {
    for mode in [AccessMode::Off, AccessMode::LogOnly, AccessMode::On] {
        let mut harness = AccessHarness::new(mode);
        let [admin, node] = [VerifiedIdentity::Admin, VerifiedIdentity::Node]
            .map(|identity| harness.connect_with_tls(identity));
        let ann = harness.connect_as("ann");
        let gets_digest = |harness: &mut AccessHarness, conn| {
            let status = response(harness.call(conn, Op::Status));
            matches!(status, Response::Status(status) if status.digest == node_status().digest)
        };
        assert!(gets_digest(&mut harness, admin) && gets_digest(&mut harness, node));
        assert_eq!(gets_digest(&mut harness, ann), mode != AccessMode::On);
        let grants = vec![grant(Permission::Admin, "")];
        harness.change(AccessCommand::AddGrants { role: name("app"), grants });
        assert!(gets_digest(&mut harness, ann));
    }
}

#[test]
fn log_only_reports_existing_watches_and_keeps_them() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let conn = harness.connect_as("ann");
    for (id, key) in [(1, "a"), (2, "b")] {
        harness.node.send(conn, id, watch_op(key));
    }
    harness.replies(conn);
    harness.change(AccessCommand::SetMode(AccessMode::LogOnly));
    harness.run_until_idle();
    assert_eq!(harness.audit_kinds(), [unenforced_watch_denial("b")]);
    harness.change(remove_grant(Permission::Read));
    harness.run_until_idle();
    assert_eq!(harness.audit_kinds(), ["a", "b"].map(unenforced_watch_denial));
    assert_eq!(harness.node.service.conn_and_watch_counts(), (1, 2));
}

#[test]
fn log_only_reports_clients_without_a_user_that_use_no_key() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let conn = harness.node.connect();
    let secret = Secret::new([1; 16]);
    let open = SessionCommand::Open { secret, timeout: 9_000, stores_results: true };
    let opened = response(harness.call(conn, Op::Write(Command::Session(open))));
    let Response::Session(Ok(info)) = opened else { panic!("{opened:?}") };
    harness.change(AccessCommand::SetMode(AccessMode::LogOnly));
    harness.run_until_idle();
    let idle = AuditKind::Denied { operation: "connection", missing: None, is_enforced: false };
    assert_eq!(harness.audit_kinds(), [idle]);
    let keepalive =
        Op::Read { query: Query::Session(info.attachment), level: ReadLevel::Linearizable };
    for op in [Op::Status, keepalive, Op::Authenticate(None)] {
        response(harness.call(conn, op));
        let kinds = harness.audit_kinds();
        assert_matches!(*kinds, [AuditKind::Denied { is_enforced: false, .. }], "{kinds:?}");
    }
}
