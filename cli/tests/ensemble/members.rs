//! Tests membership changes with real processes: nodes join, leave and replace each other under
//! load.

use crate::cli_support::{TestProcess, run, wait_until, zabkeeper_command};
use crate::ensemble_support::{Ensemble, key};
use crate::machine::{
    CountingWriter, TestMachine, count_written_keys, member_names, run_admin, run_admin_ok,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::thread;
use std::time::Duration;
use zabkeeper_runtime_mio::client::{Client, ClientOptions, Operations};

#[test]
fn a_dead_disk_is_replaced_under_load() {
    for same_address in [true, false] {
        let mut ensemble = Ensemble::start("");
        let writer = CountingWriter::start(ensemble.client(&[0, 1]));
        ensemble.kill(2);
        fs::remove_dir_all(ensemble.data_path(2)).unwrap();
        let mut new = if same_address {
            TestMachine::with_address(ensemble.endpoint(2))
        } else {
            TestMachine::new()
        };
        if same_address {
            // After the loss of its data, n3 creates an empty journal, and the ensemble refuses n3.
            // A new node must be able to use the directory with this journal.
            ensemble.spawn(2);
            assert_eq!(ensemble.wait_for_exit(2), Some(9));
            fs::rename(ensemble.data_path(2), new.data_dir()).unwrap();
        }
        let endpoints = ensemble.endpoint(0);
        new.start_joining(&endpoints);
        run_admin_ok(&endpoints, &["member", "replace", "n3", &new.address]);
        new.wait_until_ready();
        assert_eq!(member_names(&endpoints), ["n1", "n2", "n4"]);
        // Thanks to the new node, the ensemble survives the loss of another node.
        ensemble.kill(1);
        let mut client = ensemble.client(&[0]);
        client.set(&key("after"), b"".as_slice().into()).expect("two of three nodes serve");
        writer.stop_and_verify(client);
    }
}

#[test]
fn an_ensemble_grows_from_one_to_three_nodes_and_shrinks_again() {
    let dir = tempfile::tempdir().unwrap();
    let port = crate::ensemble_support::free_consecutive_ports();
    let addr = |offset: u16| format!("127.0.0.1:{}", port - offset);
    let config = serde_json::json!({
        "Host": {"ElectionAddr": addr(2), "MessageAddr": addr(1), "RequestAddr": addr(0)},
        "Peer": [],
    });
    let file = dir.path().join("n1.json");
    fs::write(&file, config.to_string()).unwrap();
    let server = ["server", "--config", file.to_str().unwrap(), "--watch-stdin"];
    let mut first = TestProcess::start(&mut zabkeeper_command(&server));
    first.wait_for_line(|line| line.starts_with("ready "));
    let endpoint = addr(0);
    run_admin_ok(&endpoint, &["set", "a", "b"]);
    let mut others = [TestMachine::new(), TestMachine::new()];
    for node in &mut others {
        node.start_joining(&endpoint);
    }
    run_admin_ok(&endpoint, &["member", "add", &others[0].address, &others[1].address]);
    assert_eq!(member_names(&endpoint), ["n1", "n2", "n3"]);
    // It must be possible to remove n1 even if it is the leader.
    run_admin_ok(&endpoint, &["member", "remove", "n1"]);
    assert_eq!(first.wait_for_exit(), Some(8), "it leaves by itself");
    let endpoint = others[0].address.clone();
    assert_eq!(member_names(&endpoint), ["n2", "n3"]);
    run_admin_ok(&endpoint, &["member", "remove", "n3"]);
    assert_eq!(others[1].wait_for_exit(), Some(8));
    assert_eq!(run_admin(&endpoint, &["get", "a"]).stdout, "b\n");
}

#[test]
fn all_nodes_are_replaced_and_the_new_ones_survive_kill_9() {
    let mut ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    // This client only knows n1, which will be removed, so it must find the new members by itself.
    let writer = CountingWriter::start(ensemble.client(&[0]));
    let mut new = [TestMachine::new(), TestMachine::new(), TestMachine::new()];
    for node in &mut new {
        node.start_joining(&endpoints);
    }
    let addresses: Vec<&str> = new.iter().map(|node| node.address.as_str()).collect();
    run_admin_ok(&endpoints, &[&["member", "add"][..], &addresses].concat());
    run_admin_ok(&endpoints, &["member", "remove", "n1", "n2", "n3"]);
    for node in 0..3 {
        assert_eq!(ensemble.wait_for_exit(node), Some(8), "n{} leaves by itself", node + 1);
    }
    let endpoints = addresses.join(",");
    let before = count_written_keys(&endpoints);
    wait_until("the client finds the new nodes", || count_written_keys(&endpoints) > before);
    let client = Client::connect(ClientOptions::new(vec![addresses[0].to_owned()])).unwrap();
    writer.stop_and_verify(client);
    new.iter_mut().for_each(TestMachine::kill);
    // Nodes that have joined can restart even if `--join` contains no address of a member.
    for node in &mut new {
        node.start_joining("127.0.0.1:1");
    }
    assert_eq!(run_admin(&endpoints, &["get", "a"]).stdout, "b\n");
    assert_eq!(member_names(&endpoints), ["n4", "n5", "n6"]);
    let (code, log) = ensemble.run_until_exit(0);
    assert_eq!(code, Some(8), "a removed node must exit: {log}");
}

#[test]
fn learner_serves_reads_but_does_not_count_for_quorum() {
    let mut ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let mut learner = TestMachine::new();
    learner.start_joining(&endpoints);
    run_admin_ok(&endpoints, &["member", "add", &learner.address, "--learner"]);
    learner.wait_until_ready();
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    wait_until("the learner has it", || {
        run_admin(&learner.address, &["get", "a", "--local"]).stdout == "b\n"
    });
    // A learner forwards writes to the leader.
    run_admin_ok(&learner.address, &["set", "a", "c"]);
    ensemble.kill(1);
    ensemble.kill(2);
    let output = run(&["set", "a", "d", "--endpoints", &endpoints, "--timeout", "2s"]);
    assert_ne!(output.exit_code, 0, "one voter of three is no majority: {output:#?}");
    ensemble.spawn(1);
    run_admin_ok(&endpoints, &["member", "promote", "n4"]);
    run_admin_ok(&endpoints, &["member", "remove", "n3"]);
    run_admin_ok(&endpoints, &["set", "a", "e"]);
}

#[test]
fn a_node_that_missed_three_changes_finds_the_new_members() {
    let mut ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    ensemble.kill(2);
    let mut new = [TestMachine::new(), TestMachine::new(), TestMachine::new()];
    for node in &mut new {
        node.start_joining(&endpoints);
    }
    run_admin_ok(&endpoints, &["member", "add", &new[0].address, &new[1].address, &new[2].address]);
    run_admin_ok(&endpoints, &["member", "remove", "n1"]);
    assert_eq!(ensemble.wait_for_exit(0), Some(8));
    let endpoints = new.each_ref().map(|node| node.address.as_str()).join(",");
    run_admin_ok(&endpoints, &["member", "remove", "n2"]);
    assert_eq!(ensemble.wait_for_exit(1), Some(8));
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    // The configuration of this node only names n1 and n2, which were removed. The node must find
    // the new members nevertheless.
    ensemble.spawn(2);
    let restarted = ensemble.endpoint(2);
    wait_until("it has the data", || {
        run_admin(&restarted, &["get", "a", "--local"]).stdout == "b\n"
    });
    new[0].kill();
    run_admin_ok(&endpoints, &["set", "a", "c"]);
}

#[test]
fn a_change_that_only_the_leader_logged_can_be_repeated() {
    let mut ensemble = Ensemble::start("");
    let endpoints = [0, 1, 2].map(|node| ensemble.endpoint(node)).join(",");
    let leader = ensemble.wait_for_leader(&[0, 1, 2]);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut new = TestMachine::new();
    new.start_joining(&endpoints);
    for node in &others {
        ensemble.pause(*node);
    }
    let change = {
        let endpoints = endpoints.clone();
        let address = new.address.clone();
        thread::spawn(move || run_admin_ok(&endpoints, &["member", "add", &address]))
    };
    thread::sleep(Duration::from_millis(300));
    ensemble.kill(leader);
    for node in &others {
        ensemble.resume(*node);
    }
    ensemble.wait_for_leader(&others);
    ensemble.spawn(leader);
    change.join().expect("the command repeats its request");
    assert_eq!(member_names(&endpoints), ["n1", "n2", "n3", "n4"]);
}

#[test]
fn learners_add_themselves() {
    let mut ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    run_admin_ok(&endpoints, &["set", "a", "b"]);
    let mut joined = TestMachine::new();
    let address = joined.address.clone();
    joined.start_server(&["--join", &endpoints, "--address", &address, "--learner"]);
    joined.wait_until_ready();
    // Like gometa's watchers, this learner finds the voters through the field `Peer` of its
    // configuration file.
    let mut watcher = TestMachine::new();
    let port: u16 = watcher.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let addr = |offset: u16| format!("127.0.0.1:{}", port - offset);
    let host = serde_json::json!({
        "ElectionAddr": addr(2), "MessageAddr": addr(1), "RequestAddr": addr(0),
    });
    let file = watcher.dir.path().join("watcher.json");
    let config = serde_json::json!({"Host": host, "Peer": [{"RequestAddr": endpoints}]});
    fs::write(&file, config.to_string()).unwrap();
    watcher.start_server(&["--config", file.to_str().unwrap(), "--learner"]);
    watcher.wait_until_ready();
    for node in [&joined, &watcher] {
        for entry in fs::read_dir(node.data_dir()).unwrap().map(Result::unwrap) {
            let mode = entry.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "others can read {entry:?}");
        }
        assert_eq!(fs::metadata(node.data_dir()).unwrap().permissions().mode() & 0o077, 0);
        wait_until("the learner has the data", || {
            run_admin(&node.address, &["get", "a", "--local"]).stdout == "b\n"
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
    let ensemble = Ensemble::start("");
    let mut joined = TestMachine::new();
    let address = joined.address.clone();
    joined.start_server(&["--join", &ensemble.endpoint(0), "--address", &address, "--learner"]);
    joined.wait_until_ready();
    joined.kill();
    // Each label of a host name has at most 63 characters. This name contains a longer label, so it
    // never resolves.
    joined.start_server(&["--join", &format!("{}:5003", "a".repeat(64)), "--learner"]);
    let ready = joined.process.as_ref().unwrap().wait_for_line(|line| line.starts_with("ready "));
    assert!(ready.ends_with(&format!(" request={address}")), "{ready}");
}

#[test]
fn moved_node_updates_its_address_automatically() {
    let mut ensemble = Ensemble::start("");
    let writer = CountingWriter::start(ensemble.client(&[0, 1]));
    ensemble.kill(2);
    ensemble.move_node(2);
    ensemble.spawn(2);
    let moved = ensemble.endpoint(2);
    wait_until("the ensemble knows its new address", || {
        run_admin(&ensemble.endpoint(0), &["member", "list"]).stdout.contains(&moved)
    });
    // After n1 is killed, only n2 and the moved node remain. They form a majority only if n2 knows
    // the new address of the moved node.
    ensemble.kill(0);
    let client = ensemble.client(&[1, 2]);
    writer.stop_and_verify(client);
}

#[test]
fn a_node_that_moves_before_it_notices_that_it_was_added_reports_its_address() {
    let ensemble = Ensemble::start("");
    let endpoints = ensemble.endpoint(0);
    let mut new = TestMachine::new();
    // Nobody answers at this address, so the node cannot notice that it was added.
    new.start_joining(&TestMachine::new().address);
    let old = new.address.clone();
    let list = || run_admin(&endpoints, &["member", "list"]).stdout;
    thread::scope(|scope| {
        scope.spawn(|| run_admin_ok(&endpoints, &["member", "add", &old]));
        wait_until("the node is added", || list().contains(&old));
        new.kill();
        new.address = TestMachine::new().address;
        new.start_joining(&endpoints);
        wait_until("the ensemble knows its new address", || {
            let list = list();
            list.contains(&new.address) && !list.contains(&old)
        });
    });
}

#[test]
fn a_copy_of_a_running_node_does_not_replace_its_addresses() {
    let ensemble = Ensemble::start("");
    let mut original = TestMachine::new();
    original.start_server(&[
        "--join",
        &ensemble.endpoint(0),
        "--address",
        &original.address.clone(),
        "--learner",
    ]);
    original.wait_until_ready();
    let mut copy = TestMachine::new();
    original.copy_data_to(&copy);
    copy.start_joining(&ensemble.endpoint(0));
    wait_until("the copy notices the original", || {
        copy.log().contains("another process already runs as n4")
    });
    let list = run_admin(&ensemble.endpoint(0), &["member", "list"]).stdout;
    assert!(list.contains(&original.address) && !list.contains(&copy.address), "{list}");
}

#[test]
fn new_node_waits_and_invalid_member_commands_are_refused() {
    let ensemble = Ensemble::start("");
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
    let mut new = TestMachine::new();
    let add = ["member", "add", &new.address, "--endpoints", &endpoints, "--timeout", "500ms"];
    let output = run(&add);
    assert!(
        output.exit_code == 1 && output.stderr.contains("start the new node there"),
        "{output:#?}"
    );
    new.start_joining(&endpoints);
    wait_until("it waits", || new.data_dir().join("pending-join").exists());
    let output = run(&["get", "a", "--endpoints", &new.address, "--timeout", "1s"]);
    assert_eq!(output.exit_code, 3, "it serves nobody: {output:#?}");
    let output = run(&["status", "--endpoints", &format!("{endpoints},{}", new.address)]);
    assert!(output.stdout.contains("it waits to be added to an ensemble"), "{output:#?}");
    // If the node restarts before it is added, its id must not change. The file `pending-join`
    // contains this id.
    let before = fs::read(new.data_dir().join("pending-join")).unwrap();
    new.kill();
    new.start_joining(&endpoints);
    run_admin_ok(&endpoints, &["member", "add", &new.address]);
    new.wait_until_ready();
    let id = String::from_utf8(before).unwrap();
    let members = run_admin(&endpoints, &["member", "list", "--output", "json"]).stdout;
    assert!(members.contains(&format!("i{}", id.trim())), "{members}");
}

#[test]
fn the_leadership_moves_on_request() {
    let ensemble = Ensemble::start("");
    let endpoints = [0, 1, 2].map(|node| ensemble.endpoint(node)).join(",");
    for to in ["n1", "n2", "n3", "n1"] {
        let output = run_admin(&endpoints, &["leader", "move", to]);
        assert_eq!(
            (output.exit_code, output.stdout.as_str()),
            (0, format!("{to} leads\n").as_str())
        );
    }
}
