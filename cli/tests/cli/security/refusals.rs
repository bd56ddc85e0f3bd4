//! What a node with the mode `require` refuses, and what it logs about it.

use super::{encode, expect_failure, expect_success, path_str};
use crate::cli_support::{TEST_TIMEOUT, run, wait_until};
use crate::support::{Port, TestEnsemble, TestNode};
use rcgen::{CertificateParams, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use zabkeeper_client::parts::Connector;
use zabkeeper_client::parts::tls::{
    DialConfig, client_config_builder, node_name, read_roots, user_name,
};
use zabkeeper_client::{Tls, kv};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_proto::frame::Kind;
use zabkeeper_server::certs::{Authority, Credentials, Validity};
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, Command, Op, OperatorRequest, Path, Query, Refusal, RequestResult,
    Token,
};

/// A ClientHello without the extension that TLS 1.3 needs. Its random value is zero.
const TLS_1_2_HELLO: [&[u8]; 3] = [
    b"\x16\x03\x01\x00\x37\x01\x00\x00\x33\x03\x03",
    &[0; 32],
    b"\x00\x00\x02\xc0\x2b\x01\x00\x00\x08\x00\x0d\x00\x04\x00\x02\x04\x03",
];
const ALERT_RECORD_TYPE: u8 = 0x15;

#[test]
#[ignore = "needs time"]
fn strangers_and_wrong_certificates_are_refused_with_the_reason() {
    let ensemble = TestEnsemble::builder().tls("require").start();
    let admin = kv::Client::open(ensemble.client_options()).unwrap();
    admin.set("/secret", "kept").unwrap();
    check_late_handshake(&ensemble);
    check_strangers(&ensemble, &ensemble.endpoint(0));
    assert_eq!(admin.get("/secret").unwrap().unwrap().value(), b"kept");
    check_wrong_certificates(&ensemble);
    check_old_protocol(&ensemble);
    check_joining_node(&ensemble);
    check_expiry_while_connected(&ensemble);
    check_bad_files(&ensemble);
}

fn without_certificate(ensemble: &TestEnsemble, token: Option<Token>) -> Connector {
    let roots = read_roots(&ensemble.tls_dir("ca.crt")).unwrap();
    let config = Arc::new(client_config_builder(roots.store).with_no_client_auth());
    let mut dial = DialConfig::new(config, node_name("main").try_into().unwrap());
    dial.token = token;
    Connector::from_fn(move |_| dial.clone())
}

fn check_strangers(ensemble: &TestEnsemble, endpoint: &str) {
    let path = Path::parse("/secret").unwrap();
    let ops = [
        Op::Status,
        Op::Operator(Box::new(OperatorRequest::Identify)),
        Op::Read {
            query: Query::Get { path: path.clone() },
            level: ReadLevel::Local(Revision::ZERO),
        },
        Op::Write(Command::Set { path, value: b"changed".as_slice().into() }),
        Op::Write(Command::Access(AccessCommand::SetMode(AccessMode::LogOnly).into())),
    ];
    let strangers = [
        (Connector::default(), Refusal::TlsRequired),
        (without_certificate(ensemble, None), Refusal::AuthenticationRequired),
        (without_certificate(ensemble, Some(Token::new([7; 32]))), Refusal::AuthenticationRequired),
    ];
    for (connector, refusal) in strangers {
        for op in &ops {
            let result = connector.request_once(endpoint, op.clone(), TEST_TIMEOUT).unwrap();
            assert_eq!(result, RequestResult::Refused(refusal), "{op:?}");
        }
    }
}

fn authority(ensemble: &TestEnsemble) -> Authority {
    Authority::load(&ensemble.dir().join("authority")).unwrap()
}

/// Presents a certificate without the checks that the client library makes on its own files.
fn connector_with(ensemble: &TestEnsemble, credentials: &Credentials) -> Connector {
    let chain = CertificateDer::pem_slice_iter(credentials.chain_pem.as_bytes());
    let key = PrivateKeyDer::from_pem_slice(credentials.key_pem.as_bytes()).unwrap();
    let roots = read_roots(&ensemble.tls_dir("ca.crt")).unwrap();
    let config = client_config_builder(roots.store)
        .with_client_auth_cert(chain.map(Result::unwrap).collect(), key);
    let dial = DialConfig::new(Arc::new(config.unwrap()), node_name("main").try_into().unwrap());
    Connector::from_fn(move |_| dial.clone())
}

