//! The listener on a node without `Tls`, with the certificates that Java's users have.

use super::pki::{Dialer, KeyStore, SelfSigned, params};
use super::{check_config, new_node, restart};
use crate::cli_support::wait_until;
use crate::security::{expect_failure, expect_success};
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, send_word};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::version::{TLS12, TLS13};
use serde_json::json;
use std::assert_matches;
use zabkeeper_tree::api::{Permissions, ZkError};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

/// Also opens the plain port. The listener's key and certificate are in one file.
fn start_node(ca: &SelfSigned, trusted: &str, client_auth: &str) -> (TestNode, Dialer) {
    let mut node = new_node();
    let KeyStore { cert, key } = ca.issue("zk", &["localhost"]);
    node.write("store.pem", &(key + &cert));
    node.write("trusted.pem", trusted);
    let tls = json!({"Cert": "store.pem", "Ca": "trusted.pem", "ClientAuth": client_auth, "ReloadMs": 20});
    node.configure(json!({"ZooKeeperAddr": node.addr(Port::ZooKeeper), "ZooKeeper": {"Tls": tls}}));
    restart(&mut node);
    let dialer = Dialer::new(node.addr(Port::ZooKeeperTls), &ca.store.cert);
    (node, dialer)
}

#[test]
fn both_listeners_are_one_port_and_a_subject_is_an_id() {
    let ca = SelfSigned::ca("ca");
    let (node, dialer) = start_node(&ca, &ca.store.cert, "want");
    let kafka = ca.issue("kafka", &[]);
    let mut owner = Dialer { version: &TLS12, ..dialer.clone() }.connect(Some(&kafka)).unwrap();
    let mut plain = ZkClient::connect(node.addr(Port::ZooKeeper));
    let acl = vec![AclItem::new(Permissions::ALL, "x509", r"CN=kafka,O=Example\, Inc.")];
    let create = Create { acl, ..Create::new("/a", Some(b"x".to_vec()), CreateFlags::Persistent) };
    assert_matches!(plain.call(&Request::Create(create)), Response::Created(..));
    assert_eq!(owner.get_and_watch("/a"), b"x");
    let get = Request::GetData { path: "/a".into(), watch: false };
    let mut others = [Some(&ca.issue("other", &[])), None].map(|it| dialer.connect(it).unwrap());
    for other in &mut others {
        assert_eq!(other.call(&get), Response::Error(ZkError::NoAuth as i32));
    }
    dialer.expect_alert(Some(&SelfSigned::ca("other").issue("kafka", &[])));

    assert_eq!(node.metric("zookeeper_connections"), 4);
    assert!(node.metric("tls_certificate_expiry_seconds") > 0);
    let connections = dialer.send_word(None, "cons").unwrap();
    for session in [&owner.session, &plain.session] {
        assert!(connections.contains(&format!("sid={:#x}", session.session_id)), "{connections}");
    }
    let settings = send_word(node.addr(Port::ZooKeeper), "conf");
    for (name, port) in [("clientPort", Port::ZooKeeper), ("secureClientPort", Port::ZooKeeperTls)]
    {
        let line = format!("{name}={}", node.addresses.port(port));
        assert!(settings.lines().any(|it| it == line), "{settings}");
    }
    assert!(ZkClient::try_connect(node.addr(Port::ZooKeeperTls)).is_none());
    node.wait_for_log(&["plain text", "zookeeper.client.secure=true", "(ZooKeeper.Tls.Addr)"]);
}

#[test]
fn unified_port_accepts_plain_text_and_tls() {
    let ca = SelfSigned::ca("ca");
    let (mut node, separate) = start_node(&ca, &ca.store.cert, "need");
    let addr = node.addr(Port::ZooKeeper);
    let dialer = Dialer::new(addr.clone(), &ca.store.cert);
    let kafka = ca.issue("kafka", &[]);
    node.configure(json!({"ZooKeeper": {"PortUnification": true}}));
    restart(&mut node);
    ZkClient::connect(&addr).create("/a", b"x", CreateFlags::Persistent);
    for dialer in [&dialer, &separate] {
        assert_eq!(dialer.connect(Some(&kafka)).unwrap().get_and_watch("/a"), b"x");
        dialer.expect_alert(None);
    }
    assert!(ZkClient::try_connect(&separate.addr).is_none());

    node.stop();
    node.configure(json!({"ZooKeeper": {"Tls": {"Addr": null}, "RequiredSchemes": ["x509"]}}));
    node.restart();
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    assert_eq!(dialer.connect(Some(&kafka)).unwrap().get_and_watch("/a"), b"x");
    assert_eq!(ZkClient::connect(&addr).call(&Request::Ping), Response::Error(-124));
}

