//! The client commands with `require` and `access on`: as `admin`, as a user with few permissions,
//! and with wrong settings.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::{RunOutput, TestProcess, run_with_input, to_run_output};
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use zabkeeper_server::certs::{Authority, Validity};

const PROGRAM: &str = env!("CARGO_BIN_EXE_zabkeeper");

/// Command lines with their input. `@` stands for a prefix, and `ZABKEEPER` for the program.
const COMMANDS: [(&str, &str); 15] = [
    ("set @/a 1", ""),
    ("add @/b 1", ""),
    ("cas @/a 2 --value 1", ""),
    ("get @/a", ""),
    ("list @ --recursive", ""),
    ("txn", "then set @/c 1"),
    ("txn", "if @/c present\nthen get @/c"),
    ("export @", ""),
    ("import -", r#"{"key": "@/d", "value": "1"}"#),
    ("watch @ --from 0 --count 1", ""),
    ("lock @/lock -- ZABKEEPER get @/lock", ""),
    ("elect @/leader -- ZABKEEPER get @/leader", ""),
    ("register @/service address -- ZABKEEPER get @/service", ""),
    ("client", "Set @/e 1\nStatus\ncas @/e 2 --value 1\n"),
    ("delete @/b", ""),
];

/// Names the directory only on the command line, so that child processes depend on their parent.
fn run_with_option(ensemble: &SecureEnsemble, dir: &Path, line: &str, input: &str) -> RunOutput {
    let words = line.split(' ').map(|word| if word == "ZABKEEPER" { PROGRAM } else { word });
    let mut args: Vec<_> = words.collect();
    let end = args.iter().position(|&word| word == "--").unwrap_or(args.len());
    args.splice(end..end, ["--tls", path_str(dir)]);
    let mut command = ensemble.command_as(Path::new(""), &args);
    to_run_output(&run_with_input(&mut command, input.as_bytes()))
}

#[test]
#[ignore = "needs time"]
fn commands_do_what_the_roles_permit() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    let user = ensemble.add_user("billing", &["read,write,watch:/billing"]);
    ensemble.succeed(&["access", "on"]);
    let run = |dir: &Path, prefix: &str, (line, input): (&str, &str)| {
        run_with_option(&ensemble, dir, &line.replace('@', prefix), &input.replace('@', prefix))
    };
    for command in COMMANDS {
        for (dir, prefix) in [(&ensemble.tls_dir("admin"), "private"), (&user, "billing")] {
            let output = run(dir, prefix, command);
            assert_eq!(output.exit_code, 0, "{command:?} in {prefix}: {output:#?}");
        }
        let output = run(&user, "private", command);
        let is_explained = output.exit_code == 1 && output.stderr.contains("access explain");
        assert!(is_explained, "{command:?}: {output:#?}");
    }
    separate_sessions(&ensemble, &user);
    use_the_file_of_a_node(&ensemble);
}

fn separate_sessions(ensemble: &SecureEnsemble, user: &Path) {
    let job = ["lock", "private/held", "--", "sh", "-c", "echo started; exec cat"];
    let mut lock = TestProcess::start(&mut ensemble.command(&job));
    lock.wait_for_line(|line| line == "started");
    let id = ensemble.run_json(&["get", "private/held"])["owner"]["session"].to_string();
    assert!(ensemble.succeed(&["session", "show", &id]).contains("/private/held"));
    assert_eq!(expect_success(ensemble.run_as(user, &["session", "list"])), "");
    expect_failure(&ensemble.run_as(user, &["session", "kill", &id]), 1, "no session");
    ensemble.succeed(&["session", "kill", &id]);
    assert_eq!(lock.wait_for_exit(), Some(4));
}

fn use_the_file_of_a_node(ensemble: &SecureEnsemble) {
    let config = ensemble.dir().join("n1.json");
    let run = |dir: &Path, args: &[&str]| {
        ensemble.run_as(dir, &[args, &["--config", path_str(&config)]].concat())
    };
    let no_dir = Path::new("");
    expect_success(run(no_dir, &["member", "list"]));
    assert!(expect_success(run(no_dir, &["access"])).contains("you are a node"));
    expect_failure(&run(no_dir, &["get", "private/a"]), 1, "permission denied");
    assert_eq!(expect_success(run(&ensemble.tls_dir("admin"), &["get", "private/a"])), "2\n");
}

#[test]
fn wrong_settings_are_explained() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    let dir = |name| ensemble.tls_dir(name);
    let copy = |from, to| fs::copy(dir(from), dir(to)).unwrap();
    let issue = |authority: &Authority, name, validity| {
        authority.issue_client("admin", validity).unwrap().write(&dir(name)).unwrap();
    };
    let other = Authority::create("main").unwrap();
    issue(&other, "other-ca", Validity::client());
    issue(&other, "other-certificate", Validity::client());
    copy("ca.crt", "other-certificate/ca.crt");
    let past = Validity::between(UNIX_EPOCH, UNIX_EPOCH + Duration::from_secs(60));
    issue(&ensemble.authority(), "expired", past);
    ensemble.issue_client("other-key");
    copy("admin/client.key", "other-key/client.key");
    fs::create_dir(dir("no-credentials")).unwrap();
    copy("ca.crt", "no-credentials/ca.crt");
    for (tls_dir, exit_code, message) in [
        (Path::new("").to_owned(), 5, "the node requires TLS"),
        (dir("missing"), 2, "the variable ZABKEEPER_TLS"),
        (dir("other-key"), 2, "client.key"),
        (dir("other-ca"), 5, "not from a trusted CA"),
        (dir("other-certificate"), 5, "does not trust the CA of our certificate"),
        (dir("expired"), 5, "expired"),
        (dir("no-credentials"), 5, "no certificate or token"),
    ] {
        for line in ["set key 1", "member list", "watch key", "lock key -- true"] {
            let output = ensemble.run_as(&tls_dir, &line.split(' ').collect::<Vec<_>>());
            let is_explained = output.exit_code == exit_code && output.stderr.contains(message);
            assert!(is_explained, "{line} with {tls_dir:?}: {output:#?}");
        }
    }
    let with_name = |name| ["list", "--tls-server-name", name];
    ensemble.succeed(&with_name("localhost"));
    expect_failure(&ensemble.run(&with_name("zk.example.com")), 5, "not for zk.example.com");
    expect_failure(&ensemble.run_as(Path::new(""), &with_name("localhost")), 2, "needs --tls");
}
