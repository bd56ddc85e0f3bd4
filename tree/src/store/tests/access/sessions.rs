//! Tests of the users of sessions.

use super::fixture::{
    CLUSTER, TIMEOUT_MILLIS, access, grant, name, new_user, open_native, open_zookeeper, sent_by,
    sequenced, split_audit,
};
use crate::api::{
    AccessCommand, AccessMode, AccessResponse, Attachment, CallerId, Command, CreateMode,
    Permission, Query, Response, Secret, SessionCommand, SessionError, ZkCommand, ZkIds,
};
use crate::store::tests::fixture::{SECRET, TreeFixture, add, txn};
use crate::store::tests::set;
use crate::store::{ExpiryState, Keepalives, Store};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Micros, Now, Revision, WallTime};
use zabkeeper_core::zab::KeepaliveGrace;

const DENIED: Response = Response::Session(Err(SessionError::Denied));

fn with_two_users() -> (TreeFixture, CallerId, CallerId) {
    let mut fixture = TreeFixture::at_access_level();
    let alice = fixture.add_user("alice", vec![grant(Permission::Write, "")]);
    let bob = fixture.add_user("bob", vec![grant(Permission::Write, "")]);
    (fixture, alice, bob)
}

const fn claim(attachment: Attachment, secret: Secret) -> Command {
    Command::Session(SessionCommand::Claim { attachment, secret })
}

#[test]
fn a_session_without_a_user_survives_the_migration() {
    let (mut fixture, alice, bob) = with_two_users();
    let session = fixture.open_as(CallerId::Anonymous, open_native(SECRET));
    let lock = sequenced(session, 1, txn(vec![add("lock", CreateMode::Ephemeral)]));
    let locked = fixture.apply(&lock);
    fixture.set_mode(AccessMode::LogOnly);
    let response = fixture.apply_as(bob, sequenced(session, 2, set("a", "")));
    assert_matches!(response, Response::Written(Ok(_)), "neither refused nor audited");
    fixture.set_mode(AccessMode::On);

    let keepalive = |caller| Query::AsCaller(caller, Box::new(Query::Session(session)));
    for caller in [alice, bob] {
        assert_eq!(fixture.tree.refusal_on_arrival(&keepalive(caller)), Some(DENIED));
        assert_eq!(fixture.apply_as(caller, sequenced(session, 3, set("a", ""))), DENIED);
    }
    assert_eq!(fixture.apply_as(bob, claim(session, Secret::new([0; 16]))), DENIED);
    assert_eq!(split_audit(fixture.apply(&claim(session, SECRET))).1, DENIED);

    assert_eq!(fixture.open_as(alice, claim(session, SECRET)), session);
    assert_eq!(fixture.tree.refusal_on_arrival(&keepalive(alice)), None);
    assert_eq!(fixture.apply_as(alice, lock), locked);
    let response = fixture.apply_as(alice, sequenced(session, 3, set("a", "")));
    assert_matches!(response, Response::Written(Ok(_)));
    assert_eq!(fixture.keys(), ["/a", "/lock"]);
    assert_eq!(split_audit(fixture.apply_as(bob, claim(session, SECRET))).1, DENIED);
}

#[test]
fn a_delayed_claim_does_not_take_a_session_from_a_later_client() {
    let (mut fixture, alice, bob) = with_two_users();
    let old = fixture.open_as(CallerId::Anonymous, open_native(SECRET));
    let attach = SessionCommand::Attach {
        session: old.session,
        secret: SECRET,
        timeout: TIMEOUT_MILLIS,
        max_attached_at: old.since,
    };
    fixture.open_as(bob, Command::Session(attach));
    assert_eq!(
        fixture.apply_as(alice, claim(old, SECRET)),
        Response::Session(Err(SessionError::Moved))
    );
    assert_eq!(fixture.tree.access().session_owner(old.session), bob);
}

#[test]
fn a_zookeeper_client_claims_its_session_by_resuming_it() {
    let (mut fixture, alice, _) = with_two_users();
    let old = fixture.open_as(CallerId::Anonymous, open_zookeeper(SECRET));
    fixture.set_mode(AccessMode::On);
    let write = |attachment| {
        sequenced(
            attachment,
            1,
            Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops: vec![] }),
        )
    };
    assert_eq!(fixture.apply_as(alice, write(old)), Response::Session(Err(SessionError::Moved)));
    let resume = ZkCommand::Resume {
        session: old.session,
        secret: SECRET,
        timeout_millis: TIMEOUT_MILLIS,
        cluster: CLUSTER,
        last_zxid_seen: Revision::ZERO,
    };
    let new = fixture.open_as(alice, Command::ZooKeeper(resume));
    assert_matches!(fixture.apply_as(alice, write(new)), Response::ZooKeeper(_));
}

