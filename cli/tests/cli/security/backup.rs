//! Tests `backup`, `inspect`, `restore` and `recover` with TLS and users.

use super::certificates::Certificates;
use super::{expect_failure, expect_success};
use crate::cli_support::{run, run_with_input, to_run_output, wait_until, zabkeeper_command};
use crate::support::{Port, TestNode, spare_host};
use serde_json::{Value, json};
use std::path::Path;
use zabkeeper_client::parts::tls::{digest_token, parse_token};
use zabkeeper_server::certs::{Authority, Validity};

#[test]
#[ignore = "needs time"]
fn users_and_the_access_mode_survive_a_restore_and_a_recovery() {
    let certs = Certificates::new();
    let [carol, dave, file] = ["carol", "dave", "backup"].map(|it| certs.path(it));
    let mut node = certs.node_with_token("require").start();
    node.succeed(&["role", "add", "operator", "admin:/"]);
    node.succeed(&["role", "add", "app", "read,write:/app"]);
    node.succeed(&["user", "add", "carol", "--role", "operator", "--out", &carol]);
    node.succeed(&["user", "add", "dave", "--role", "app", "--out", &dave]);
    node.succeed(&["access", "on"]);
    expect_success(node.run_as(&dave, &["set", "app/key", "value"]));
    check_credentials_of_backups(&certs, &node);
    node.stop();
    let old_data = node.data_dir().display().to_string();
    for source in [&file, &old_data] {
        check_inspection(source, &std::fs::read_to_string(certs.path("dave/token")).unwrap());
    }

    let restore = ["restore", &file];
    let recover = ["recover", "--data-dir", &old_data, "--new-addresses", "--yes"];
    for command in [&restore[..], &recover] {
        let node = certs.node("require");
        let output = run(&[command, &["--config", &node.config_file]].concat());
        assert_eq!(output.exit_code, 0, "{output:#?}");
        let node = node.start();
        assert_eq!(expect_success(node.run_as(&dave, &["get", "app/key"])).trim(), "value");
        assert!(node.run_as(&dave, &["set", "other", "1"]).stderr.contains("permission"));
        // The revision is higher now, and with it the ids of new users.
        expect_success(
            node.run_as(&carol, &["user", "add", "alice", "--role", "app", "--no-token"]),
        );
        expect_success(node.run_as(certs.path("alice"), &["set", "app/key", "new"]));
    }
}

#[test]
fn a_backup_is_audited_and_timed_and_its_restore_warns_of_a_lockout() {
    let certs = Certificates::new();
    let node = certs.node("require").start();
    let metrics = || certs.https(&node, Some("admin")).get("/metrics").text();
    assert!(!metrics().contains("\nzabkeeper_backup_finished_seconds "));
    for (mode, has_tls, is_warned) in
        [("log-only", false, false), ("on", true, false), ("on", false, true)]
    {
        node.succeed(&["access", mode]);
        let file = certs.path(&format!("backup-{mode}-{has_tls}"));
        expect_success(run(&[
            "backup",
            &file,
            "--admin",
            &node.admin_addr,
            "--tls",
            &certs.path("admin"),
        ]));
        let target = if has_tls { certs.node("require") } else { TestNode::new() };
        let output = run(&["restore", &file, "--config", &target.config_file]);
        assert_eq!(
            (output.exit_code, output.stderr.contains("has no Tls")),
            (0, is_warned),
            "{output:#?}"
        );
    }
    node.wait_for_log(&["audit: ", "admin", "downloads a backup of revision"]);
    wait_until("the backup is timed", || {
        metrics().contains("\nzabkeeper_backup_finished_seconds 1")
    });
}

#[test]
fn check_knows_the_certificates_of_admins_and_of_other_hosts() {
    let certs = Certificates::new();
    let check = |node: &TestNode| run(&["server", "--check", "--config", &node.config_file]).stdout;
    let mut node = certs.node("require");
    let text = check(&node);
    assert!(text.contains("in order") && text.contains("changes: with an admin's"), "{text}");
    node.move_to(node.addresses.on(&spare_host().to_string()));
    node.open_port(Port::Admin);
    node.configure(json!({"Peer": null, "Join": ["127.0.0.1:1"]}));
    let text = check(&node);
    assert!(
        text.contains(&format!("clients that connect to {} will refuse", spare_host())),
        "{text}"
    );
    assert!(text.contains("\nnode: election"), "{text}");
}

fn check_credentials_of_backups(certs: &Certificates, node: &TestNode) {
    let file = certs.path("backup");
    let backup =
        |args: &[&str]| run(&[&["backup", &file, "--admin", &node.admin_addr], args].concat());
    let backup_as = |name: &str| backup(&["--tls", &certs.path(name)]);
    expect_failure(&backup(&["--token-file", &certs.path("file-token")]), 3, "requires TLS");
    expect_failure(&backup(&["--token-file", &certs.path("carol/token")]), 2, "only over TLS");
    expect_failure(&backup_as("dave"), 3, "needs the permission admin");
    expect_failure(&backup_as("bob"), 3, "needs the permission admin");
    let foreign = Authority::create("main").unwrap().issue_client("admin", Validity::client());
    foreign.unwrap().write(Path::new(&certs.path("foreign"))).unwrap();
    expect_failure(&backup_as("foreign"), 3, "CA");
    let admin = certs.path("admin");
    expect_failure(&backup(&["--tls", &admin, "--tls-server-name", "other.example"]), 3, "name");
    assert!(!Path::new(&file).exists());

    let url = format!("https://{}/", node.admin_addr);
    expect_failure(&run(&["backup", &file, "--admin", &url]), 2, "--tls");
    let mut with_variable = zabkeeper_command(&["backup", &file, "--admin", &url]);
    for output in [
        backup_as("admin"),
        backup_as("carol"),
        backup(&["--tls", &certs.path("dave"), "--token-file", &certs.path("carol/token")]),
        backup(&["--tls", &certs.path("dave"), "--token-file", &certs.path("file-token")]),
        to_run_output(&run_with_input(with_variable.env("ZABKEEPER_TLS", &admin), b"")),
        run(&["backup", &file, "--config", &node.config_file]),
    ] {
        assert!(output.exit_code == 0 && output.stderr.contains("2 keys"), "{output:#?}");
    }
}

fn check_inspection(source: &str, token: &str) {
    let text = run(&["inspect", source, "--values"]).stdout;
    assert!(text.contains("\naccess on, 2 users, 2 roles\n"), "{text}");
    let summary = run(&["inspect", source, "--output", "json"]).stdout;
    let value: Value = serde_json::from_str(&summary).unwrap();
    assert_eq!(json!([value["access"], value["users"], value["roles"]]), json!(["on", 2, 2]));
    let values = run(&["inspect", source, "--values", "--output", "json"]).stdout;
    assert_eq!(values.lines().count(), 2, "only the keys: {values}");
    let digest = digest_token(&parse_token(token.trim()).unwrap());
    let digest: String = digest.reveal().iter().map(|byte| format!("{byte:02x}")).collect();
    let printed = [text, summary, values].concat();
    assert!(!printed.contains(&digest[..16]) && !printed.contains("dave"), "{printed}");
}
