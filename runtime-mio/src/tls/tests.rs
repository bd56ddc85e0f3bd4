//! Tests of a node's TLS with real files and certificates.

use super::reload::{Reloader, SettingsSource};
use super::{
    DialError, Handshakes, NodeTls, Outcome, PortTls, TlsConfig, TlsMode, TlsSettings, unix_time,
};
use crate::certs::{Authority, Credentials, Validity};
use crate::net::PortClass;
use mio::{Poll, Token, Waker};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_core::types::ConnId;
use zabkeeper_tree::api::VerifiedIdentity;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps the reload thread out of tests that reload by themselves.
const NEVER: Duration = Duration::from_secs(1 << 20);

fn authority(ensemble: &str) -> Authority {
    Authority::create(ensemble).unwrap()
}

fn node(ca: &Authority) -> Credentials {
    ca.issue_node(&[], Validity::node()).unwrap()
}

fn client(ca: &Authority, name: &str) -> Credentials {
    ca.issue_client(name, Validity::client()).unwrap()
}

fn chain(credentials: &Credentials) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(credentials.chain_pem.as_bytes()).map(Result::unwrap).collect()
}

fn install(credentials: &Credentials) -> (TempDir, TlsConfig) {
    let dir = tempfile::tempdir().unwrap();
    credentials.write(dir.path()).unwrap();
    let config = TlsConfig::from_dir(dir.path()).with_reload_interval(NEVER);
    (dir, config)
}

fn settings_for(dir: &TempDir) -> TlsSettings {
    let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|name| dir.path().join(name));
    TlsSettings::new(ca, cert, key)
}

#[test]
fn only_valid_certificates_of_the_own_ca_have_an_identity() {
    let ca = authority("prod");
    let (_dir, config) = install(&node(&ca));
    let tls = config.open().unwrap();
    assert!(tls.still_trusts(&chain(&node(&ca))));
    assert_eq!(tls.identify(&chain(&client(&ca, "admin"))), VerifiedIdentity::Admin);
    assert!(!tls.still_trusts(&chain(&client(&ca, "admin"))));
    let past = Validity::between(SystemTime::UNIX_EPOCH, SystemTime::now() - TIMEOUT);
    let expired = ca.issue_client("admin", past).unwrap();
    for refused in [expired, node(&authority("prod")), client(&authority("prod"), "admin")] {
        assert_eq!(tls.identify(&chain(&refused)), VerifiedIdentity::Anonymous);
    }
    assert_eq!(tls.identify(&[]), VerifiedIdentity::Anonymous);
}

#[test]
fn client_ca_never_issues_a_node_even_below_the_ca() {
    let ca = authority("main");
    // The chains of a replacement lead to the old CA, which has signed the new one.
    let subordinate = ca.start_replacement(Validity::authority()).unwrap();
    let (forged_node, admin) = (chain(&node(&subordinate)), chain(&client(&subordinate, "admin")));
    let (dir, config) = install(&node(&ca));
    assert!(config.open().unwrap().still_trusts(&forged_node));

    let client_ca = dir.path().join("clients.crt");
    fs::write(&client_ca, subordinate.ca_pem()).unwrap();
    let tls = config.with_client_ca(client_ca).open().unwrap();
    assert_eq!(tls.identify(&forged_node), VerifiedIdentity::Anonymous);
    assert_eq!(tls.identify(&admin), VerifiedIdentity::Admin);
    assert!(tls.still_trusts(&chain(&node(&ca))));
}

