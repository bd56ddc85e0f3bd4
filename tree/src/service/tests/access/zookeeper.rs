//! The roles of ZooKeeper's clients.

use super::*;
use crate::api::{
    Secret, ZkConnect, ZkError, ZkIds, ZkRead, ZkRequest, ZkResponse, ZkWatch, ZkWatchKind,
};

fn handshake() -> Op {
    Op::ZooKeeper(ZkRequest::Connect(ZkConnect {
        last_zxid_seen: Revision::ZERO,
        timeout_millis: 9_000,
        session: None,
        secret: Secret::new([1; 16]),
        ids: ZkIds::default(),
        accepts_read_only: false,
    }))
}

fn recursive_watch(key: &str) -> ZkWatch {
    ZkWatch { path: path(key), kind: ZkWatchKind::Recursive }
}

impl AccessHarness {
    pub(super) fn accept_zookeeper(&mut self, user: Option<&str>) -> ConnId {
        self.node.service.set_zookeeper_user(user.map(name));
        let conn = self.node.connect();
        self.node.service.mark_zookeeper(conn);
        conn
    }

    pub(super) fn open_zookeeper_session(&mut self) -> ConnId {
        let conn = self.accept_zookeeper(Some("ann"));
        response(self.call(conn, handshake()));
        conn
    }

    pub(super) fn call_zookeeper(&mut self, conn: ConnId, packet: ZkRequest) -> ZkResponse {
        match response(self.call(conn, Op::ZooKeeper(packet))) {
            Response::ZooKeeper(response) => response,
            response => panic!("{response:?}"),
        }
    }

    pub(super) fn answers_word(&mut self, user: Option<&str>, word: [u8; 4]) -> bool {
        let conn = self.accept_zookeeper(user);
        let response = self.call_zookeeper(conn, ZkRequest::FourLetterWord(word));
        response == ZkResponse::Text(word.as_slice().into())
    }
}

#[test]
fn without_a_user_the_port_shows_only_liveness() {
    let mut harness = AccessHarness::new(AccessMode::On);
    for user in [None, Some("bob")] {
        let conn = harness.accept_zookeeper(user);
        harness.node.send(conn, 0, handshake());
        assert_eq!(harness.replies(conn), []);
        assert!(!harness.is_open(conn));
        assert!(harness.answers_word(user, *b"ruok") && harness.answers_word(user, *b"isro"));
        assert!(!harness.answers_word(user, *b"srvr"));
    }
    assert_eq!(harness.revision, 3, "no session was opened");
}

#[test]
fn words_that_show_sessions_and_keys_need_admin() {
    let mut harness = AccessHarness::new(AccessMode::On);
    assert!(harness.answers_word(Some("ann"), *b"srvr"));
    for word in [*b"dump", *b"cons"] {
        assert!(!harness.answers_word(Some("ann"), word));
        assert!(harness.answers_word(Some("admin"), word));
    }
}

#[test]
fn watch_needs_read_and_watch() {
    let mut harness = AccessHarness::new(AccessMode::On);
    let grants = vec![grant(Permission::Read, "b"), grant(Permission::Watch, "c")];
    harness.change(AccessCommand::AddGrants { role: name("app"), grants });
    let conn = harness.open_zookeeper_session();
    let no_auth = ZkResponse::Error(ZkError::NoAuth);
    for key in ["", "b", "c"] {
        assert_eq!(
            harness.call_zookeeper(conn, ZkRequest::AddWatch(recursive_watch(key))),
            no_auth
        );
        let exists = ZkRequest::Read { read: ZkRead::Exists(path(key)), watch: true };
        assert_eq!(harness.call_zookeeper(conn, exists), no_auth);
    }
    let watches = ["a", "b", "c", "zookeeper/config"].map(recursive_watch).into();
    let read = ZkRead::SetWatches { since: Revision::new(harness.revision), watches };
    harness.call_zookeeper(conn, ZkRequest::Read { read, watch: false });
    assert_eq!(harness.node.service.zookeeper_watch_counts().watches, 2);
    for key in ["a/x", "b/x", "c/x"] {
        harness.apply_as_admin(set_key(key));
    }
    assert_eq!(harness.replies(conn).len(), 2, "the creation of /a and of /a/x");
}

