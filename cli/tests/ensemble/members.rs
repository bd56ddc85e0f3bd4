//! Tests membership changes with real processes: nodes join, leave and replace each other under
//! load.

use crate::cli_support::{run, wait_until};
use crate::operator::{CountingWriter, count_written_keys, member_names, run_admin, run_admin_ok};
use crate::support::{Addresses, TestEnsemble, TestNode, key, unused_addr};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::thread;
use std::time::Duration;
use zabkeeper_client::{Client, ClientOptions, Operations};

fn start_learner(ensemble: &TestEnsemble) -> TestNode {
    let mut learner = TestNode::new();
    learner.add_options(&["--learner"]);
    learner.spawn_joining(&ensemble.endpoint(0));
    learner.wait_until_ready();
    learner
}

#[test]
#[ignore = "needs time"]
fn a_dead_disk_is_replaced_under_load() {
    for same_address in [true, false] {
        let mut ensemble = TestEnsemble::start();
        let writer = CountingWriter::start(ensemble.client_of(&[0, 1]));
        ensemble.kill(2);
        fs::remove_dir_all(ensemble[2].data_dir()).unwrap();
        let mut new = if same_address {
            TestNode::at(ensemble[2].addresses.clone())
        } else {
            TestNode::new()
        };
        if same_address {
            // After the loss of its data, n3 creates an empty journal, and the ensemble refuses n3.
            // A new node must be able to use the directory with this journal.
            ensemble.restart(2);
            assert_eq!(ensemble[2].wait_for_exit(), Some(9));
            fs::rename(ensemble[2].data_dir(), new.data_dir()).unwrap();
        }
        let endpoints = ensemble.endpoint(0);
        new.spawn_joining(&endpoints);
        run_admin_ok(&endpoints, &["member", "replace", "n3", &new.endpoint]);
        new.wait_until_ready();
        assert_eq!(member_names(&endpoints), ["n1", "n2", "n4"]);
        // Thanks to the new node, the ensemble survives the loss of another node.
        ensemble.kill(1);
        let mut client = ensemble.client_of(&[0]);
        client.set(&key("after"), b"".as_slice().into()).expect("two of three nodes serve");
        writer.stop_and_verify(client);
    }
}

#[test]
fn an_ensemble_grows_from_one_to_three_nodes_and_shrinks_again() {
    let mut first = TestNode::new().start();
    let endpoint = first.endpoint.clone();
    run_admin_ok(&endpoint, &["set", "a", "b"]);
    let mut others = [TestNode::new(), TestNode::new()];
    for node in &mut others {
        node.spawn_joining(&endpoint);
    }
    run_admin_ok(&endpoint, &["member", "add", &others[0].endpoint, &others[1].endpoint]);
    assert_eq!(member_names(&endpoint), ["n1", "n2", "n3"]);
    // It must be possible to remove n1 even if it is the leader.
    run_admin_ok(&endpoint, &["member", "remove", "n1"]);
    assert_eq!(first.wait_for_exit(), Some(8), "it leaves by itself");
    let endpoint = others[0].endpoint.clone();
    assert_eq!(member_names(&endpoint), ["n2", "n3"]);
    run_admin_ok(&endpoint, &["member", "remove", "n3"]);
    assert_eq!(others[1].wait_for_exit(), Some(8));
    assert_eq!(run_admin(&endpoint, &["get", "a"]).stdout, "b\n");
}

#[test]
#[ignore = "needs time"]
fn all_nodes_are_replaced_and_the_new_ones_survive_kill_9() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    // This client only knows n1, which will be removed, so it must find the new members by itself.
    let writer = CountingWriter::start(ensemble.client_of(&[0]));
    let mut new = [TestNode::new(), TestNode::new(), TestNode::new()];
    for node in &mut new {
        node.spawn_joining(&endpoints);
    }
    let addresses: Vec<&str> = new.iter().map(|node| node.endpoint.as_str()).collect();
    run_admin_ok(&endpoints, &[&["member", "add"][..], &addresses].concat());
    run_admin_ok(&endpoints, &["member", "remove", "n1", "n2", "n3"]);
    for node in 0..3 {
        assert_eq!(ensemble[node].wait_for_exit(), Some(8), "n{} leaves by itself", node + 1);
    }
    let endpoints = addresses.join(",");
    let before = count_written_keys(&endpoints);
    wait_until("the client finds the new nodes", || count_written_keys(&endpoints) > before);
    let client = Client::connect(ClientOptions::new(vec![addresses[0].to_owned()])).unwrap();
    writer.stop_and_verify(client);
    new.iter_mut().for_each(TestNode::kill);
    // Nodes that have joined can restart even if `--join` contains no address of a member.
    for node in &mut new {
        node.spawn_joining("127.0.0.1:1");
    }
    assert_eq!(run_admin(&endpoints, &["get", "a"]).stdout, "b\n");
    assert_eq!(member_names(&endpoints), ["n4", "n5", "n6"]);
    let output = ensemble[0].run_until_exit();
    assert_eq!(output.exit_code, 8, "a removed node must exit: {output:#?}");
}