#[test]
fn files_that_do_not_fit_are_refused_with_their_field() {
    let ca = authority("main");
    let (dir, config) = install(&node(&ca));
    let expect_error = |config: &TlsConfig, field: &str, text: &str| {
        let error = config.check().unwrap_err();
        assert!(error.field() == field && error.to_string().contains(text), "{error}");
    };
    expect_error(&config.clone().with_ensemble("test"), "Tls.Cert", "another ensemble");
    let listed = config.clone().with_node_names(vec!["a.example".to_owned()]);
    expect_error(&listed, "Tls.Cert", "Tls.NodeNames");
    fs::write(dir.path().join("ca.crt"), authority("main").ca_pem()).unwrap();
    expect_error(&config, "Tls.Cert", "not from a trusted CA");
    let admin = client(&ca, "admin");
    fs::write(dir.path().join("node.crt"), admin.chain_pem).unwrap();
    expect_error(&config, "Tls.Cert", "node.key");
    fs::write(dir.path().join("node.key"), admin.key_pem).unwrap();
    expect_error(&config, "Tls.Cert", "serverAuth");
    fs::remove_file(dir.path().join("node.key")).unwrap();
    expect_error(&config, "Tls.Key", "node.key");
}

#[test]
fn reload_adopts_only_files_that_fit() {
    let (old_ca, new_ca) = (authority("main"), authority("main"));
    let (dir, config) = install(&node(&old_ca));
    let tls = config.open().unwrap();
    let old_tickets = Arc::clone(&tls.accept_clients_config().ticketer);
    let ticket = old_tickets.encrypt(b"session").unwrap();
    let mut reloader = Reloader::new(settings_for(&dir), None);
    let mut reload = || {
        reloader.reload(&tls);
        (tls.generation(), tls.failed_reloads())
    };
    assert_eq!(reload(), (0, 0));
    fs::write(dir.path().join("node.key"), node(&old_ca).key_pem).unwrap();
    assert_eq!(reload(), (0, 1));
    node(&authority("test")).write(dir.path()).unwrap();
    assert_eq!(reload(), (0, 2), "a node does not change its ensemble");
    assert!(tls.still_trusts(&chain(&node(&old_ca))));

    node(&new_ca).write(dir.path()).unwrap();
    assert_eq!(reload(), (1, 2));
    assert!(tls.still_trusts(&chain(&node(&new_ca))) && !tls.still_trusts(&chain(&node(&old_ca))));
    assert!(old_tickets.decrypt(&ticket).is_some());
    assert_eq!(tls.accept_clients_config().ticketer.decrypt(&ticket), None);
}

#[test]
fn mode_follows_changes_of_the_file_but_not_into_a_conflict() {
    let (dir, config) = install(&node(&authority("main")));
    let tls = config.with_mode(TlsMode::Allow).open().unwrap();
    let waker = Arc::new(Waker::new(Poll::new().unwrap().registry(), Token(0)).unwrap());
    tls.subscribe(&waker, Some("a port has no TLS")).unwrap();
    let settings = TlsSettings { mode: TlsMode::Allow, ..settings_for(&dir) };
    let file = Arc::new(Mutex::new(settings.clone()));
    let source = SettingsSource::new(settings.clone(), {
        let file = Arc::clone(&file);
        move || Ok(file.lock().unwrap().clone())
    });
    let mut reloader = Reloader::new(settings, Some(source));

    tls.set_mode(TlsMode::RequireInternode).unwrap();
    reloader.reload(&tls);
    assert_eq!(tls.mode(), TlsMode::RequireInternode, "the file has not changed");
    file.lock().unwrap().mode = TlsMode::Require;
    reloader.reload(&tls);
    assert_eq!((tls.mode(), tls.failed_reloads()), (TlsMode::RequireInternode, 1));
    drop(waker);
    reloader.reload(&tls);
    assert_eq!(tls.mode(), TlsMode::Require, "the node with that port has ended");
}

/// A handshake thread with a listener.
struct TestPort {
    tls: NodeTls,
    handshakes: Handshakes,
    notifications: Receiver<()>,
    listener: TcpListener,
}

impl TestPort {
    fn start() -> Self {
        let tls = install(&node(&authority("main"))).1.open().unwrap();
        let (sender, notifications) = channel();
        let handshakes = Handshakes::spawn(1000, move || _ = sender.send(())).unwrap();
        Self { tls, handshakes, notifications, listener: TcpListener::bind("127.0.0.1:0").unwrap() }
    }