#[test]
fn the_secret_lets_another_user_resume_only_a_zookeeper_session() {
    let (mut fixture, alice, bob) = with_two_users();
    fixture.set_mode(AccessMode::On);
    let zookeeper = fixture.open_as(alice, open_zookeeper(SECRET)).session;
    let native = fixture.open_as(alice, open_native(SECRET)).session;
    let resume = |session, secret| {
        let timeout_millis = TIMEOUT_MILLIS;
        Command::ZooKeeper(ZkCommand::Resume {
            session,
            secret,
            timeout_millis,
            cluster: CLUSTER,
            last_zxid_seen: Revision::ZERO,
        })
    };
    let attach = |session| {
        let (timeout, max_attached_at) = (TIMEOUT_MILLIS, Revision::new(99));
        Command::Session(SessionCommand::Attach {
            session,
            secret: SECRET,
            timeout,
            max_attached_at,
        })
    };
    for (caller, command) in [
        (bob, resume(native, SECRET)),
        (bob, attach(native)),
        (bob, attach(zookeeper)),
        (bob, resume(zookeeper, Secret::new([0xee; 16]))),
        (CallerId::Anonymous, resume(zookeeper, SECRET)),
    ] {
        let (_, response) = split_audit(fixture.apply_as(caller, command));
        assert_eq!(response, Response::Session(Err(SessionError::Denied)));
    }
    fixture.open_as(bob, resume(zookeeper, SECRET));
    let owners = [zookeeper, native].map(|id| fixture.tree.access().session_owner(id));
    assert_eq!(owners, [bob, alice]);
}

#[test]
fn only_users_open_sessions_and_only_admins_end_those_of_deleted_users() {
    let (mut fixture, alice, _) = with_two_users();
    fixture.set_mode(AccessMode::On);
    let session = fixture.open_as(alice, open_native(SECRET));
    fixture.administer(AccessCommand::DeleteUser { user: name("alice") }).unwrap();
    for caller in [CallerId::Anonymous, CallerId::Node, alice] {
        assert!(!fixture.tree.access().may_use_session(caller, session.session));
        for open in [open_native(SECRET), open_zookeeper(SECRET)] {
            assert_eq!(split_audit(fixture.apply_as(caller, open)).1, Response::PermissionDenied);
        }
    }
    fixture.open_as(CallerId::Admin, Command::Session(SessionCommand::End(session)));
    assert_eq!(fixture.tree.session_count(), 0);
    assert_eq!(fixture.tree.access().session_owner(session.session), CallerId::Anonymous);
}

#[test]
fn stored_results_contain_no_audit_record() {
    let (mut fixture, alice, _) = with_two_users();
    let session = fixture.open_as(alice, open_native(SECRET));
    let add_user = |sequence| sequenced(session, sequence, access(new_user("carol", &[])));
    assert_matches!(fixture.apply_as(alice, add_user(1)), Response::Audited(_));
    assert_eq!(fixture.apply_as(alice, add_user(1)), Response::PermissionDenied);
    let changed = Response::Access(Box::new(AccessResponse::Changed));
    assert_eq!(fixture.apply_as(CallerId::Admin, add_user(2)), changed);
    assert_eq!(fixture.apply_as(CallerId::Admin, add_user(2)), changed, "executed once");
}

#[test]
fn copies_of_a_command_from_different_callers_are_not_merged() {
    let (mut fixture, alice, bob) = with_two_users();
    let session = fixture.open_as(alice, open_native(SECRET));
    let id_of =
        |caller| Store::command_id(&sent_by(caller, sequenced(session, 1, set("a", ""))).encode());
    assert_eq!(
        [alice, bob].map(id_of),
        [alice, bob].map(|caller| Some((caller, Some(session), 1)))
    );
}

#[test]
fn an_unanswered_open_is_undone_by_its_caller() {
    let (mut fixture, alice, _) = with_two_users();
    for (mode, caller) in [(AccessMode::On, alice), (AccessMode::LogOnly, CallerId::Anonymous)] {
        fixture.set_mode(mode);
        let open = sent_by(caller, open_native(SECRET));
        assert!(Store::needs_undo_if_unanswered(&open.encode()));
        let undo = Store::undo_command(&open.encode(), &fixture.apply(&open)).unwrap();
        fixture.apply(&Command::decode(&undo).unwrap());
        assert_eq!(fixture.tree.session_count(), 0);
    }
}

#[test]
fn without_a_caller_the_undo_of_an_open_is_readable_by_older_releases() {
    let open = open_native(SECRET);
    let undo = Store::undo_command(&open.encode(), &TreeFixture::new().apply(&open)).unwrap();
    assert!(!Command::decode(&undo).unwrap().needs_access_level());
}

#[test]
fn a_session_expires_although_access_is_turned_on_while_its_end_is_proposed() {
    let mut fixture = TreeFixture::new();
    let session = fixture.open_session();
    let mut expiry = ExpiryState::default();
    let mut keepalives = Keepalives::default();
    let mut millis = 0;
    let mut run_leader = |tree: &Store| -> Vec<Command> {
        let grace = KeepaliveGrace { silence: Micros::millis(500), blind: Instant::default() };
        let mut proposals = Vec::new();
        for _ in 0..100 {
            millis += 100;
            let now = Now {
                at: Instant::from_micros(millis * 1000),
                wall: WallTime::from_millis(millis),
            };
            proposals.extend(tree.on_leader_step(&mut expiry, &mut keepalives, now, grace).0);
        }
        assert!(proposals.iter().all(|bytes| tree.delays_reads(bytes)));
        proposals.iter().map(|bytes| Command::decode(bytes).unwrap()).collect()
    };
    let end = Command::Session(SessionCommand::End(session));
    assert_eq!(run_leader(&fixture.tree), core::slice::from_ref(&end));
    fixture.tree.set_feature_level(crate::api::ACCESS_FEATURE_LEVEL);
    fixture.set_mode(AccessMode::On);
    assert_eq!(split_audit(fixture.apply(&end)).1, DENIED);
    let end = sent_by(CallerId::Process, end);
    assert_eq!(run_leader(&fixture.tree), core::slice::from_ref(&end));
    fixture.apply(&end);
    assert_eq!(fixture.tree.session_count(), 0);
}
