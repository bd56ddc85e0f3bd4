//! Tests help texts, exit codes, and error messages for mistakes on the command line.

use crate::cli_support::{closed_pipe, run, run_with_input, zabkeeper_command};
use crate::support::unused_addr;
use std::fs::File;
use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};

#[test]
fn help_of_every_command_has_examples() {
    let main_help = run(&["--help"]);
    assert_eq!(main_help.exit_code, 0);
    for (command, example) in [
        ("dev", "zabkeeper dev --nodes 5"),
        ("server", "ready node=n1"),
        ("client", "| zabkeeper client"),
        ("get", "zabkeeper get app/config --local"),
        ("set", "date | zabkeeper set clock -"),
        ("add", "zabkeeper add lock me"),
        ("delete", "zabkeeper delete app --recursive"),
        ("list", "zabkeeper list app --recursive --values"),
        ("status", "zabkeeper status --output json"),
        ("certs", "zabkeeper certs client admin"),
        ("user", "zabkeeper user add billing --role billing"),
        ("role", "zabkeeper role add billing read,write,watch:/billing"),
        ("access", "zabkeeper access explain billing write"),
        ("zookeeper", "zabkeeper zookeeper config"),
    ] {
        assert!(main_help.stdout.contains(&format!("  {command} ")), "{}", main_help.stdout);
        let help = run(&[command, "--help"]);
        assert_eq!(help.exit_code, 0);
        assert!(help.stdout.contains(example), "{command}: {}", help.stdout);
        assert!(help.stdout.lines().all(|line| line.chars().count() <= 100));
    }
    assert!(main_help.stdout.contains("4  unknown"), "{}", main_help.stdout);
}

#[test]
fn invalid_command_line_is_explained_and_exits_with_2() {
    for (args, expected_error) in [
        (&["frobnicate"][..], "unrecognized subcommand"),
        (&["set", "key"][..], "the value is missing"),
        (&["add", "key", "--ttl", "1h"][..], "the value is missing"),
        (&["set", "key", "a", "--file", "b"][..], "cannot be used with"),
        (&["get", "key", "--timeout", "soon"][..], "'soon' is not a duration"),
        (&["get", "a//b"][..], "the key 'a//b'"),
        (&["get", "key", "--endpoints", "nowhere"][..], "host:port"),
        (&["set", "key", "--file", "/nonexistent"][..], "/nonexistent"),
        (&["get", "key", "--config", "/nonexistent.json"][..], "/nonexistent.json"),
        (&["status", "--endpoints", "nowhere"][..], "host:port"),
        (&["set", "key", "--fiel=c.toml"][..], "--fiel"),
        (&["set", "key", "value", "--endpoints", "http://a:1"][..], "write a:1"),
        (&["frob", "-config=x"][..], "unrecognized subcommand"),
        (&["dev", "--nodes", "8"][..], "1..=7"),
        (&["dev", "--base-port", "65500"][..], "65400"),
    ] {
        let output = run(args);
        assert_eq!(output.exit_code, 2, "{args:?}: {output:#?}");
        assert!(output.stderr.contains(expected_error), "{args:?}: {}", output.stderr);
    }
}

#[test]
fn invalid_member_address_is_explained_and_exits_with_2() {
    // The commands must refuse these addresses without sending a request. If one is sent
    // nevertheless, it reaches this socket, not a real node.
    let ensemble = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = ensemble.local_addr().unwrap().to_string();
    for (args, option, reason) in [
        (&["set-address", "n2", "--election", "10.0.0.9"][..], "--election", "port is missing"),
        (&["set-address", "n2", "--message", "10.0.0.9:0"][..], "--message", "1 to 65535"),
        (&["set-address", "n2", "--request", "0.0.0.0:5003"][..], "--request", "cannot reach"),
        (&["add", "localhost"][..], "HOST:PORT", "port is missing"),
        (&["replace", "n2", "localhost"][..], "HOST:PORT", "port is missing"),
    ] {
        let options = ["--endpoints", &endpoint, "--timeout", "300ms"];
        let output = run(&[&["member"][..], args, &options].concat());
        assert_eq!(output.exit_code, 2, "{args:?}: {output:#?}");
        for text in [option, reason, "write it like 10.0.0.9:5001"] {
            assert!(output.stderr.contains(text), "{args:?}: {}", output.stderr);
        }
    }
}

