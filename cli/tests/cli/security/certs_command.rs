//! `zabkeeper certs`: its files, and its protection against slips.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::{RunOutput, run_with_input, to_run_output, wait_until, zabkeeper_command};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn certs(dir: &Path, args: &str) -> RunOutput {
    let mut command = zabkeeper_command(&["certs"]);
    to_run_output(&run_with_input(command.args(args.split(' ')).current_dir(dir), b""))
}

fn show(dir: &Path, file: &str) -> Vec<Value> {
    let lines = expect_success(certs(dir, &format!("show {file} -o json")));
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn days_left(certificate: &Value) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    (certificate["expires_at_ms"].as_u64().unwrap() - now).div_ceil(DAY_MS)
}

#[test]
fn three_commands_issue_all_files_and_overwrite_none() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    expect_failure(&certs(dir, "node"), 2, "create a CA with `zabkeeper certs init`");
    expect_success(certs(dir, "init --ensemble staging"));
    assert!(expect_success(certs(dir, "node")).contains(r#""Ensemble": "staging""#));
    assert!(expect_success(certs(dir, "client billing")).contains("export ZABKEEPER_TLS=/"));
    for (file, days, names) in [
        ("certs/ca.crt", 3650, json!([])),
        ("certs/node/node.crt", 1825, json!(["node.staging.zabkeeper.internal"])),
        ("certs/billing/client.crt", 365, json!(["billing.user.staging.zabkeeper.internal"])),
    ] {
        let certificate = &show(dir, file)[0];
        assert_eq!((days_left(certificate), &certificate["names"]), (days, &names), "{file}");
    }
    let text = expect_success(certs(dir, "show certs/billing"));
    assert!(text.contains("the user billing of the ensemble staging"), "{text}");
    assert!(!expect_success(certs(dir, "show authority/ca.key")).contains("PRIVATE"));

    let keys = ["authority/ca.key", "certs/node/node.key", "certs/billing/client.key"];
    let read_keys = || keys.map(|file| fs::read(dir.join(file)).unwrap());
    let before = read_keys();
    for (args, message) in [
        ("init", "authority/ca.key exists already"),
        ("node", "certs/node/node.crt exists already"),
        ("client billing", "overwrite it with --force"),
        ("client node --force", "only one kind of credentials"),
        ("client Billing", "lower-case letters"),
        ("node zk1:5003", "without a port"),
        ("node ../..", "no host name"),
        ("node admin.user.staging.zabkeeper.internal", "is reserved"),
        ("client late --valid-for 5000000d", "choose a shorter time"),
        ("show certs/node/node.key", "node.key"),
    ] {
        expect_failure(&certs(dir, args), 2, message);
    }
    assert!(read_keys() == before, "a refused command has changed a key");
    expect_success(certs(dir, "client billing --force"));
    assert!(read_keys()[2] != before[2], "--force has kept the key");
    for file in keys {
        assert_eq!(fs::metadata(dir.join(file)).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn renewal_keeps_names_and_lifetimes_and_refuses_foreign_certificates() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    expect_success(certs(dir, "init"));
    expect_success(certs(dir, "node zk1 10.0.0.1 --valid-for 30d"));
    let read_key = || fs::read(dir.join("certs/node-zk1/node.key")).unwrap();
    let old_key = read_key();
    expect_success(certs(dir, "init --dir other"));
    expect_success(certs(dir, "client admin --dir other --out certs/z"));
    expect_failure(&certs(dir, "renew"), 2, "certs/z: another CA has issued");
    assert!(read_key() == old_key, "a refused command has changed a key");
    fs::remove_file(dir.join("certs/z/client.crt")).unwrap();
    fs::write(dir.join("certs/z/token"), "").unwrap();
    for args in ["renew", "replace-ca"] {
        expect_failure(&certs(dir, args), 2, "certs/z/ca.crt: it has another CA");
    }
    let read = |file| fs::read_to_string(dir.join(file)).unwrap();
    assert_eq!(read("certs/z/ca.crt"), read("other/certs/ca.crt"));
    fs::remove_dir_all(dir.join("certs/z")).unwrap();
    for (args, days) in [("renew", 30), ("renew certs/node-zk1 --valid-for 2d", 2)] {
        expect_success(certs(dir, args));
        let certificate = &show(dir, "certs/node-zk1/node.crt")[0];
        assert_eq!(
            certificate["names"],
            json!(["node.main.zabkeeper.internal", "zk1", "10.0.0.1"])
        );
        assert_eq!(days_left(certificate), days);
    }
    assert!(read_key() != old_key, "the renewal has kept the key");
}

#[test]
fn a_replacement_of_the_ca_cannot_finish_before_the_nodes_have_new_certificates() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1", "--set", "Tls.ReloadMs=50"]);
    let token_dir = ensemble.add_user("billing", &[]);
    // The CA is on another machine, so the node sees new files only when they are copied.
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    ensemble.authority().save(&dir.join("authority")).unwrap();
    expect_success(certs(dir, "node"));
    expect_success(certs(dir, "client admin"));
    expect_success(certs(dir, "client reports --out forgotten"));
    let deploy = || {
        for name in ["node.crt", "node.key", "ca.crt"] {
            fs::copy(dir.join("certs/node").join(name), ensemble.tls_dir("node").join(name))
                .unwrap();
        }
    };
    let finish = format!("replace-ca --finish --endpoints {}", ensemble.endpoints());
    expect_failure(&certs(dir, &finish), 1, "nothing to finish");

    expect_success(certs(dir, "replace-ca"));
    let trusted = show(dir, "certs/ca.crt");
    expect_success(certs(dir, "replace-ca"));
    assert_eq!((show(dir, "certs/ca.crt"), trusted.len()), (trusted, 2));
    expect_success(ensemble.run_as(&dir.join("certs/admin"), &["user", "list"]));
    expect_failure(&certs(dir, &finish), 1, "no certificate of the new CA: n1");
    expect_failure(&certs(dir, &format!("{finish} forgotten")), 1, "forgotten still has");
    assert_eq!(show(dir, "certs/node/ca.crt").len(), 2);

    deploy();
    let run_with_token = || ensemble.run_as(&token_dir, &["access"]);
    wait_until("the replacement finishes", || certs(dir, &finish).exit_code == 0);
    assert_eq!(show(dir, "certs/node/ca.crt").len(), 1);
    assert_eq!(show(dir, "certs/node/node.crt").len(), 1);
    ensemble.succeed(&["user", "list"]);
    expect_success(run_with_token());
    deploy();
    wait_until("the old CA is refused", || ensemble.run(&["user", "list"]).exit_code == 5);
    expect_success(ensemble.run_as(&dir.join("certs/admin"), &["user", "list"]));
    // This client still has only the old CA.
    wait_until("the client with the token fails", || run_with_token().exit_code == 5);
    let add_token = |user| {
        let args = ["user", "token", "add", user, "--force", "--out", path_str(&token_dir)];
        ensemble.run_as(&dir.join("certs/admin"), &args)
    };
    expect_failure(&add_token("nobody"), 1, "nobody");
    expect_failure(&run_with_token(), 5, "CA");
    expect_success(add_token("billing"));
    assert!(expect_success(run_with_token()).contains("you are billing"));
}
