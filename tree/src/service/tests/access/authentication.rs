//! Tokens, certificates, and the lookup of new users.

use super::*;
use crate::api::UserId;
use crate::api::{Attachment, Secret, SessionCommand};
use core::assert_matches;
use zabkeeper_core::types::{Revision, SessionId};

#[test]
fn pipelined_requests_wait_for_the_lookup_of_a_new_token() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    harness.node.send(conn, 1, Op::Authenticate(Some(UNKNOWN_TOKEN)));
    harness.node.send(conn, 2, set());
    let lookup = harness.node.read_all();
    let [ClientRequest { request: Request::Read { level, .. }, .. }] = lookup.as_slice() else {
        panic!("{lookup:?}");
    };
    assert_eq!(*level, ReadLevel::Linearizable);
    harness.change(add_user("bob", Some(UNKNOWN_TOKEN)));
    harness.execute(lookup);

    let [authenticated, written] = harness.replies(conn).try_into().unwrap();
    let Response::Access(authenticated) = response(authenticated) else { panic!() };
    let AccessResponse::Authenticated(found) = *authenticated else { panic!() };
    assert_eq!(found.caller, CallerId::User(UserId(Revision::new(4))));
    assert!(is_written(&written));
}

#[test]
fn unknown_token_stops_all_requests_and_has_few_attempts() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let conn = harness.connect_with_tls(VerifiedIdentity::Admin);
    for _ in 0..3 {
        let result = harness.call(conn, Op::Authenticate(Some(UNKNOWN_TOKEN)));
        assert_eq!(result, refused(Refusal::AuthenticationRequired));
    }
    for op in [set(), Op::Status, Op::Authenticate(Some(ANN_TOKEN))] {
        harness.node.send(conn, 1, op);
        assert!(harness.node.read_all().is_empty(), "no further lookup");
        assert_eq!(harness.replies(conn), [refused(Refusal::AuthenticationRequired)]);
    }
    assert_eq!(harness.audit_kinds(), vec![AuditKind::InvalidCredentials; 6]);
}

#[test]
fn token_in_plain_text_is_refused() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.node.connect();
    assert_eq!(
        harness.call(conn, Op::Authenticate(Some(ANN_TOKEN))),
        refused(Refusal::TlsRequired)
    );
    assert_eq!(harness.call(conn, get()), refused(Refusal::AuthenticationRequired));
}

#[test]
fn node_without_a_leader_authenticates_known_users() {
    let mut harness = AccessHarness::new(AccessMode::On);
    harness.node.backlog.is_leaderless = true;
    let known = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    let unknown = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    harness.node.send(known, 1, Op::Authenticate(Some(ANN_TOKEN)));
    harness.node.send(known, 2, Op::Status);
    harness.node.send(unknown, 1, Op::Authenticate(Some(UNKNOWN_TOKEN)));
    assert!(harness.node.read_all().is_empty());
    let [_, status] = harness.replies(known).try_into().unwrap();
    assert_matches!(response(status), Response::Status(_));
    assert_eq!(harness.replies(unknown), [refused(Refusal::NoLeader)]);
}

#[test]
fn certificate_works_exactly_while_its_user_exists() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_as("bob");
    assert_eq!(harness.call(conn, Op::Status), refused(Refusal::PermissionDenied));
    harness.change(add_user("bob", None));
    assert!(is_written(&harness.call(conn, set())));
    assert!(harness.node.service.may_see_status(conn));
    harness.change(AccessCommand::DeleteUser { user: name("bob") });
    assert_eq!(harness.call(conn, set()), refused(Refusal::PermissionDenied));
    assert!(!harness.node.service.may_see_status(conn));
}

#[test]
fn revoked_token_ends_the_reads_in_progress() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let conn = harness.connect_with_ann_token();
    harness.node.send(conn, 1, get());
    harness.node.send(conn, 2, get());
    let mut reads = harness.node.read_all();
    harness.change(revoke_ann_token());
    harness.execute(reads.split_off(1));
    assert_eq!(harness.replies(conn), vec![refused(Refusal::AuthenticationRequired); 2]);
    harness.execute(reads);
    assert_eq!(harness.call(conn, set()), refused(Refusal::AuthenticationRequired));
}

#[test]
fn second_token_waits_for_the_requests_of_the_first() {
    let mut harness = AccessHarness::new(AccessMode::On);
    harness.change(add_user("bob", Some(UNKNOWN_TOKEN)));
    let conn = harness.connect_with_ann_token();
    harness.node.send(conn, 1, get());
    harness.node.send(conn, 2, Op::Authenticate(Some(UNKNOWN_TOKEN)));
    harness.node.send(conn, 3, get());
    let reads = harness.node.read_all();
    assert_eq!(reads.len(), 1);
    harness.execute(reads);
    assert_eq!(harness.replies(conn).into_iter().map(response).count(), 3);
}

#[test]
fn below_the_feature_level_commands_have_no_caller() {
    let mut harness = AccessHarness { node: ServiceHarness::new(|_| ()), revision: 0 };
    let conn = harness.connect_with_tls(VerifiedIdentity::Admin);
    let set_mode = change_op(AccessCommand::SetMode(AccessMode::LogOnly));
    let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let claim = SessionCommand::Claim { attachment, secret: Secret::new([7; 16]) };
    for op in [set_mode, Op::Write(Command::Session(claim))] {
        assert_eq!(harness.call(conn, op.clone()), refused(Refusal::Unsupported));
        assert_eq!(harness.call_locally(op), refused(Refusal::Unsupported));
    }
    harness.node.send(conn, 1, Op::Write(set_key("a")));
    assert_eq!(harness.node.read_all()[0].request, Request::Write(set_key("a").encode()));
}

#[test]
fn writes_at_a_new_node_wait_until_it_knows_the_feature_level() {
    let mut harness = AccessHarness { node: ServiceHarness::new(|_| ()), revision: 0 };
    harness.node.service.set_requires_authentication(true);
    let conn = harness.connect_with_tls(VerifiedIdentity::Admin);
    harness.node.send(conn, 1, set());
    let request = InboundRequest { id: 7, timeout: Micros::millis(5_000), bytes: 0, op: Ok(set()) };
    harness.node.service.submit_local(at_millis(0), request, node_status);
    let lookups = harness.node.read_all();

    let caught_up = AccessHarness::new(AccessMode::On);
    harness.node.transport.store = caught_up.node.transport.store;
    harness.revision = caught_up.revision;
    harness.execute(lookups);
    let writes = harness.node.read_all();
    harness.execute(writes);
    assert!(is_written(&harness.node.service.next_local_reply().unwrap().1));
    assert!(is_written(&harness.replies(conn)[0]));
}