    fn addr(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    fn accept(&self, class: PortClass) {
        let (stream, from) = self.listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let tls = match class {
            PortClass::Nodes => PortTls::Messages(self.tls.clone()),
            PortClass::Clients => PortTls::Requests(self.tls.clone()),
        };
        self.handshakes.accept(tls, mio::net::TcpStream::from_std(stream), from);
    }

    fn connect_client(&self, first_bytes: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.addr()).unwrap();
        stream.write_all(first_bytes).unwrap();
        self.accept(PortClass::Clients);
        stream
    }

    fn next_outcome(&self, class: PortClass) -> Outcome {
        loop {
            if let Some(outcome) = self.handshakes.take_outcome(class) {
                return outcome;
            }
            self.notifications.recv_timeout(TIMEOUT).unwrap();
        }
    }
}

#[test]
fn plain_text_and_nodes_pass_clients_that_stall_their_handshakes() {
    let port = TestPort::start();
    let (config, name) = port.tls.dial_config();
    let mut hello = Vec::new();
    ClientConnection::new(config, name).unwrap().write_tls(&mut hello).unwrap();
    let _stalled: Vec<_> = (0..250).map(|_| port.connect_client(&hello[..20])).collect();

    let _plain = port.connect_client(b"\0plain");
    let Outcome::Plain(mut stream, _) = port.next_outcome(PortClass::Clients) else {
        panic!("plain text has waited until a handshake timed out")
    };
    assert_eq!(stream.read(&mut [0; 100]).unwrap(), 6, "no byte was consumed");

    port.handshakes.dial(port.tls.clone(), ConnId::new(1), port.addr());
    port.accept(PortClass::Nodes);
    for _ in 0..2 {
        let (Outcome::Accepted(end) | Outcome::Dialed(_, Ok(end))) =
            port.next_outcome(PortClass::Nodes)
        else {
            panic!("the handshake has failed")
        };
        assert_eq!(end.session.identity, VerifiedIdentity::Node);
    }
    let Outcome::Failed(failure) = port.next_outcome(PortClass::Clients) else {
        panic!("no timeout")
    };
    assert!(failure.text.ends_with("it took too long"), "{}", failure.text);
}

#[test]
fn dial_tells_a_node_without_tls_from_a_closed_port() {
    let port = TestPort::start();
    let dial_error = || match port.next_outcome(PortClass::Nodes) {
        Outcome::Dialed(_, result) => result.err(),
        _ => None,
    };
    port.handshakes.dial(port.tls.clone(), ConnId::new(1), port.addr());
    port.listener.accept().unwrap().0.read_exact(&mut [0; 10]).unwrap();
    assert_eq!(dial_error(), Some(DialError::NoTls));
    // No other test uses this IP address, so the port stays free.
    let closed = TcpListener::bind("127.0.0.81:0").unwrap().local_addr().unwrap();
    port.handshakes.dial(port.tls.clone(), ConnId::new(2), closed);
    assert_eq!(dial_error(), Some(DialError::Refused));
}

#[test]
fn long_chain_is_refused_although_it_contains_a_valid_path() {
    let ca = authority("main");
    let (_dir, config) = install(&node(&ca));
    let tls = config.open().unwrap();
    let mut padded = chain(&client(&ca, "admin"));
    padded.resize(5, CertificateDer::from(vec![0]));
    assert_eq!(tls.identify(&padded), VerifiedIdentity::Admin);
    padded.push(CertificateDer::from(vec![0]));
    assert_eq!(tls.identify(&padded), VerifiedIdentity::Anonymous);
}

#[test]
fn expiry_ends_no_trust_in_a_connected_node_but_another_ca_does() {
    let ca = authority("main");
    let (_dir, config) = install(&node(&ca));
    let tls = config.open().unwrap();
    let past = Validity::between(SystemTime::UNIX_EPOCH, SystemTime::now() - TIMEOUT);
    let expired = chain(&ca.issue_node(&[], past).unwrap());
    assert_eq!(tls.identify(&expired), VerifiedIdentity::Anonymous);
    assert!(tls.still_trusts(&expired));
    assert!(!tls.still_trusts(&chain(&authority("main").issue_node(&[], past).unwrap())));
}

