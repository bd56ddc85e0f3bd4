//! Feature level 5: values and multis above 1 MiB, and ZooKeeper's session passwords.
//! `compat/large_values.rs` adds TLS and a lower feature level.

use crate::cli_support::{TestProcess, run_with_input, wait_until};
use crate::console::browser::Browser;
use crate::http::event_reader::EventReader;
use crate::support::{Port, TestEnsemble, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, send_word, set_request};
use serde_json::{Value, json};
use std::assert_matches;
use std::{iter, thread};
use zabkeeper_tree::api::{MAX_LARGE_VALUE_BYTES, ZkError, ZkEventKind};
use zabkeeper_tree::store::{MAX_EVENT_BYTES_PER_ENTRY, MAX_VALUE_BYTES};
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response};
use zabkeeper_zookeeper::data_tree::session_password;

fn raised_limit() -> Value {
    json!({"Limits": {"ValueBytes": MAX_LARGE_VALUE_BYTES}})
}

/// Its period is odd, so that swapped or repeated chunks change it.
fn text_of(bytes: usize) -> Vec<u8> {
    let mut text = b"abcdefghijklmnopqrstuvw".repeat(bytes / 23 + 1);
    text.truncate(bytes);
    text
}

fn connect(node: &TestNode) -> ZkClient {
    let addr = node.addr(Port::ZooKeeper);
    // A new node refuses ZooKeeper's clients until it has applied the first entry.
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    ZkClient::connect(addr)
}

fn default_node() -> TestNode {
    TestNode::new()
        .with_port(Port::Admin)
        .with_port(Port::ZooKeeper)
        .with(json!({"AdminKeyApi": true}))
}

fn node_with(value: &[u8]) -> TestNode {
    let node = default_node().with(raised_limit()).start();
    connect(&node).create("/large", value, CreateFlags::Persistent);
    node
}

#[track_caller]
fn set(client: &mut ZkClient, value: &[u8]) {
    let response = client.call(&set_request("/large", value));
    assert_matches!(response, Response::Stat(_));
}

/// Here and below, `assert_eq!` would print megabytes.
#[track_caller]
fn assert_holds(node: &TestNode, value: &[u8]) {
    assert!(connect(node).get_and_watch("/large") == value);
}

