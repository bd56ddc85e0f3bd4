//! `zabkeeper user`, `role` and `access`.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::{RunOutput, closed_pipe, to_run_output};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;

fn run(ensemble: &SecureEnsemble, line: &str) -> RunOutput {
    ensemble.run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn users_roles_and_the_mode_are_managed() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    manage_roles_and_users(&ensemble);
    explain_refused_changes(&ensemble);
    replace_a_token(&ensemble);
    switch_modes(&ensemble);
}

fn manage_roles_and_users(ensemble: &SecureEnsemble) {
    let succeed = |line| expect_success(run(ensemble, line));
    assert_eq!(succeed("user list") + &succeed("role list"), "");
    succeed("role add reader read,watch:/shared");
    succeed("role add writer");
    succeed("role grant writer read,write:/app write:/tmp");
    succeed("role revoke writer write:/tmp");
    succeed("user add alice --no-token --role reader --certificate-name a.example.com");
    succeed("user grant alice writer");
    succeed("user revoke alice reader");
    succeed("user certificate-names alice spiffe://example.com/alice");
    assert_eq!(
        succeed("role list"),
        "role    grants\nreader  read,watch:/shared\nwriter  read,write:/app\n"
    );
    assert_eq!(
        succeed("user list"),
        "user   roles   tokens  certificate names\nalice  writer  -       spiffe://example.com/alice\n"
    );
    succeed("user certificate-names alice --clear");
    assert_eq!(ensemble.run_json(&["user", "show", "alice"])["certificate_names"], json!([]));
    assert_eq!(ensemble.run_json(&["role", "show", "writer"])["users"], json!(["alice"]));
}

fn explain_refused_changes(ensemble: &SecureEnsemble) {
    for (line, exit_code, message) in [
        ("user add alice", 1, "user alice: the user exists already"),
        ("user add bob --role missing", 1, "create it with `zabkeeper role add`"),
        ("user add admin", 1, "`zabkeeper certs client admin`"),
        ("user show bob", 1, "user bob: the user does not exist"),
        ("user grant alice writer missing", 1, "Done before: writer"),
        ("role delete writer", 1, "a user still has the role"),
        ("role revoke writer write:/app/below", 1, "no grant with this permission and prefix"),
        ("role grant writer /app", 2, "like read,write:/app"),
        ("user token revoke alice 1", 1, "no token with this id"),
        ("user token revoke alice zkt_secret", 2, "name the token by its id"),
    ] {
        let output = run(ensemble, line);
        expect_failure(&output, exit_code, message);
        assert!(output.stdout.is_empty() && !output.stderr.contains("zkt_"), "{output:#?}");
    }
}

fn replace_a_token(ensemble: &SecureEnsemble) {
    let old_dir = ensemble.tls_dir("old");
    fs::create_dir(&old_dir).unwrap();
    fs::copy(ensemble.tls_dir("ca.crt"), old_dir.join("ca.crt")).unwrap();
    fs::write(old_dir.join("token"), ensemble.succeed(&["user", "add", "bob"])).unwrap();
    let new_dir = ensemble.tls_dir("new");
    let add_token = ["user", "token", "add", "bob", "--out", path_str(&new_dir)];
    ensemble.succeed(&add_token);
    expect_failure(&ensemble.run(&add_token), 2, "token exists already");
    let added = ensemble.run_json(&[&add_token[..], &["--force"]].concat());
    assert_eq!(fs::metadata(new_dir.join("token")).unwrap().permissions().mode() & 0o777, 0o600);
    let ids = &ensemble.run_json(&["user", "show", "bob"])["token_ids"];
    assert_eq!((&ids[2], added.get("token")), (&added["token_id"], None));

    assert!(expect_success(ensemble.run_as(&old_dir, &["access"])).ends_with("you are bob\n"));
    ensemble.succeed(&["user", "token", "revoke", "bob", &ids[0].to_string()]);
    expect_failure(&ensemble.run_as(&old_dir, &["access"]), 5, "unknown or revoked");
    expect_failure(&ensemble.run_as(&new_dir, &["user", "list"]), 1, "this needs admin");

    let lost = ensemble.command(&["user", "token", "add", "bob"]).stdout(closed_pipe()).output();
    expect_failure(&to_run_output(&lost.unwrap()), 6, "revoke the last token");
    ensemble.succeed(&["user", "delete", "bob"]);
    expect_failure(&ensemble.run_as(&new_dir, &["access"]), 5, "unknown or revoked");
}

fn switch_modes(ensemble: &SecureEnsemble) {
    let alice = ensemble.issue_client("alice");
    let operator = ensemble.add_user("operator", &["admin:/"]);
    expect_failure(&ensemble.run_as(&operator, &["access", "on"]), 1, "with a certificate");
    for (mode, exit_code) in [("log-only", 0), ("off", 0), ("on", 1)] {
        ensemble.succeed(&["access", mode]);
        let expected = json!({"mode": mode, "caller": "admin", "user": "admin", "admin": true});
        assert_eq!(ensemble.run_json(&["access"]), expected);
        assert_eq!(ensemble.run_as(&alice, &["set", "apple", "1"]).exit_code, exit_code, "{mode}");
    }
    let explain = |key| ensemble.run_as(&alice, &["access", "explain", "alice", "write", key]);
    assert_eq!(
        expect_success(explain("app/x")),
        "yes: alice has the permission write on /app/x\n  role writer: read,write:/app\n"
    );
    let refused = explain("apple");
    assert!(refused.exit_code == 1 && refused.stdout.starts_with("no: alice"), "{refused:#?}");
    let stranger = ensemble.run_as(&ensemble.issue_client("carol"), &["access"]);
    assert!((stranger.stdout + &stranger.stderr).contains("--no-token"));
}
