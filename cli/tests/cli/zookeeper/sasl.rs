//! SASL on the ZooKeeper port of a real process.

use crate::cli_support::wait_until;
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, send_word};
use serde_json::json;
use zabkeeper_tree::api::{Permissions, ZkError};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response, SaslProof};

/// `None` if the node refuses the password.
pub(super) fn log_in(addr: &str, user: &str, password: &str) -> Option<ZkClient> {
    authenticate(ZkClient::connect(addr), user, password)
}

fn authenticate(mut client: ZkClient, user: &str, password: &str) -> Option<ZkClient> {
    let Response::Token(Some(challenge)) = client.call(&Request::Sasl { token: vec![] }) else {
        panic!("the node sends no challenge")
    };
    let proof = SaslProof::new(&challenge, user, password, [1; 16]).unwrap();
    match client.call(&Request::Sasl { token: proof.token().to_vec() }) {
        Response::Token(Some(token)) => proof.verify_server(&token).unwrap(),
        refusal => {
            assert_eq!(refusal, Response::Error(ZkError::AuthFailed.code()));
            client.expect_close();
            return None;
        }
    }
    Some(client)
}

pub(super) fn may_read(client: &mut ZkClient) -> bool {
    match client.call(&Request::GetData { path: "/secret".into(), watch: false }) {
        Response::Data(..) => true,
        refusal => {
            assert_eq!(refusal, Response::Error(ZkError::NoAuth.code()));
            false
        }
    }
}

#[test]
fn users_of_the_file_pass_their_acls_and_the_file_is_reloaded() {
    let settings = json!({"ZooKeeper": {"SaslUsersFile": "users"}});
    let node = TestNode::new().with_port(Port::ZooKeeper).with(settings);
    let addr = node.addr(Port::ZooKeeper);
    let check = ["server", "--config", &node.config_file, "--check"];

    node.write("users", "kafka:a\nhunter2\n");
    let failed_start = node.run_until_exit();
    assert_eq!(failed_start.exit_code, 2, "{failed_start:#?}");
    let failed_check = node.run(&check);
    assert_eq!(failed_check.exit_code, 2, "{failed_check:#?}");
    for text in [failed_check.stderr, failed_start.stderr] {
        assert!(
            text.contains("users: line 2: it has no colon") && !text.contains("hunter2"),
            "{text}"
        );
    }
    node.write("users", "\u{feff}# Brokers\r\nkafka:a:b\r\nsolr:c\r\nsuper:d\r\n");
    assert!(node.run(&check).stdout.contains("SASL users of the ZooKeeper port: 3\n"));

    let node = node.start();
    node.wait_for_log(&["ZooKeeper port: session timeouts"]);
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    let mut kafka = log_in(&addr, "kafka", "a:b").unwrap();
    let acl = vec![AclItem::new(Permissions::ALL, "auth", "")];
    let create = Create { acl, ..Create::new("/secret", None, CreateFlags::Persistent) };
    assert_eq!(kafka.call(&Request::Create(create)), Response::Created("/secret".into(), None));
    assert!(may_read(&mut log_in(&addr, "super", "d").unwrap()));
    assert!(!may_read(&mut log_in(&addr, "solr", "c").unwrap()));
    assert!(!may_read(&mut kafka.resume_at(&addr).unwrap()), "ids end with the connection");

    assert!(log_in(&addr, "kafka", "hunter2").is_none());
    node.wait_for_log(&["its password for the SASL user kafka is wrong"]);

    let mut with_old_password = log_in(&addr, "kafka", "a:b").unwrap();
    let mut removed_user = log_in(&addr, "solr", "c").unwrap();
    let older_connection = ZkClient::connect(&addr);
    node.write("users", "kafka:hunter2\n");
    node.wait_for_log(&["reloaded the SASL users"]);
    assert!(may_read(&mut log_in(&addr, "kafka", "hunter2").unwrap()));
    with_old_password.expect_close();
    removed_user.expect_close();
    assert!(log_in(&addr, "solr", "c").is_none());
    assert!(authenticate(older_connection, "solr", "c").is_none());
}
