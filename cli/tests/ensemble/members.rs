//! Tests membership changes with real processes: nodes join, leave and replace each other under
//! load.

use crate::cli_support::{Process, run, until, zabkeeper};
use crate::ensemble_support::{Ensemble, key};
use crate::machine::{Counter, Machine, accept, admin, count, members};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::thread;
use std::time::Duration;
use zabkeeper_runtime_mio::client::{Calls, Client, ClientOptions};

#[test]
fn a_dead_disk_is_replaced_under_load() {
    for same in [true, false] {
        let mut three = Ensemble::start("");
        let writer = Counter::start(three.client(&[0, 1]));
        three.kill(2);
        fs::remove_dir_all(three.data_path(2)).unwrap();
        let mut new = match same {
            true => Machine::at(three.endpoint(2)),
            false => Machine::new(),
        };
        if same {
            // After the loss of its data, n3 creates an empty journal, and the ensemble refuses n3.
            // A new node must be able to use the directory with this journal.
            three.spawn(2);
            assert_eq!(three.exit_code(2), Some(9));
            fs::rename(three.data_path(2), new.data()).unwrap();
        }
        let endpoints = three.endpoint(0);
        new.start(&endpoints);
        accept(&endpoints, &["member", "replace", "n3", &new.address]);
        new.ready();
        assert_eq!(members(&endpoints), ["n1", "n2", "n4"]);
        // Thanks to the new node, the ensemble survives the loss of another node.
        three.kill(1);
        let mut client = three.client(&[0]);
        client.set(&key("after"), b"".as_slice().into()).expect("two of three nodes serve");
        writer.check(client);
    }
}

#[test]
fn an_ensemble_grows_from_one_to_three_nodes_and_shrinks_again() {
    let dir = tempfile::tempdir().unwrap();
    let port = crate::ensemble_support::free_row();
    let addr = |below: u16| format!("127.0.0.1:{}", port - below);
    let config = serde_json::json!({
        "Host": {"ElectionAddr": addr(2), "MessageAddr": addr(1), "RequestAddr": addr(0)},
        "Peer": [],
    });
    let file = dir.path().join("n1.json");
    fs::write(&file, config.to_string()).unwrap();
    let server = ["server", "--config", file.to_str().unwrap(), "--watch-stdin"];
    let mut first = Process::start(&mut zabkeeper(&server));
    first.line(|line| line.starts_with("ready "));
    let endpoint = addr(0);
    accept(&endpoint, &["set", "a", "b"]);
    let mut others = [Machine::new(), Machine::new()];
    others.iter_mut().for_each(|node| node.start(&endpoint));
    accept(&endpoint, &["member", "add", &others[0].address, &others[1].address]);
    assert_eq!(members(&endpoint), ["n1", "n2", "n3"]);
    // It must be possible to remove n1 even if it is the leader.
    accept(&endpoint, &["member", "remove", "n1"]);
    assert_eq!(first.exit_code(), Some(8), "it leaves by itself");
    let endpoint = others[0].address.clone();
    assert_eq!(members(&endpoint), ["n2", "n3"]);
    accept(&endpoint, &["member", "remove", "n3"]);
    assert_eq!(others[1].exit_code(), Some(8));
    assert_eq!(admin(&endpoint, &["get", "a"]).out, "b\n");
}

#[test]
fn all_nodes_are_replaced_and_the_new_ones_survive_kill_9() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    accept(&endpoints, &["set", "a", "b"]);
    // This client only knows n1, which will be removed, so it must find the new members by itself.
    let writer = Counter::start(three.client(&[0]));
    let mut new = [Machine::new(), Machine::new(), Machine::new()];
    new.iter_mut().for_each(|node| node.start(&endpoints));
    let addresses: Vec<&str> = new.iter().map(|node| node.address.as_str()).collect();
    accept(&endpoints, &[&["member", "add"][..], &addresses].concat());
    accept(&endpoints, &["member", "remove", "n1", "n2", "n3"]);
    for node in 0..3 {
        assert_eq!(three.exit_code(node), Some(8), "n{} leaves by itself", node + 1);
    }
    let endpoints = addresses.join(",");
    let before = count(&endpoints);
    until("the client finds the new nodes", || count(&endpoints) > before);
    let client = Client::connect(ClientOptions::new(vec![addresses[0].to_owned()])).unwrap();
    writer.check(client);
    new.iter_mut().for_each(Machine::kill);
    // Nodes that have joined can restart even if `--join` contains no address of a member.
    new.iter_mut().for_each(|node| node.start("127.0.0.1:1"));
    assert_eq!(admin(&endpoints, &["get", "a"]).out, "b\n");
    assert_eq!(members(&endpoints), ["n4", "n5", "n6"]);
    let (code, log) = three.run_to_end(0);
    assert_eq!(code, Some(8), "the old nodes find nobody who counts them: {log}");
}

