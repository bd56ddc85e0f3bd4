//! Feature level 5 with the nodes, clients and certificates of earlier releases.

use crate::cli_support::{BUILT, wait_until};
use crate::data::fixtures;
use crate::releases::released;
use crate::support::{Port, TestEnsemble, TestNode};
use crate::tls_client::TlsClient;
use crate::zookeeper_client::{ZkClient, send_word, set_request};
use serde_json::{Value, json};
use zabkeeper_core::api::{MAX_LARGE_VALUE_BYTES, ZkError};
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response};
use zabkeeper_zookeeper::data_tree::session_password;

fn settings_of_level_5() -> Value {
    json!({
        "Limits": {"ValueBytes": MAX_LARGE_VALUE_BYTES},
        "ZooKeeper": {"SessionPasswords": "zookeeper"},
    })
}

fn has_derived_password(client: &ZkClient) -> bool {
    client.session.password == session_password(client.session.session_id)
}

#[test]
fn large_values_and_derived_passwords_work_with_tls_and_roles() {
    let mut ensemble = TestEnsemble::builder().nodes(2).config(settings_of_level_5()).build();
    ensemble.require_tls(&fixtures().join("0.3.0"));
    ensemble.start_all();
    ensemble.settled();
    ensemble.json(&["role", "add", "billing", "read,write:/billing"]);
    ensemble.json(&["user", "add", "billing", "--role", "billing", "--no-token"]);
    ensemble.json(&["set", "billing", ""]);
    ensemble.json(&["access", "on"]);
    ensemble.settled();
    ensemble[0].wait_for_log(&["SessionPasswords", "can take it over"]);

    let mut client = TlsClient::open(&ensemble, 1 - ensemble.leader(), "billing");
    let value = vec![b'x'; MAX_LARGE_VALUE_BYTES];
    assert!(matches!(client.call(&set_request("/billing", &value)), Response::Stat(_)));
    let (id, _) = client.session();
    let mut client = TlsClient::resume(&ensemble, "billing", id, session_password(id).to_vec());
    let read = client.call(&Request::GetData { path: "/billing".into(), watch: false });
    assert!(matches!(read, Response::Data(Some(data), _) if data == value));
    assert!(ensemble.succeed(&["get", "billing", "--no-newline"]).as_bytes() == value);
}

#[test]
#[ignore = "needs the older releases"]
fn ensemble_with_a_node_of_0_3_0_refuses_large_writes_until_its_level_is_raised() {
    let old = released("0.3.0");
    let mut ensemble = TestEnsemble::builder().port(Port::ZooKeeper).build();
    ensemble[2].program.clone_from(&old);
    (0..2).for_each(|node| ensemble[node].configure(settings_of_level_5()));
    ensemble.start_all();
    ensemble.settled();
    ensemble.json(&["set", "large", ""]);
    let write = set_request("/large", &vec![7; (1 << 20) + 1]);
    let multi = Request::Multi(vec![set_request("/large", &vec![7; 1 << 20]); 5]);
    for leader in ["n3", "n1"] {
        ensemble.json(&["leader", "move", leader]);
        ensemble.settled();
        for node in 0..2 {
            let mut client = ZkClient::connect(ensemble[node].addr(Port::ZooKeeper));
            assert!(!has_derived_password(&client));
            assert_eq!(client.call(&write), Response::Error(ZkError::BadArguments.code()));
            assert_eq!(client.try_call(&multi), None);
            ensemble[node].wait_for_log(&["too large for one log entry", "feature level 5"]);
        }
        assert_ne!(ensemble.run(&["upgrade", "--raise"]).exit_code, 0);
        ensemble.wait_until_converged();
    }

    ensemble.change_program(BUILT);
    ensemble.restart(2);
    ensemble.settled();
    ensemble.json(&["upgrade", "--raise"]);
    ensemble.settled();
    let mut client = ZkClient::connect(ensemble[1].addr(Port::ZooKeeper));
    assert!(has_derived_password(&client));
    assert!(matches!(client.call(&multi), Response::Multi(_)));
    assert!(matches!(client.call(&write), Response::Stat(stat) if stat.version == 6));
    ensemble.wait_until_converged();
    ensemble.stop_all();
    ensemble.change_program(old);
    assert_eq!(ensemble[2].run_until_exit().exit_code, 7, "it refuses the newer data");
}

#[test]
#[ignore = "needs the older releases"]
fn released_clients_get_a_large_value_or_an_error_that_names_their_limit() {
    let mut node = TestNode::new().with_port(Port::ZooKeeper).with(settings_of_level_5()).start();
    wait_until("the node serves", || send_word(node.addr(Port::ZooKeeper), "isro") == "rw");
    let mut client = ZkClient::connect(node.addr(Port::ZooKeeper));
    let value = "x".repeat(8_000_000);
    client.create("/large", value.as_bytes(), CreateFlags::Persistent);
    client.create("/largest", &vec![7; MAX_LARGE_VALUE_BYTES], CreateFlags::Persistent);
    for release in ["0.1.0", "0.2.0", "0.3.0"] {
        node.program = released(release);
        assert!(node.succeed(&["get", "large"]).trim_end() == value, "{release}");
        assert!(node.succeed(&["list", "/"]).contains("largest"), "{release}");
        let output = node.run(&["get", "largest"]);
        assert!(output.exit_code != 0 && output.stdout.is_empty(), "{release}");
        assert!(
            output.stderr.contains("8388608 bytes that this client"),
            "{release}: {}",
            output.stderr
        );
    }
}