/// A CA of another PKI, with its certificate as PEM.
fn foreign_ca(
    name: &str,
    parent: Option<&Issuer<'_, KeyPair>>,
) -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = match parent {
        Some(parent) => params.signed_by(&key, parent),
        None => params.self_signed(&key),
    };
    (Issuer::new(params, key), certificate.unwrap().pem())
}

#[test]
fn uri_does_not_count_as_a_dns_name() {
    let ca = authority("main");
    let (dir, config) = install(&node(&ca));
    let (foreign, foreign_pem) = foreign_ca("root", None);
    fs::write(dir.path().join("ca.crt"), ca.ca_pem() + &foreign_pem).unwrap();
    let tls = config.open().unwrap();
    let identify = |name| {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![name];
        let certificate = params.signed_by(&KeyPair::generate().unwrap(), &foreign).unwrap();
        tls.identify(&[certificate.into()])
    };
    let name = || "node.main.zabkeeper.internal".try_into().unwrap();
    assert_eq!(identify(SanType::DnsName(name())), VerifiedIdentity::Node);
    assert_eq!(identify(SanType::URI(name())), VerifiedIdentity::Anonymous);
}

#[test]
fn client_ca_that_the_ca_has_signed_is_refused() {
    let ca = authority("main");
    let (dir, config) = install(&node(&ca));
    let (root, root_pem) = foreign_ca("root", None);
    let client_ca = dir.path().join("clients.crt");
    fs::write(&client_ca, foreign_ca("clients", Some(&root)).1).unwrap();
    let config = config.with_client_ca(client_ca);
    config.check().unwrap();
    fs::write(dir.path().join("ca.crt"), ca.ca_pem() + &root_pem).unwrap();
    assert_eq!(config.check().unwrap_err().field(), "Tls.ClientCa");
}

#[test]
fn provider_of_nodes_and_native_clients_cannot_speak_tls_1_2() {
    let builder = || ClientConfig::builder_with_provider(provider());
    assert!(builder().with_protocol_versions(&[&rustls::version::TLS12]).is_err());
    assert!(builder().with_protocol_versions(&[&rustls::version::TLS13]).is_ok());
}

fn authority_until(end: SystemTime) -> Authority {
    Authority::create_with_validity("main", Validity::between(SystemTime::UNIX_EPOCH, end)).unwrap()
}

#[test]
fn expired_ca_of_the_node_admits_no_client_but_keeps_the_ensemble_together() {
    let ca = authority_until(SystemTime::now() - TIMEOUT);
    let tls = install(&node(&ca)).1.open().unwrap();
    assert!(tls.certificate().expiry_warning().unwrap().contains("CA of this node has expired"));
    assert_eq!(tls.identify(&chain(&node(&ca))), VerifiedIdentity::Node);
    assert_eq!(tls.identify(&chain(&client(&ca, "admin"))), VerifiedIdentity::Anonymous);
}

#[test]
fn expiry_of_the_client_ca_is_announced_and_has_connections_checked_again() {
    let (dir, config) = install(&node(&authority("main")));
    let client_ca_file = dir.path().join("clients.crt");
    let settings = TlsSettings { client_ca: Some(client_ca_file.clone()), ..settings_for(&dir) };
    let mut reloader = Reloader::new(settings, None);
    let client_ca = authority_until(SystemTime::now() + Duration::from_secs(1));
    fs::write(&client_ca_file, client_ca.ca_pem()).unwrap();
    let tls = config.with_client_ca(client_ca_file).open().unwrap();
    assert!(tls.certificate().expiry_warning().unwrap().contains("Tls.ClientCa"));
    while unix_time() <= tls.ca_expires_at() {
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(tls.identify(&chain(&client(&client_ca, "admin"))), VerifiedIdentity::Anonymous);
    for _ in 0..2 {
        reloader.reload(&tls);
        assert_eq!(tls.generation(), 1);
    }
}
