//! What `history` says about changes and their authors.

use super::support::{
    begin_next_pair, changes, record, recording, recording_ensemble, run_on, value_at,
    wait_until_recorded,
};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::{RESTRICTED_USER, secured_ensemble, zookeeper_client};
use crate::security::expect_success;
use crate::zookeeper_client::create_request;
use serde_json::{Value, json};
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, CreateFlags, Request, Response};

fn summaries(changes: &[Value]) -> Vec<String> {
    let summarize = |it: &Value| {
        let fields = [&it["change"], &it["key"], &it["old"]["value"], &it["new"]["value"]];
        fields.map(|field| field.as_str().unwrap_or("-")).join(" ")
    };
    changes.iter().map(summarize).collect()
}

#[test]
fn history_shows_the_successful_changes_of_a_subtree_across_pairs() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    record(node, "app/limit", "4");
    record(node, "apple", "another subtree");
    begin_next_pair(node);
    assert_eq!(node.run(&["add", "app/limit", "refused"]).exit_code, 1);
    let raised = record(node, "app/limit", "8\x1b");
    node.succeed(&["delete", "app", "--recursive"]);
    node.wait_for_log(&["audit: recursive delete of \"/app\" requested by a client from 127."]);
    let expected = [
        "create /app - ",
        "create /app/limit - 4",
        "set /app/limit 4 8\x1b",
        "delete /app/limit 8\x1b -",
        "delete /app  -",
    ];
    assert_eq!(summaries(&changes(node, "app")), expected);

    let args = ["history", "app", "--since", &raised, "--until", &raised, "--values"];
    let output = run_on(node, &args);
    assert!(output.stderr.contains("the history has revisions") && !output.stderr.contains("gap"));
    let [_heading, row] = output.stdout.lines().collect::<Vec<_>>().try_into().unwrap();
    assert!(row.starts_with(&raised) && row.contains(r#""4" -> "8\"#), "{row}");
    let without_values = expect_success(run_on(node, &["history", "app"]));
    assert!(without_values.lines().count() == 6 && !without_values.contains('"'));
}

#[test]
fn an_entry_without_a_command_does_not_repeat_the_change_before_it() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let since = (record(node, "app", "1").parse::<u64>().unwrap() + 1).to_string();
    node.restart();
    let until = record(node, "other", "");
    assert_ne!(since, until, "the restart has an entry");
    assert_eq!(
        expect_success(run_on(node, &["history", "app", "--since", &since, "--until", &until])),
        ""
    );
}

#[test]
fn a_recursive_delete_over_http_is_audited_with_its_address() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    for _ in 0..3 {
        record(node, "app/job", "1");
        node.http().delete("/v1/kv/app?recursive").expect(200);
    }
    node.wait_for_log(&["audit: recursive delete of \"/app\" requested by a client from 127."]);
    assert_eq!(changes(node, "app/job").len(), 6);
    assert_eq!(node.metric("audit_recursive_deletes_total"), 3);
    assert!(node.log().matches("audit: recursive delete").count() < 3);
}

#[test]
fn zookeeper_writes_have_their_session_address_and_login_but_no_secrets() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    let mut client = zookeeper_client(node);
    for credentials in ["ann:hunter2", "hunter3"] {
        client.call(&Request::Auth { scheme: "digest".into(), credentials: credentials.into() });
    }
    client.create("/lock", b"mine", CreateFlags::Ephemeral);
    for (version, succeeds) in [(7, false), (0, true)] {
        let acl = vec![AclItem::new(Permissions::READ, "digest", "bob:aGFzaA==")];
        let response = client.call(&Request::SetAcl { path: "/lock".into(), acl, version });
        assert_eq!(matches!(response, Response::Stat(_)), succeeds);
    }
    client.call(&Request::CloseSession);

    let changes = changes(node, "lock");
    assert_eq!(
        summaries(&changes),
        ["create /lock - mine", "acl /lock - -", "delete /lock mine -"]
    );
    let session = client.session.session_id;
    assert!(changes.iter().all(|change| change["by"]["session"] == session));
    assert_eq!(changes[0]["by"]["session_id"], session.to_string());
    assert!(changes[0]["by"]["address"].as_str().unwrap().starts_with("127."));
    assert_eq!(changes[0]["by"]["logins"], json!(["digest:ann", "digest:?"]));
    assert_eq!(changes[1]["old"], json!({"acl": ["world:anyone:cdrwa"]}));
    assert_eq!(changes[1]["new"], json!({"acl": ["digest:bob:r"]}));
    assert_eq!(changes[2]["by"]["cause"], "session ended");
    let text = expect_success(run_on(node, &["history", "lock", "--values"]));
    assert!(text.contains(&format!("session {session:#x}, 127.")), "{text}");
    assert!(!text.contains("hunter") && !text.contains('='), "{text}");
}

#[test]
fn expiry_and_undelete_are_named_as_the_cause() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    record(node, "app/deleted", "1");
    let before = record(node, "app/protected", "2");
    node.succeed(&["delete", "app/deleted"]);
    let acl = vec![AclItem::new(Permissions::READ, "world", "anyone")];
    zookeeper_client(node).call(&Request::SetAcl {
        path: "/app/protected".into(),
        acl,
        version: 0,
    });
    expect_success(run_on(node, &["undelete", "app", "--at", &before, "--overwrite", "--yes"]));
    node.succeed(&["set", "app/brief", "3", "--ttl", "100ms"]);
    wait_until("the key expires", || node.run(&["get", "app/brief"]).exit_code == 1);

    let mut changes = changes(node, "app");
    changes.retain(|change| !change["by"]["cause"].is_null());
    let expected = ["create /app/deleted - 1", "acl /app/protected - -", "delete /app/brief 3 -"];
    assert_eq!(summaries(&changes), expected);
    let causes: Vec<_> = changes.iter().map(|change| &change["by"]["cause"]).collect();
    assert_eq!(causes, ["undelete", "undelete", "expired"]);
}

#[test]
fn with_access_control_the_user_is_named_even_after_its_deletion() {
    let ensemble = secured_ensemble(1, recording());
    let node = &ensemble[0];
    record(node, "app", "first");
    expect_success(node.run_as(ensemble.tls_dir(RESTRICTED_USER), &["set", "app", "second"]));
    node.succeed(&["user", "delete", RESTRICTED_USER]);
    let revision = wait_until_recorded(node);
    record(node, "app", "third");
    let users: Vec<_> = changes(node, "app").iter().map(|it| it["by"]["user"].clone()).collect();
    assert!(users.ends_with(&[json!(RESTRICTED_USER), json!("admin")]), "{users:?}");
    assert_eq!(value_at(node, "app", &revision), "second");
    assert!(expect_success(run_on(node, &["export", "--at", &revision])).contains("second"));
    expect_success(run_on(node, &["backup", "/dev/null", "--at", &revision]));
    assert!(!node.log().contains("audit: denied"));
}

#[test]
#[ignore = "needs time"]
fn history_shows_each_of_150_000_deleted_keys() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    record(node, "app", "");
    let mut client = zookeeper_client(node);
    for batch in 0..150 {
        let create = |n| create_request(&format!("/app/{batch}-{n}"), b"", CreateFlags::Persistent);
        client.call(&Request::Multi((0..1000).map(create).collect()));
    }
    let since = record(node, "created", "");
    node.succeed(&["delete", "app", "--recursive"]);
    wait_until_recorded(node);
    let text = expect_success(run_on(node, &["history", "app", "--since", &since]));
    assert_eq!(text.lines().filter(|line| line.contains(" delete  /app/")).count(), 150_000);
}
