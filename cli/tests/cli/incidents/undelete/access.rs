//! Who may undelete keys.

use super::fixtures::{back_up_and_delete_app, post_undelete, read_token, undelete, undelete_args};
use crate::incidents::fixtures::{RESTRICTED_USER, ensemble, secured_ensemble};
use crate::incidents::sessions::trusting;
use crate::security::{expect_failure, expect_success};
use crate::support::{Port, TestEnsemble, TestNode, key};
use crate::zookeeper::takeover::machine::{machines, run_all};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use zabkeeper_tree::api::Command;

#[test]
fn token_in_the_data_directory_is_private_and_valid_only_locally_until_a_restart() {
    let mut ensemble = ensemble(1, json!({}));
    let earlier_token = read_token(&ensemble[0]);
    ensemble.restart(0);
    let node = &ensemble[0];
    node.succeed(&["set", "app", "1"]);
    let file = node.data_dir().join("undelete-token");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let owner = node.http().with_token(&read_token(node));
    let proxied = owner.with("X-Forwarded-For", "192.0.2.1");
    let refusal = proxied.get("/v1/backup").expect(403).json().to_string();
    assert!(refusal.contains("only over loopback, so AdminAddr"), "{refusal}");
    for http in [node.http(), node.http().with_token(&earlier_token), proxied] {
        post_undelete(&http).expect(403);
    }
    node.wait_for_log(&["audit: the admin port refused a request to undelete"]);
    owner.request("POST", "/v1/changes", b"{}").expect(403);
    owner.get("/v1/kv/app").expect(200);
    owner.put("/v1/kv/app", "2").expect(401);
    owner.request("DELETE", "/v1/kv/app", b"").expect(401);
    owner.get("/v1/undelete").expect(405);
    let delete = Command::Delete { path: key("app"), recursive: true }.encode();
    for body in [&b""[..], b"{}", &delete, &Command::Undelete(Vec::new()).encode()] {
        owner.request("POST", "/v1/undelete", body).expect(400);
    }
    assert_eq!(post_undelete(&owner).expect(200).json()["skipped"], json!([]));
    node.wait_for_log(&["audit: undelete by undelete-token from 127.", "/app\": 1 of 1 keys"]);
    assert!(!node.log().contains(&read_token(node)));

    let backup = back_up_and_delete_app(node);
    let args = ["undelete", "app", "--from", &backup, "--admin", &node.admin_addr, "--yes"];
    expect_failure(&node.run(&args), 1, "needs the token in");
    fs::write(file, "").unwrap();
    expect_failure(&undelete(node, &backup, &["--yes"]), 3, "the node's user can read");
}

#[test]
fn token_in_the_data_directory_ends_with_access_control() {
    let ensemble =
        TestEnsemble::builder().nodes(1).port(Port::Admin).tls("require-internode").start();
    let owner = ensemble[0].http().with_token(&read_token(&ensemble[0]));
    post_undelete(&owner).expect(200);
    expect_success(ensemble[0].run_as(ensemble.tls_dir("admin"), &["access", "on"]));
    post_undelete(&owner).expect(401);
    owner.get("/v1/backup").expect(401);
    owner.get("/v1/top").expect(401);
    owner.get("/v1/kv/app").expect(401);
}

#[test]
fn node_with_a_token_file_needs_that_token() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminTokenFile": "token"}));
    node.write("token", "the token of this node\n");
    let node = node.start();
    node.succeed(&["set", "app", "1"]);
    let backup = back_up_and_delete_app(&node);
    assert!(!node.data_dir().join("undelete-token").exists());
    post_undelete(&node.http()).expect(401);
    expect_success(undelete(&node, &backup, &["--yes"]));
    assert_eq!(node.succeed(&["get", "app"]), "1\n");
}

#[test]
fn with_tls_and_roles_only_an_admin_undeletes() {
    let ensemble = secured_ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "app", "1"]);
    let backup = back_up_and_delete_app(node);
    let output = node.run_as(ensemble.tls_dir(RESTRICTED_USER), &undelete_args(node, &backup));
    expect_failure(&output, 3, "needs the permission admin");
    let user = ensemble.tls_dir(RESTRICTED_USER);
    let https = node.http().with_node_name().with_tls(trusting(&user.join("ca.crt")));
    let user_token = fs::read_to_string(user.join("token")).unwrap();
    post_undelete(&https.with_token(user_token.trim())).expect(403);
    post_undelete(&https.with_token(&read_token(node))).expect(401);

    expect_success(undelete(node, &backup, &["--yes"]));
    assert_eq!(node.succeed(&["get", "app"]), "1\n");
    node.wait_for_log(&["audit: undelete by admin from"]);
}

#[test]
fn zoo_cfg_that_requires_logins_needs_no_further_setting() {
    let source = ensemble(1, json!({}));
    source.succeed(&["set", "app", "1"]);
    let backup = back_up_and_delete_app(&source[0]);
    let mut machines = machines::<1>();
    machines[0].append("enforce.auth.enabled=true\nenforce.auth.schemes=digest");
    run_all(&mut machines, 1);
    let [machine] = machines;
    machine.node.http().get("/v1/backup").expect(403);
    machine.node.http().get("/v1/top").expect(403);
    expect_success(undelete(&machine.node, &backup, &["--yes"]));
    assert!(machine.succeed(&["du", "--config"]).contains("/app"));
    machine.succeed(&["top", "--seconds", "1", "--config"]);
}