#[test]
fn a_learner_serves_reads_and_replaces_no_voter() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let mut learner = Machine::new();
    learner.start(&endpoints);
    accept(&endpoints, &["member", "add", &learner.address, "--learner"]);
    learner.ready();
    accept(&endpoints, &["set", "a", "b"]);
    until("the learner has it", || admin(&learner.address, &["get", "a", "--local"]).out == "b\n");
    // A learner forwards writes to the leader.
    accept(&learner.address, &["set", "a", "c"]);
    three.kill(1);
    three.kill(2);
    let ran = run(&["set", "a", "d", "--endpoints", &endpoints, "--timeout", "2s"]);
    assert_ne!(ran.code, 0, "one voter of three is no majority: {ran:#?}");
    three.spawn(1);
    accept(&endpoints, &["member", "promote", "n4"]);
    accept(&endpoints, &["member", "remove", "n3"]);
    accept(&endpoints, &["set", "a", "e"]);
}

#[test]
fn a_node_that_missed_three_changes_finds_the_new_members() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    three.kill(2);
    let mut new = [Machine::new(), Machine::new(), Machine::new()];
    new.iter_mut().for_each(|node| node.start(&endpoints));
    accept(&endpoints, &["member", "add", &new[0].address, &new[1].address, &new[2].address]);
    accept(&endpoints, &["member", "remove", "n1"]);
    assert_eq!(three.exit_code(0), Some(8));
    let endpoints = new.each_ref().map(|node| node.address.as_str()).join(",");
    accept(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(three.exit_code(1), Some(8));
    accept(&endpoints, &["set", "a", "b"]);
    // The configuration of this node only names n1 and n2, which were removed. The node must find
    // the new members nevertheless.
    three.spawn(2);
    let returned = three.endpoint(2);
    until("it has the data", || admin(&returned, &["get", "a", "--local"]).out == "b\n");
    new[0].kill();
    accept(&endpoints, &["set", "a", "c"]);
}

#[test]
fn a_change_that_only_the_leader_logged_can_be_repeated() {
    let mut three = Ensemble::start("");
    let endpoints = [0, 1, 2].map(|node| three.endpoint(node)).join(",");
    let leader = three.leader_of(&[0, 1, 2]);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut new = Machine::new();
    new.start(&endpoints);
    others.iter().for_each(|node| three.pause(*node));
    let change = {
        let (endpoints, address) = (endpoints.clone(), new.address.clone());
        thread::spawn(move || accept(&endpoints, &["member", "add", &address]))
    };
    thread::sleep(Duration::from_millis(300));
    three.kill(leader);
    others.iter().for_each(|node| three.resume(*node));
    three.leader_of(&others);
    three.spawn(leader);
    change.join().expect("the command repeats its request");
    assert_eq!(members(&endpoints), ["n1", "n2", "n3", "n4"]);
}

#[test]
fn learners_add_themselves() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    accept(&endpoints, &["set", "a", "b"]);
    let mut joined = Machine::new();
    let address = joined.address.clone();
    joined.run(&["--join", &endpoints, "--address", &address, "--learner"]);
    joined.ready();
    // Like gometa's watchers, this learner finds the voters through the field `Peer` of its
    // configuration file.
    let mut watcher = Machine::new();
    let port: u16 = watcher.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let addr = |below: u16| format!("127.0.0.1:{}", port - below);
    let host = serde_json::json!({
        "ElectionAddr": addr(2), "MessageAddr": addr(1), "RequestAddr": addr(0),
    });
    let file = watcher.dir.path().join("watcher.json");
    let config = serde_json::json!({"Host": host, "Peer": [{"RequestAddr": endpoints}]});
    fs::write(&file, config.to_string()).unwrap();
    watcher.run(&["--config", file.to_str().unwrap(), "--learner"]);
    watcher.ready();
    for node in [&joined, &watcher] {
        for entry in fs::read_dir(node.data()).unwrap().map(Result::unwrap) {
            let mode = entry.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "others can read {entry:?}");
        }
        assert_eq!(fs::metadata(node.data()).unwrap().permissions().mode() & 0o077, 0);
        until("the learner has the data", || {
            admin(&node.address, &["get", "a", "--local"]).out == "b\n"
        });
    }
    assert_eq!(members(&endpoints), ["n1", "n2", "n3", "n4", "n5"]);
    // Learners do not count towards a majority: two of the three voters are enough, although the
    // ensemble has five members.
    three.kill(1);
    accept(&endpoints, &["set", "a", "c"]);
}

#[test]
fn a_node_keeps_its_address_if_join_no_longer_resolves() {
    let three = Ensemble::start("");
    let mut joined = Machine::new();
    let address = joined.address.clone();
    joined.run(&["--join", &three.endpoint(0), "--address", &address, "--learner"]);
    joined.ready();
    joined.kill();
    // Each label of a host name has at most 63 characters. This name contains a longer label, so it
    // never resolves.
    joined.run(&["--join", &format!("{}:5003", "a".repeat(64)), "--learner"]);
    let ready = joined.process.as_ref().unwrap().line(|line| line.starts_with("ready "));
    assert!(ready.ends_with(&format!(" request={address}")), "{ready}");
}

