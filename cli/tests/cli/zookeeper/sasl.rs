//! SASL on the ZooKeeper port of a real process.

use crate::cli_support::{ReservedPorts, TestProcess, run, wait_until, zabkeeper_command};
use crate::zookeeper_client::{ZkClient, send_word};
use std::fs;
use zabkeeper_core::api::{Permissions, ZkError};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response, SaslProof};

/// `None` if the node refuses the password.
fn log_in(addr: &str, user: &str, password: &str) -> Option<ZkClient> {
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

fn may_read(client: &mut ZkClient) -> bool {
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
    let dir = tempfile::tempdir().unwrap();
    let ports = ReservedPorts::new();
    let base: u16 = ports.base.parse().unwrap();
    let [election, message, request, addr] =
        [1, 2, 3, 4].map(|offset| format!("127.0.0.1:{}", base + offset));
    let config = serde_json::json!({
        "Host": {"ElectionAddr": election, "MessageAddr": message, "RequestAddr": request},
        "Peer": [],
        "DataDir": "data",
        "ZooKeeperAddr": addr,
        "ZooKeeper": {"SaslUsersFile": "users"},
    });
    let (config_file, users_file) = (dir.path().join("node.json"), dir.path().join("users"));
    fs::write(&config_file, config.to_string()).unwrap();
    let server = ["server", "--config", config_file.to_str().unwrap()];
    let check = [&server[..], &["--check"]].concat();

    fs::write(&users_file, "kafka:a\nhunter2\n").unwrap();
    let failed_start = run(&server);
    assert_eq!(failed_start.exit_code, 2, "{failed_start:#?}");
    for text in [run(&check).stdout, failed_start.stderr] {
        assert!(
            text.contains("users: line 2: it has no colon") && !text.contains("hunter2"),
            "{text}"
        );
    }
    fs::write(&users_file, "\u{feff}# Brokers\r\nkafka:a:b\r\nsolr:c\r\nsuper:d\r\n").unwrap();
    assert!(run(&check).stdout.contains("SASL users of the ZooKeeper port: 3\n"));

    let node = TestProcess::start_reading_stderr(&mut zabkeeper_command(&server));
    node.wait_for_line(|line| line.contains("ZooKeeper port: session timeouts"));
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    let mut kafka = log_in(&addr, "kafka", "a:b").unwrap();
    let acl = vec![AclItem::new(Permissions::ALL, "auth", "")];
    let create = Create { acl, ..Create::new("/secret", None, CreateFlags::Persistent) };
    assert_eq!(kafka.call(&Request::Create(create)), Response::Created("/secret".into(), None));
    assert!(may_read(&mut log_in(&addr, "super", "d").unwrap()));
    assert!(!may_read(&mut log_in(&addr, "solr", "c").unwrap()));
    assert!(!may_read(&mut kafka.resume_at(&addr).unwrap()), "ids end with the connection");

    assert!(log_in(&addr, "kafka", "hunter2").is_none());
    node.wait_for_line(|line| line.contains("its password for the SASL user kafka is wrong"));

    let older_connection = ZkClient::connect(&addr);
    fs::write(dir.path().join("new"), "kafka:hunter2\n").unwrap();
    fs::rename(dir.path().join("new"), &users_file).unwrap();
    node.wait_for_line(|line| line.contains("reloaded the SASL users"));
    assert!(may_read(&mut log_in(&addr, "kafka", "hunter2").unwrap()));
    assert!(log_in(&addr, "solr", "c").is_none());
    assert!(authenticate(older_connection, "solr", "c").is_none());
}
