//! Tests of all clients with small servers that use TLS.

use super::tests::serve_with;
use crate::net::connector::Connector;
use crate::net::resolver::{LookupResult, Resolver};
use crate::net::tls::ensemble_name::{node_name, user_name};
use crate::net::tls::settings::DialConfig;
use crate::net::tls::tests::{TestCa, TestIdentity};
use crate::net::tls::token::{format_token, generate_token};
use crate::{
    AsyncClient, Client, ClientError, Lock, Operations, Options, SessionOptions, SharedClient,
    WatchStream, kv,
};
use rcgen::date_time_ymd;
use rustls::{HandshakeKind, ServerConfig, ServerConnection, StreamOwned};
use std::assert_matches;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_tree::api::{
    AccessResponse, Authentication, Op, Path, Refusal, RequestResult, Response, Token, Watch,
    WatchScope,
};

/// A test that waits for this time has failed.
const TIMEOUT: Duration = Duration::from_secs(120);
const VALID_TOKEN: Token = Token::new([7; 32]);

fn listen(serve: impl Fn(TcpStream) + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    endpoint
}

fn respond(op: &Op) -> Option<RequestResult<Response>> {
    let response = match op {
        Op::Authenticate(Some(token)) if *token != VALID_TOKEN => {
            return Some(RequestResult::Refused(Refusal::AuthenticationRequired));
        }
        Op::Authenticate(_) => {
            Response::Access(Box::new(AccessResponse::Authenticated(Authentication::default())))
        }
        Op::Write(_) => Response::PermissionDenied,
        _ => Response::KeyValue(None),
    };
    Some(RequestResult::Done { revision: Revision::new(1), response })
}

/// Returns the endpoint of the node, and the requests that it receives.
fn start_node(config: Arc<ServerConfig>) -> (String, Receiver<Op>) {
    let (sender, received) = channel();
    let endpoint = listen(move |socket| {
        let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
        serve_with(StreamOwned::new(tls, socket), |op| {
            let _ = sender.send(op.clone());
            respond(op)
        });
    });
    (endpoint, received)
}

/// A node without TLS, which closes the connection on a ClientHello after sending `last_words`.
fn start_plain_node(last_words: &'static [u8]) -> String {
    listen(move |mut socket| {
        let mut first_byte = [0];
        if socket.peek(&mut first_byte).is_ok() && first_byte != [22] {
            return serve_with(socket, respond);
        }
        let _ = socket.read(&mut [0; 4096]);
        let _ = socket.write_all(last_words);
    })
}

fn options(endpoints: &str) -> Options {
    Options::new(endpoints).unwrap().timeout(TIMEOUT).in_order()
}

fn get(options: Options) -> Result<(), ClientError> {
    Client::open(options)?.get(&Path::root(), ReadLevel::Linearizable).map(|_| ())
}

/// Checks that every kind of client reports `cause` long before its time limit.
#[track_caller]
fn assert_all_clients_report(options: &Options, cause: &str) {
    let started_at = Instant::now();
    let (key, value) = (Path::parse("a").unwrap(), || Payload::from(b"v".as_slice()));
    let session_options = options.clone().session(SessionOptions::new(TIMEOUT));
    let watch = Watch { path: key.clone(), scope: WatchScope::Node, values: false };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let errors = [
        get(options.clone()).unwrap_err(),
        Client::open(options.clone()).unwrap().set(&key, value()).unwrap_err(),
        SharedClient::open(session_options).unwrap().set(&key, value()).unwrap_err(),
        runtime.block_on(AsyncClient::open(options.clone()).unwrap().whoami()).unwrap_err(),
        WatchStream::open(options.clone(), watch, None).unwrap().next_within(TIMEOUT).unwrap_err(),
        Lock::open(options.clone(), &key, value(), Some(TIMEOUT)).unwrap_err(),
    ];
    for error in errors {
        assert!(error.is_denial() && error.to_string().contains(cause), "{error}");
    }
    let error = kv::Client::open(options.clone()).unwrap().get("a").unwrap_err();
    assert_matches!(&error, kv::Error::Authentication(text) if text.contains(cause), "{error}");
    assert!(started_at.elapsed() < TIMEOUT);
}