#[test]
fn a_node_that_moves_with_its_data_needs_no_command() {
    let mut three = Ensemble::start("");
    let writer = Counter::start(three.client(&[0, 1]));
    three.kill(2);
    three.move_node(2);
    three.spawn(2);
    let moved = three.endpoint(2);
    until("the ensemble knows its new address", || {
        admin(&three.endpoint(0), &["member", "list"]).out.contains(&moved)
    });
    // After n1 is killed, only n2 and the moved node remain. They form a majority only if n2 knows
    // the new address of the moved node.
    three.kill(0);
    let client = three.client(&[1, 2]);
    writer.check(client);
}

#[test]
fn a_node_that_moves_before_it_notices_that_it_was_added_reports_its_address() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let mut new = Machine::new();
    // Nobody answers at this address, so the node cannot notice that it was added.
    new.start(&Machine::new().address);
    let old = new.address.clone();
    let list = || admin(&endpoints, &["member", "list"]).out;
    thread::scope(|scope| {
        scope.spawn(|| accept(&endpoints, &["member", "add", &old]));
        until("the node is added", || list().contains(&old));
        new.kill();
        new.address = Machine::new().address;
        new.start(&endpoints);
        until("the ensemble knows its new address", || {
            let list = list();
            list.contains(&new.address) && !list.contains(&old)
        });
    });
}

#[test]
fn a_copy_of_a_running_node_does_not_replace_its_addresses() {
    let three = Ensemble::start("");
    let mut original = Machine::new();
    original.run(&[
        "--join",
        &three.endpoint(0),
        "--address",
        &original.address.clone(),
        "--learner",
    ]);
    original.ready();
    let mut copy = Machine::new();
    let copied = Command::new("cp").arg("-r").args([original.data(), copy.data()]).status();
    assert!(copied.unwrap().success());
    copy.start(&three.endpoint(0));
    until("the copy notices the original", || {
        let log = fs::read_to_string(copy.dir.path().join("log")).unwrap_or_default();
        log.contains("another process already runs as n4")
    });
    let list = admin(&three.endpoint(0), &["member", "list"]).out;
    assert!(list.contains(&original.address) && !list.contains(&copy.address), "{list}");
}

#[test]
fn a_node_waits_to_be_added_and_mistakes_are_explained() {
    let three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    let refused = |args: &[&str], code, text: &str| {
        let ran = admin(&endpoints, args);
        assert!(ran.code == code && ran.err.contains(text), "{args:?}: {ran:#?}");
    };
    refused(&["member", "remove", "n9"], 1, "n9 is not a member");
    refused(&["member", "remove", "n1", "n2", "n3"], 1, "at least one voter must remain");
    refused(&["member", "add", &three.endpoint(1)], 1, "already belongs to an ensemble");
    refused(&["member", "change-status", "5"], 1, "knows no change 5");
    refused(&["member", "remove", "three"], 2, "n1, n2");
    refused(&["leader", "move", "n7"], 1, "n7 is not a member");
    let mut new = Machine::new();
    let add = ["member", "add", &new.address, "--endpoints", &endpoints, "--timeout", "500ms"];
    let ran = run(&add);
    assert!(ran.code == 1 && ran.err.contains("start the new node there"), "{ran:#?}");
    new.start(&endpoints);
    until("it waits", || new.data().join("pending-join").exists());
    let ran = run(&["get", "a", "--endpoints", &new.address, "--timeout", "1s"]);
    assert_eq!(ran.code, 3, "it serves nobody: {ran:#?}");
    let ran = run(&["status", "--endpoints", &format!("{endpoints},{}", new.address)]);
    assert!(ran.out.contains("it waits to be added to an ensemble"), "{ran:#?}");
    // If the node restarts before it is added, its id must not change. The file `pending-join`
    // contains this id.
    let before = fs::read(new.data().join("pending-join")).unwrap();
    new.kill();
    new.start(&endpoints);
    accept(&endpoints, &["member", "add", &new.address]);
    new.ready();
    let id = String::from_utf8(before).unwrap();
    let members = admin(&endpoints, &["member", "list", "--output", "json"]).out;
    assert!(members.contains(&format!("i{}", id.trim())), "{members}");
}

#[test]
fn the_leadership_moves_on_request() {
    let three = Ensemble::start("");
    let endpoints = [0, 1, 2].map(|node| three.endpoint(node)).join(",");
    for to in ["n1", "n2", "n3", "n1"] {
        let ran = admin(&endpoints, &["leader", "move", to]);
        assert_eq!((ran.code, ran.out.as_str()), (0, format!("{to} leads\n").as_str()));
    }
}
