//! A running ensemble turns on TLS and access control, and replaces its CA, without a failed write.

use super::configured_ensemble::{ConfiguredEnsemble, Load, NODES, encode};
use super::path_str;
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use std::fs;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Client, Operations, kv};
use zabkeeper_core::api::{Op, Refusal, RequestResult};
use zabkeeper_proto::TlsMode;
use zabkeeper_proto::frame::Kind;

fn set_mode(ensemble: &ConfiguredEnsemble, mode: TlsMode) {
    for node in NODES {
        ensemble.configure(node, Some(mode.as_str()));
    }
    ensemble.wait_for_tls("the mode is reloaded", |tls| tls.mode == mode);
}

fn wait_until_serving(ensemble: &ConfiguredEnsemble, node: usize) {
    wait_until("the node serves", || {
        let options = zabkeeper_client::Options::new(&ensemble.endpoint(node)).unwrap();
        Client::open(options).unwrap().status().is_ok_and(|status| status.role.is_serving())
    });
}

#[test]
fn migration_to_tls_and_access_control_loses_no_write() {
    let mut ensemble = ConfiguredEnsemble::start(None);
    let plain_load = Load::start(ensemble.options(), ensemble.options(), "/app/plain");
    let early_client = Connector::from(ensemble.tls("admin"));
    assert!(early_client.connect(&ensemble.endpoint(0), TEST_TIMEOUT).is_err());
    ensemble.wait_for_log(0, &["starts a TLS handshake", "add Tls"]);

    for node in NODES {
        ensemble.configure(node, Some("allow"));
        ensemble.restart(node);
        wait_until_serving(&ensemble, node);
        plain_load.wait_for_writes();
    }
    ensemble.wait_for_log(0, &["WARN", "only for migration"]);
    ensemble.wait_for_tls("all nodes use TLS", |tls| tls.plain_text_members.is_empty());
    set_mode(&ensemble, TlsMode::RequireInternode);
    plain_load.wait_for_writes();

    let forgotten = NODES.map(|node| {
        let mut conn =
            Connector::default().connect(&ensemble.endpoint(node), TEST_TIMEOUT).unwrap();
        conn.exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(())).unwrap();
        conn
    });
    ensemble.wait_for_tls("plain text is shown", |tls| {
        tls.plain_text_clients > 0 && tls.plain_text_client_addrs == ["127.0.0.1"]
    });
    let load = start_secure_load(&ensemble);
    plain_load.finish();
    drop(forgotten);
    ensemble.wait_for_tls("no client uses plain text", |tls| tls.plain_text_clients == 0);
    set_mode(&ensemble, TlsMode::Require);
    let plain = Connector::default().request_once(&ensemble.endpoint(0), Op::Status, TEST_TIMEOUT);
    assert_eq!(plain.unwrap(), RequestResult::Refused(Refusal::TlsRequired));

    for mode in ["log-only", "on"] {
        ensemble.run_as_admin(&["access", mode]);
        load.wait_for_writes();
    }
    let writer = kv::Client::open(ensemble.options().tls(ensemble.tls("writer"))).unwrap();
    let error = writer.set("/other", "").unwrap_err().to_string();
    assert!(error.contains("permission"), "{error}");
    load.finish();
}

/// The writer has a token, and the lock holder a certificate.
fn start_secure_load(ensemble: &ConfiguredEnsemble) -> Load {
    let token_dir = ensemble.tls_dir("writer");
    ensemble.run_as_admin(&["role", "add", "app", "read,write,watch:/app"]);
    ensemble.run_as_admin(&["user", "add", "writer", "--role=app", "--out", path_str(&token_dir)]);
    ensemble.run_as_admin(&["user", "add", "holder", "--role=app", "--no-token"]);
    ensemble.certs(&["client", "holder"]);
    let [writer, holder] = ["writer", "holder"].map(|it| ensemble.options().tls(ensemble.tls(it)));
    Load::start(writer, holder, "/app/secure")
}

/// Waits until each node has adopted the files that `change` writes.
fn change_files(ensemble: &ConfiguredEnsemble, change: &[&str]) {
    let reloads = |node| ensemble.log(node).matches("reloaded TLS").count();
    let before = NODES.map(reloads);
    ensemble.certs(change);
    for node in NODES {
        wait_until("the node reloads", || reloads(node) > before[node]);
    }
}

#[test]
fn renewal_and_replacement_of_the_ca_lose_no_write() {
    let ensemble = ConfiguredEnsemble::start(Some("require"));
    let load = start_secure_load(&ensemble);
    let old_dir = ensemble.dir().join("old");
    fs::create_dir(&old_dir).unwrap();
    for file in ["ca.crt", "client.crt", "client.key"] {
        fs::copy(ensemble.tls_dir("admin").join(file), old_dir.join(file)).unwrap();
    }
    let old_admin = Connector::from(zabkeeper_client::Tls::from_dir(&old_dir).unwrap());
    let old_status = || old_admin.request_once(&ensemble.endpoint(0), Op::Status, TEST_TIMEOUT);

    for change in ["renew", "replace-ca"] {
        change_files(&ensemble, &[change]);
        load.wait_for_writes();
        assert!(matches!(old_status(), Ok(RequestResult::Done { .. })));
    }
    let mut old_conn = old_admin.connect(&ensemble.endpoint(0), TEST_TIMEOUT).unwrap();
    let mut use_old_conn =
        || old_conn.exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(()));
    use_old_conn().unwrap();

    change_files(&ensemble, &["replace-ca", "--finish"]);
    wait_until("the connection with the old certificate is closed", || use_old_conn().is_err());
    ensemble.wait_for_log(0, &["audit: disconnected the client", "no longer accept"]);
    assert!(old_status().is_err());
    load.finish();
}
