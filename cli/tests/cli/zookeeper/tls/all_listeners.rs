//! What all TLS listeners of a node have in common.

use super::pki::{Dialer, KeyStore, SelfSigned, params};
use super::{new_node, restart};
use crate::cli_support::wait_until;
use crate::support::{Port, TestNode};
use rcgen::{BasicConstraints, CertificateParams, IsCa, date_time_ymd};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::sync::{Arc, Mutex};

/// Each port, and whether it allows TLS 1.2.
const LISTENERS: [(Port, bool); 4] = [
    (Port::Message, false),
    (Port::Request, false),
    (Port::Admin, true),
    (Port::ZooKeeperTls, true),
];
/// Every listener accepts a node.
const NODE_NAMES: [&str; 2] = ["localhost", "node.main.zabkeeper.internal"];
/// The years in which certificates that are not valid now begin and end.
const INVALID_YEARS: [(i32, i32); 2] = [(2000, 2001), (3000, 3001)];

#[test]
fn listeners_behave_alike_with_the_files_of_the_node() {
    check_listeners(json!({}));
}

#[test]
fn listeners_behave_alike_if_zookeeper_has_its_own_files() {
    check_listeners(json!({"Cert": "node.pem", "Ca": "ca.crt"}));
}

fn check_listeners(zookeeper_tls: Value) {
    let ca = SelfSigned::ca("valid CA");
    let invalid_cas = INVALID_YEARS.map(|years| {
        let mut params = with_years(params(&format!("CA of {}", years.0), &[]), years);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        SelfSigned::new(params)
    });
    let first = ca.issue("first", &NODE_NAMES);
    let mut node = new_node();
    let all_cas = [&ca, &invalid_cas[0], &invalid_cas[1]].map(|it| it.store.cert.as_str());
    node.write("ca.crt", &all_cas.concat());
    install(&node, &first);
    let admin = ca.issue("admin", &["admin.user.main.zabkeeper.internal"]);
    fs::create_dir(node.path("admin")).unwrap();
    node.write("admin/ca.crt", &ca.store.cert);
    node.write("admin/client.crt", &admin.cert);
    node.write("admin/client.key", &admin.key);
    let tls = json!({"Ca": "ca.crt", "Cert": "node.pem", "Key": "node.pem", "ReloadMs": 20,
        "Mode": "require-internode"});
    node.configure(json!({"Tls": tls, "ZooKeeper": {"Tls": zookeeper_tls}}));
    node.credentials = Some(node.path("admin"));
    restart(&mut node);

    let dialer = |port| Dialer::new(node.addr(port), &ca.store.cert);
    for (port, allows_tls12) in LISTENERS {
        for (version, is_allowed) in [(&TLS13, true), (&TLS12, allows_tls12)] {
            let dialer = Dialer { version, ..dialer(port) };
            let case = format!("{port:?}, {version:?}");
            assert_eq!(shake_hands(&dialer, &first).is_some(), is_allowed, "{case}");
            assert_eq!(names_ca(&dialer, "valid CA"), is_allowed, "{case}");
            for (invalid_ca, years) in invalid_cas.iter().zip(INVALID_YEARS) {
                let invalid = ca.sign(with_years(params("node", &NODE_NAMES), years));
                for refused in [invalid, invalid_ca.issue("node", &NODE_NAMES)] {
                    assert_eq!(shake_hands(&dialer, &refused), None, "{case}, {years:?}");
                }
            }
        }
    }

    let all_present = |store: &KeyStore| {
        let expected = CertificateDer::from_pem_slice(store.cert.as_bytes()).ok();
        LISTENERS.iter().all(|(port, _)| shake_hands(&dialer(*port), &first) == expected)
    };
    let second = ca.issue("second", &NODE_NAMES);
    let [expired, too_young] =
        INVALID_YEARS.map(|years| ca.sign(with_years(params("node", &NODE_NAMES), years)));
    let wrong_key = KeyStore { cert: second.cert.clone(), key: first.key.clone() };
    let reloader_count = 1 + usize::from(zookeeper_tls.get("Cert").is_some());
    for refused in [expired, too_young, wrong_key] {
        install(&node, &refused);
        wait_for_refused_reloads(&node, reloader_count);
        assert!(all_present(&first));
        install(&node, &first);
        wait_for_refused_reloads(&node, 0);
    }
    install(&node, &invalid_cas[0].issue("node", &NODE_NAMES));
    wait_until("the expired CA is refused", || node.log().contains("Tls.Ca: the CA of the node's"));
    install(&node, &second);
    wait_until("all listeners have the new certificate", || all_present(&second));
}

fn with_years(mut params: CertificateParams, (start, end): (i32, i32)) -> CertificateParams {
    (params.not_before, params.not_after) = (date_time_ymd(start, 1, 1), date_time_ymd(end, 1, 1));
    params
}

fn install(node: &TestNode, store: &KeyStore) {
    node.write("node.pem", &format!("{}{}", store.cert, store.key));
}

/// Also checks the text of `status`, and the metric.
pub(super) fn wait_for_refused_reloads(node: &TestNode, count: usize) {
    let status = |args| node.succeed(args);
    wait_until(&format!("{count} reloads are refused"), || {
        let json: Value = serde_json::from_str(&status(&["status", "--output", "json"])).unwrap();
        json["nodes"][0]["refused_reloads"].as_array().is_some_and(|it| it.len() == count)
    });
    assert_eq!(status(&["status"]).matches("may not start again").count(), count);
    wait_until("the metric agrees", || node.metric("reload_refused") == u64::from(count > 0));
}

/// The listener's certificate, or `None` if either side has refused the other.
fn shake_hands(dialer: &Dialer, store: &KeyStore) -> Option<CertificateDer<'static>> {
    let mut stream = dialer.open(Some(store));
    // With TLS 1.3, a refusal arrives only after the handshake. No protocol accepts these bytes.
    let result = stream.write_all(&[0xff; 64]).and_then(|()| stream.read(&mut [0]));
    if result.is_err_and(|error| error.get_ref().is_some_and(|it| it.is::<rustls::Error>())) {
        return None;
    }
    stream.conn.peer_certificates().map(|chain| chain[0].clone())
}

/// True if the listener asks for a certificate from the CA with this name.
fn names_ca(dialer: &Dialer, name: &str) -> bool {
    let request = Arc::new(CertificateRequest::default());
    // Some listeners then refuse a client without a certificate.
    let _ = dialer.open_with(Some(request.clone())).flush();
    let ca_names = request.ca_names.lock().unwrap();
    ca_names.iter().any(|subject| subject.ends_with(name.as_bytes()))
}

#[derive(Debug, Default)]
struct CertificateRequest {
    ca_names: Mutex<Vec<Vec<u8>>>,
}

impl ResolvesClientCert for CertificateRequest {
    fn resolve(&self, ca_names: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.ca_names.lock().unwrap() = ca_names.iter().map(|name| name.to_vec()).collect();
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}
