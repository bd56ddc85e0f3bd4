//! Who holds a lock, and why it was lost.

use super::fixtures::{
    RESTRICTED_USER, ensemble, json_lines, restored_ensemble, save_backup, secured_ensemble,
    zoo_cfg_node, zookeeper_client,
};
use crate::cli_support::{TestProcess, wait_until};
use crate::security::{expect_failure, expect_success};
use crate::support::{Http, Port, TestNode};
use crate::zookeeper::acls;
use crate::zookeeper_client::{ZkClient, send_word};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_zookeeper::client::{ConnectRequest, CreateFlags, Request};

fn address_of(client: &ZkClient) -> String {
    client.stream.local_addr().unwrap().to_string()
}

fn log_in(client: &mut ZkClient, credentials: &str) {
    client.call(&Request::Auth { scheme: "digest".to_owned(), credentials: credentials.into() });
}

fn hold_lock(node: &TestNode, key: &str, tls_dir: &Path) -> TestProcess {
    let mut command =
        node.command(&["lock", key, "--session", "10m", "--", "sh", "-c", "echo; cat"]);
    let holder = TestProcess::start(command.env("ZABKEEPER_TLS", tls_dir));
    holder.wait_for_line(|_| true);
    holder
}

/// Repeats `session ARGS` until all nodes have answered in time, which a busy machine can prevent.
fn session_output(node: &TestNode, tls_dir: &Path, args: &[&str]) -> String {
    let mut stdout = String::new();
    wait_until("all nodes answer", || {
        let output = node.run_as(tls_dir, &[&["session"], args].concat());
        let is_complete = !output.stderr.contains("the clients of");
        stdout = expect_success(output);
        is_complete
    });
    stdout
}

fn session_json(node: &TestNode, args: &[&str]) -> Vec<Value> {
    json_lines(&session_output(node, Path::new(""), &[args, &["-o", "json"]].concat()))
}

fn field(objects: &[Value], pointer: &str) -> Value {
    objects.iter().map(|it| it.pointer(pointer).cloned().unwrap_or_default()).collect()
}

fn sessions_over_http(http: &Http, query: &str) -> Vec<Value> {
    let mut page = Value::Null;
    wait_until("all nodes answer", || {
        page = http.get(&format!("/v1/sessions{query}")).expect(200).json();
        page["warnings"] == json!([])
    });
    page["sessions"].as_array().unwrap().clone()
}

#[test]
fn sessions_name_their_clients_on_all_nodes() {
    let mut ensemble = ensemble(3, json!({}));
    let node_of = |index: usize| ensemble[index].status().node.to_string();
    let mut client = zookeeper_client(&ensemble[1]);
    log_in(&mut client, "ann:password");
    log_in(&mut client, "a-password-without-a-user");
    let _holder = hold_lock(&ensemble[2], "lock", Path::new(""));
    let listed = session_json(&ensemble[0], &["list"]);
    let logins = ["digest:ann", "digest:?"];
    let expected =
        json!({"address": address_of(&client), "node": node_of(1), "user": null, "logins": logins});
    assert_eq!(listed[0]["client"], expected);
    assert_eq!(listed[1]["client"]["node"], node_of(2));
    let id = client.session.session_id;
    for index in 0..3 {
        let sessions =
            sessions_over_http(&ensemble[index].http(), &format!("?after={:#x}", id - 1));
        assert_eq!(field(&sessions, "/client"), field(&listed, "/client"));
    }
    for id in [id.to_string(), format!("{id:#018x}")] {
        let text = session_output(&ensemble[0], Path::new(""), &["show", &id]);
        assert!(text.contains(&address_of(&client)) && text.contains("digest:ann"), "{text}");
    }
    expect_failure(&ensemble.run(&["session", "show", "1a"]), 2, "as 0x1a");

    // The old connection stays open, as after a failure of the network.
    ensemble.wait_until_converged();
    let moved = client.resume_at(ensemble[0].addr(Port::ZooKeeper)).unwrap();
    assert_eq!(session_json(&ensemble[1], &["list"])[0]["client"]["address"], address_of(&moved));
    drop(moved);
    wait_until("the client is gone", || {
        session_json(&ensemble[1], &["list"])[0]["client"].is_null()
    });

    let warning = format!("the clients of {} ({}) are not shown", node_of(2), ensemble.endpoint(2));
    ensemble.kill(2);
    let output = ensemble[0].run(&["session", "list", "--key", "lock"]);
    assert!(output.stderr.contains(&warning), "{output:#?}");
    assert!(expect_success(output).contains("/lock"));
    wait_until("HTTP names the node", || {
        ensemble[0].http().get("/v1/sessions").text().contains(&warning)
    });
}

#[test]
fn every_object_that_names_a_session_has_its_id_as_a_string() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    let mut holder = zookeeper_client(node);
    holder.create("/lock", b"", CreateFlags::Ephemeral);
    let (number, id) = (holder.session.session_id, holder.session.session_id.to_string());
    for args in [&["list"][..], &["list", "--key", "lock"], &["show", &id]] {
        let session = &session_json(node, args)[0];
        assert_eq!(json!([session["session"], session["id"]]), json!([number, id]), "{args:?}");
    }
    let key = node.succeed(&["get", "lock", "--output", "json"]);
    let over_http = node.http().get("/v1/kv/lock?meta").expect(200).text();
    for text in [key, over_http] {
        let key: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(key["owner"], json!({"session": number, "session_id": id}));
    }
}

