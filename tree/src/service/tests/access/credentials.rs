//! Requests that a node accepts before it learns that their credential was revoked.

use super::*;
use crate::api::{AccessQuery, Secret, SessionCommand, SessionSeq};

const MODES: [AccessMode; 3] = [AccessMode::Off, AccessMode::LogOnly, AccessMode::On];

fn set_ann_names(names: &[&str]) -> AccessCommand {
    let certificate_names = names.iter().map(|it| (*it).into()).collect();
    AccessCommand::SetCertificateNames { user: name("ann"), certificate_names }
}

/// For each mode and kind of credential: a connection of the admin `ann`, and the command
/// that revokes its credential.
fn revocable_conns() -> Vec<(AccessHarness, ConnId, AccessCommand)> {
    let mut cases = Vec::new();
    for (mode, has_token) in MODES.into_iter().flat_map(|mode| [(mode, true), (mode, false)]) {
        let mut harness = AccessHarness::new(mode);
        let grants = vec![grant(Permission::Admin, "")];
        harness.change(AccessCommand::AddGrants { role: name("app"), grants });
        harness.change(set_ann_names(&["a.example", "b.example"]));
        let (conn, revocation) = if has_token {
            (harness.connect_with_ann_token(), revoke_ann_token())
        } else {
            let identity = VerifiedIdentity::CertificateNames(vec!["a.example".into()]);
            (harness.connect_with_tls(identity), set_ann_names(&["b.example"]))
        };
        cases.push((harness, conn, revocation));
    }
    cases
}

fn add_ann_token() -> AccessCommand {
    AccessCommand::AddToken { user: name("ann"), token: TokenDigest::new([9; 32]) }
}

#[test]
fn request_that_is_executed_after_the_revocation_is_refused() {
    let users = Query::Access(Box::new(AccessQuery::Users { from: None, limit: 9 }));
    let read_users = Op::Read { query: users, level: ReadLevel::Linearizable };
    for op in [set(), change_op(add_ann_token()), get(), read_users] {
        for (mut harness, conn, revocation) in revocable_conns() {
            harness.node.send(conn, 1, op.clone());
            let requests = harness.node.read_all();
            harness.change(revocation);
            let digest = harness.node.transport.store.digest();
            harness.execute(requests);
            assert_eq!(harness.node.transport.store.digest(), digest, "{op:?}");
            let [result] = harness.replies(conn).try_into().unwrap();
            let refusals = [Refusal::AuthenticationRequired, Refusal::PermissionDenied];
            assert!(refusals.map(refused).contains(&result), "{result:?}");
            assert_eq!(harness.audit_kinds().first(), Some(&AuditKind::InvalidCredentials));
        }
    }
}

#[test]
fn other_changes_of_the_user_do_not_affect_a_request() {
    for (mut harness, conn, _) in revocable_conns() {
        harness.node.send(conn, 1, set());
        let requests = harness.node.read_all();
        harness.change(add_ann_token());
        harness.change(set_ann_names(&["a.example", "b.example", "c.example"]));
        harness.execute(requests);
        assert!(is_written(&harness.replies(conn)[0]));
    }
}

#[test]
fn session_outlives_a_credential_which_then_gets_no_stored_result() {
    for (mut harness, conn, revocation) in revocable_conns() {
        let secret = Secret::new([1; 16]);
        let open = SessionCommand::Open { secret, timeout: 9_000, stores_results: true };
        let opened = response(harness.call(conn, Op::Write(Command::Session(open))));
        let Response::Session(Ok(info)) = opened else { panic!("{opened:?}") };
        let write = |sequence| {
            let seq = SessionSeq { attachment: info.attachment, sequence, first_unacked: 1 };
            Op::Write(Command::Sequenced(seq, Box::new(set_key("a"))))
        };
        assert!(is_written(&harness.call(conn, write(1))));
        harness.node.send(conn, 1, write(1));
        harness.node.send(conn, 2, write(2));
        let requests = harness.node.read_all();
        let Request::Write(repeated) = requests[0].request.clone() else { panic!() };
        assert!(harness.node.transport.store.known_response(&repeated, |_| false).is_some());

        harness.change(revocation);
        assert_eq!(harness.node.transport.store.known_response(&repeated, |_| false), None);
        harness.execute(requests);
        assert_eq!(harness.replies(conn), vec![refused(Refusal::AuthenticationRequired); 2]);
        let other_conn = harness.connect_as("ann");
        assert!(is_written(&harness.call(other_conn, write(2))));
    }
}
