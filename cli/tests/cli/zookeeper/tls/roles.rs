//! The listener on a node with `Tls`: users, and that neither port is a back door to the other.

use super::all_listeners::wait_for_refused_reloads;
use super::pki::{Dialer, KeyStore, SelfSigned};
use super::{check_config, new_node, restart};
use crate::security::{SecureEnsemble, expect_failure, expect_success};
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, set_request};
use rustls::version::TLS12;
use serde_json::{Value, json};
use std::assert_matches;
use zabkeeper_server::certs::{Authority, Validity};
use zabkeeper_tree::api::{Permissions, ZkError};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

const NO_AUTH: Response = Response::Error(ZkError::NoAuth as i32);

/// A node in the mode `require`. The listener trusts the node's CA, the node's CA for clients of
/// another PKI, and a CA that the node does not know.
struct SecureNode {
    node: TestNode,
    authority: Authority,
    client_ca: SelfSigned,
    foreign_ca: SelfSigned,
    dialer: Dialer,
}

impl SecureNode {
    fn new() -> Self {
        let tls = json!({"Ca": "node/ca.crt", "Cert": "node/node.crt", "Key": "node/node.key",
            "ClientCa": "clients.crt", "ReloadMs": 20});
        let mut node = new_node().with(json!({"Tls": tls}));
        node.credentials = Some(node.path("admin"));
        let authority = Authority::create("main").unwrap();
        let [client_ca, foreign_ca] = ["clients", "foreign"].map(SelfSigned::ca);
        let own = authority.issue_node(&["localhost"], Validity::node()).unwrap();
        own.write(&node.path("node")).unwrap();
        let admin = authority.issue_client("admin", Validity::client()).unwrap();
        admin.write(&node.path("admin")).unwrap();
        node.write("clients.crt", &client_ca.store.cert);
        node.write(
            "all.crt",
            &(authority.ca_pem() + &client_ca.store.cert + &foreign_ca.store.cert),
        );
        let dialer = Dialer::new(node.addr(Port::ZooKeeperTls), &authority.ca_pem());
        Self { node, authority, client_ca, foreign_ca, dialer }
    }

    fn start(&mut self, zookeeper: &Value) {
        self.node.configure(json!({"ZooKeeper": zookeeper}));
        restart(&mut self.node);
    }

    fn succeed(&self, command: &str) {
        let args: Vec<_> = command.split(' ').collect();
        self.node.succeed(&args);
    }

    fn user(&self, name: &str) -> KeyStore {
        self.authority.issue_client(name, Validity::client()).unwrap().into()
    }

    /// Certificates that only the listener trusts, with names that would mean something to the node.
    fn impostors(&self) -> [KeyStore; 4] {
        let [node, admin, ann] =
            ["node", "admin.user", "ann.user"].map(|it| format!("{it}.main.zabkeeper.internal"));
        [&node, &admin, &ann, "bob.example"].map(|name| self.foreign_ca.issue("x", &[name]))
    }

    /// `ann`, `bob` and `guest` may each use the key with their name.
    fn add_users(&self) {
        for name in ["ann", "bob", "guest"] {
            self.succeed(&format!("role add {name} read,write,watch:/{name}"));
            self.succeed(&format!("user add {name} --no-token --role {name}"));
            self.succeed(&format!("set {name} x"));
        }
        self.succeed("user certificate-names bob bob.example");
        self.succeed("access on");
    }

    /// The keys of [`Self::add_users`] that a client may change.
    fn writable_keys(&self, store: Option<&KeyStore>) -> Vec<&'static str> {
        let mut client = self.dialer.connect(store).unwrap();
        let keys = ["/ann", "/bob", "/guest"].into_iter();
        keys.filter(|key| client.call(&set_request(key, b"x")) != NO_AUTH).collect()
    }
}

