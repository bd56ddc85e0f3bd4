//! Tests that no quorum comes to depend on an address that cannot be reached.

use crate::cli_support::{RunOutput, run, wait_until};
use crate::operator::{run_admin, run_admin_ok};
use crate::support::{Port, TestEnsemble, TestNode, own_host};
use serde_json::{Value, json};
use std::net::{TcpListener, UdpSocket};

/// Starts a learner through whose admin port a test uses the HTTP API.
fn start_learner(endpoints: &str) -> TestNode {
    let mut node = TestNode::new();
    node.write("token", "secret");
    let token = format!("--admin-token-file={}", node.path("token").display());
    node.add_options(&["--learner", &format!("--admin-addr={}", node.admin_addr), &token]);
    node.spawn_joining(endpoints);
    node.wait_until_ready();
    node.succeed(&["set", "served", "1"]);
    node
}

fn get_json(node: &TestNode, path: &str) -> Value {
    node.http().with_token("secret").get(path).json()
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
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let mut new = TestNode::new();
    // The node listens only on its own host, so nothing answers at its configured message address.
    let wrong_addr = new.addresses.on("127.0.0.2").get(Port::Message);
    let host = json!({"MessageAddr": wrong_addr, "ListenIp": own_host()});
    new.configure(json!({"Host": host, "Join": [endpoints]}));
    new.spawn();
    wait_until("it waits", || new.data_dir().join("pending-join").exists());

    let output = begin_change(&endpoints, &["member", "add", &new.endpoint, "--change-id", "7"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(
        &endpoints,
        &format!("cannot reach n4 at its message address {wrong_addr}"),
    );
    for command in [&["status"][..], &["member", "list"]] {
        let output = run_admin(&endpoints, command);
        assert!(output.stdout.contains("change 7 is running"), "{output:#?}");
    }
    let correct_addr = new.addr(Port::Message);
    run_admin_ok(&endpoints, &["member", "set-address", "n4", "--message", &correct_addr]);
    run_admin_ok(&endpoints, &["member", "add", &new.endpoint, "--change-id", "7"]);
}

#[test]
#[ignore = "needs time"]
fn a_change_names_the_addresses_of_a_new_voter_that_never_connects() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let mut new = TestNode::new();
    let (_listener, wrong_join) = silent_port();
    new.spawn_joining(&wrong_join);
    wait_until("it waits", || new.data_dir().join("pending-join").exists());
    let output = begin_change(&endpoints, &["member", "add", &new.endpoint]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(&endpoints, "cannot reach n4 at its election address");
}

#[test]
fn a_learner_is_promoted_only_after_its_election_port_was_reached() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let learner = start_learner(&endpoints);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong_addr = silent.local_addr().unwrap().to_string();
    run_admin_ok(&endpoints, &["member", "set-address", "n4", "--election", &wrong_addr]);
    let output = begin_change(&endpoints, &["member", "promote", "n4"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    let problem = format!("cannot reach n4 at its election address {wrong_addr}");
    wait_until_change_blocks_on(&endpoints, &problem);
    let tasks = get_json(&learner, "/v1/tasks");
    assert!(tasks.to_string().contains(&problem), "{tasks}");
    let output = run_admin(&endpoints, &["member", "cancel-change"]);
    assert!(output.exit_code == 0 && output.stdout.contains("cancelled"), "{output:#?}");
}

#[test]
#[ignore = "needs time"]
fn a_running_voter_keeps_its_addresses_if_the_new_ones_do_not_answer() {
    let ensemble = TestEnsemble::start();
    let leader = ensemble.leader();
    ensemble.wait_until_converged();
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
#[ignore = "needs time"]
fn a_voter_that_cannot_be_reached_makes_stops_and_removals_unsafe() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let observer = start_learner(&endpoints);
    let safe_to_stop =
        |nodes: &str| get_json(&observer, &format!("/v1/safe-to-stop?nodes={nodes}"));
    wait_until("n1 may stop", || safe_to_stop("n1")["safe"] == true);

    ensemble[2].stop();
    wait_until("n3 is absent", || {
        run_admin(&endpoints, &["member", "list"]).stdout.contains("absent")
    });
    let output = run_admin(&endpoints, &["member", "remove", "n2", "--dry-run"]);
    assert!(output.stdout.contains("already down: n3; no majority is running"), "{output:#?}");
    // The addresses of a stopped node cannot be tested, so they are accepted.
    let (_listener, wrong_addr) = silent_port();
    run_admin_ok(&endpoints, &["member", "set-address", "n3", "--message", &wrong_addr]);
    ensemble.restart(2);
    wait_until("the reason names the address", || {
        safe_to_stop("n1")["reason"].to_string().contains(&wrong_addr)
    });
    wait_until("n3 may stop", || safe_to_stop("n3")["safe"] == true);

    let output = begin_change(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(output.exit_code, 4, "{output:#?}");
    wait_until_change_blocks_on(&observer.endpoint, &wrong_addr);
}

#[test]
fn reused_change_id_is_refused() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let learner = start_learner(&endpoints);
    let promote = ["member", "promote", "n4", "--change-id", "1"];
    run_admin_ok(&endpoints, &promote);
    run_admin_ok(&endpoints, &promote);
    let output = run_admin(&endpoints, &["member", "remove", "n4", "--change-id", "1"]);
    assert!(output.exit_code == 1 && output.stderr.contains("choose a new id"), "{output:#?}");
    let rev = &get_json(&learner, "/v1/topology")["rev"];
    let body = json!({"id": 1, "base_rev": rev, "keep": ["n1", "n2", "n3"], "eject": ["n4"]});
    let http = learner.http().with_token("secret");
    let response = http.request("POST", "/v1/changes", body.to_string().as_bytes()).expect(409);
    assert!(response.text().contains("choose a new id"), "{}", response.text());
}

#[test]
#[ignore = "needs time"]
fn status_and_log_name_udp_if_only_the_election_port_of_a_voter_is_silent() {
    let mut ensemble = TestEnsemble::start();
    ensemble.wait_until_converged();
    let endpoints = ensemble.endpoint(0);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong_addr = silent.local_addr().unwrap().to_string();
    ensemble[2].stop();
    let set_address = ["member", "set-address", "n3", "--election", &wrong_addr];
    wait_until("n3 has the address", || run_admin(&endpoints, &set_address).exit_code == 0);
    ensemble[0].succeed(&["set", "applied", "1"]);
    ensemble[1].stop();
    ensemble[2].spawn();
    let warning = format!("n3 answers over TCP, but not over UDP at {wrong_addr}");
    ensemble[0].wait_for_log(&[&warning]);
    let output = run_admin(&endpoints, &["status"]);
    assert!(
        output.stdout.contains(&warning) && !output.stdout.contains("n2 answers"),
        "{output:#?}"
    );
}

#[test]
#[ignore = "needs minutes"]
fn status_and_log_name_a_silent_message_port_only_while_its_voter_runs() {
    let mut ensemble = TestEnsemble::start();
    ensemble.wait_until_converged();
    let endpoints = ensemble.endpoint(0);
    let (_listener, wrong_addr) = silent_port();
    ensemble[2].stop();
    let set_address = ["member", "set-address", "n3", "--message", &wrong_addr];
    wait_until("n3 has the address", || run_admin(&endpoints, &set_address).exit_code == 0);
    ensemble[2].spawn();
    let warning = format!("n3 answers over UDP, but not over TCP at {wrong_addr}");
    ensemble[0].wait_for_log(&[&warning]);
    let output = run_admin(&endpoints, &["status"]);
    assert!(output.stdout.contains(&warning), "{output:#?}");
    assert_eq!(output.exit_code, 0);

    ensemble[2].stop();
    wait_until("the report ends", || {
        !run_admin(&endpoints, &["status"]).stdout.contains("elections can fail")
    });
    assert!(!ensemble[0].log().contains("n3 serves, but"));
}
