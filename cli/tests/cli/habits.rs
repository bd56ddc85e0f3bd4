//! Tests the commands of etcdctl and zkCli against a node. The unit tests of `cli/src/habits` cover
//! every spelling.

use crate::cli_support::{DevEnsemble, run, run_with_input, to_run_output, zabkeeper_command};

#[test]
fn habits_work_or_get_a_hint_and_change_nothing() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    for key in ["app/a", "apple"] {
        assert_eq!(run(&["--endpoints", dev.endpoints(), "put", key, "1"]).exit_code, 0);
    }
    let run_line = |line: &str| dev.run(&line.split(' ').collect::<Vec<_>>());
    let run_in_client = |line: &str| dev.run_with_input(&["client"], line.as_bytes());
    for (line, expected) in [
        ("get apple --print-value-only", "1\n"),
        ("get apple -w json", r#""value":"1""#),
        ("ls -R /", "/app\n/app/a\n/apple\n"),
        ("ls -r /", "/app\n/app/a\n/apple\n"),
        ("endpoint health", "leading"),
        ("version", "zabkeeper 0."),
    ] {
        for output in [run_line(line), run_in_client(line)] {
            assert_eq!(output.exit_code, 0, "{line}: {output:#?}");
            assert!(output.stdout.contains(expected), "{line}: {output:#?}");
        }
    }

    let before = dev.run(&["export"]).stdout;
    for (line, expected) in [
        ("del --prefix app", "delete app --recursive"),
        ("del app --prefix", "delete app --recursive"),
        ("rmr /app", "delete app --recursive"),
        ("delete app/ --recursive", "the key 'app/'"),
        ("create -e /new", "zabkeeper register"),
        ("create -c /new", "--container"),
        ("set -s /apple 2", "--output json"),
        ("put apple 2 --lease=1", "--ttl"),
        ("getAcl /app", "ZooKeeper client"),
    ] {
        for output in [run_line(line), run_in_client(line)] {
            assert_eq!(output.exit_code, 2, "{line}: {output:#?}");
            assert!(output.stderr.contains(expected), "{line}: {output:#?}");
        }
    }
    for (output, expected) in [
        (run_line("get app/"), "zabkeeper list app --recursive"),
        (run_line("elect leader no-such-proposal"), "--value"),
        (run_in_client("set apple - --ttl 1h"), "stdin contains the commands"),
    ] {
        assert_eq!(output.exit_code, 2, "{output:#?}");
        assert!(output.stderr.contains(expected), "{output:#?}");
    }
    assert_eq!(dev.run(&["export"]).stdout, before);

    assert_eq!(run_in_client("delete app --recursive").exit_code, 0);
    assert_eq!(dev.run(&["list"]).stdout, "/apple\n");

    assert_eq!(run_in_client("set -s value").exit_code, 0);
    assert_eq!(dev.run(&["get", "/-s"]).stdout, "value\n");

    let at_admin_port =
        dev.run(&["get", "apple", "--timeout=3s", "--endpoints", dev.admin_addr(0)]);
    assert!(at_admin_port.stderr.contains("another protocol"), "{at_admin_port:#?}");
}

#[test]
fn the_endpoints_of_etcdctl_are_not_ignored_silently() {
    // The missing directory ends the command before it connects to the default endpoints.
    let mut command = zabkeeper_command(&["get", "key", "--tls", "/nonexistent"]);
    let mut warns_with = |variable| {
        let output = to_run_output(&run_with_input(command.env(variable, "127.0.0.1:1"), b""));
        assert!(output.stderr.contains("/nonexistent"), "{output:#?}");
        output.stderr.contains("ETCDCTL_ENDPOINTS is ignored: set ZABKEEPER_ENDPOINTS")
    };
    assert!(warns_with("ETCDCTL_ENDPOINTS"));
    assert!(!warns_with("ZABKEEPER_ENDPOINTS"));
}