#[test]
fn contenders_are_listed_in_the_order_of_their_keys_creation() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "lock/persistent", "x"]);
    let [mut waiter, mut holder] = [(); 2].map(|()| zookeeper_client(node));
    holder.create("/lock/z", &vec![b'x'; 8 << 20], CreateFlags::Ephemeral);
    waiter.create("/lock/a", b"", CreateFlags::Ephemeral);
    let listed = session_json(node, &["list", "--key", "lock"]);
    assert_eq!(field(&listed, "/key"), json!(["/lock/z", "/lock/a"]));
    assert_eq!(field(&listed, "/client/address"), json!([&holder, &waiter].map(address_of)));
    assert_eq!(session_json(node, &["list", "--key", "lock/z"]), listed[..1]);
    expect_failure(&node.run(&["session", "list", "--key", "missing"]), 1, "/missing");

    acls::create(&mut waiter, "/lock/protected", acls::unreadable(), CreateFlags::Ephemeral);
    let output = node.run(&["session", "list", "--key", "lock"]);
    expect_failure(&output, 1, "/lock/protected: permission denied");
    assert_eq!(output.stdout.lines().count(), 3, "{output:#?}");
}

pub(super) fn trusting(ca_file: &Path) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file).unwrap()).unwrap();
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    Arc::new(builder.unwrap().with_root_certificates(roots).with_no_client_auth())
}

#[test]
fn only_its_user_and_admins_see_the_client_of_a_session() {
    let ensemble = secured_ensemble(3, json!({}));
    let [admin, user] = ["admin", RESTRICTED_USER].map(|name| ensemble.tls_dir(name));
    let _holders =
        [hold_lock(&ensemble[1], "app/a", &admin), hold_lock(&ensemble[2], "app/b", &user)];
    let users = |tls_dir, options: &[&str]| {
        let args = [&["list", "-o", "json"], options].concat();
        field(&json_lines(&session_output(&ensemble[0], tls_dir, &args)), "/client/user")
    };
    assert_eq!(users(&admin, &[]), json!(["admin", RESTRICTED_USER]));
    assert_eq!(users(&user, &[]), json!([RESTRICTED_USER]));
    // A readable key reveals the id of its session, so here the nodes are asked for both clients.
    assert_eq!(users(&user, &["--key", "app"]), json!([null, RESTRICTED_USER]));
    let token = std::fs::read_to_string(user.join("token")).unwrap();
    let https = ensemble[0]
        .http()
        .with_tls(trusting(&user.join("ca.crt")))
        .with_node_name()
        .with_token(&token);
    assert_eq!(field(&sessions_over_http(&https, ""), "/client/user"), json!([RESTRICTED_USER]));
}

#[test]
fn clients_are_found_with_a_zoo_cfg_and_after_a_restore() {
    let from_zoo_cfg = zoo_cfg_node();
    let restored = restored_ensemble(&save_backup(&from_zoo_cfg, "backup"), json!({}));
    for node in [&from_zoo_cfg, &restored[0]] {
        let client = zookeeper_client(node);
        let id = client.session.session_id.to_string();
        let shown = session_json(node, &["show", &id, "--config", &node.config_file]);
        assert_eq!(shown[0]["client"]["address"], address_of(&client));
    }
}

#[test]
#[ignore = "needs time"]
fn expiries_are_logged_and_counted_but_other_ends_are_not() {
    let ensemble = ensemble(1, json!({"ZooKeeper": {"MinSessionMs": 1000}}));
    let node = &ensemble[0];
    let connect = |millis| {
        ZkClient::handshake(node.addr(Port::ZooKeeper), &ConnectRequest::new(millis)).unwrap()
    };
    node.succeed(&["lock", "released", "--session", "10m", "--", "true"]);
    node.succeed(&["session", "kill", &zookeeper_client(node).session.session_id.to_string()]);
    for _ in 0..15 {
        connect(1000);
    }
    let mut holder = connect(5000);
    holder.create("/a", b"", CreateFlags::Ephemeral);
    holder.create("/b", b"", CreateFlags::Ephemeral);
    let id = holder.session.session_id;
    node.wait_for_log(&[
        &format!("session {id} ({id:#x}) expired"),
        "5000 ms",
        "deleted 2 ephemeral keys",
    ]);
    assert_eq!(node.metric("session_expired_total"), 16);
    assert_eq!(node.metric("session_expired_keys_total"), 2);
    assert_eq!(node.log().matches("deleted 0 ephemeral keys").count(), 10);
}

#[test]
fn words_that_are_not_implemented_name_their_alternatives() {
    let ensemble = ensemble(1, json!({"ZooKeeper": {"Words": ["*"]}}));
    for word in ["wchp", "wchc", "dirs", "crst", "srst"] {
        let reply = send_word(ensemble[0].addr(Port::ZooKeeper), word);
        for part in ["does not implement", "zabkeeper top", "zabkeeper du"] {
            assert!(reply.contains(part), "{reply}");
        }
    }
}
