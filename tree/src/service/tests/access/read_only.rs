//! ZooKeeper's read-only mode: when it begins and ends, and whom it serves.

use super::*;
use crate::api::{
    Acl, AclEntry, AclScheme, Permissions, Secret, ZOOKEEPER_FEATURE_LEVEL, ZkConnect, ZkError,
    ZkId, ZkIds, ZkLifetime, ZkOp, ZkRead, ZkRequest, ZkResponse,
};
use core::assert_matches;

const SYNC_LIMIT_MILLIS: u64 = 10_000;
const TIMEOUT_MILLIS: u64 = 30_000;
const LEADERLESS: NodeBacklog = NodeBacklog { is_leaderless: true, ..NO_BACKLOG };

fn connect(session: Option<SessionId>, last_zxid_seen: u64) -> ZkConnect {
    ZkConnect {
        last_zxid_seen: Revision::new(last_zxid_seen),
        timeout_millis: TIMEOUT_MILLIS,
        session,
        secret: Secret::new([1; 16]),
        ids: ZkIds::default(),
        accepts_read_only: true,
    }
}

fn create(name: &str, acl: Acl, lifetime: ZkLifetime) -> ZkRequest {
    let (parent, name) = (path("a"), name.into());
    let op = ZkOp::Create { parent, name, data: None, acl, lifetime, is_sequential: false };
    ZkRequest::Write(vec![op])
}

fn read(read: ZkRead) -> ZkRequest {
    ZkRequest::Read { read, watch: false }
}

fn exists(key: &str) -> ZkRequest {
    read(ZkRead::Exists(path(key)))
}

impl AccessHarness {
    /// A node that has a leader, the key `/a`, and both settings.
    fn allowing_read_only(mode: AccessMode) -> Self {
        let mut harness = Self::new(mode);
        harness.apply_as_admin(set_key("a"));
        harness.node.service.set_zookeeper_sync_limit(Micros::millis(SYNC_LIMIT_MILLIS));
        harness.node.service.allow_zookeeper_read_only_mode();
        harness
    }

    fn pass(&mut self, millis: u64) {
        self.node.now_millis += millis;
        self.run_until_idle();
        self.node.service.sweep(at_millis(self.node.now_millis), &mut self.node.transport);
    }

    fn lose_quorum_for(&mut self, millis: u64) {
        self.node.backlog = LEADERLESS;
        self.node.transport.is_looking = true;
        self.pass(0);
        self.pass(millis);
    }

    /// Sends a handshake with the flag. The reply is `None` if the node sends none.
    fn handshake_as(&mut self, user: &str, connect: ZkConnect) -> (ConnId, Option<ZkResponse>) {
        let conn = self.accept_zookeeper(Some(user));
        self.node.send(conn, 0, Op::ZooKeeper(ZkRequest::Connect(connect)));
        (conn, self.zookeeper_replies(conn).pop())
    }

    fn open_read_only(&mut self) -> ConnId {
        let (conn, reply) = self.handshake_as("ann", connect(None, 0));
        assert_eq!(reply, Some(ZkResponse::ConnectedReadOnly));
        conn
    }

    fn open_session_with_flag(&mut self) -> (ConnId, SessionId) {
        match self.handshake_as("ann", connect(None, 0)) {
            (conn, Some(ZkResponse::Connected { session, password: None })) => (conn, session),
            (_, reply) => panic!("{reply:?}"),
        }
    }

    fn zookeeper_replies(&mut self, conn: ConnId) -> Vec<ZkResponse> {
        let unwrap = |result| match response(result) {
            Response::ZooKeeper(response) => response,
            response => panic!("{response:?}"),
        };
        self.replies(conn).into_iter().map(unwrap).collect()
    }
}

#[test]
fn mode_begins_after_the_sync_limit_when_sessions_lose_their_connections() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    let (conn, _) = harness.open_session_with_flag();
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS - 1);
    assert!(!harness.node.service.is_zookeeper_read_only() && harness.is_open(conn));
    harness.pass(1);
    assert!(harness.node.service.is_zookeeper_read_only() && !harness.is_open(conn));
}