#[test]
fn certificate_names_a_user_only_if_the_node_trusts_it() {
    let mut secure = SecureNode::new();
    secure.start(&json!({"Tls": {"Ca": "all.crt", "ClientAuth": "want"}}));
    let [with_reserved_names @ .., false_bob] = secure.impostors();
    for store in &with_reserved_names {
        secure.dialer.expect_alert(Some(store));
    }
    secure.node.wait_for_log(&["audit: refused", "names a user or a node of this ensemble"]);
    let mut without_user = secure.dialer.connect(Some(&false_bob)).unwrap();
    assert!(secure.dialer.connect(None).is_none(), "require needs a certificate or a user");
    secure.add_users();
    without_user.expect_close();
    assert!(secure.dialer.connect(Some(&false_bob)).is_none());
    let ann = secure.user("ann");
    let bob = secure.client_ca.issue("x", &["bob.example"]);
    assert_eq!(secure.writable_keys(Some(&ann)), ["/ann"]);
    assert_eq!(secure.writable_keys(Some(&bob)), ["/bob"]);
    let [mut ann_client, mut bob_client] =
        [&ann, &bob].map(|store| secure.dialer.connect(Some(store)).unwrap());
    ann_client.get_and_watch("/ann");
    secure.succeed("user revoke ann ann");
    ann_client.expect_close();
    assert_eq!(bob_client.get_and_watch("/bob"), b"x");
    secure.node.write("clients.crt", &SelfSigned::ca("successor").store.cert);
    bob_client.expect_close();

    secure.start(&json!({"User": "guest", "Tls": {"Ca": "all.crt", "ClientAuth": "want"}}));
    assert!(
        expect_success(check_config(&secure.node))
            .contains("no certificate to act as the user guest")
    );
    let node = secure.authority.issue_node(&[], Validity::node()).unwrap().into();
    for store in [Some(&false_bob), Some(&node), Some(&bob), None] {
        assert_eq!(secure.writable_keys(store), ["/guest"]);
    }
    for store in &with_reserved_names {
        secure.dialer.expect_alert(Some(store));
    }
    let carl = secure.client_ca.issue("x", &["carl.example"]);
    secure.succeed("user add carl --no-token");
    secure.succeed("user certificate-names carl carl.example");
    let mut carl_as_guest = secure.dialer.connect(Some(&carl)).unwrap();
    secure.node.write("clients.crt", &secure.client_ca.store.cert);
    carl_as_guest.expect_close();
    secure.node.wait_for_log(&["audit: disconnected the client", "another identity"]);
    assert!(secure.writable_keys(Some(&carl)).is_empty());
    secure.succeed("user delete carl");
    assert_eq!(secure.writable_keys(Some(&carl)), ["/guest"], "as the manual warns");
    assert!(secure.dialer.connect(Some(&secure.user("unknown"))).is_none());
    assert_eq!(secure.writable_keys(Some(&secure.user("admin"))), ["/ann", "/bob", "/guest"]);
    expect_acls_to_bind(&secure, &secure.user("admin"));
}

fn expect_acls_to_bind(secure: &SecureNode, store: &KeyStore) {
    let mut client = secure.dialer.connect(Some(store)).unwrap();
    let acl = vec![AclItem::new(Permissions::ALL, "x509", "CN=other")];
    let create = Create { acl, ..Create::new("/secret", None, CreateFlags::Ephemeral) };
    assert_matches!(client.call(&Request::Create(create)), Response::Created(..));
    assert_eq!(client.call(&set_request("/secret", b"x")), NO_AUTH);
    assert_eq!(client.call(&Request::GetData { path: "/secret".into(), watch: false }), NO_AUTH);
    client.call(&Request::CloseSession);
}

