//! The ports that stand in for ZooKeeper's AdminServer and metrics provider.

use crate::cli_support::wait_until;
use crate::support::{Addresses, Http, Port, TestEnsemble, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, send_word};
use serde_json::json;
use std::net::TcpListener;
use zabkeeper_zookeeper::client::{ConnectRequest, CreateFlags, Request};

const RUOK: &str = "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}\n";

/// Returns clients for the commands and for the metrics.
fn open_ports(node: &mut TestNode, spare: &Addresses) -> [Http; 2] {
    let addrs = [Port::Admin, Port::Request].map(|port| spare.get(port));
    node.open_port(Port::ZooKeeper);
    node.configure(json!({"ZooKeeper": {"AdminServerAddr": addrs[0], "MetricsAddr": addrs[1]}}));
    addrs.map(|addr| Http::new(&addr))
}

fn metric(port: &Http, name: &str) -> Option<f64> {
    let text = port.get("/metrics").expect(200).text();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn probes_answer_without_a_quorum_and_figures_follow_with_one() {
    let spare = Addresses::reserve();
    let mut ensemble = TestEnsemble::builder().build();
    let [commands, metrics] = open_ports(&mut ensemble[0], &spare);
    ensemble[0].restart();
    assert!(commands.get("/commands/ruok").expect(200).text().contains("not currently serving"));
    assert!(commands.get("/commands/monitor").text().contains("not currently serving"));
    assert!(commands.get("/commands/isro").text().contains("not currently serving"));
    assert_eq!(metric(&metrics, "election_time_count"), Some(0.0));
    assert_eq!(metric(&metrics, "znode_count"), None);

    ensemble[1].restart();
    ensemble[2].restart();
    wait_until("the node serves", || metric(&metrics, "znode_count") == Some(4.0));
    assert_eq!(commands.get("/commands/ruok").expect(200).text(), RUOK);
    let monitor = commands.get("/commands/mntr").expect(200);
    assert!(monitor.text().contains("\n  \"quorum_size\" : 3,\n"), "{}", monitor.text());
    assert!(monitor.json()["server_state"].is_string() && monitor.json()["error"].is_null());
    assert!(metric(&metrics, "election_time_count") >= Some(1.0));
    for name in [
        "num_alive_connections",
        "approximate_data_size",
        "watch_count",
        "open_file_descriptor_count",
        "avg_latency",
        "fsynctime_sum",
    ] {
        assert!(metric(&metrics, name).is_some(), "{name}");
    }
    let settings = send_word(ensemble[0].addr(Port::ZooKeeper), "conf");
    assert_eq!(settings.matches(":participant\n").count(), 3, "{settings}");
}

/// A whole number in the reply to `mntr`.
fn figure(addr: &str, name: &str) -> Option<u64> {
    let prefix = format!("zk_{name}\t");
    send_word(addr, "mntr").lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

#[test]
fn all_ports_report_the_same_figures() {
    let spare = Addresses::reserve();
    let mut node = TestNode::new().with(json!({"Limits": {"CheckpointEntries": 1}}));
    let [commands, metrics] = open_ports(&mut node, &spare);
    let node = node.start();
    let addr = node.addr(Port::ZooKeeper);
    wait_until("a checkpoint is measured", || metric(&metrics, "snapshottime_count") > Some(0.0));
    wait_until("the node serves", || commands.get("/commands/mntr").json()["error"].is_null());

    let (json, text) = (commands.get("/commands/mntr").json(), send_word(&addr, "mntr"));
    for line in text.lines() {
        let (key, _) = line.strip_prefix("zk_").unwrap().split_once('\t').unwrap();
        assert!(!json[key].is_null(), "{key}");
        let name = match key.split_once('_') {
            Some(("cnt", name)) => format!("{name}_count"),
            Some(("sum", name)) => format!("{name}_sum"),
            // On the port for Prometheus, a summary has only a count and a sum.
            Some((_, name)) if json[format!("cnt_{name}")].is_number() => continue,
            _ => key.to_owned(),
        };
        assert_eq!(metric(&metrics, &name).is_some(), json[key].is_number(), "{name}");
    }
    assert_eq!(json.as_object().unwrap().len(), text.lines().count() + ["command", "error"].len());
    assert_eq!(figure(&addr, "cnt_election_time"), Some(1));
    assert!(figure(&addr, "cnt_fsynctime") > Some(0));
}

#[test]
fn only_a_session_that_was_not_closed_counts_as_a_dropped_connection() {
    let node = TestNode::new().with_port(Port::ZooKeeper).start();
    let addr = node.addr(Port::ZooKeeper);
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    let first = ZkClient::connect(&addr);
    let request = ConnectRequest::resume(&first.session, first.last_zxid);
    drop(first);
    // The connection of `mntr` counts too.
    let are_all_closed = || figure(&addr, "num_alive_connections") == Some(1);
    wait_until("the first connection ends", are_all_closed);
    ZkClient::handshake(&addr, &request).unwrap().call(&Request::CloseSession);
    wait_until("the second connection ends", are_all_closed);
    let names =
        ["connection_request_count", "connection_revalidate_count", "connection_drop_count"];
    assert_eq!(names.map(|name| figure(&addr, name)), [Some(2), Some(1), Some(1)]);
}

#[test]
fn leader_counts_proposals_commits_and_syncs() {
    let ensemble = TestEnsemble::builder().port(Port::ZooKeeper).start();
    ensemble.wait_until_converged();
    let leader = ensemble.leader();
    let [addr, follower] =
        [leader, (leader + 1) % 3].map(|node| ensemble[node].addr(Port::ZooKeeper));
    wait_until("the follower serves", || send_word(&follower, "isro") == "rw");
    let mut client = ZkClient::connect(&follower);
    let counts = |addr| ["proposal_count", "commit_count"].map(|name| figure(addr, name).unwrap());
    let (before, of_follower) = (counts(&addr), counts(&follower));
    client.create("/a", b"", CreateFlags::Persistent);
    client.create("/b", b"", CreateFlags::Persistent);
    // The followers are a majority, so one of them can answer before the leader has stored and
    // applied the write.
    let mut after = before;
    wait_until("the leader has counted both writes", || {
        after = counts(&addr);
        before.into_iter().zip(after).all(|(before, after)| after >= before + 2)
    });
    // The leader also proposes entries of its own, so the length of the log is the upper bound.
    client.create("/c", b"", CreateFlags::Persistent);
    assert!(after.iter().all(|count| *count < client.last_zxid as u64), "{after:?}");
    assert_eq!(counts(&follower), of_follower);
    assert!(figure(&addr, "diff_count") >= Some(2) && figure(&addr, "leader_uptime").is_some());
    assert_eq!(figure(&follower, "leader_uptime"), None);
}

#[test]
fn node_with_a_full_tree_is_read_only_until_nodes_are_deleted() {
    let spare = Addresses::reserve();
    let mut node = TestNode::new().with(json!({"Limits": {"TreeBytes": 1 << 20}}));
    let [commands, _] = open_ports(&mut node, &spare);
    let node = node.start();
    let addr = node.addr(Port::ZooKeeper);
    let is_read_only = || commands.get("/commands/is_read_only").json()["read_only"].as_bool();
    wait_until("the node accepts writes", || is_read_only() == Some(false));
    let mut client = ZkClient::connect(&addr);
    client.create("/a", &[0; 600_000], CreateFlags::Persistent);
    client.create("/b", &[0; 600_000], CreateFlags::Persistent);
    assert_eq!(client.try_call(&create_request("/c", b"", CreateFlags::Persistent)), None);
    assert_eq!(["isro", "ruok"].map(|word| send_word(&addr, word)), ["ro", "imok"]);
    wait_until("the AdminServer says so too", || is_read_only() == Some(true));
    assert_eq!(commands.get("/commands/ruok").text(), RUOK);

    ZkClient::connect(&addr).call(&Request::Delete { path: "/b".into(), version: -1 });
    // The node compares the tree with its limit at its next step, which may follow this word.
    wait_until("the node accepts writes again", || send_word(&addr, "isro") == "rw");
}

#[test]
fn full_node_is_read_only_and_a_full_majority_makes_all_nodes_read_only() {
    let mut ensemble = TestEnsemble::builder().port(Port::ZooKeeper).start();
    let observer = ensemble.add_node();
    ensemble[observer].open_port(Port::ZooKeeper);
    ensemble[observer].add_options(&["--learner"]);
    ensemble[observer].restart();
    let addrs = [0, 1, 2, observer].map(|node| ensemble[node].addr(Port::ZooKeeper));
    wait_until("the node serves", || send_word(&addrs[0], "isro") == "rw");
    let mut client = ZkClient::connect(&addrs[0]);
    client.create("/a", &[0; 600_000], CreateFlags::Persistent);
    client.create("/b", &[0; 600_000], CreateFlags::Persistent);
    for (node, expected) in [(0, ["ro", "rw", "rw", "rw"]), (1, ["ro"; 4])] {
        ensemble[node].configure(json!({"Limits": {"TreeBytes": 1 << 20}}));
        ensemble[node].restart();
        let answers = || addrs.each_ref().map(|addr| send_word(addr, "isro"));
        wait_until("the nodes that refuse writes say so", || answers() == expected);
    }
}

#[test]
fn ports_have_none_of_the_routes_of_the_admin_port() {
    let spare = Addresses::reserve();
    let settings = json!({"AdminKeyApi": true, "ZooKeeper": {"AdminServerPath": "/zk/"}});
    let mut node = TestNode::new().with_port(Port::Admin).with(settings);
    let [commands, metrics] = open_ports(&mut node, &spare);
    let node = node.start();
    node.succeed(&["set", "a", "1"]);
    for path in ["/", "/livez", "/v1/status", "/v1/kv/a"] {
        node.http().get(path).expect(200);
        commands.get(path).expect(404);
        metrics.get(path).expect(404);
    }
    assert_eq!(commands.get("/zk/ruok?a=b").text(), RUOK);
    assert_eq!(commands.get("/zk/dump").json()["error"], "Unknown command: dump");
    for name in ["snapshot?streaming=true", "snap", "restore/", "rest"] {
        let response = commands.get(&format!("/zk/{name}"));
        assert!(response.status == 501 && response.text().contains("zabkeeper backup"), "{name}");
    }
    commands.get("/commands/ruok").expect(404);
    commands.delete("/zk/ruok").expect(405);
}

#[test]
fn idle_connections_do_not_crowd_out_a_probe() {
    let spare = Addresses::reserve();
    let mut node = TestNode::new();
    let [commands, _] = open_ports(&mut node, &spare);
    node.restart();
    wait_until("the node serves", || commands.get("/commands/ruok").text() == RUOK);
    let _idle: Vec<_> = (0..100).map(|_| commands.connect().unwrap()).collect();
    assert_eq!(commands.get("/commands/ruok").text(), RUOK);
}

#[test]
fn occupied_port_is_named() {
    let spare = Addresses::reserve();
    let mut node = TestNode::new();
    open_ports(&mut node, &spare);
    let addr = spare.get(Port::Request);
    let _other = TcpListener::bind(&addr).unwrap();
    let output = node.run_until_exit();
    assert!(output.stderr.contains(&format!("{addr} (ZooKeeper.MetricsAddr)")), "{output:#?}");
}
