//! The listener on a node with `Tls`: users, and that neither port is a back door to the other.

use super::pki::{Dialer, KeyStore, SelfSigned};
use super::{ADMIN_PORT, MESSAGE_PORT, PLAIN_PORT, REQUEST_PORT, TLS_PORT, TestNode};
use crate::security::{SecureEnsemble, expect_failure, expect_success};
use crate::zookeeper_client::{create_request, set_request};
use rustls::version::TLS12;
use serde_json::{Value, json};
use zabkeeper_core::api::{Permissions, ZkError};
use zabkeeper_runtime_mio::certs::{Authority, Validity};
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
        let node = TestNode::new();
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
        let dialer = Dialer::new(node.addr(TLS_PORT), &authority.ca_pem());
        Self { node, authority, client_ca, foreign_ca, dialer }
    }

    fn config(zookeeper: &Value) -> Value {
        let tls = json!({"Ca": "node/ca.crt", "Cert": "node/node.crt", "Key": "node/node.key",
            "ClientCa": "clients.crt", "ReloadMs": 20});
        json!({"Tls": tls, "ZooKeeper": zookeeper})
    }

    fn start(&mut self, zookeeper: &Value) {
        self.node.configure(Self::config(zookeeper));
        self.node.start(&self.node.path("admin"));
    }

    fn succeed(&self, command: &str) {
        let args: Vec<_> = command.split(' ').collect();
        expect_success(self.node.run_as(&self.node.path("admin"), &args));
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
        expect_success(secure.node.check()).contains("no certificate to act as the user guest")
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
    assert!(matches!(client.call(&Request::Create(create)), Response::Created(..)));
    assert_eq!(client.call(&set_request("/secret", b"x")), NO_AUTH);
    assert_eq!(client.call(&Request::GetData { path: "/secret".into(), watch: false }), NO_AUTH);
    client.call(&Request::CloseSession);
}

#[test]
fn other_ports_accept_neither_the_ca_of_the_listener_nor_tls_1_2() {
    let mut secure = SecureNode::new();
    let zookeeper = json!({"Tls": {"Ca": "all.crt"}});
    let mut with_plain_port = SecureNode::config(&zookeeper);
    with_plain_port["ZooKeeperAddr"] = secure.node.addr(PLAIN_PORT).into();
    secure.node.configure(with_plain_port);
    expect_failure(&secure.node.check(), 2, "ZooKeeperAddr has no TLS");
    secure.start(&zookeeper);
    let node: KeyStore = secure.authority.issue_node(&[], Validity::node()).unwrap().into();
    for port in [MESSAGE_PORT, REQUEST_PORT, ADMIN_PORT] {
        let dialer = Dialer { addr: secure.node.addr(port), ..secure.dialer.clone() };
        for store in &secure.impostors() {
            dialer.expect_alert(Some(store));
        }
        Dialer { version: &TLS12, ..dialer }.expect_alert(Some(&node));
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
