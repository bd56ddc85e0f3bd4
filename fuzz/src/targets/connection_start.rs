//! Fuzz target for the first bytes of a connection to a node with TLS.

use crate::input::FuzzInput;
use crate::pki::{ENSEMBLE, NODE_TLS, PKI, USER};
use mio::net::TcpStream;
use mio::{Poll, Token};
use rustls::{ClientConnection, ServerConnection};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_client::parts::Conn;
use zabkeeper_client::parts::tls::{Identity, Roots, TlsFile, client_config_builder, node_name};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_runtime_mio::tls::fuzzing::{PendingHandshake, SNIFF_BYTES, is_client_hello};
use zabkeeper_server::certs::Credentials;
use zabkeeper_tree::api::{AccessName, VerifiedIdentity};

/// A stranger repeats the end of its input until it has sent this much.
const FLOOD_BYTES: usize = 160 << 10;
/// A node must have given up on a handshake before it has read this much.
const MAX_HANDSHAKE_BYTES: usize = 96 << 10;
/// Limit on the buffers of a connection whose input is consumed at once.
const MAX_CONN_MEMORY_BYTES: usize = 256 << 10;
/// More than the flights of a handshake.
const ROUND_TRIP_COUNT: usize = 4;

/// The lowest bit of the first byte chooses the client or the message port. With the next bit, the
/// rest controls a real client whose bytes are damaged in transit. Without it, the rest is what a
/// stranger sends, and the third bit repeats that.
pub fn connection_start(input: &[u8]) {
    let Some((mode, rest)) = input.split_first() else { return };
    let is_message_port = mode & 1 != 0;
    if mode & 2 != 0 {
        run_client(is_message_port, &mut FuzzInput(rest));
    } else if sniff(rest) {
        run_stranger(is_message_port, rest, mode & 4 != 0);
    }
}

/// Checks that the decision does not depend on how the bytes arrive, and that no frame counts as
/// TLS.
fn sniff(bytes: &[u8]) -> bool {
    let decision = is_client_hello(bytes);
    for length in 0..=bytes.len().min(SNIFF_BYTES) {
        let early = is_client_hello(&bytes[..length]);
        assert!(early == decision || early.is_none() && length < SNIFF_BYTES, "{length} bytes");
    }
    let is_tls = decision == Some(true);
    for kind in [Kind::Request, Kind::Peer] {
        assert!(!is_tls || !matches!(frame::parse(bytes, kind, usize::MAX), Ok(Some(_))));
    }
    is_tls
}

/// Returns the node's end with its handshake, and the other end. A pair of local sockets stands in
/// for TCP, which would run out of ports.
fn accept(is_message_port: bool) -> (PendingHandshake, TcpStream, UnixStream) {
    let (node_end, other_end) = UnixStream::pair().expect("two free descriptors");
    for end in [&node_end, &other_end] {
        end.set_nonblocking(true).expect("an open socket");
    }
    let config = match is_message_port {
        true => NODE_TLS.accept_nodes_config(),
        false => NODE_TLS.accept_clients_config(),
    };
    let connection = ServerConnection::new(config).expect("a valid configuration");
    let stream = TcpStream::from_std(OwnedFd::from(node_end).into());
    (PendingHandshake::new(connection.into()), stream, other_end)
}

fn run_stranger(is_message_port: bool, bytes: &[u8], is_flood: bool) {
    let (mut exchange, mut stream, mut stranger) = accept(is_message_port);
    let filler =
        bytes[bytes.len() / 2..].iter().cycle().take(if is_flood { FLOOD_BYTES } else { 0 });
    let sent: Vec<u8> = bytes.iter().chain(filler).copied().collect();
    for chunk in sent.chunks(1 + sent.len() / 16) {
        stranger.write_all(chunk).expect("the node reads until it fails");
        let result = exchange.advance(&mut stream);
        assert!(exchange.received_bytes <= MAX_HANDSHAKE_BYTES);
        match result {
            Ok(is_complete) => assert!(!is_complete, "a recorded handshake succeeds"),
            Err(_) => return,
        }
    }
}

/// A client whose bytes pass an attacker.
struct Client {
    connection: ClientConnection,
    socket: UnixStream,
    sent_bytes: usize,
    /// The attacker flips the bits `damage_mask` of the byte at this offset.
    damage_offset: usize,
    damage_mask: u8,
}