#[test]
#[ignore = "needs time"]
fn largest_value_is_restored_served_and_sent_in_a_snapshot_with_the_smallest_budget() {
    let value = text_of(MAX_LARGE_VALUE_BYTES);
    let original = node_with(&value);
    let backup = original.path("backup.zkb").display().to_string();
    original.succeed(&["backup", &backup, "--admin", &original.admin_addr]);

    let node = default_node().with(json!({"Limits": {"ClientsBytes": 4 << 20}}));
    node.restore(backup);
    let node = node.start();
    assert_holds(&node, &value);
    assert!(node.succeed(&["get", "large", "--no-newline"]).as_bytes() == value);
    assert!(node.http().get("/v1/kv/large").expect(200).body == value);
    let page = node.http().get("/v1/kv/?list&values").expect(200).json();
    assert!(page["keys"][0]["value"].as_str().unwrap().as_bytes() == value);

    // A restored node has no log, so it must send a snapshot.
    let mut learner = default_node().with(json!({"Join": [node.endpoint]}));
    learner.add_options(&["--learner"]);
    let learner = learner.start();
    assert_holds(&learner, &value);
    assert_eq!(learner.metric(r#"events_total{event="installed"}"#), 1);
    node.http().delete("/v1/kv/large").expect(200);
}

#[test]
fn only_zookeeper_clients_write_large_values_and_multis_up_to_the_setting() {
    const LIMIT_BYTES: usize = 5 << 20;
    let node = default_node().with(json!({"Limits": {"ValueBytes": LIMIT_BYTES}})).start();
    let mut client = connect(&node);
    client.create("/large", &text_of(LIMIT_BYTES), CreateFlags::Persistent);
    let refusal = client.call(&set_request("/large", &text_of(LIMIT_BYTES + 1)));
    assert_eq!(refusal, Response::Error(ZkError::BadArguments.code()));
    let part = create_request("/large/", &text_of(5_000), CreateFlags::PersistentSequential);
    let Response::Multi(results) = client.call(&Request::Multi(vec![part.clone(); 1_000])) else {
        panic!("the multi has failed");
    };
    assert_eq!(results[999], Response::Created("/large/0000000999".into(), None));
    assert_eq!(client.try_call(&Request::Multi(vec![part; 1_100])), None);
    node.wait_for_log(&["a packet has the length", "Limits.ValueBytes"]);

    node.http().put("/v1/kv/large", text_of(MAX_VALUE_BYTES + 1)).expect_error(413, "too_large");
    let step = json!(["set", "native", "x".repeat(600_000)]);
    let txn = json!({"then": [step, step]});
    node.http().txn(&txn).expect_error(413, "too_large");
    let output = run_with_input(&mut node.command(&["txn"]), txn.to_string().as_bytes());
    assert!(String::from_utf8_lossy(&output.stderr).contains("too large"), "{output:?}");
    node.http().with("If-Match", "\"1\"").put("/v1/kv/large", "small").expect(412);
}

#[test]
fn budgets_must_hold_one_value() {
    for name in ["ClientsBytes", "TreeBytes"] {
        let node = TestNode::new().with(raised_limit()).with(json!({"Limits": {name: 8 << 20}}));
        let error = node.run_until_exit().stderr;
        assert!(error.contains(name) && error.contains("ValueBytes"), "{error}");
    }
}

#[test]
#[ignore = "needs time"]
fn watches_of_all_protocols_report_large_values_and_continue() {
    let node = node_with(b"");
    let native = TestProcess::start(&mut node.command(&["watch", "large", "--initial"]));
    native.wait_for_line(|line| line.contains("present /large"));
    let mut stream = EventReader::open(&node.admin_addr, "large?watch", None);
    let mut events = iter::from_fn(|| stream.next_event()).map(|event| event.data);
    let mut client = connect(&node);
    for bytes in [MAX_EVENT_BYTES_PER_ENTRY, 5 << 20, 5] {
        let value = text_of(bytes);
        client.get_and_watch("/large");
        set(&mut client, &value);
        client.expect_event(ZkEventKind::DataChanged, "/large");
        native.wait_for_line(|line| line.rsplit_once(' ').unwrap().1.as_bytes() == value);
        assert!(events.any(|it| it["value"].as_str().is_some_and(|it| it.as_bytes() == value)));
    }
}

#[test]
#[ignore = "needs time"]
fn nodes_with_different_settings_agree_after_a_failover_a_join_and_a_restart() {
    let mut ensemble = TestEnsemble::builder().port(Port::Admin).port(Port::ZooKeeper).build();
    (0..2).for_each(|node| ensemble[node].configure(raised_limit()));
    ensemble[2].configure(json!({"Limits": {"PeerBufferBytes": 1 << 20}}));
    ensemble.start_all();
    let move_leader = |ensemble: &TestEnsemble, node: &str| {
        ensemble.wait_until_serving();
        ensemble.wait_until_converged();
        ensemble.succeed(&["leader", "move", node]);
        ensemble.wait_until_serving();
    };
    move_leader(&ensemble, "n1");
    let value = text_of(MAX_LARGE_VALUE_BYTES);
    connect(&ensemble[1]).create("/large", &value, CreateFlags::Persistent);
    ensemble.kill(0);
    ensemble.succeed(&["set", "failover", "done"]);
    ensemble.restart(0);

    move_leader(&ensemble, "n3");
    assert_eq!(connect(&ensemble[1]).try_call(&set_request("/large", &text_of(2 << 20))), None);
    ensemble[2].wait_for_log(&["refused a follower's write", "Limits.ValueBytes"]);

    let added = ensemble.add_node();
    ensemble[added].add_options(&["--learner"]);
    ensemble.restart(added);
    ensemble.members.insert(added);
    ensemble.wait_until_serving();

    ensemble.kill_all();
    ensemble.start_all();
    ensemble.wait_until_serving();
    ensemble.members().into_iter().for_each(|node| assert_holds(&ensemble[node], &value));
    ensemble.wait_until_converged();
}

#[test]
#[ignore = "needs an idle machine"]
fn largest_writes_cause_no_election() {
    let builder = TestEnsemble::builder().default_timeouts().config(raised_limit());
    let ensemble = builder.port(Port::Admin).port(Port::ZooKeeper).start();
    let elections =
        || [0, 1, 2].map(|node| ensemble[node].metric(r#"events_total{event="looking"}"#));
    let before = elections();
    let value = &text_of(MAX_LARGE_VALUE_BYTES);
    connect(&ensemble[0]).create("/large", b"", CreateFlags::Persistent);
    thread::scope(|scope| {
        for mut client in [0, 1, 2].map(|node| connect(&ensemble[node])) {
            scope.spawn(move || (0..4).for_each(|_| set(&mut client, value)));
        }
    });
    ensemble.wait_until_converged();
    assert_eq!(elections(), before);
}

#[test]
fn convert_copies_a_large_value_at_its_feature_level() {
    let value = text_of(5 << 20);
    let source = node_with(&value);
    let backup = source.path("converted.zkb").display().to_string();
    let output = source.run(&["zookeeper", "convert", &source.addr(Port::ZooKeeper), &backup]);
    assert!(output.exit_code == 0 && output.stdout.contains("Limits.ValueBytes"), "{output:#?}");
    let node = default_node();
    node.restore(backup);
    let node = node.start();
    assert_holds(&node, &value);
    assert!(node.succeed(&["upgrade"]).starts_with("feature level 5"));
}

#[test]
#[ignore = "needs chromium"]
fn console_shows_the_beginning_of_a_large_value() {
    let node = node_with(&vec![0; MAX_LARGE_VALUE_BYTES]);
    let browser = Browser::open(&format!("http://{}/", node.admin_addr));
    browser.activate("Keys");
    browser.wait_for_text("binary, 16");
    browser.activate("large");
    assert!(browser.wait_for_text("too large to edit").contains("This is only the beginning"));
    assert_eq!(browser.evaluate("document.getElementById('edit-key').checkVisibility()"), false);
}

#[test]
fn sessions_keep_their_passwords_when_the_setting_changes() {
    let mut node = default_node();
    let mut clients: Vec<ZkClient> = Vec::new();
    for setting in ["random", "zookeeper", "random"] {
        node = node.with(json!({"ZooKeeper": {"SessionPasswords": setting}})).start();
        for client in &clients {
            let resumed = client.resume_at(node.addr(Port::ZooKeeper)).unwrap();
            assert_eq!(resumed.session, client.session);
        }
        let client = connect(&node);
        let is_derived = client.session.password == session_password(client.session.session_id);
        assert_eq!(is_derived, setting == "zookeeper");
        clients.push(client);
    }
}
