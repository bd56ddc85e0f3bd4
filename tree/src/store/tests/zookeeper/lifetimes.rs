//! Tests of sessions, and of the nodes that are deleted automatically.

use super::fixture::{
    CLUSTER, OPEN_SESSION, TIMEOUT_MILLIS, ZkFixture, attachment_of, check, create, create_as,
    create_protected, create_with, delete, private_acl, set_data, user_ids,
};
use crate::api::{
    Attachment, CallerId, Command, CommandError, Response, Secret, SessionCommand, SessionError,
    ZkCommand, ZkError, ZkIds, ZkLifetime, ZkRead, ZkStat,
};
use crate::store::tests::fixture::{SECRET, TreeFixture};
use crate::store::tests::set;
use crate::store::{ExpiryState, Keepalives, MAX_KEYS_PER_DELETE, Store};
use alloc::vec::Vec;
use alloc::{format, vec};
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    ClusterId, Instant, Micros, Now, ReadLevel, Revision, Version, WallTime,
};
use zabkeeper_core::zab::KeepaliveGrace;

const DENIED: Response = Response::Session(Err(SessionError::Denied));

#[derive(Default)]
pub(super) struct Leader {
    expiry: ExpiryState,
    keepalives: Keepalives,
}

impl Leader {
    /// The commands that the leader proposes. It may have missed keepalives at any time.
    fn step(&mut self, fixture: &ZkFixture, millis: u64) -> Vec<Command> {
        let grace = KeepaliveGrace { silence: Micros::millis(300), blind: now(millis + 1).at };
        let tree = &fixture.base.tree;
        let (commands, _) =
            tree.on_leader_step(&mut self.expiry, &mut self.keepalives, now(millis), grace);
        commands.iter().map(|bytes| Command::decode(bytes).unwrap()).collect()
    }

    /// Like [`Self::step`], but ignores the ends of sessions.
    pub(super) fn deletions(&mut self, fixture: &ZkFixture, millis: u64) -> Vec<Command> {
        let mut commands = self.step(fixture, millis);
        commands.retain(|command| !matches!(command, Command::Session(_)));
        commands
    }
}

fn now(millis: u64) -> Now {
    Now { at: Instant::from_micros(millis * 1000), wall: WallTime::from_millis(1_000_000 + millis) }
}

fn resume(Attachment { session, .. }: Attachment, secret: Secret, cluster: ClusterId) -> Command {
    Command::ZooKeeper(ZkCommand::Resume {
        session,
        secret,
        timeout_millis: TIMEOUT_MILLIS,
        cluster,
        last_zxid_seen: Revision::ZERO,
    })
}

fn creation() -> Command {
    Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops: vec![create("/a")] })
}

#[test]
fn nothing_is_written_below_feature_level_4() {
    let mut fixture = TreeFixture::new();
    fixture.tree.set_feature_level(Version::new(3));
    assert_eq!(fixture.apply(&OPEN_SESSION), DENIED);
    assert_eq!(fixture.apply(&creation()), DENIED);
    assert_eq!(fixture.tree, Store::empty());
}

#[test]
fn resume_needs_the_secret_and_the_cluster() {
    let mut fixture = ZkFixture::new();
    fixture.reload(|_| {}).unwrap();
    let attachment = fixture.attachment;
    assert_eq!(fixture.base.apply(&resume(attachment, Secret::new([0; 16]), CLUSTER)), DENIED);
    assert_eq!(fixture.base.apply(&resume(attachment, SECRET, ClusterId::new(1))), DENIED);
    assert!(fixture.write(create("/a")).is_ok());
    fixture.replace_session();
    let gone = Response::Session(Err(SessionError::Gone));
    assert_eq!(fixture.base.apply(&resume(attachment, SECRET, CLUSTER)), gone);
}

#[test]
fn earlier_connection_can_neither_read_nor_write() {
    let mut fixture = ZkFixture::with([create("/first")]);
    let old = fixture.attachment;
    let ping = fixture.query(ZkRead::Nothing, 0);
    let new = attachment_of(fixture.base.apply(&resume(old, SECRET, CLUSTER)));
    let moved = Response::Session(Err(SessionError::Moved));
    assert_eq!(fixture.base.tree.query(&ping), moved);
    assert_eq!(fixture.base.apply_sequenced(old, 2, creation()), moved);
    fixture.attachment = new;
    assert!(fixture.write(create("/a")).is_ok());
    fixture.replace_session();
    assert_eq!(fixture.base.tree.query(&ping), Response::Session(Err(SessionError::Gone)));
}

#[test]
fn session_serves_only_the_protocol_that_opened_it() {
    let ZkFixture { mut base, attachment, .. } = ZkFixture::new();
    let native = base.open_session();
    assert_eq!(base.apply(&resume(native, SECRET, CLUSTER)), DENIED);
    assert_eq!(base.apply_sequenced(native, 1, creation()), DENIED);
    let attach = SessionCommand::Attach {
        session: attachment.session,
        secret: SECRET,
        timeout: TIMEOUT_MILLIS,
        max_attached_at: Revision::new(u64::MAX),
    };
    assert_eq!(base.apply(&Command::Session(attach)), DENIED);
    assert_eq!(base.apply_sequenced(attachment, 1, set("a", "")), DENIED);
    assert!(base.tree.is_zookeeper_session(attachment.session));
    assert!(!base.tree.is_zookeeper_session(native.session));
}