#[test]
fn the_token_precedes_all_requests_and_is_not_displayed() {
    let ca = TestCa::of_ensemble("main");
    let intermediate = ca.intermediate();
    let mut node = intermediate.node();
    node.certificate += &intermediate.pem;
    let (endpoint, received) = start_node(ca.server_config(&node));
    let dir = ca.client_dir().with_file("token", &format_token(&VALID_TOKEN));
    let options = options(&endpoint).tls(dir.tls());
    let expected = [Op::Authenticate(Some(VALID_TOKEN)), Op::Status];
    assert!(!format!("{options:?} {:?}", dir.tls()).contains("0707"));
    get(options).unwrap();
    assert_eq!(received.try_iter().collect::<Vec<_>>()[..2], expected);
    let connector = Connector::from(dir.tls());
    connector.request_once(&endpoint, Op::Status, TIMEOUT).unwrap();
    assert_eq!(received.try_iter().collect::<Vec<_>>(), expected);
    connector.probe(&endpoint, endpoint.parse().unwrap(), Instant::now() + TIMEOUT);
    assert_eq!(received.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn a_node_with_a_wrong_certificate_gets_no_token() {
    let ca = TestCa::of_ensemble("main");
    let name = node_name("main");
    let cases: [(TestIdentity, &str); 9] = [
        (TestCa::named("other").node(), "not from a trusted CA"),
        (TestCa::of_ensemble("main").node(), "not from a trusted CA"),
        (ca.issue(&name, |it| it.not_after = date_time_ymd(2001, 2, 3)), "expired on Feb  3"),
        (ca.issue(&name, |it| it.not_before = date_time_ymd(3000, 1, 1)), "not valid before"),
        (ca.issue(&node_name("test"), |_| {}), "of the ensemble test, not of main"),
        (ca.issue("*.main.zabkeeper.internal", |_| {}), "wildcards do not count"),
        (ca.issue("a,127.0.0.1", |_| {}), "is for a, 127.0.0.1, not for node.main"),
        (ca.issue(&user_name("node", "main"), |_| {}), "is for node.user.main"),
        (ca.user(), "lacks an extended key usage"),
    ];
    let dir = ca.client_dir();
    for (node, cause) in cases {
        let (endpoint, received) = start_node(ca.server_config(&node));
        assert_all_clients_report(&options(&endpoint).tls(dir.tls().token(VALID_TOKEN)), cause);
        assert_eq!(received.try_recv().ok(), None);
    }
}

#[test]
fn refused_credentials_are_reported_even_if_another_node_is_down() {
    let ca = TestCa::of_ensemble("main");
    let (endpoint, _) = start_node(ca.server_config(&ca.node()));
    let options = options(&format!("{endpoint},{}", listen(drop)));
    let expired = ca.issue("a", |params| params.not_after = date_time_ymd(2001, 2, 3));
    for (dir, cause) in [
        (ca.client_dir().with_identity(&TestCa::named("other").user()), "does not trust the CA"),
        (ca.client_dir().with_identity(&expired), "refuses our certificate as expired"),
        (ca.client_dir().with_file("token", &format_token(&generate_token())), "is unknown"),
    ] {
        assert_all_clients_report(&options.clone().tls(dir.tls()), cause);
    }
}

#[test]
fn a_request_is_not_sent_after_a_refused_token() {
    let ca = TestCa::of_ensemble("main");
    let (endpoint, received) = start_node(ca.server_config(&ca.node()));
    let dir = ca.client_dir();
    let connector = Connector::from(dir.tls().token(generate_token()));
    let result = connector.request_once(&endpoint, Op::Status, TIMEOUT).unwrap();
    assert_eq!(result, RequestResult::Refused(Refusal::AuthenticationRequired));
    assert_eq!(received.try_iter().count(), 1);
}

#[test]
fn a_session_that_may_not_be_opened_ends_its_writes_at_once() {
    let options = options(&start_plain_node(b"")).session(SessionOptions::new(TIMEOUT));
    let started_at = Instant::now();
    let result = Client::open(options).unwrap().delete(&Path::parse("a").unwrap(), false);
    assert_eq!(result, Err(ClientError::PermissionDenied));
    assert!(started_at.elapsed() < TIMEOUT);
}

#[test]
fn one_misconfigured_node_does_not_stop_a_client() {
    let ca = TestCa::of_ensemble("main");
    let (wrong, _) = start_node(ca.server_config(&TestCa::named("other").node()));
    let (right, _) = start_node(ca.server_config(&ca.node()));
    let dir = ca.client_dir().with_identity(&ca.user());
    get(options(&format!("{wrong},{right}")).tls(dir.tls())).unwrap();
}

#[test]
fn a_denial_outweighs_the_errors_of_other_addresses() {
    static ADDRESSES: OnceLock<[SocketAddr; 2]> = OnceLock::new();
    fn lookup(_: &str) -> LookupResult {
        Ok(ADDRESSES.get().unwrap().iter().copied().collect())
    }
    let ca = TestCa::of_ensemble("main");
    let (wrong, _) = start_node(ca.server_config(&TestCa::named("other").node()));
    ADDRESSES.set([wrong, listen(drop)].map(|it| it.parse().unwrap())).unwrap();
    let dir = ca.client_dir();
    let mut client = Client::open(options("name:1").tls(dir.tls())).unwrap();
    client.sockets.resolver = Resolver::with_lookup_fn(client.sockets.waker(), lookup);
    assert_matches!(client.status(), Err(ClientError::Tls(_)));
}

#[test]
fn a_mismatch_of_tls_and_plain_text_is_named() {
    let dir = TestCa::of_ensemble("main").client_dir();
    let plain_node = start_plain_node(&[0; 14]);
    assert_all_clients_report(&options(&plain_node).tls(dir.tls()), "does not use TLS");
    let refuse = |_: &Op| Some(RequestResult::Refused(Refusal::TlsRequired));
    let tls_node = listen(move |socket| serve_with(socket, refuse));
    assert_all_clients_report(&options(&tls_node), "requires TLS");
    // A node that is stopping or overloaded behaves like an old one, so this is no denial.
    let error = get(options(&start_plain_node(b"")).tls(dir.tls()).fail_fast()).unwrap_err();
    assert!(!error.is_denial() && error.to_string().contains("without Tls"), "{error}");
}

#[test]
fn with_a_foreign_ca_the_dialled_host_is_checked() {
    let ca = TestCa::named("corporate");
    let dir = ca.client_dir();
    let (by_address, _) = start_node(ca.server_config(&ca.issue("a,127.0.0.1", |_| {})));
    get(options(&by_address).tls(dir.tls())).unwrap();
    let (by_name, _) = start_node(ca.server_config(&ca.issue("zk.example", |_| {})));
    assert_matches!(get(options(&by_name).tls(dir.tls())), Err(ClientError::Tls(_)));
    get(options(&by_name).tls(dir.tls().server_name("ZK.example").unwrap())).unwrap();
    let addr = by_name.parse().unwrap();
    let poll = mio::Poll::new().unwrap();
    let dial = |name| Connector::from(dir.tls()).dial(name, addr, mio::Token(0), poll.registry());
    assert!(dial("zk.example:1").is_ok() && dial("no name:1").is_err());
}

#[test]
fn a_second_connection_resumes_the_tls_session() {
    let ca = TestCa::of_ensemble("main");
    let (endpoint, _) = start_node(ca.server_config(&ca.node()));
    let dir = ca.client_dir();
    let connector = Connector::from(dir.tls());
    connector.request_once(&endpoint, Op::Status, TIMEOUT).unwrap();
    let second = connector.connect(&endpoint, TIMEOUT).unwrap();
    assert_eq!(second.conn().tls().unwrap().handshake_kind(), Some(HandshakeKind::Resumed));
}

#[test]
fn plain_text_is_a_fallback_only_if_allowed_and_never_with_a_token() {
    let ca = TestCa::of_ensemble("main");
    let dir = ca.client_dir();
    let connect = |endpoint: &str, allows_plain_text, token| {
        let config = DialConfig { allows_plain_text, token, ..dir.tls().dial_config() };
        Connector::from_fn(move |_| config.clone()).connect(endpoint, TIMEOUT)
    };
    for endpoint in [start_plain_node(b""), start_plain_node(&[0; 14])] {
        assert!(connect(&endpoint, true, None).unwrap().conn().tls().is_none());
        assert!(connect(&endpoint, false, None).is_err());
        assert!(connect(&endpoint, true, Some(VALID_TOKEN)).is_err());
    }
    let (untrusted, _) = start_node(ca.server_config(&TestCa::named("other").node()));
    assert!(connect(&untrusted, true, None).is_err());
}