/// The certificate is from the same CA.
fn admin_of_other_ensemble(ensemble: &TestEnsemble) -> Credentials {
    let read = |name| fs::read_to_string(ensemble.dir().join(name)).unwrap();
    let ca_key = KeyPair::from_pem(&read("authority/ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("certs/ca.crt"), ca_key).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([user_name("admin", "test")]).unwrap();
    let mut credentials = authority(ensemble).issue_client("admin", Validity::client()).unwrap();
    credentials.chain_pem = params.signed_by(&key, &issuer).unwrap().pem();
    credentials.key_pem = key.serialize_pem();
    credentials
}

fn check_wrong_certificates(ensemble: &TestEnsemble) {
    let ca = authority(ensemble);
    let past = Validity::between(SystemTime::UNIX_EPOCH, SystemTime::now() - TEST_TIMEOUT);
    let stranger = Authority::create("main").unwrap();
    let (client_port, message_port) = (ensemble.endpoint(0), ensemble[0].addr(Port::Message));
    let cases = [
        (Ok(admin_of_other_ensemble(ensemble)), &client_port, "another ensemble"),
        (ca.issue_client("admin", past), &client_port, "expired on"),
        (stranger.issue_client("admin", Validity::client()), &client_port, "not from a trusted CA"),
        (ca.issue_client("admin", Validity::client()), &message_port, "is not a node's"),
    ];
    for (credentials, addr, reason) in cases {
        let connector = connector_with(ensemble, &credentials.unwrap());
        let error = connector.request_once(addr, Op::Status, TEST_TIMEOUT).unwrap_err();
        assert!(error.to_string().contains("our certificate"), "{error}");
        ensemble[0].wait_for_log(&["WARN", "audit: refused the connection from 127.0.0.1", reason]);
    }
}

/// A reply in plain text would make a client that was paused believe that the node has no TLS.
fn check_late_handshake(ensemble: &TestEnsemble) {
    let endpoint = ensemble.endpoint(0);
    let mut stream = TcpStream::connect(&endpoint).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let admin = Connector::from(ensemble.tls("admin"));
    wait_until("the silent connection counts as plain text", || {
        let (_, details) = admin.request_status(&endpoint, TEST_TIMEOUT).unwrap();
        details.tls.is_some_and(|tls| tls.plain_text_clients > 0)
    });
    stream.write_all(&TLS_1_2_HELLO.concat()).unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).unwrap();
    assert!(reply.is_empty(), "{reply:?}");
    ensemble[0].wait_for_log(&["silent for too long before its TLS handshake"]);
}

fn check_old_protocol(ensemble: &TestEnsemble) {
    let mut stream = TcpStream::connect(ensemble.endpoint(0)).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(&TLS_1_2_HELLO.concat()).unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).unwrap();
    assert_eq!(reply.first(), Some(&ALERT_RECORD_TYPE));
    ensemble[0].wait_for_log(&["audit: refused", "does not offer TLS 1.3"]);
}

fn check_joining_node(ensemble: &TestEnsemble) {
    let mut joining = TestNode::new();
    let address = joining.endpoint.clone();
    let mut command = joining.server_command(&["--join", &ensemble.endpoint(0), "--address"]);
    command.args([&address, "--data-dir", path_str(&joining.data_dir())]);
    command.env("ZABKEEPER_TLS", ensemble.tls_dir("n1"));
    joining.spawn_command(command);
    joining.wait_for_log(&["waiting to be added"]);
    check_strangers(ensemble, &address);
    let identify = Op::Operator(Box::new(OperatorRequest::Identify));
    let result =
        Connector::from(ensemble.tls("admin")).request_once(&address, identify, TEST_TIMEOUT);
    assert_matches!(result, Ok(RequestResult::Done { .. }));
}

fn check_expiry_while_connected(ensemble: &TestEnsemble) {
    let ca = authority(ensemble);
    let mut open_conn = None;
    // On a slow machine, a certificate may expire before its handshake.
    wait_until("a client with a short-lived certificate is served", || {
        let credentials = ca.issue_client("brief", Validity::from_now(Duration::from_secs(1)));
        let connector = connector_with(ensemble, &credentials.unwrap());
        let mut conn = connector.connect(&ensemble.endpoint(0), TEST_TIMEOUT).unwrap();
        let reply = conn.exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(()));
        open_conn = Some(conn);
        reply.is_ok()
    });
    ensemble[0].wait_for_log(&["audit: disconnected the client", "has expired"]);
    let reply =
        open_conn.unwrap().exchange(&encode(Op::Status), Kind::Reply, TEST_TIMEOUT, |_| Some(()));
    assert!(reply.is_err());
}

fn check_bad_files(ensemble: &TestEnsemble) {
    let config = &ensemble[0].config_file;
    let check = ["server", "--check", "--config", config];
    let report = expect_success(run(&check));
    assert!(report.contains("TLS mode require; ensemble main"), "{report}");

    let key = |name| ensemble.tls_dir(name).join("node.key");
    fs::copy(key("n2"), key("n1")).unwrap();
    expect_failure(&run(&check), 2, "node.key");
    expect_failure(&run(&["server", "--config", config]), 2, "node.key");
    ensemble[0].wait_for_log(&["WARN", "cannot reload TLS", "node.key"]);
    let admin = Connector::from(Tls::from_dir(ensemble.tls_dir("admin")).unwrap());
    let status = admin.request_once(&ensemble.endpoint(0), Op::Status, TEST_TIMEOUT);
    assert_matches!(status, Ok(RequestResult::Done { .. }), "the old files stay in use");
}
