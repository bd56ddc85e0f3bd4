//! Tests `backup`, `inspect`, `restore` and `recover` with TLS and users.

use super::expect_failure;
use super::https::{AdminNode, Certificates};
use crate::cli_support::{run, run_with_input, to_run_output, zabkeeper_command};
use serde_json::{Value, json};
use std::path::Path;
use zabkeeper_client::parts::tls::{digest_token, parse_token};
use zabkeeper_runtime_mio::certs::{Authority, Validity};

#[test]
fn users_and_the_access_mode_survive_a_restore_and_a_recovery() {
    let certs = Certificates::new();
    let [admin, carol, dave, file] = ["admin", "carol", "dave", "backup"].map(|it| certs.path(it));
    let mut settings = certs.settings("require");
    settings["AdminTokenFile"] = certs.path("file-token").into();
    let mut node = AdminNode::configure(certs.path("old"), settings).start();
    node.execute(&admin, &["role", "add", "operator", "admin:/"]);
    node.execute(&admin, &["role", "add", "app", "read,write:/app"]);
    node.execute(&admin, &["user", "add", "carol", "--role", "operator", "--out", &carol]);
    node.execute(&admin, &["user", "add", "dave", "--role", "app", "--out", &dave]);
    node.execute(&admin, &["access", "on"]);
    node.execute(&dave, &["set", "app/key", "value"]);
    check_credentials_of_backups(&certs, &node);
    node.stop();
    let old_data = certs.path("old/data");
    for source in [&file, &old_data] {
        check_inspection(source, &std::fs::read_to_string(certs.path("dave/token")).unwrap());
    }

    let restore = ["restore", &file];
    let recover = ["recover", "--data-dir", &old_data, "--new-addresses", "--yes"];
    for command in [&restore[..], &recover] {
        let node = AdminNode::configure(certs.path(command[0]), certs.settings("require"));
        let output = run(&[command, &["--config", &node.config]].concat());
        assert_eq!(output.exit_code, 0, "{output:#?}");
        let node = node.start();
        assert_eq!(node.execute(&dave, &["get", "app/key"]).trim(), "value");
        assert!(node.run(&dave, &["set", "other", "1"]).stderr.contains("permission"));
        // The revision is higher now, and with it the ids of new users.
        node.execute(&carol, &["user", "add", "alice", "--role", "app", "--no-token"]);
        node.execute(&certs.path("alice"), &["set", "app/key", "new"]);
    }
}

fn check_credentials_of_backups(certs: &Certificates, node: &AdminNode) {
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
        run(&["backup", &file, "--config", &node.config]),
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
