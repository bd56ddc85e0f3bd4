//! Thousands of clients from one address begin their TLS handshakes at the same time.

use super::encode;
use crate::cli_support::TEST_TIMEOUT;
use crate::support::TestEnsemble;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::client::Resumption;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use zabkeeper_client::kv;
use zabkeeper_client::parts::tls::{client_config_builder, node_name, read_identity, read_roots};
use zabkeeper_tree::api::Op;

const CLIENTS: usize = 4_000;
/// The other clients leave after the node's key exchange and signature, because complete handshakes
/// are slow in a build without optimisation.
const CLIENTS_PER_COMPLETE_HANDSHAKE: usize = 40;
const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

fn client_config(ensemble: &TestEnsemble) -> Arc<ClientConfig> {
    let file = |name| ensemble.tls_dir("admin").join(name);
    let identity = read_identity(&file("client.crt"), &file("client.key")).unwrap();
    let mut config = client_config_builder(read_roots(&file("ca.crt")).unwrap().store)
        .with_client_cert_resolver(identity.resolver());
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn new_connection(config: &Arc<ClientConfig>) -> ClientConnection {
    ClientConnection::new(Arc::clone(config), node_name("main").try_into().unwrap()).unwrap()
}

fn take_hello(tls: &mut ClientConnection) -> Vec<u8> {
    let mut hello = Vec::new();
    tls.write_tls(&mut hello).unwrap();
    hello
}

fn send_hello(hello: &[u8], endpoint: &str) -> TcpStream {
    let mut socket = TcpStream::connect(endpoint).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.write_all(hello).unwrap();
    socket
}

fn request_status(tls: ClientConnection, socket: TcpStream) -> io::Result<()> {
    let mut stream = StreamOwned::new(tls, socket);
    stream.write_all(&encode(Op::Status))?;
    stream.read_exact(&mut [0])
}

#[test]
#[ignore = "needs an idle machine"]
fn four_thousand_handshakes_at_once_are_all_answered_without_an_election() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let ensemble = TestEnsemble::builder().default_timeouts().tls("require").start();
    let config = client_config(&ensemble);
    let shared_hello = take_hello(&mut new_connection(&config));
    let client = kv::Client::open(ensemble.client_options()).unwrap();
    let epochs = || [0, 1, 2].map(|node| ensemble[node].status().current);
    let before = epochs();
    let endpoint = ensemble.endpoint(ensemble.leader());

    let connect = |is_complete: bool| {
        let mut tls = is_complete.then(|| new_connection(&config));
        let hello = tls.as_mut().map_or_else(|| shared_hello.clone(), take_hello);
        (tls, send_hello(&hello, &endpoint))
    };
    let crowd: Vec<_> =
        (0..CLIENTS).map(|index| connect(index % CLIENTS_PER_COMPLETE_HANDSHAKE == 0)).collect();
    client.set("/during", "").unwrap();
    let mut late_clients = 0;
    for (tls, socket) in crowd {
        let mut record_type = [0];
        socket.peek(&mut record_type).unwrap();
        assert_eq!(record_type, [HANDSHAKE_RECORD_TYPE], "no client is evicted");
        if tls.is_some_and(|tls| request_status(tls, socket).is_err()) {
            late_clients += 1;
        }
    }
    // This thread may have been too slow for the time limit of a handshake. Real clients retry too.
    for _ in 0..late_clients {
        let (tls, socket) = connect(true);
        request_status(tls.unwrap(), socket).unwrap();
    }
    assert_eq!(epochs(), before);
}
