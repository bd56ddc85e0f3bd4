//! Tests that no quorum comes to depend on an address that cannot be reached.

use crate::cli_support::{RunOutput, TEST_TIMEOUT, free_port, run, wait_until};
use crate::ensemble_support::Ensemble;
use crate::machine::{TestMachine, run_admin, run_admin_ok};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

/// A learner through whose admin port a test uses the HTTP API.
struct HttpNode {
    machine: TestMachine,
    address: String,
}

impl HttpNode {
    fn start(endpoints: &str) -> Self {
        let mut machine = TestMachine::new();
        let client_addr = machine.address.clone();
        let address = format!("127.0.0.1:{}", free_port());
        let token = machine.dir.path().join("token");
        fs::write(&token, "secret").unwrap();
        let join = ["--join", endpoints, "--address", &client_addr, "--learner"];
        let http = ["--admin-addr", &address, "--admin-token-file", token.to_str().unwrap()];
        machine.start_server(&[&join[..], &http].concat());
        machine.wait_until_ready();
        run_admin_ok(&machine.address, &["set", "served", "1"]);
        Self { machine, address }
    }

    /// Returns the status code and the body of the response.
    fn request(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let head = "Host: node\r\nConnection: close\r\nAuthorization: Bearer secret";
        let length = body.len();
        let text =
            format!("{method} {path} HTTP/1.1\r\n{head}\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all((text + body).as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    fn get(&self, path: &str) -> Value {
        self.request("GET", path, "").1
    }
}

/// A TCP port that accepts connections, but never answers.
fn silent_port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Starts a change, and returns without waiting for its end.
fn begin_change(endpoints: &str, args: &[&str]) -> RunOutput {
    run(&[args, &["--endpoints", endpoints, "--timeout", "2s"]].concat())
}

fn wait_until_change_blocks_on(endpoints: &str, address: &str) {
    wait_until("the change names the address", || {
        run_admin(endpoints, &["member", "change-status"]).stdout.contains(address)
    });
}

#[test]
fn a_new_voter_waits_until_its_message_port_is_reached() {
    let ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let mut new = TestMachine::new();
    let port: u16 = new.address.rsplit_once(':').unwrap().1.parse().unwrap();
    // The node listens only on 127.0.0.1, so nothing answers at its configured message address.
    let wrong_addr = format!("127.0.0.2:{}", port - 1);
    let election = format!("127.0.0.1:{}", port - 2);
    let host = json!({
        "ElectionAddr": election, "MessageAddr": wrong_addr, "RequestAddr": new.address,
        "ListenIp": "127.0.0.1",
    });
    let config = json!({"Host": host, "Join": [endpoints]});
    let file = new.dir.path().join("node.json");
    fs::write(&file, config.to_string()).unwrap();
    new.start_server(&["--config", file.to_str().unwrap()]);
    wait_until("it waits", || new.data_dir().join("pending-join").exists());

    let output = begin_change(&endpoints, &["member", "add", &new.address, "--change-id", "7"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(
        &endpoints,
        &format!("cannot reach n4 at its message address {wrong_addr}"),
    );
    for command in [&["status"][..], &["member", "list"]] {
        let output = run_admin(&endpoints, command);
        assert!(output.stdout.contains("change 7 is running"), "{output:#?}");
    }
    let correct_addr = format!("127.0.0.1:{}", port - 1);
    run_admin_ok(&endpoints, &["member", "set-address", "n4", "--message", &correct_addr]);
    run_admin_ok(&endpoints, &["member", "add", &new.address, "--change-id", "7"]);
}

#[test]
fn a_change_names_the_addresses_of_a_new_voter_that_never_connects() {
    let ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let mut new = TestMachine::new();
    let (_listener, wrong_join) = silent_port();
    new.start_joining(&wrong_join);
    wait_until("it waits", || new.data_dir().join("pending-join").exists());
    let output = begin_change(&endpoints, &["member", "add", &new.address]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(&endpoints, "cannot reach n4 at its election address");
}

#[test]
fn a_learner_is_promoted_only_after_its_election_port_was_reached() {
    let ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let learner = HttpNode::start(&endpoints);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong_addr = silent.local_addr().unwrap().to_string();
    run_admin_ok(&endpoints, &["member", "set-address", "n4", "--election", &wrong_addr]);
    let output = begin_change(&endpoints, &["member", "promote", "n4"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    let problem = format!("cannot reach n4 at its election address {wrong_addr}");
    wait_until_change_blocks_on(&endpoints, &problem);
    let tasks = learner.get("/v1/tasks");
    assert!(tasks.to_string().contains(&problem), "{tasks}");
    let output = run_admin(&endpoints, &["member", "cancel-change"]);
    assert!(output.exit_code == 0 && output.stdout.contains("cancelled"), "{output:#?}");
}

#[test]
fn a_running_voter_keeps_its_addresses_if_the_new_ones_do_not_answer() {
    let ensemble = Ensemble::start("");
    let leader = ensemble.wait_for_leader(&[0, 1, 2]);
    ensemble.wait_until_converged(&[0, 1, 2]);
    let endpoints = ensemble.endpoint(leader);
    let (_listener, wrong_addr) = silent_port();
    for (node, option) in [("n1", "--message"), ("n2", "--election"), ("n3", "--message")] {
        let output = run_admin(&endpoints, &["member", "set-address", node, option, &wrong_addr]);
        assert!(output.exit_code == 1 && output.stderr.contains(&wrong_addr), "{output:#?}");
    }
    let list = run_admin(&endpoints, &["member", "list"]).stdout;
    assert!(!list.contains(&wrong_addr), "{list}");
}

#[test]
fn a_voter_that_cannot_be_reached_makes_stops_and_removals_unsafe() {
    let mut ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let observer = HttpNode::start(&endpoints);
    let safe_to_stop = |nodes: &str| observer.get(&format!("/v1/safe-to-stop?nodes={nodes}"));
    wait_until("n1 may stop", || safe_to_stop("n1")["safe"] == true);

    ensemble.stop(2);
    wait_until("n3 is absent", || {
        run_admin(&endpoints, &["member", "list"]).stdout.contains("absent")
    });
    let output = run_admin(&endpoints, &["member", "remove", "n2", "--dry-run"]);
    assert!(output.stdout.contains("already down: n3; no majority is running"), "{output:#?}");
    // The addresses of a stopped node cannot be tested, so they are accepted.
    let (_listener, wrong_addr) = silent_port();
    run_admin_ok(&endpoints, &["member", "set-address", "n3", "--message", &wrong_addr]);
    ensemble.spawn(2);
    wait_until("the reason names the address", || {
        safe_to_stop("n1")["reason"].to_string().contains(&wrong_addr)
    });
    wait_until("n3 may stop", || safe_to_stop("n3")["safe"] == true);

    let output = begin_change(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(&observer.machine.address, &wrong_addr);
}

#[test]
fn reused_change_id_is_refused() {
    let ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let learner = HttpNode::start(&endpoints);
    let promote = ["member", "promote", "n4", "--change-id", "1"];
    run_admin_ok(&endpoints, &promote);
    run_admin_ok(&endpoints, &promote);
    let output = run_admin(&endpoints, &["member", "remove", "n4", "--change-id", "1"]);
    assert!(output.exit_code == 1 && output.stderr.contains("choose a new id"), "{output:#?}");
    let rev = &learner.get("/v1/topology")["rev"];
    let body = json!({"id": 1, "base_rev": rev, "keep": ["n1", "n2", "n3"], "eject": ["n4"]});
    let (status, response) = learner.request("POST", "/v1/changes", &body.to_string());
    assert!(status == 409 && response.to_string().contains("choose a new id"), "{response}");
}
