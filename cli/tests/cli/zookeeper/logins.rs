//! JAAS files, required logins and super users on a real process. The conformance tests have a KDC.

use super::sasl::{log_in, may_read};
use crate::cli_support::wait_until;
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, send_word};
use serde_json::{Value, json};
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};
use zabkeeper_zookeeper::digest_id;

fn write_jaas(node: &TestNode, users: &str) {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    node.write("jaas.conf", &format!("Server {{\n{module} required\n{users};\n}};\n"));
}

/// Starts a node on which only the SASL user `app` may read `/secret`.
pub(super) fn start_node(settings: Value) -> (TestNode, String) {
    let node = TestNode::new().with_port(Port::ZooKeeper).with(json!({"ZooKeeper": settings}));
    write_jaas(&node, r#"user_app="a" user_ann="b" user_bob="c""#);
    let node = node.with(json!({"ZooKeeper": {"JaasFile": "jaas.conf"}})).start();
    let addr = node.addr(Port::ZooKeeper);
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    let acl = vec![AclItem::new(Permissions::ALL, "auth", "")];
    let create = Create { acl, ..Create::new("/secret", None, CreateFlags::Persistent) };
    let response = log_in(&addr, "app", "a").unwrap().call(&Request::Create(create));
    assert_eq!(response, Response::Created("/secret".into(), None));
    (node, addr)
}

#[test]
fn client_without_a_required_login_neither_writes_nor_ends_a_session() {
    let (node, addr) = start_node(json!({"RequiredSchemes": ["sasl"]}));
    let mut owner = log_in(&addr, "app", "a").unwrap();
    owner.create("/lock", b"held", CreateFlags::Ephemeral);
    for request in [create_request("/a", b"", CreateFlags::Persistent), Request::CloseSession] {
        let mut stranger = owner.resume_at(&addr).unwrap();
        assert_eq!(stranger.call(&request), Response::Error(-124));
        stranger.expect_close();
    }
    node.wait_for_log(&["without a login", "ZooKeeper.RequiredSchemes"]);
    let mut user = log_in(&addr, "bob", "c").unwrap();
    assert_eq!(user.get_and_watch("/lock"), b"held");
    user.create("/a", b"", CreateFlags::Persistent);
}

#[test]
fn only_super_users_pass_acls() {
    let digest = digest_id(b"root:right");
    let (node, addr) = start_node(json!({"SuperUsers": ["sasl:ann", format!("digest:{digest}")]}));
    assert!(may_read(&mut log_in(&addr, "ann", "b").unwrap()));
    let mut client = log_in(&addr, "bob", "c").unwrap();
    for (credentials, expected) in [("root:wrong", false), ("root:right", true)] {
        client.call(&Request::Auth { scheme: "digest".into(), credentials: credentials.into() });
        assert_eq!(may_read(&mut client), expected);
    }
    assert!(!node.log().contains(&digest));
}

#[test]
fn acls_are_skipped_only_on_the_zookeeper_port() {
    let (node, addr) = start_node(json!({"SkipAcl": true}));
    assert!(may_read(&mut ZkClient::connect(&addr)));
    let native = node.run(&["get", "secret"]);
    assert!(native.stderr.contains("permission denied"), "{native:#?}");
}

#[test]
fn jaas_file_is_reloaded_unless_it_is_invalid() {
    let (node, addr) = start_node(json!({}));
    write_jaas(&node, r#"user_app="hunter2"#);
    node.wait_for_log(&["jaas.conf:3", "previous users stay in use"]);
    assert!(log_in(&addr, "app", "a").is_some());
    write_jaas(&node, r#"user_app="hunter2""#);
    node.wait_for_log(&["reloaded the SASL users"]);
    assert!(log_in(&addr, "app", "hunter2").is_some() && log_in(&addr, "ann", "b").is_none());
    assert!(!node.log().contains("hunter2"));
}

#[test]
fn unusable_keytab_or_jaas_file_prevents_the_start() {
    let kerberos = |keytab| json!({"Kerberos": {"Keytab": keytab, "Principal": "zk/a@TEST"}});
    for (settings, expected) in [
        (kerberos("absent"), "absent: No such file"),
        (kerberos("empty"), "cannot use the Kerberos key of zk/a@TEST"),
        (json!({"JaasFile": "empty"}), "no section Server"),
    ] {
        let node = TestNode::new().with_port(Port::ZooKeeper).with(json!({"ZooKeeper": settings}));
        node.write("empty", "");
        let check = node.run(&["server", "--check", "--config", &node.config_file]);
        for output in [check, node.run_until_exit()] {
            assert!(output.exit_code == 2 && output.stderr.contains(expected), "{output:#?}");
        }
        assert!(!node.data_dir().exists());
    }
}