#[test]
fn learner_serves_reads_but_does_not_count_for_quorum() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let mut learner = TestNode::new();
    learner.spawn_joining(&endpoints);
    run_admin_ok(&endpoints, &["member", "add", &learner.endpoint, "--learner"]);
    learner.wait_until_ready();
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    wait_until("the learner has it", || {
        run_admin(&learner.endpoint, &["get", "a", "--local"]).stdout == "b\n"
    });
    // A learner forwards writes to the leader.
    run_admin_ok(&learner.endpoint, &["set", "a", "c"]);
    ensemble.kill(1);
    ensemble.kill(2);
    let output = run(&["set", "a", "d", "--endpoints", &endpoints, "--timeout", "2s"]);
    assert_ne!(output.exit_code, 0, "one voter of three is no majority: {output:#?}");
    ensemble.restart(1);
    run_admin_ok(&endpoints, &["member", "promote", "n4"]);
    run_admin_ok(&endpoints, &["member", "remove", "n3"]);
    run_admin_ok(&endpoints, &["set", "a", "e"]);
}

#[test]
#[ignore = "needs time"]
fn a_node_that_missed_three_changes_finds_the_new_members() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    ensemble.kill(2);
    let mut new = [TestNode::new(), TestNode::new(), TestNode::new()];
    for node in &mut new {
        node.spawn_joining(&endpoints);
    }
    run_admin_ok(
        &endpoints,
        &["member", "add", &new[0].endpoint, &new[1].endpoint, &new[2].endpoint],
    );
    run_admin_ok(&endpoints, &["member", "remove", "n1"]);
    assert_eq!(ensemble[0].wait_for_exit(), Some(8));
    let endpoints = new.each_ref().map(|node| node.endpoint.as_str()).join(",");
    run_admin_ok(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(ensemble[1].wait_for_exit(), Some(8));
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    // The configuration of this node only names n1 and n2, which were removed. The node must find
    // the new members nevertheless.
    ensemble.restart(2);
    let restarted = ensemble.endpoint(2);
    wait_until("it has the data", || {
        run_admin(&restarted, &["get", "a", "--local"]).stdout == "b\n"
    });
    new[0].kill();
    run_admin_ok(&endpoints, &["set", "a", "c"]);
}

#[test]
fn a_change_that_only_the_leader_logged_can_be_repeated() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoints();
    let leader = ensemble.leader();
    let others = ensemble.others(leader);
    let mut new = TestNode::new();
    new.spawn_joining(&endpoints);
    for node in &others {
        ensemble[*node].pause();
    }
    let change = {
        let endpoints = endpoints.clone();
        let address = new.endpoint.clone();
        thread::spawn(move || run_admin_ok(&endpoints, &["member", "add", &address]))
    };
    thread::sleep(Duration::from_millis(300));
    ensemble.kill(leader);
    for node in &others {
        ensemble[*node].resume();
    }
    ensemble.leader();
    ensemble.restart(leader);
    change.join().expect("the command repeats its request");
    assert_eq!(member_names(&endpoints), ["n1", "n2", "n3", "n4"]);
}

#[test]
fn learners_add_themselves() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    let joined = start_learner(&ensemble);
    // Like gometa's watchers, this learner finds the voters through the field `Peer` of its
    // configuration file.
    let mut watcher = TestNode::new().with(json!({"Peer": [{"RequestAddr": endpoints}]}));
    watcher.add_options(&["--learner"]);
    watcher.restart();
    for node in [&joined, &watcher] {
        for entry in fs::read_dir(node.data_dir()).unwrap().map(Result::unwrap) {
            let mode = entry.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "others can read {entry:?}");
        }
        assert_eq!(fs::metadata(node.data_dir()).unwrap().permissions().mode() & 0o077, 0);
        wait_until("the learner has the data", || {
            run_admin(&node.endpoint, &["get", "a", "--local"]).stdout == "b\n"
        });
    }
    assert_eq!(member_names(&endpoints), ["n1", "n2", "n3", "n4", "n5"]);
    // Learners do not count towards a majority: two of the three voters are enough, although the
    // ensemble has five members.
    ensemble.kill(1);
    run_admin_ok(&endpoints, &["set", "a", "c"]);
}

#[test]
fn a_node_keeps_its_address_if_join_no_longer_resolves() {
    let ensemble = TestEnsemble::start();
    let mut joined = start_learner(&ensemble);
    joined.kill();
    // Each label of a host name has at most 63 characters. This name contains a longer label, so it
    // never resolves.
    let mut command = joined.server_command(&["--join", &format!("{}:5003", "a".repeat(64))]);
    command.arg("--data-dir").arg(joined.data_dir());
    joined.spawn_command(command);
    let ready = joined.wait_until_ready();
    assert!(ready.ends_with(&format!(" request={}", joined.endpoint)), "{ready}");
}