#[test]
fn lost_permission_closes_the_connection_before_the_next_event() {
    let losses = [
        (AccessMode::On, remove_grant(Permission::Watch)),
        (AccessMode::On, AccessCommand::DeleteUser { user: name("ann") }),
        (AccessMode::LogOnly, AccessCommand::SetMode(AccessMode::On)),
    ];
    for (mode, loss) in losses {
        let mut harness = AccessHarness::new(mode);
        let conn = harness.open_zookeeper_session();
        harness.call_zookeeper(conn, ZkRequest::AddWatch(recursive_watch("a")));
        harness.change(add_user("bob", None));
        harness.apply_as_admin(set_key("a"));
        assert_eq!(harness.replies(conn).len(), 1);

        harness.change(loss);
        harness.apply_as_admin(set_key("a"));
        assert_eq!(harness.replies(conn), []);
        assert!(!harness.is_open(conn));
    }
}

#[test]
fn log_only_reports_existing_watches_and_keeps_them() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let conn = harness.open_zookeeper_session();
    for key in ["a/x", "b/x", "zookeeper/config"] {
        harness.call_zookeeper(conn, ZkRequest::AddWatch(recursive_watch(key)));
    }
    harness.change(AccessCommand::SetMode(AccessMode::LogOnly));
    harness.run_until_idle();
    assert_eq!(harness.audit_kinds(), [unenforced_watch_denial("b/x")]);
    assert_eq!(harness.node.service.zookeeper_watch_counts().watches, 3);
}

#[test]
fn log_only_reports_pings_and_words_without_a_user() {
    let mut harness = AccessHarness::new(AccessMode::LogOnly);
    let conn = harness.accept_zookeeper(None);
    response(harness.call(conn, handshake()));
    harness.audit_kinds();
    harness.call_zookeeper(conn, ZkRequest::Read { read: ZkRead::Nothing, watch: false });
    assert_eq!(harness.audit_kinds().len(), 1);
    for (word, count) in [(*b"ruok", 0), (*b"srvr", 1), (*b"dump", 1)] {
        assert!(harness.answers_word(None, word));
        assert_eq!(harness.audit_kinds().len(), count);
    }
}

impl AccessHarness {
    /// `None` if the node closes the connection.
    fn open_with_certificate(
        &mut self,
        certificate: VerifiedIdentity,
        configured_user: Option<&str>,
    ) -> Option<ConnId> {
        let conn = self.accept_zookeeper(configured_user);
        self.node.service.set_identity(conn, certificate);
        self.node.send(conn, 0, handshake());
        (self.replies(conn).len() == 1).then_some(conn)
    }
}

#[test]
fn certificate_of_a_user_takes_precedence_over_the_configured_user() {
    use VerifiedIdentity::{Admin, Anonymous, CertificateNames, Node, UserName};
    let mut harness = AccessHarness::new(AccessMode::On);
    for no_user in [Anonymous, Node, CertificateNames(vec!["other.example".into()])] {
        assert!(harness.open_with_certificate(no_user.clone(), None).is_none());
        assert!(harness.open_with_certificate(no_user, Some("ann")).is_some());
    }
    assert!(harness.open_with_certificate(Admin, None).is_some());
    assert!(harness.open_with_certificate(UserName(name("ann")), Some("bob")).is_some());
    assert!(harness.open_with_certificate(UserName(name("bob")), Some("ann")).is_none());
}

#[test]
fn required_authentication_is_a_certificate_or_the_configured_user() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    harness.node.service.set_requires_authentication(true);
    let without_names = VerifiedIdentity::CertificateNames(Vec::new());
    assert!(harness.open_with_certificate(without_names, None).is_some());
    assert!(harness.open_with_certificate(VerifiedIdentity::Anonymous, None).is_none());
    assert!(harness.open_with_certificate(VerifiedIdentity::Anonymous, Some("ann")).is_some());
}

#[test]
fn lost_permission_closes_only_the_connections_of_its_user() {
    let mut harness = AccessHarness::new(AccessMode::On);
    harness.change(add_user("bob", None));
    let [ann, bob] = ["ann", "bob"].map(|user| {
        harness.open_with_certificate(VerifiedIdentity::UserName(name(user)), None).unwrap()
    });
    harness.change(AccessCommand::RevokeRole { user: name("ann"), role: name("app") });
    harness.run_until_idle();
    assert!(!harness.is_open(ann) && harness.is_open(bob));
}