#[test]
fn listed_certificates_count_until_a_reload_removes_them() {
    let ca = SelfSigned::ca("ca");
    let keytool = SelfSigned::new(params("keytool", &[]));
    let mut expired = params("expired", &[]);
    expired.not_after = rcgen::date_time_ymd(2000, 1, 1);
    let unlisted = ca.sign(expired.clone());
    let expired = SelfSigned::new(expired);
    let mut expired_ca = params("expired CA", &[]);
    expired_ca.not_after = rcgen::date_time_ymd(2000, 1, 1);
    expired_ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let expired_ca = SelfSigned::new(expired_ca);
    let trusted = [&ca, &keytool, &expired, &expired_ca].map(|it| it.store.cert.as_str()).concat();
    let (node, dialer) = start_node(&ca, &trusted, "need");
    for version in [&TLS12, &TLS13] {
        let dialer = Dialer { version, ..dialer.clone() };
        for accepted in [&keytool.store, &ca.store, &expired.store, &expired_ca.store] {
            assert_eq!(dialer.send_word(Some(accepted), "ruok").unwrap(), "imok");
        }
        for refused in [None, Some(&unlisted), Some(&keytool.issue("forged", &[]))] {
            dialer.expect_alert(refused);
        }
    }
    for reason in ["has sent no certificate", "certificate expired on", "not from a trusted CA"] {
        node.wait_for_log(&["audit: refused", reason]);
    }
    dialer.expect_alert(Some(&expired_ca.issue("late", &[])));
    dialer.expect_alert(Some(&version_1_certificate()));
    node.wait_for_log(&["not X.509 version 3", "-extfile"]);

    let mut removed = dialer.connect(Some(&expired.store)).unwrap();
    let mut kept = dialer.connect(Some(&ca.issue("kept", &[]))).unwrap();
    node.write("trusted.pem", "");
    node.wait_for_log(&["cannot reload TLS", "ZooKeeper.Tls.Ca"]);
    removed.call(&Request::Ping);
    node.write("trusted.pem", &ca.store.cert);
    removed.expect_close();
    dialer.expect_alert(Some(&keytool.store));

    let new_ca = SelfSigned::ca("new");
    let KeyStore { cert, key } = new_ca.issue("zk", &["localhost"]);
    node.write("store.pem", &(cert + &key));
    let dialer = Dialer::new(dialer.addr, &new_ca.store.cert);
    wait_until("the new certificate is in use", || dialer.connect(Some(&ca.store)).is_some());
    kept.call(&Request::Ping);
}

#[test]
fn empty_subject_is_no_id() {
    let mut nameless = params("", &["app.example"]);
    nameless.distinguished_name = rcgen::DistinguishedName::new();
    let store = SelfSigned::new(nameless).store;
    let (node, dialer) = start_node(&SelfSigned::ca("ca"), &store.cert, "need");
    let acl = vec![AclItem::new(Permissions::ALL, "auth", "")];
    let create = Create { acl, ..Create::new("/a", None, CreateFlags::Persistent) };
    let response = dialer.connect(Some(&store)).unwrap().call(&Request::Create(create));
    assert_eq!(response, Response::Error(ZkError::InvalidAcl as i32));
    node.wait_for_log(&["gets no x509 id", "is empty"]);
}

/// Its signature is wrong as well, but the version is checked first.
fn version_1_certificate() -> KeyStore {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut der = params("old", &[]).self_signed(&key).unwrap().der().to_vec();
    let version = der.windows(5).position(|it| it == [0xa0, 3, 2, 1, 2]).unwrap() + 4;
    der[version] = 0;
    let text = BASE64_STANDARD.encode(der);
    let cert = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    KeyStore { cert, key: key.serialize_pem() }
}

#[test]
fn check_verifies_the_files_and_warns_of_the_certificate() {
    let mut node = new_node();
    let mut nameless = params("zk", &[]);
    nameless.not_after = rcgen::date_time_ymd(2000, 1, 1);
    let store = SelfSigned::new(nameless).store;
    node.write("cert", &store.cert);
    node.write("key", &store.key);
    node.write("other", &SelfSigned::ca("other").store.key);
    let mut check = |tls| {
        node.configure(json!({"ZooKeeper": {"Tls": tls}}));
        check_config(&node)
    };
    for (tls, message) in [
        (json!({}), "ZooKeeper.Tls.Cert: missing"),
        (json!({"Cert": "cert", "Key": "key"}), "ZooKeeper.Tls.Ca: missing"),
        (json!({"Cert": "cert", "Key": "other", "Ca": "cert"}), "key does not match"),
        (json!({"Cert": "cert", "Key": "key", "Ca": "key"}), "BEGIN CERTIFICATE"),
    ] {
        expect_failure(&check(tls), 2, message);
    }
    let report = expect_success(check(
        json!({"Cert": "cert", "Key": "key", "Ca": null, "ClientAuth": "none"}),
    ));
    assert!(report.contains("has no host name") && report.contains("port has expired"), "{report}");
}
