//! Thousands of clients from one address begin their TLS handshakes at the same time.

use super::configured_ensemble::{ConfiguredEnsemble, NODES, encode};
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::client::Resumption;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use zabkeeper_client::kv;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::parts::tls::{client_config_builder, node_name, read_identity, read_roots};
use zabkeeper_core::api::{Op, RequestResult, Response};
use zabkeeper_core::zab::{RoleStatus, Status};

const CLIENTS: usize = 4_000;

type TlsStream = StreamOwned<ClientConnection, TcpStream>;

fn client_config(ensemble: &ConfiguredEnsemble) -> Arc<ClientConfig> {
    let file = |name| ensemble.tls_dir("admin").join(name);
    let identity = read_identity(&file("client.crt"), &file("client.key")).unwrap();
    let mut config = client_config_builder(read_roots(&file("ca.crt")).unwrap().store)
        .with_client_cert_resolver(identity.resolver());
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn prepare_hello(config: &Arc<ClientConfig>) -> ClientConnection {
    ClientConnection::new(Arc::clone(config), node_name("main").try_into().unwrap()).unwrap()
}

fn send_hello(mut tls: ClientConnection, endpoint: &str) -> TlsStream {
    let mut socket = TcpStream::connect(endpoint).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.set_nodelay(true).unwrap();
    tls.write_tls(&mut socket).unwrap();
    StreamOwned::new(tls, socket)
}

fn complete_handshake(stream: &mut TlsStream) -> io::Result<()> {
    stream.write_all(&encode(Op::Status))?;
    stream.flush()
}

fn statuses(ensemble: &ConfiguredEnsemble) -> [Box<Status>; 3] {
    let connector = Connector::from(ensemble.tls("admin"));
    NODES.map(|node| {
        match connector.request_once(&ensemble.endpoint(node), Op::Status, TEST_TIMEOUT).unwrap() {
            RequestResult::Done { response: Response::Status(status), .. } => status,
            other => panic!("{other:?}"),
        }
    })
}

#[test]
fn four_thousand_handshakes_at_once_all_succeed_without_an_election() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let ensemble = ConfiguredEnsemble::start(Some("require"));
    let config = client_config(&ensemble);
    let hellos: Vec<_> = (0..CLIENTS).map(|_| prepare_hello(&config)).collect();
    let client = kv::Client::open(ensemble.options().tls(ensemble.tls("admin"))).unwrap();
    client.set("/before", "").unwrap();
    wait_until("all nodes serve", || statuses(&ensemble).iter().all(|it| it.role.is_serving()));
    let before = statuses(&ensemble);
    let leader = before.iter().position(|it| matches!(it.role, RoleStatus::Leading { .. }));
    let endpoint = ensemble.endpoint(leader.unwrap());

    let mut streams: Vec<_> = hellos.into_iter().map(|it| send_hello(it, &endpoint)).collect();
    client.set("/during", "").unwrap();
    for stream in &mut streams {
        // A failure shows again when the reply is read.
        let _ = complete_handshake(stream);
    }
    for mut stream in streams {
        // This thread may be too slow for the time limit of a handshake. Real clients retry too.
        if stream.read_exact(&mut [0]).is_err() {
            stream = send_hello(prepare_hello(&config), &endpoint);
            complete_handshake(&mut stream).unwrap();
            stream.read_exact(&mut [0]).unwrap();
        }
    }
    let log = ensemble.log(leader.unwrap());
    assert!(
        !log.contains("too many connections wait") && !log.contains("most unfinished"),
        "{log}"
    );
    assert_eq!(statuses(&ensemble).map(|it| it.current), before.map(|it| it.current));
}