#[test]
fn node_that_keeps_failing_to_join_its_leader_is_not_read_only() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    for _ in 0..3 {
        harness.lose_quorum_for(SYNC_LIMIT_MILLIS - 1);
        assert!(!harness.node.service.is_zookeeper_read_only());
        harness.node.transport.is_looking = false;
        harness.pass(1);
    }
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    assert!(harness.node.service.is_zookeeper_read_only());
}

#[test]
fn mode_needs_the_setting() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    harness.lose_quorum_for(10 * SYNC_LIMIT_MILLIS);
    assert!(!harness.node.service.is_zookeeper_read_only());
}

type Change = fn(&mut ServiceHarness);

/// Each change alone must prevent the mode, and end it.
const OBSTACLES: [(&str, Change); 5] = [
    ("a long catch-up", |node| node.transport.is_looking = false),
    ("a restored backup", |node| node.transport.awaits_majority = true),
    ("ACLs and an unapplied log", |node| node.transport.freshness = Some(Freshness::Outdated)),
    ("roles after a restart", |node| {
        node.transport.freshness = Some(Freshness::Recovered(Revision::new(4)));
        node.service.set_authenticates_members(true);
    }),
    ("an old feature level", |node| {
        let level = zabkeeper_core::types::Version::new(ZOOKEEPER_FEATURE_LEVEL.get() - 1);
        node.transport.store.set_feature_level(level);
    }),
];

#[test]
fn node_that_is_unsure_of_its_state_is_not_read_only() {
    for (obstacle, change) in OBSTACLES {
        let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
        harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
        let conn = harness.open_read_only();
        change(&mut harness.node);
        harness.pass(0);
        assert!(!harness.is_open(conn), "{obstacle}");
        harness.pass(10 * SYNC_LIMIT_MILLIS);
        assert!(!harness.node.service.is_zookeeper_read_only(), "{obstacle}");
    }
}

#[test]
fn restarted_node_serves_its_recovered_state() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    harness.node.transport.freshness = Some(Freshness::Recovered(Revision::new(4)));
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    let conn = harness.open_read_only();
    assert_matches!(harness.call_zookeeper(conn, exists("a")), ZkResponse::Stat(_));
}

#[test]
fn no_session_is_resumed_and_the_holder_of_a_lock_gets_no_answer() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    let (_, plain) = harness.open_session_with_flag();
    let (conn, holder) = harness.open_session_with_flag();
    harness.call_zookeeper(conn, create("lock", Acl::OPEN, ZkLifetime::Ephemeral));
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);

    let applied = harness.revision;
    let expired = Some(ZkResponse::Error(ZkError::SessionExpired));
    for (session, last_zxid_seen, expected) in [
        (Some(holder), applied, None),
        (Some(plain), applied, expired.clone()),
        (Some(SessionId::new(u64::MAX)), applied, expired),
        // This client may hold a lock of which the node knows nothing.
        (Some(plain), applied + 1, None),
        (None, applied + 1, None),
    ] {
        let (conn, reply) = harness.handshake_as("ann", connect(session, last_zxid_seen));
        assert_eq!((reply, harness.is_open(conn)), (expected, false), "{session:?}");
    }
    assert_eq!(harness.revision, applied, "a handshake has proposed a write");
}

#[test]
fn client_without_the_flag_still_needs_a_write() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    let conn = harness.accept_zookeeper(None);
    let connect = ZkConnect { accepts_read_only: false, ..connect(None, 0) };
    harness.node.send(conn, 0, Op::ZooKeeper(ZkRequest::Connect(connect)));
    let requests = harness.node.read_all();
    assert_matches!(requests[..], [ClientRequest { request: Request::Write(_), .. }]);
    harness.pass(0);
    assert_eq!((harness.zookeeper_replies(conn), harness.is_open(conn)), (vec![], false));
}