#[test]
fn only_an_unanswered_open_is_undone() {
    let attachment = ZkFixture::new().attachment;
    assert!(Store::needs_undo_if_unanswered(&OPEN_SESSION.encode()));
    assert!(!Store::needs_undo_if_unanswered(&resume(attachment, SECRET, CLUSTER).encode()));
}

#[test]
fn session_expires_one_timeout_after_its_last_read() {
    let mut fixture = ZkFixture::new();
    let native = fixture.base.open_session();
    let mut leader = Leader::default();
    let end = |attachment| {
        let command = Command::Session(SessionCommand::End(attachment));
        Command::AsCaller(CallerId::Process, command.into())
    };
    let ping = Request::Read {
        query: fixture.query(ZkRead::Nothing, 0),
        level: ReadLevel::Local(Revision::ZERO),
    };
    let mut ends = Vec::new();
    for millis in (0..8_000).step_by(100) {
        if millis == 1_000 {
            fixture.base.tree.on_request(&mut leader.keepalives, now(millis), &ping);
        }
        ends.extend(leader.step(&fixture, millis).into_iter().map(|command| (millis, command)));
    }
    // The native session has a timeout of two seconds, which counts twice.
    assert_eq!(ends, [(4_400, end(native)), (5_400, end(fixture.attachment))]);
}

#[test]
fn ephemeral_nodes_end_with_their_session_whatever_their_acls() {
    let ephemeral = |text| create_with(text, private_acl(), ZkLifetime::Ephemeral, false);
    let mut fixture = ZkFixture::with([
        create_protected("/p", private_acl()),
        ephemeral("/p/a"),
        ephemeral("/p/b"),
    ]);
    fixture.ids = user_ids("alice");
    assert_eq!(fixture.stat("/p/a").ephemeral_owner as u64, fixture.attachment.session.get());
    let expected =
        ZkStat { cversion: 4, num_children: 0, pzxid: fixture.zxid() + 1, ..fixture.stat("/p") };
    fixture.replace_session();
    assert_eq!(fixture.stat("/p"), expected);
    assert!(fixture.write(delete("/p", 0)).is_ok());
}

#[test]
#[ignore = "needs time"]
fn largest_session_ends_with_an_effect_for_each_node() {
    let mut fixture = ZkFixture::new();
    let ephemeral = |number| create_as(&format!("/{number}"), ZkLifetime::Ephemeral);
    fixture.multi((0..MAX_KEYS_PER_DELETE).map(ephemeral).collect()).unwrap();
    assert_eq!(fixture.write(ephemeral(MAX_KEYS_PER_DELETE)), Err(ZkError::BadArguments));
    fixture.base.apply(&Command::Session(SessionCommand::End(fixture.attachment)));
    assert_eq!(fixture.base.tree.drain_effects().count(), MAX_KEYS_PER_DELETE as usize);
    assert!(fixture.base.tree.is_empty());
    fixture.base.apply(&OPEN_SESSION);
    assert!(fixture.base.tree.effects.capacity() <= 10_000);
}

#[test]
fn container_outlives_its_last_child_by_a_minute() {
    let mut fixture = ZkFixture::with([create_as("/c", ZkLifetime::Container), set_data("/c", 0)]);
    fixture.reload(|_| {}).unwrap();
    assert_eq!(fixture.stat("/c").ephemeral_owner, 0);
    let mut leader = Leader::default();
    assert_eq!(leader.deletions(&fixture, 0), []);
    assert_eq!(leader.deletions(&fixture, 1_000_000), [], "it has never had a child");
    for millis in [1_001_000, 1_031_000] {
        fixture.multi(vec![create("/c/child"), delete("/c/child", 0)]).unwrap();
        assert_eq!(leader.deletions(&fixture, millis), []);
    }
    assert_eq!(leader.deletions(&fixture, 1_090_900), []);
    fixture.base.apply(&leader.deletions(&fixture, 1_091_000)[0]);
    assert_eq!(fixture.write(check("/c", -1)), Err(ZkError::NoNode));
}

#[test]
fn only_the_leader_deletes_an_expired_node_despite_its_acl() {
    let mut fixture = ZkFixture::with([
        create_protected("/p", private_acl()),
        create_with("/p/t", private_acl(), ZkLifetime::TimeToLive(1_000), false),
        create("/p/t/child"),
    ]);
    fixture.ids = user_ids("alice");
    assert_eq!(fixture.stat("/p/t").ephemeral_owner, 0);
    let mut leader = Leader::default();
    assert_eq!(leader.deletions(&fixture, 2_000), [], "it has a child");
    fixture.write(delete("/p/t/child", 0)).unwrap();
    let [Command::Expiry(txn)] = &leader.deletions(&fixture, 3_000)[..] else { panic!() };
    let from_client = fixture.base.apply(&Command::Txn(txn.clone()));
    assert_eq!(from_client.command_error(), Some(CommandError::PermissionDenied));
    assert_eq!(fixture.base.apply(&Command::Expiry(txn.clone())).command_error(), None);
    assert_eq!(fixture.stat("/p").num_children, 0);
}