#[test]
fn other_ports_do_not_accept_the_ca_of_the_listener() {
    let mut secure = SecureNode::new();
    secure.node.open_port(Port::ZooKeeper);
    expect_failure(&check_config(&secure.node), 2, "ZooKeeperAddr has no TLS");
    secure.node.configure(json!({"ZooKeeperAddr": null}));
    secure.start(&json!({"Tls": {"Ca": "all.crt"}}));
    let node: KeyStore = secure.authority.issue_node(&[], Validity::node()).unwrap().into();
    for port in [Port::Message, Port::Request, Port::Admin] {
        let dialer = Dialer { addr: secure.node.addr(port), ..secure.dialer.clone() };
        for store in &secure.impostors() {
            dialer.expect_alert(Some(store));
        }
        let with_tls12 = Dialer { version: &TLS12, ..dialer };
        let [impostor, ..] = &secure.impostors();
        with_tls12.expect_alert(Some(if port == Port::Admin { impostor } else { &node }));
    }
    for store in [&node, &secure.user("admin")] {
        expect_acls_to_bind(&secure, store);
    }
}

#[test]
fn dev_accepts_the_certificates_that_the_native_port_accepts() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    let addr = ensemble.ready_event["zookeeper_tls"].as_str().unwrap();
    let authority = ensemble.authority();
    let dialer = Dialer::new(addr.to_owned(), &authority.ca_pem());
    let alice = authority.issue_client("alice", Validity::client()).unwrap().into();
    let mut client = dialer.connect(Some(&alice)).unwrap();
    client.call(&create_request("/answer", b"42", CreateFlags::Persistent));
    assert_eq!(ensemble.succeed(&["get", "answer"]), "42\n");
    assert!(dialer.send_word(Some(&alice), "conf").unwrap().starts_with("clientPort=-1\n"));
    dialer.expect_alert(None);
    dialer.expect_alert(Some(&SelfSigned::ca("foreign").issue("alice", &["alice.example"])));
}

#[test]
fn each_step_to_tls_warns_of_what_it_does_to_zookeepers_clients() {
    let mut secure = SecureNode::new();
    let mode = |mode| json!({"Tls": {"Mode": mode}});
    secure.node.write("users", "app:secret");
    secure.node.open_port(Port::ZooKeeper);
    secure.node.configure(mode("require-internode"));
    secure.start(&json!({"SaslUsersFile": "users"}));
    let status = |node: &TestNode| node.succeed(&["status"]);
    let mut plain = ZkClient::connect(secure.node.addr(Port::ZooKeeper));
    let text = status(&secure.node);
    assert!(text.contains("to ZooKeeper.Tls") && !text.contains("ZABKEEPER_TLS"), "{text}");

    secure.node.configure(mode("require"));
    wait_for_refused_reloads(&secure.node, 1);
    assert!(status(&secure.node).contains("remove ZooKeeperAddr, serve its clients"));
    secure.node.write("users", "no password");
    wait_for_refused_reloads(&secure.node, 2);
    secure.node.write("users", "app:secret");
    secure.node.configure(mode("require-internode"));
    wait_for_refused_reloads(&secure.node, 0);

    secure.succeed("user add ann --no-token");
    let [_with_user, _without_record] =
        ["ann", "bob"].map(|name| secure.dialer.connect(Some(&secure.user(name))).unwrap());
    secure.succeed("access log-only");
    let warning = "disconnects 2 ZooKeeper clients without a user";
    assert!(status(&secure.node).contains(warning));
    expect_failure(&secure.node.run(&["access", "on"]), 0, warning);
    plain.expect_close();

    secure.succeed("access off");
    secure.start(&json!({"User": "ann"}));
    let _plain = ZkClient::connect(secure.node.addr(Port::ZooKeeper));
    let output = secure.node.run(&["access", "on"]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""));
}

#[test]
#[ignore = "needs time"]
fn admin_port_ends_an_idle_connection_with_close_notify() {
    let mut secure = SecureNode::new();
    secure.start(&json!({}));
    let dialer = Dialer { addr: secure.node.addr(Port::Admin), ..secure.dialer.clone() };
    assert_eq!(dialer.send_word(None, "").unwrap(), "");
}