#[test]
fn moved_node_updates_its_address_automatically() {
    let mut ensemble = TestEnsemble::start();
    let writer = CountingWriter::start(ensemble.client_of(&[0, 1]));
    ensemble.kill(2);
    ensemble[2].move_to(Addresses::reserve());
    ensemble.restart(2);
    let moved = ensemble.endpoint(2);
    wait_until("the ensemble knows its new address", || {
        run_admin(&ensemble.endpoint(0), &["member", "list"]).stdout.contains(&moved)
    });
    // After n1 is killed, only n2 and the moved node remain. They form a majority only if n2 knows
    // the new address of the moved node.
    ensemble.kill(0);
    let client = ensemble.client_of(&[1, 2]);
    writer.stop_and_verify(client);
}

#[test]
fn a_node_that_moves_before_it_notices_that_it_was_added_reports_its_address() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let mut new = TestNode::new();
    // Nobody answers at this address, so the node cannot notice that it was added.
    new.spawn_joining(&unused_addr());
    let old = new.endpoint.clone();
    let list = || run_admin(&endpoints, &["member", "list"]).stdout;
    thread::scope(|scope| {
        scope.spawn(|| run_admin_ok(&endpoints, &["member", "add", &old]));
        wait_until("the node is added", || list().contains(&old));
        new.kill();
        new.move_to(Addresses::reserve());
        new.spawn_joining(&endpoints);
        wait_until("the ensemble knows its new address", || {
            let list = list();
            list.contains(&new.endpoint) && !list.contains(&old)
        });
    });
}

#[test]
#[ignore = "needs time"]
fn a_copy_of_a_running_node_does_not_replace_its_addresses() {
    let ensemble = TestEnsemble::start();
    let original = start_learner(&ensemble);
    let mut copy = TestNode::new();
    // `cp` fails if a file is renamed after it has listed the directory.
    original.pause();
    let copied = Command::new("cp").arg("-r").args([original.data_dir(), copy.data_dir()]).status();
    original.resume();
    assert!(copied.unwrap().success());
    copy.spawn_joining(&ensemble.endpoint(0));
    copy.wait_for_log(&["another process already runs as n4"]);
    let list = run_admin(&ensemble.endpoint(0), &["member", "list"]).stdout;
    assert!(list.contains(&original.endpoint) && !list.contains(&copy.endpoint), "{list}");
}

#[test]
fn new_node_waits_and_invalid_member_commands_are_refused() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    let assert_refused = |args: &[&str], code, text: &str| {
        let output = run_admin(&endpoints, args);
        assert!(output.exit_code == code && output.stderr.contains(text), "{args:?}: {output:#?}");
    };
    assert_refused(&["member", "remove", "n9"], 1, "n9 is not a member");
    assert_refused(&["member", "remove", "n1", "n2", "n3"], 1, "at least one voter must remain");
    assert_refused(&["member", "add", &ensemble.endpoint(1)], 1, "already belongs to an ensemble");
    assert_refused(&["member", "change-status", "5"], 1, "knows no change 5");
    assert_refused(&["member", "remove", "three"], 2, "n1, n2");
    assert_refused(&["leader", "move", "n7"], 1, "n7 is not a member");
    let mut new = TestNode::new();
    let add = ["member", "add", &new.endpoint, "--endpoints", &endpoints, "--timeout", "2s"];
    let output = run(&add);
    assert!(
        output.exit_code == 1 && output.stderr.contains("start the new node there"),
        "{output:#?}"
    );
    new.spawn_joining(&endpoints);
    wait_until("it waits", || new.data_dir().join("pending-join").exists());
    let output = run(&["get", "a", "--endpoints", &new.endpoint, "--timeout", "1s"]);
    assert_eq!(output.exit_code, 3, "it serves nobody: {output:#?}");
    let output = run(&["status", "--endpoints", &format!("{endpoints},{}", new.endpoint)]);
    assert!(output.stdout.contains("it waits to be added to an ensemble"), "{output:#?}");
    // If the node restarts before it is added, its id must not change. The file `pending-join`
    // contains this id.
    let before = fs::read(new.data_dir().join("pending-join")).unwrap();
    new.kill();
    new.spawn_joining(&endpoints);
    run_admin_ok(&endpoints, &["member", "add", &new.endpoint]);
    new.wait_until_ready();
    let id = String::from_utf8(before).unwrap();
    let members = run_admin(&endpoints, &["member", "list", "--output", "json"]).stdout;
    assert!(members.contains(&format!("i{}", id.trim())), "{members}");
}

#[test]
fn the_leadership_moves_on_request() {
    let ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoints();
    for to in ["n1", "n2", "n3", "n1"] {
        // A leader refuses a successor that has not joined it yet.
        let epoch = ensemble[ensemble.leader()].status().current;
        wait_until("all nodes have joined the leader", || {
            let mut statuses = (0..3).map(|node| ensemble[node].status());
            statuses.all(|status| status.role.is_serving() && status.current >= epoch)
        });
        let output = run_admin(&endpoints, &["leader", "move", to]);
        assert_eq!(
            (output.exit_code, output.stdout.as_str()),
            (0, format!("{to} leads\n").as_str())
        );
    }
}
