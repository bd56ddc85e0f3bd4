//! Subtrees that were deleted key by key, and the variable that names the ensemble.

use crate::cli_support::{RunOutput, run_with_input, to_run_output, zabkeeper_command};
use crate::incidents::fixtures::ensemble;
use crate::incidents::history::support::wait_until_recorded;
use crate::support::{Port, TestNode};
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use std::thread;
use std::time::Duration;
use zabkeeper_zookeeper::client::{CreateFlags, Request};

fn run_with_variable(node: &TestNode, args: &[&str]) -> RunOutput {
    let mut command = zabkeeper_command(args);
    to_run_output(&run_with_input(command.env("ZABKEEPER_CONFIG", &node.config_file), b""))
}

#[test]
fn state_before_the_latest_run_is_proposed_and_a_point_inside_it_gets_a_warning() {
    let ensemble = ensemble(1, json!({"History": {"Hours": 1}}));
    let run = |args: &[&str]| run_with_variable(&ensemble[0], args);
    crate::cli_support::wait_until("the history has begun", || {
        run(&["history", "/"]).exit_code == 0
    });
    let mut client = ZkClient::connect(ensemble[0].addr(Port::ZooKeeper));
    let delete = |client: &mut ZkClient, path: &str| {
        client.call(&Request::Delete { path: path.into(), version: -1 });
        client.last_zxid.to_string()
    };
    client.create("/app", b"", CreateFlags::Persistent);
    client.create("/app/obsolete", b"", CreateFlags::Persistent);
    delete(&mut client, "/app/obsolete");
    let paths = ["/app/a", "/app/b", "/app/c"];
    paths.iter().for_each(|path| client.create(path, b"", CreateFlags::Persistent));
    client.create("/app/lock", b"", CreateFlags::Ephemeral);
    let before = client.last_zxid.to_string();
    let revisions = paths.map(|path| delete(&mut client, path));
    delete(&mut client, "/app/lock");
    let last = delete(&mut client, "/app");
    client.create("/app", b"", CreateFlags::Ephemeral);
    delete(&mut client, "/app");

    wait_until_recorded(&ensemble[0]);
    let proposal = run(&["undelete", "app"]);
    assert!(proposal.stdout.contains("Would create 4 keys"), "{proposal:#?}");
    assert!(proposal.stdout.contains(&format!("--at {before} --yes")), "{proposal:#?}");
    for (point, exit_code) in [(&revisions[1], 0), (&last, 1)] {
        let output = run(&["undelete", "app", "--at", point]);
        assert_eq!(output.exit_code, exit_code, "{output:#?}");
        assert!(output.stderr.contains(&format!("use --at {before}")), "{output:#?}");
    }
    assert!(!run(&["undelete", "app", "--at", &before]).stderr.contains("warning"));
    assert_eq!(run(&["undelete", "other"]).exit_code, 2);
}

#[test]
fn one_variable_serves_all_commands_and_must_agree_with_the_endpoints() {
    let mut ensemble = ensemble(1, json!({"History": {"Hours": 1}}));
    let node = &ensemble[0];
    crate::cli_support::wait_until("the history has begun", || {
        run_with_variable(node, &["history", "/"]).exit_code == 0
    });
    let backup = format!("backup {}", node.path("a.zkb").display());
    let commands =
        ["set a 1", "status", "top --seconds 1", "du", &backup, "get a --at 1ms", "member list"];
    for command in commands {
        let output = run_with_variable(node, &command.split(' ').collect::<Vec<_>>());
        assert_eq!(output.exit_code, 0, "{command}: {output:#?}");
    }
    for args in [&["get", "a"][..], &["du"], &["history", "a"]] {
        let mut command = zabkeeper_command(args);
        command
            .env("ZABKEEPER_CONFIG", &node.config_file)
            .env("ZABKEEPER_ENDPOINTS", "127.0.0.1:1");
        let output = to_run_output(&run_with_input(&mut command, b""));
        assert!(output.exit_code == 2 && output.stderr.contains("unset one"), "{output:#?}");
    }
    ensemble.kill(0);
    // The history of a running node is at most three seconds old.
    thread::sleep(Duration::from_millis(3_100));
    let output = run_with_variable(&ensemble[0], &["history", "a"]);
    assert!(output.stderr.trim_end().ends_with("use another node"), "{output:#?}");
}
