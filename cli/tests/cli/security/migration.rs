//! A running ensemble turns on TLS and access control, and replaces its CA, without a failed write.

use super::load::Load;
use super::{encode, path_str};
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::support::TestEnsemble;
use std::assert_matches;
use std::fs;
use zabkeeper_client::kv;
use zabkeeper_client::parts::Connector;
use zabkeeper_proto::frame::Kind;
use zabkeeper_proto::{TlsMode, TlsStatus};
use zabkeeper_tree::api::{Op, Refusal, RequestResult};

const NODES: [usize; 3] = [0, 1, 2];

fn wait_for_tls(ensemble: &TestEnsemble, description: &str, holds: impl Fn(&TlsStatus) -> bool) {
    let connector = Connector::from(ensemble.tls("admin"));
    for node in NODES {
        wait_until(description, || {
            let reply = connector.request_status(&ensemble.endpoint(node), TEST_TIMEOUT);
            reply.is_ok_and(|(_, details)| details.tls.is_some_and(|tls| holds(&tls)))
        });
    }
}

fn set_mode(ensemble: &mut TestEnsemble, mode: TlsMode) {
    for node in NODES {
        ensemble.set_tls_mode(node, mode.as_str());
    }
    wait_for_tls(ensemble, "the mode is reloaded", |tls| tls.mode == mode);
}

#[test]
#[ignore = "needs time"]
fn migration_to_tls_and_access_control_loses_no_write() {
    let mut ensemble = TestEnsemble::start();
    ensemble.create_authority();
    let plain_load =
        Load::start(ensemble.client_options(), ensemble.client_options(), "/app/plain");
    let early_client = Connector::from(ensemble.tls("admin"));
    assert!(early_client.connect(&ensemble.endpoint(0), TEST_TIMEOUT).is_err());
    ensemble[0].wait_for_log(&["starts a TLS handshake", "add Tls"]);

    for node in NODES {
        ensemble.set_tls_mode(node, "allow");
        ensemble.restart(node);
        ensemble[node].wait_until_serving();
        plain_load.wait_for_writes();
    }
    ensemble[0].wait_for_log(&["WARN", "only for migration"]);
    wait_for_tls(&ensemble, "all nodes use TLS", |tls| tls.plain_text_members.is_empty());
    set_mode(&mut ensemble, TlsMode::RequireInternode);
    plain_load.wait_for_writes();

    let forgotten = NODES.map(|node| {
        let mut conn =
            Connector::default().connect(&ensemble.endpoint(node), TEST_TIMEOUT).unwrap();
        conn.exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(())).unwrap();
        conn
    });
    wait_for_tls(&ensemble, "plain text is shown", |tls| {
        tls.plain_text_clients > 0 && tls.plain_text_client_addrs == ["127.0.0.1"]
    });
    ensemble[0].credentials = Some(ensemble.tls_dir("admin"));
    let load = start_secure_load(&ensemble);
    plain_load.finish();
    drop(forgotten);
    wait_for_tls(&ensemble, "no client uses plain text", |tls| tls.plain_text_clients == 0);
    set_mode(&mut ensemble, TlsMode::Require);
    let plain = Connector::default().request_once(&ensemble.endpoint(0), Op::Status, TEST_TIMEOUT);
    assert_eq!(plain.unwrap(), RequestResult::Refused(Refusal::TlsRequired));

    for mode in ["log-only", "on"] {
        ensemble.succeed(&["access", mode]);
        load.wait_for_writes();
    }
    let writer = kv::Client::open(ensemble.client_options().tls(ensemble.tls("writer"))).unwrap();
    let error = writer.set("/other", "").unwrap_err().to_string();
    assert!(error.contains("permission"), "{error}");
    load.finish();
}

/// The writer has a token, and the lock holder a certificate.
fn start_secure_load(ensemble: &TestEnsemble) -> Load {
    let token_dir = ensemble.tls_dir("writer");
    ensemble.succeed(&["role", "add", "app", "read,write,watch:/app"]);
    ensemble.succeed(&["user", "add", "writer", "--role=app", "--out", path_str(&token_dir)]);
    ensemble.succeed(&["user", "add", "holder", "--role=app", "--no-token"]);
    ensemble.certs(&["client", "holder"]);
    let [writer, holder] =
        ["writer", "holder"].map(|it| ensemble.client_options().tls(ensemble.tls(it)));
    Load::start(writer, holder, "/app/secure")
}

/// Waits until each node has adopted the files that `change` writes.
fn change_files(ensemble: &TestEnsemble, change: &[&str]) {
    let reloads = |node: usize| ensemble[node].log().matches("reloaded TLS").count();
    let before = NODES.map(reloads);
    ensemble.certs(change);
    for node in NODES {
        wait_until("the node reloads", || reloads(node) > before[node]);
    }
}

#[test]
#[ignore = "needs time"]
fn renewal_and_replacement_of_the_ca_lose_no_write() {
    let ensemble = TestEnsemble::builder().tls("require").start();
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
        assert_matches!(old_status(), Ok(RequestResult::Done { .. }));
    }
    let mut old_conn = old_admin.connect(&ensemble.endpoint(0), TEST_TIMEOUT).unwrap();
    let mut use_old_conn =
        || old_conn.exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(()));
    use_old_conn().unwrap();

    change_files(&ensemble, &["replace-ca", "--finish"]);
    wait_until("the connection with the old certificate is closed", || use_old_conn().is_err());
    ensemble[0].wait_for_log(&["audit: disconnected the client", "no longer accept"]);
    assert!(old_status().is_err());
    load.finish();
}
