//! Whose data the nodes take over, and when they refuse to.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{RunOutput, wait_until};
use crate::support::{Port, own_host};
use crate::zookeeper::convert::copy_sample;
use crate::zookeeper_client::ZkClient;
use std::fs;
use std::net::TcpListener;
use std::thread;
use zabkeeper_zookeeper::client::CreateFlags;
use zabkeeper_zookeeper::files::FENCE_NAME;

fn with_data<const COUNT: usize>() -> [Machine; COUNT] {
    let machines = machines();
    machines.iter().for_each(Machine::add_data);
    machines
}

fn check_all(machines: &[Machine]) -> Vec<RunOutput> {
    thread::scope(|scope| {
        let files = machines.iter().map(|machine| machine.node.config_file.as_str());
        let check = |file| move || crate::cli_support::run(&["zookeeper", "check", file]);
        let threads: Vec<_> = files.map(|file| scope.spawn(check(file))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

#[test]
fn check_names_the_size_of_the_copy_unless_the_server_is_alone() {
    let check = |machine: &Machine, format| {
        machine.run(&["zookeeper", "check", "--wait", "1ms", "--output", format]).stdout
    };
    let [machine, ..] = with_data::<3>();
    let text = check(&machine, "text");
    assert!(text.contains(" MB; its transfer adds to the stop"), "{text}");
    let report: serde_json::Value = serde_json::from_str(&check(&machine, "json")).unwrap();
    assert!(report["copy_bytes"].as_u64() > Some(0), "{report:#}");

    let [single] = with_data();
    assert!(check(&single, "json").contains(r#""copy_bytes":null"#));
}

#[test]
#[ignore = "needs time"]
fn newest_server_wins_once_all_voters_run_and_an_observer_follows() {
    let mut machines = with_data::<4>();
    let observer = machines[3].line(4) + ":observer";
    machines.iter().for_each(|machine| machine.append(&observer));
    fs::remove_file(machines[1].file("log.200000001")).unwrap();
    fs::remove_dir_all(machines[2].file("")).unwrap();
    for (output, machine) in check_all(&machines).iter().zip(&machines) {
        assert_eq!(output.exit_code, 0, "{output:#?}");
        assert!(!machine.node.path("zabkeeper").exists() && !machine.has_fence());
    }

    for index in [0, 1, 3] {
        machines[index].spawn();
    }
    machines[0].node.wait_for_log(&["waiting for", "server.3", "TCP", "UDP"]);
    for machine in [0, 1, 3].map(|index| &machines[index]) {
        assert_eq!([machine.word("ruok"), machine.word("isro")], ["imok", "null"]);
        assert!(ZkClient::try_connect(machine.node.addr(Port::ZooKeeper)).is_none());
        assert!(!machine.has_fence());
    }
    run_all(&mut machines, 3);
    machines[0].node.wait_for_log(&["the takeover is complete"]);
    assert!(machines[3].word("srvr").contains("Mode: observer"));
    assert!(machines[2].succeed(&["list", "early", "--config"]).contains("queue"));
    let convert =
        machines[0].node.run(&["zookeeper", "convert", &machines[0].node.config_file, "x"]);
    assert!(convert.stderr.contains("has taken over"), "{convert:#?}");
}

#[test]
#[ignore = "needs time"]
fn takeover_continues_after_a_kill_at_each_step() {
    let mut machines = with_data::<3>();
    let steps = ["pending-join", "takeover-voters", "takeover-promise", "addresses"];
    for (index, file) in steps.map(|file| (2, file)).into_iter().chain([(0, "addresses")]) {
        machines.iter_mut().for_each(Machine::spawn);
        let dir = machines[index].node.path("zabkeeper");
        wait_until(file, || dir.join(file).exists() || dir.join("addresses").exists());
        machines.iter_mut().for_each(|machine| machine.node.kill());
        let has_started = machines[2].node.path("zabkeeper/addresses").exists();
        assert!(!has_started || machines.iter().all(Machine::has_fence));
    }
    run_all(&mut machines, 3);
    assert!(machines[0].succeed(&["list", "early", "--config"]).contains("queue"));
}

#[test]
#[ignore = "needs time"]
fn disagreeing_servers_and_missing_data_are_errors_that_leave_no_fence() {
    type Damage = fn(&[Machine; 2]);
    let cases: [(Damage, &str); 3] = [
        (|it| it[1].append(&(it[0].line(1) + ":observer")), "the same lines server.N"),
        (|it| fs::remove_dir_all(it[1].file("")).unwrap(), "only a minority"),
        (
            |it| it[1].append(&format!("dataLogDir={}", move_logs_away(&it[1]))),
            "server.2 has a snapshot without the logs",
        ),
    ];
    for (damage, message) in cases {
        let mut machines = with_data::<2>();
        damage(&machines);
        let output = &check_all(&machines)[0];
        assert!(output.exit_code == 1 && output.stdout.contains(message), "{output:#?}");
        if message.contains("lines") {
            // Otherwise, the second server is the only voter that it knows.
            machines[1].append(&format!("{}\nserver.3={}:1:2", machines[0].line(1), own_host()));
        }
        machines.iter_mut().for_each(Machine::spawn);
        let has_failed = |machine: &Machine| machine.node.log().contains(message);
        wait_until(message, || machines.iter().any(has_failed));
        let failed = machines.iter_mut().find(|machine| has_failed(machine)).unwrap();
        assert_eq!(failed.node.wait_for_exit(), Some(2));
        assert!(!machines.iter().any(Machine::has_fence));
    }
}

fn move_logs_away(machine: &Machine) -> String {
    for log in ["log.100000001", "log.200000001"] {
        fs::rename(machine.file(log), machine.node.path(log)).unwrap();
    }
    machine.node.path("unmounted").display().to_string()
}

#[test]
fn damaged_files_and_a_running_zookeeper_are_errors_that_leave_no_fence() {
    let [mut machine] = with_data();
    let zookeeper = TcpListener::bind(machine.node.addr(Port::ZooKeeper)).unwrap();
    // This listener is no Java process, so `check` cannot read its flags.
    machine.flags = Some(String::new());
    assert!(machine.succeed(&["zookeeper", "check"]).contains("the shortest session timeout is"));
    assert!(machine.run(&["server", "--config"]).stderr.contains("If ZooKeeper runs, stop it"));
    drop(zookeeper);
    for log in ["log.100000001", "log.200000001"] {
        let mut bytes = fs::read(machine.file(log)).unwrap();
        bytes[40] ^= 1;
        fs::write(machine.file(log), bytes).unwrap();
        assert!(machine.run(&["zookeeper", "check"]).stdout.contains(log));
        machine.assert_start_fails(log);
        assert!(!machine.has_fence());
        machine.add_data();
    }
    run_all(std::slice::from_mut(&mut machine), 1);
}

#[test]
fn session_survives_a_revert_and_an_immediate_second_takeover() {
    let mut machines = with_data::<1>();
    run_all(&mut machines, 1);
    let addr = machines[0].node.addr(Port::ZooKeeper);
    let mut client = ZkClient::connect(&addr);
    client.create("/lock", b"mine", CreateFlags::Ephemeral);
    machines[0].node.kill();
    machines[0].succeed(&["zookeeper", "revert"]);
    assert!(!machines[0].has_fence());
    run_all(&mut machines, 1);
    let mut resumed = client.resume_at(&addr).unwrap();
    assert_eq!(resumed.session.session_id, client.session.session_id);
    assert_eq!(resumed.get_and_watch("/lock"), b"mine");
}

#[test]
fn outdated_data_of_either_system_is_never_served() {
    let mut machines = with_data::<1>();
    run_all(&mut machines, 1);
    let backup = machines[0].node.path("backup.zkb").display().to_string();
    machines[0].succeed(&["set", "a", "1", "--config"]);
    machines[0].succeed(&["backup", &backup, "--config"]);
    machines[0].node.stop();
    fs::remove_dir_all(machines[0].node.path("zabkeeper")).unwrap();
    machines[0].assert_start_fails("ZooKeeper's files are outdated");

    machines[0].succeed(&["restore", &backup, "--config"]);
    run_all(&mut machines, 1);
    assert_eq!(machines[0].node.succeed(&["get", "a"]), "1\n");
    machines[0].node.stop();

    fs::remove_file(machines[0].file(FENCE_NAME)).unwrap();
    machines[0].assert_start_fails("no fence shows which is newer");
}

#[test]
fn running_node_restores_a_deleted_fence() {
    let mut machines = machines::<1>();
    machines[0].add_data();
    run_all(&mut machines, 1);
    fs::remove_file(machines[0].file(FENCE_NAME)).unwrap();
    machines[0].node.wait_for_log(&["WARN", "was deleted, and has been created again"]);
    assert!(machines[0].has_fence());
}

#[test]
fn first_snapshot_alone_is_no_data_unless_the_log_directory_is_missing() {
    let mut machines = machines::<1>();
    let node = &machines[0].node;
    copy_sample("standalone", "snapshot.0", &node.path(""));
    machines[0].append(&format!("dataLogDir={}", node.path("logs").display()));
    machines[0].assert_start_fails("check its dataLogDir");
    fs::create_dir_all(node.path("logs/version-2")).unwrap();
    machines[0].spawn();
    machines[0].node.wait_until_ready();
    assert!(machines[0].node.path("logs/version-2").join(FENCE_NAME).exists());
    assert!(machines[0].file("snapshot.7fffffffffffffff").exists());
    assert_eq!(machines[0].node.succeed(&["list", "/"]), "");
}

#[test]
fn renamed_snapshot_without_logs_is_not_taken_for_an_empty_tree() {
    let [machine] = machines();
    machine.add_data();
    for entry in fs::read_dir(machine.file("")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with("snapshot.") && !name.starts_with("snapshot.0") {
            fs::rename(entry.path(), machine.file("snapshot.0.snappy")).unwrap();
        } else if name.starts_with("log.") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    machine.assert_start_fails("dataLogDir");
}

/// `systemd-tmpfiles` cleans a directory only if it can lock it.
#[test]
fn running_server_locks_out_the_cleaner_but_does_not_wait_for_it() {
    let mut machines = machines::<1>();
    run_all(&mut machines, 1);
    machines[0].node.stop();
    let dirs = ["", "zabkeeper"].map(|name| fs::File::open(machines[0].node.path(name)).unwrap());
    for dir in &dirs {
        dir.try_lock().unwrap();
    }
    run_all(&mut machines, 1);
    for dir in &dirs {
        dir.unlock().unwrap();
        wait_until("the node locks the directory", || {
            let is_locked = dir.try_lock().is_err();
            dir.unlock().unwrap();
            is_locked
        });
    }
}
