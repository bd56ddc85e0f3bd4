//! Tests that no quorum comes to depend on an address that cannot be reached.

use crate::cli_support::{LONG, Ran, free_port, run, until};
use crate::ensemble_support::Ensemble;
use crate::machine::{Machine, accept, admin};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

/// A learner through whose admin port a test uses the HTTP API.
struct HttpNode {
    machine: Machine,
    address: String,
}

impl HttpNode {
    fn start(endpoints: &str) -> Self {
        let mut machine = Machine::new();
        let own = machine.address.clone();
        let address = format!("127.0.0.1:{}", free_port());
        let token = machine.dir.path().join("token");
        fs::write(&token, "secret").unwrap();
        let join = ["--join", endpoints, "--address", &own, "--learner"];
        let http = ["--admin-addr", &address, "--admin-token-file", token.to_str().unwrap()];
        machine.run(&[&join[..], &http].concat());
        machine.ready();
        accept(&machine.address, &["set", "served", "1"]);
        Self { machine, address }
    }

    /// Returns the status code and the body of the response.
    fn request(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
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
fn begin(endpoints: &str, args: &[&str]) -> Ran {
    run(&[args, &["--endpoints", endpoints, "--timeout", "2s"]].concat())
}

fn until_change_waits_for(endpoints: &str, address: &str) {
    until("the change names the address", || {
        admin(endpoints, &["member", "change-status"]).out.contains(address)
    });
}

#[test]
fn a_new_voter_waits_until_its_message_port_is_reached() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let mut new = Machine::new();
    let port: u16 = new.address.rsplit_once(':').unwrap().1.parse().unwrap();
    // The node listens only on 127.0.0.1, so nothing answers at its configured message address.
    let wrong = format!("127.0.0.2:{}", port - 1);
    let election = format!("127.0.0.1:{}", port - 2);
    let host = json!({
        "ElectionAddr": election, "MessageAddr": wrong, "RequestAddr": new.address,
        "ListenIp": "127.0.0.1",
    });
    let config = json!({"Host": host, "Join": [endpoints]});
    let file = new.dir.path().join("node.json");
    fs::write(&file, config.to_string()).unwrap();
    new.run(&["--config", file.to_str().unwrap()]);
    until("it waits", || new.data().join("pending-join").exists());

    let ran = begin(&endpoints, &["member", "add", &new.address, "--change-id", "7"]);
    assert_eq!(ran.code, 4, "{ran:#?}");
    until_change_waits_for(&endpoints, &format!("cannot reach n4 at its message address {wrong}"));
    for command in [&["status"][..], &["member", "list"]] {
        let ran = admin(&endpoints, command);
        assert!(ran.out.contains("change 7 is running"), "{ran:#?}");
    }
    let right = format!("127.0.0.1:{}", port - 1);
    accept(&endpoints, &["member", "set-address", "n4", "--message", &right]);
    accept(&endpoints, &["member", "add", &new.address, "--change-id", "7"]);
}

#[test]
fn a_change_names_the_addresses_of_a_new_voter_that_never_connects() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let mut new = Machine::new();
    let (_listener, wrong_join) = silent_port();
    new.start(&wrong_join);
    until("it waits", || new.data().join("pending-join").exists());
    let ran = begin(&endpoints, &["member", "add", &new.address]);
    assert_eq!(ran.code, 4, "{ran:#?}");
    until_change_waits_for(&endpoints, "cannot reach n4 at its election address");
}

#[test]
fn a_learner_is_promoted_only_after_its_election_port_was_reached() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let learner = HttpNode::start(&endpoints);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong = silent.local_addr().unwrap().to_string();
    accept(&endpoints, &["member", "set-address", "n4", "--election", &wrong]);
    let ran = begin(&endpoints, &["member", "promote", "n4"]);
    assert_eq!(ran.code, 4, "{ran:#?}");
    let problem = format!("cannot reach n4 at its election address {wrong}");
    until_change_waits_for(&endpoints, &problem);
    let tasks = learner.get("/v1/tasks");
    assert!(tasks.to_string().contains(&problem), "{tasks}");
    let ran = admin(&endpoints, &["member", "cancel-change"]);
    assert!(ran.code == 0 && ran.out.contains("cancelled"), "{ran:#?}");
}

#[test]
fn a_running_voter_keeps_its_addresses_if_the_new_ones_do_not_answer() {
    let three = Ensemble::start("");
    let leader = three.leader_of(&[0, 1, 2]);
    three.until_equal(&[0, 1, 2]);
    let endpoints = three.endpoint(leader);
    let (_listener, wrong) = silent_port();
    for (node, option) in [("n1", "--message"), ("n2", "--election"), ("n3", "--message")] {
        let ran = admin(&endpoints, &["member", "set-address", node, option, &wrong]);
        assert!(ran.code == 1 && ran.err.contains(&wrong), "{ran:#?}");
    }
    let list = admin(&endpoints, &["member", "list"]).out;
    assert!(!list.contains(&wrong), "{list}");
}

#[test]
fn a_voter_that_cannot_be_reached_makes_stops_and_removals_unsafe() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let observer = HttpNode::start(&endpoints);
    let answer = |nodes: &str| observer.get(&format!("/v1/safe-to-stop?nodes={nodes}"));
    until("n1 may stop", || answer("n1")["safe"] == true);

    three.stop(2);
    until("n3 is absent", || admin(&endpoints, &["member", "list"]).out.contains("absent"));
    let ran = admin(&endpoints, &["member", "remove", "n2", "--dry-run"]);
    assert!(ran.out.contains("already down: n3; no majority is running"), "{ran:#?}");
    // The addresses of a stopped node cannot be tested, so they are accepted.
    let (_listener, wrong) = silent_port();
    accept(&endpoints, &["member", "set-address", "n3", "--message", &wrong]);
    three.spawn(2);
    until("the reason names the address", || answer("n1")["reason"].to_string().contains(&wrong));
    until("n3 may stop", || answer("n3")["safe"] == true);

    let ran = begin(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(ran.code, 4, "{ran:#?}");
    until_change_waits_for(&observer.machine.address, &wrong);
}

#[test]
fn the_id_of_an_earlier_change_is_refused_for_another_one() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let learner = HttpNode::start(&endpoints);
    let promote = ["member", "promote", "n4", "--change-id", "1"];
    accept(&endpoints, &promote);
    accept(&endpoints, &promote);
    let ran = admin(&endpoints, &["member", "remove", "n4", "--change-id", "1"]);
    assert!(ran.code == 1 && ran.err.contains("choose a new id"), "{ran:#?}");
    let rev = &learner.get("/v1/topology")["rev"];
    let body = json!({"id": 1, "base_rev": rev, "keep": ["n1", "n2", "n3"], "eject": ["n4"]});
    let (status, answer) = learner.request("POST", "/v1/changes", &body.to_string());
    assert!(status == 409 && answer.to_string().contains("choose a new id"), "{answer}");
}