#[test]
fn writes_and_sync_fail_in_their_order_and_nothing_needs_the_leader() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    let conn = harness.open_read_only();
    // A session's lease would have ended by now.
    harness.pass(TIMEOUT_MILLIS / 2);
    let write = create("b", Acl::OPEN, ZkLifetime::Persistent);
    let ping = read(ZkRead::Nothing);
    for packet in [write, exists("a/b"), ZkRequest::Sync, ping, ZkRequest::CloseSession] {
        harness.node.send(conn, 0, Op::ZooKeeper(packet));
    }
    let requests = harness.node.read_all();
    for ClientRequest { request, .. } in &requests {
        assert_matches!(request, Request::Read { level: ReadLevel::Local(_), .. });
    }
    harness.execute(requests);
    let refused = ZkResponse::Error(ZkError::NotReadOnly);
    let missing = ZkResponse::Error(ZkError::NoNode);
    let expected = [refused.clone(), missing, refused, ZkResponse::Empty, ZkResponse::Empty];
    assert_eq!(harness.zookeeper_replies(conn), expected);
    assert!(!harness.is_open(conn));
    assert_eq!(harness.node.service.take_keepalives(), []);
}

#[test]
fn connection_lasts_while_it_pings() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    harness.lose_quorum_for(10 * TIMEOUT_MILLIS);
    let conn = harness.open_read_only();
    for _ in 0..3 {
        harness.pass(TIMEOUT_MILLIS);
        assert_eq!(harness.call_zookeeper(conn, read(ZkRead::Nothing)), ZkResponse::Empty);
    }
    harness.pass(TIMEOUT_MILLIS + 1);
    assert_eq!(harness.node.transport.closed_conns, [(conn, Some(ClientFault::Idle))]);
}

#[test]
fn leader_ends_the_connections_before_any_reply_or_event() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::Off);
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    let conn = harness.open_read_only();
    harness.call_zookeeper(conn, ZkRequest::Read { read: ZkRead::GetData(path("a")), watch: true });
    harness.node.send(conn, 0, Op::ZooKeeper(exists("a")));
    let requests = harness.node.read_all();

    harness.node.transport.is_looking = false;
    harness.apply_as_admin(set_key("a"));
    harness.execute(requests);
    harness
        .node
        .service
        .write_replies(at_millis(harness.node.now_millis), &mut harness.node.transport);
    assert_eq!((harness.zookeeper_replies(conn), harness.is_open(conn)), (vec![], false));

    harness.node.backlog = NO_BACKLOG;
    harness.open_session_with_flag();
}

#[test]
fn acls_and_roles_apply() {
    let mut harness = AccessHarness::allowing_read_only(AccessMode::On);
    harness.apply_as_admin(set_key("other"));
    let owner = ZkId { scheme: AclScheme::Digest, id: "owner:hash".into() };
    let acl = Acl::new(vec![AclEntry { permissions: Permissions::ALL, id: owner.clone() }]);
    let (conn, _) = harness.open_session_with_flag();
    harness.call_zookeeper(conn, create("private", acl, ZkLifetime::Persistent));
    harness.change(remove_grant(Permission::Watch));
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);

    let (stranger, reply) = harness.handshake_as("bob", connect(None, 0));
    assert_eq!((reply, harness.is_open(stranger)), (None, false));

    let conn = harness.open_read_only();
    let denied = ZkResponse::Error(ZkError::NoAuth);
    let watch = ZkRequest::Read { read: ZkRead::Exists(path("a")), watch: true };
    for packet in [exists("other"), exists("a/private"), watch] {
        assert_eq!(harness.call_zookeeper(conn, packet), denied);
    }
    harness.call_zookeeper(conn, ZkRequest::SetIds(vec![owner].into()));
    assert_matches!(harness.call_zookeeper(conn, exists("a/private")), ZkResponse::Stat(_));
}

#[test]
fn connection_needs_a_slot() {
    let mut harness = AccessHarness::with_limits(AccessMode::Off, |limits| limits.max_clients = 1);
    harness.node.service.allow_zookeeper_read_only_mode();
    harness.lose_quorum_for(SYNC_LIMIT_MILLIS);
    harness.open_read_only();
    let (conn, reply) = harness.handshake_as("ann", connect(None, 0));
    assert_eq!((reply, harness.is_open(conn)), (None, false));
}