impl Client {
    /// Sends and receives what is possible. Errors only end the client's part.
    fn transfer(&mut self) {
        let mut received = Vec::new();
        let _ = self.socket.read_to_end(&mut received);
        let mut unread = received.as_slice();
        while !unread.is_empty()
            && self.connection.read_tls(&mut unread).is_ok()
            && self.connection.process_new_packets().is_ok()
        {}
        let mut bytes = Vec::new();
        while self.connection.wants_write() {
            self.connection.write_tls(&mut bytes).expect("a vector takes everything");
        }
        let index = self.damage_offset.checked_sub(self.sent_bytes);
        if let Some(byte) = index.and_then(|index| bytes.get_mut(index)) {
            *byte ^= self.damage_mask;
        }
        self.sent_bytes += bytes.len();
        let _ = self.socket.write_all(&bytes);
    }
}

fn client_connection(credentials: Option<&Credentials>) -> ClientConnection {
    let file = |text: &str| TlsFile::from_bytes(Path::new("generated"), text.into());
    let builder = client_config_builder(Roots::parse(&file(&PKI.node.ca_pem)).expect("a CA").store);
    let config = match credentials {
        None => builder.with_no_client_auth(),
        Some(credentials) => {
            let identity =
                Identity::parse(&file(&credentials.chain_pem), &file(&credentials.key_pem));
            builder.with_client_cert_resolver(identity.expect("matching files").resolver())
        }
    };
    let name = node_name(ENSEMBLE).try_into().expect("a DNS name");
    ClientConnection::new(Arc::new(config), name).expect("a valid configuration")
}

fn run_client(is_message_port: bool, input: &mut FuzzInput<'_>) {
    let user = VerifiedIdentity::UserName(AccessName::parse(USER).expect("a DNS label"));
    let (credentials, identity) = match input.next_below(4) {
        0 => (Some(&PKI.node), Some(VerifiedIdentity::Node)),
        1 => (Some(&PKI.user), Some(user)),
        2 => (None, Some(VerifiedIdentity::Anonymous)),
        _ => (Some(&PKI.impostor), None),
    };
    let expected = identity.filter(|it| !is_message_port || *it == VerifiedIdentity::Node);
    let (mut exchange, mut stream, socket) = accept(is_message_port);
    let mut client = Client {
        connection: client_connection(credentials),
        socket,
        sent_bytes: 0,
        damage_offset: usize::from(u16::from_le_bytes([input.next_byte(), input.next_byte()])),
        damage_mask: input.next_byte(),
    };
    let read_budget = 1 + usize::from(input.next_byte()) * 64;
    let message = input.0.repeat(4);
    client.connection.writer().write_all(&message).expect("rustls buffers 64 KiB");
    for _ in 0..ROUND_TRIP_COUNT {
        client.transfer();
        match exchange.advance(&mut stream) {
            Ok(false) => {}
            Ok(true) => {
                let chain = exchange.connection.peer_certificates().unwrap_or_default();
                assert_eq!(Some(NODE_TLS.identify(chain)), expected);
                let received = receive(stream, exchange.connection, read_budget);
                assert!(message.starts_with(&received), "damaged data is delivered");
                assert!(client.damage_mask != 0 || received == message, "data is lost");
                return;
            }
            Err(_) => break,
        }
    }
    assert!(client.damage_mask != 0 || expected.is_none(), "a valid client is refused");
}

/// Reads what follows the handshake, as the event loop does.
fn receive(stream: TcpStream, connection: rustls::Connection, budget: usize) -> Vec<u8> {
    let poll = Poll::new().expect("a free descriptor");
    let unused_addr = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let mut conn = Conn::new(stream, unused_addr, Token(0), poll.registry()).expect("a socket");
    conn.start_tls(connection);
    let mut received = Vec::new();
    loop {
        let is_open = conn.read(budget).is_ok();
        assert!(conn.memory_bytes() <= MAX_CONN_MEMORY_BYTES);
        let length = conn.unread().len();
        received.extend_from_slice(conn.unread());
        conn.consume(length);
        if !is_open || length == 0 {
            return received;
        }
    }
}