#[test]
fn unreachable_ensemble_exits_with_3() {
    let endpoint = unused_addr();
    for args in [
        &["set", "key", "value"][..],
        &["get", "key"][..],
        &["get", "key", "--local"][..],
        &["list"][..],
        &["delete", "key"][..],
    ] {
        let output = run(&[args, &["--endpoints", &endpoint, "--timeout", "300ms"]].concat());
        assert_eq!(output.exit_code, 3, "{args:?}: {output:#?}");
        assert!(output.stderr.contains("certainly not done"), "{}", output.stderr);
        assert!(output.stderr.contains(&endpoint), "{}", output.stderr);
        assert!(output.stderr.contains("start the nodes"), "{}", output.stderr);
    }
    let status = run(&["status", "--endpoints", &endpoint]);
    assert_eq!(status.exit_code, 3);
    assert!(status.stdout.contains("no: Connection refused"), "{}", status.stdout);
}

/// The device `/dev/full`, which behaves like a full disk.
fn open_dev_full() -> Stdio {
    Stdio::from(File::options().write(true).open("/dev/full").unwrap())
}

fn exit_code_of(args: &[&str], out: Stdio, err: Stdio) -> Option<i32> {
    let mut command = zabkeeper_command(args);
    command.stdout(out).stderr(err).status().unwrap().code()
}

#[test]
fn exit_codes_do_not_depend_on_a_reader_of_stderr() {
    let dead_addr = unused_addr();
    for (args, expected_code) in [
        (&["get", "key", "--timeout", "1200ms", "--endpoints", &dead_addr][..], 3),
        (&["status", "--endpoints", &dead_addr][..], 3),
        (&["get", "a//b"][..], 2),
        (&["frobnicate"][..], 2),
        (&["server", "--config", "/dev/null"][..], 2),
        (&["bench", "--local", "0"][..], 2),
    ] {
        for err in [open_dev_full as fn() -> Stdio, closed_pipe] {
            assert_eq!(exit_code_of(args, Stdio::null(), err()), Some(expected_code), "{args:?}");
        }
    }
    let script = || {
        exit_code_with_input(zabkeeper_command(&["client"]).stderr(open_dev_full()), b"\xff\nSet\n")
    };
    assert_eq!(script(), Some(2));
}

#[test]
fn unwritable_output_exits_with_6_but_a_closed_pipe_does_not() {
    for args in [&["--help"][..], &["--version"], &["set", "--help"]] {
        assert_eq!(exit_code_of(args, open_dev_full(), Stdio::null()), Some(6), "{args:?}");
        assert_eq!(exit_code_of(args, closed_pipe(), Stdio::null()), Some(0), "{args:?}");
    }
    let mut help = zabkeeper_command(&["client", "--endpoints", "127.0.0.1:1"]);
    assert_eq!(exit_code_with_input(help.stdout(open_dev_full()), b"help\n"), Some(6));
    // The exit code must depend on the result, even if nobody reads the output.
    assert_eq!(
        exit_code_of(&["status", "--endpoints", "127.0.0.1:1"], closed_pipe(), Stdio::null()),
        Some(3)
    );
}

fn exit_code_with_input(command: &mut Command, input: &[u8]) -> Option<i32> {
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait().unwrap().code()
}

#[test]
fn the_program_called_gometa_takes_gometas_flags() {
    let dir = tempfile::tempdir().unwrap();
    let gometa = dir.path().join("gometa");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_zabkeeper"), &gometa).unwrap();
    let file = dir.path().join("client.json");
    std::fs::write(&file, r#"{"Peer": [{"RequestAddr": "127.0.0.1:1"}]}"#).unwrap();
    let flag = format!("-config={}", file.display());
    let run_gometa = |args: &[&str], input: &[u8]| {
        let output = run_with_input(Command::new(&gometa).args(args), input);
        (output.status.code(), String::from_utf8_lossy_owned(output.stderr))
    };
    // As in gometa, the arguments of an interactive command can follow on separate lines.
    let (code, err) = run_gometa(&["-client=true", &flag], b"Add\na//b\nvalue\n1\nquit\n");
    assert_eq!(code, Some(2));
    assert!(err.contains("the key 'a//b'"), "{err}");
    let (code, err) = run_gometa(&[&flag], b"");
    assert_eq!(code, Some(2));
    assert!(err.contains("client.json: Host: the field is missing"), "{err}");
    let (code, err) = run_gometa(&["-frob"], b"");
    assert_eq!(code, Some(2));
    assert!(err.contains("-client=true -config=FILE"), "{err}");
}
