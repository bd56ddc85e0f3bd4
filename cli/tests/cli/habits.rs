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
        ("getAcl /app", "get KEY --acl"),
        ("setAcl /app world:anyone:r", "ZooKeeper client"),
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
fn a_number_after_an_absolute_path_is_not_taken_as_a_count() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let run_script = |script: &str| dev.run_with_input(&["client", "--prompts"], script.as_bytes());
    let allowed = run_script("set /k 2\nSet k v 2\nSet\n/asked\nv\n2\nDelete asked 2\nGet /k 2\n");
    assert_eq!(allowed.exit_code, 0, "{allowed:#?}");
    let keys = "/k\t2\n/k-0\tv-0\n/k-1\tv-1\n";
    assert_eq!(dev.run(&["list", "--values"]).stdout, keys);
    for (line, remedy) in [
        ("set /k new 2", "`cas KEY VALUE --version 2`"),
        ("Set /k new 1", "`cas KEY VALUE --version 1`"),
        ("put /k 'a b' 0", "`cas KEY VALUE --version 0`"),
        ("set /k new -1", "leave it out"),
        ("delete /k 2", "`delete KEY --version 2`"),
        ("del /k 1", "`delete KEY --version 1`"),
        ("rm /k 0", "`delete KEY --version 0`"),
    ] {
        let output = run_script(line);
        let has_remedies = [remedy, "without the leading /"].map(|it| output.stderr.contains(it));
        assert_eq!((output.exit_code, has_remedies), (2, [true; 2]), "{line}: {output:#?}");
    }
    assert_eq!(dev.run(&["list", "--values"]).stdout, keys);
    assert_eq!(run_script("cas /k new --version 0\ndelete /k --version 1\n").exit_code, 0);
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
