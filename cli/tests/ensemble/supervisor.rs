//! A supervisor that was written for gometa: it writes the nodes' files, starts them with gometa's
//! flags, and stops them through stdin. It changes the members over HTTP.

use crate::cli_support::{run, wait_until, zabkeeper_command};
use crate::operator::CountingWriter;
use crate::support::{HttpReply, Port, TestNode, key, spare_host};
use serde_json::{Value, json};
use std::assert_matches;
use std::io::Write;
use std::net::{TcpStream, UdpSocket};
use zabkeeper_client::{Client, Operations};
use zabkeeper_core::types::ReadLevel;

const TOKEN: &str = "the-token-of-the-supervisor";

/// The entry for `Host` or `Peer`. Elections and messages share a port number.
fn node_entry(node: &TestNode, wildcard: &str) -> Value {
    json!({
        "ElectionAddr": node.addr(Port::Message),
        "MessageAddr": node.addr(Port::Message),
        "RequestAddr": format!("{wildcard}:{}", node.addresses.port(Port::Request)),
    })
}

fn configure_node(wildcard: &str) -> TestNode {
    let node = TestNode::new().with_port(Port::Admin);
    node.write("token", TOKEN);
    let host = node_entry(&node, wildcard);
    node.with(json!({"Host": host, "AdminTokenFile": "token"}))
}

fn launch(node: &mut TestNode) {
    let command = zabkeeper_command(&["-watch-stdin", "-config", &node.config_file]);
    node.spawn_command(command);
}

fn launch_joining(node: &mut TestNode, member: &TestNode) {
    node.configure(json!({"Join": [member.endpoint]}));
    launch(node);
    wait_until("the new node listens", || TcpStream::connect(&node.endpoint).is_ok());
}

/// The port at a local address that no configuration names.
fn other_addr(node: &TestNode, port: Port) -> String {
    format!("{}:{}", spare_host(), node.addresses.port(port))
}

fn assert_only_native_port_listens_everywhere(node: &TestNode) {
    TcpStream::connect(other_addr(node, Port::Request)).expect("the native port listens");
    for port in [Port::Message, Port::Admin] {
        assert!(TcpStream::connect(other_addr(node, port)).is_err(), "{port:?}");
    }
    UdpSocket::bind(other_addr(node, Port::Message)).expect("elections use only their address");
}

/// Repeats the request while the ensemble has no leader.
fn request(node: &TestNode, method: &str, target: &str, body: &str) -> HttpReply {
    let http = node.http().with_token(TOKEN);
    let mut last_reply = None;
    wait_until("a leader answers", || {
        last_reply.insert(http.request(method, target, body.as_bytes())).status != 503
    });
    last_reply.unwrap()
}

fn confirmed_topology(node: &TestNode) -> Value {
    let mut topology = Value::Null;
    wait_until("the leader confirms the members", || {
        topology = request(node, "GET", "/v1/topology", "").expect(200).json();
        topology["confirmed"] == true
    });
    topology
}

fn post_change(node: &TestNode, id: u64, keep: &[&str], eject: &[&str]) -> HttpReply {
    let topology = confirmed_topology(node);
    let body = json!({"id": id, "base_rev": topology["rev"], "keep": keep, "eject": eject});
    request(node, "POST", "/v1/changes", &body.to_string())
}

fn change_members(node: &TestNode, id: u64, keep: &[&str], eject: &[&str]) {
    // On a busy machine, a new node may not answer in time. The id makes a repetition safe.
    wait_until("the change begins", || {
        let reply = post_change(node, id, keep, eject);
        assert_matches!(reply.status, 200 | 409, "{}", reply.text());
        reply.status == 200
    });
    wait_until("the change is done", || {
        let reply = request(node, "GET", "/v1/tasks", "").expect(200).json();
        let tasks = reply["tasks"].as_array().unwrap();
        tasks.iter().any(|task| task["id"] == id && task["state"] == "done")
    });
}

fn open_client(node: &TestNode) -> Client {
    Client::open(node.client_options(&node.endpoint)).unwrap()
}

/// Waits until the [`CountingWriter`] has added another key.
fn wait_for_write(node: &TestNode) {
    let mut client = open_client(node);
    let mut count = || {
        let read = client.get(&key("count"), ReadLevel::Linearizable).unwrap();
        read.answer.map_or(0, |parent| parent.stat.children)
    };
    let before = count();
    wait_until("the writer continues", || count() > before);
}

#[test]
fn wildcard_opens_only_the_native_port_and_commands_accept_its_file() {
    let mut node = configure_node("");
    let report = node.succeed(&["server", "--check", "--config", &node.config_file]);
    assert!(report.contains("listens for requests on all addresses"), "{report}");
    launch(&mut node);
    let ready = node.wait_until_ready();
    assert!(ready.contains(&format!("request={}", node.endpoint)), "{ready}");
    assert_only_native_port_listens_everywhere(&node);
    node.succeed(&["set", "a", "1", "--endpoints", &other_addr(&node, Port::Request)]);
    let output = run(&["get", "a", "--timeout", "50s", "--config", &node.config_file]);
    assert_eq!(output.stdout.trim(), "1", "{output:#?}");
    node.stop();
}

#[test]
fn address_in_eject_is_refused() {
    let node = configure_node("").start();
    let reply = post_change(&node, 1, &["n1"], &[&node.endpoint]).expect(400);
    assert!(reply.text().contains("name the member by its id"), "{}", reply.text());
}

#[test]
#[ignore = "needs time"]
fn supervisor_grows_replaces_and_restarts_an_ensemble_under_writes() {
    let [mut first, mut second, mut third, mut fourth] =
        ["", "", "0.0.0.0", "[::]"].map(configure_node);
    launch(&mut first);
    first.wait_until_serving();
    let writer = CountingWriter::start(open_client(&first));
    wait_for_write(&first);

    launch_joining(&mut second, &first);
    launch_joining(&mut third, &first);
    change_members(&first, 1, &["n1", &second.endpoint, &third.endpoint], &[]);
    wait_for_write(&third);

    launch_joining(&mut fourth, &first);
    assert_only_native_port_listens_everywhere(&fourth);
    change_members(&first, 2, &["n1", "n3", &fourth.endpoint], &["n2"]);
    assert_eq!(second.wait_for_exit(), Some(8), "the exit code of a removed node");
    wait_for_write(&fourth);
    let before = confirmed_topology(&first);

    // A line stops the first node, and the end of stdin stops the others.
    first.process().child.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    assert_eq!(first.wait_for_exit(), Some(0));
    third.stop();
    fourth.stop();

    let mut nodes = [first, third, fourth];
    let entries = nodes.each_ref().map(|node| node_entry(node, ""));
    for (index, node) in nodes.iter_mut().enumerate() {
        let mut peers = entries.to_vec();
        peers.remove(index);
        node.configure(json!({"Peer": peers}));
        launch(node);
    }
    for (index, node) in nodes.iter().enumerate() {
        node.wait_until_serving();
        assert_only_native_port_listens_everywhere(node);
        let after = confirmed_topology(node);
        assert_eq!(after["cluster"], before["cluster"]);
        assert_eq!(after["members"], before["members"]);
        assert_eq!(after["members"][index]["request"], node.endpoint);
        wait_for_write(node);
    }
    writer.stop_and_verify(open_client(&nodes[2]));
    nodes.iter_mut().for_each(TestNode::stop);
}
