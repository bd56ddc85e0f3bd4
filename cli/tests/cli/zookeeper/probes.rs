//! The ports that stand in for ZooKeeper's AdminServer and metrics provider.

use crate::cli_support::wait_until;
use crate::support::{Addresses, Http, Port, TestEnsemble, TestNode};
use crate::zookeeper_client::send_word;
use serde_json::json;
use std::net::TcpListener;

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
    commands.get("/commands/ruok").expect(404);
    commands.delete("/zk/ruok").expect(405);
}

#[test]
fn idle_connections_do_not_crowd_out_a_probe() {
    let spare = Addresses::reserve();
    let mut node = TestNode::new();
    let [commands, _] = open_ports(&mut node, &spare);
    node.restart();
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
