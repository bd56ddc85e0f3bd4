//! What the tests send to their nodes in the name of a member.

use super::id_of;
use crate::cli_support::TEST_TIMEOUT;
use crate::support::{Port, TestEnsemble, TestNode, own_host};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Status, Tls};
use zabkeeper_core::types::{BootToken, Epoch, Instant, Round, Txid, Version};
use zabkeeper_core::zab::{
    BootTokens, Candidate, FollowerInfo, Message, PeerState, RecordedToken, ReplayStamp,
    SUPPORTED_VERSIONS, Vote,
};
use zabkeeper_proto::authenticated::{decode_key_exchange, encode_key_exchange};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_proto::{Datagram, encode_datagram, peer};
use zabkeeper_runtime_mio::vote_keys::{KeyTable, SECRET_BYTES, Side, VoteKey};

/// A UDP socket that sends and records datagrams.
pub(super) struct Mailbox(UdpSocket);

impl Mailbox {
    pub(super) fn new() -> Self {
        Self::at(&format!("{}:0", own_host()))
    }

    pub(super) fn at(addr: &str) -> Self {
        let socket = UdpSocket::bind(addr).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        Self(socket)
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    pub(super) fn send(&self, bytes: &[u8], to: &str) {
        self.0.send_to(bytes, to).unwrap();
    }

    pub(super) fn receive(&self) -> Vec<u8> {
        let mut buffer = [0; 2048];
        let count = self.0.recv(&mut buffer).expect("a datagram arrives");
        buffer[..count].to_vec()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.set_nonblocking(true).unwrap();
        let result = self.0.peek(&mut [0; 2048]);
        self.0.set_nonblocking(false).unwrap();
        result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Exchanges a key with the node `to` in the name of `from`, as `docs/internals/wire.md` describes.
pub(super) fn exchange_key(
    node: &TestNode,
    certificates: &Path,
    from: usize,
    to: usize,
) -> io::Result<KeyTable> {
    let (from, to) = (id_of(from), id_of(to));
    let connector = Connector::from(Tls::from_dir(certificates).unwrap());
    let mut conn = connector.connect(&node.addr(Port::Message), TEST_TIMEOUT)?;
    let mut message = Vec::new();
    encode_key_exchange(from, &mut message);
    let owner = conn.exchange(&message, Kind::Peer, TEST_TIMEOUT, decode_key_exchange)?;
    assert_eq!(owner, to);
    let context = [from.get().to_be_bytes(), to.get().to_be_bytes()].concat();
    let secret = conn.conn().tls().unwrap().export_keying_material(
        [0; SECRET_BYTES],
        b"EXPORTER-zabkeeper-votes",
        Some(&context),
    );
    conn.send_and_close(&message)?;
    let key = VoteKey::from_secret(&secret.unwrap(), Side::Dialer, from, owner);
    let (id, mut table) = (key.id(), KeyTable::default());
    table.insert(owner, key, Instant::default());
    table.confirm(id);
    Ok(table)
}

/// A directory with which a client presents the nodes' certificate.
pub(super) fn node_certificate_dir(nodes: &TestEnsemble) -> std::path::PathBuf {
    let dir = nodes.tls_dir("as-node");
    std::fs::create_dir_all(&dir).unwrap();
    for (from, to) in [("ca.crt", "ca.crt"), ("node.crt", "tls.crt"), ("node.key", "tls.key")] {
        std::fs::copy(nodes.tls_dir("n1").join(from), dir.join(to)).unwrap();
    }
    dir
}

pub(super) fn seal(keys: &mut KeyTable, to: usize, datagram: &[u8]) -> Vec<u8> {
    keys.seal(id_of(to), datagram, Instant::default()).unwrap()
}

/// A vote that anybody can build from a status. Unless `from` is a member, the receiver sends a
/// rejection to the vote's source.
pub(super) fn vote_of(from: usize, status: &Status) -> Vec<u8> {
    let from = id_of(from);
    let member = status.membership.members().get(&from);
    let candidate = Candidate { epoch: Epoch::ZERO, txid: Txid::ZERO, node: from };
    encode_datagram(&Datagram::Vote(Vote {
        from,
        cluster: status.membership.cluster(),
        list: status.membership.list_digest(),
        incarnation: member.and_then(|member| member.incarnation).unwrap_or(status.incarnation),
        stance: PeerState::Looking,
        round: Round::new(1),
        candidate,
        own: candidate,
        abstains: false,
        hears: false,
        membership: status.membership.version(),
        lives: BootTokens::default(),
        stamp: ReplayStamp { boot: 1, seq: 1, asks: 1, answers: 0 },
    }))
}

/// Connects to a leader in plain text as the member `from`, with only the data of a status. Returns
/// the answer.
pub(super) fn follow_as(
    from: usize,
    accepted: Epoch,
    status: &Status,
    leader: &str,
) -> Option<Message> {
    let node = id_of(from);
    // A later record than the leader's passes the check for old disks.
    let at = Txid::first(Epoch::new(1 << 30));
    let info = FollowerInfo {
        node,
        cluster: status.membership.cluster(),
        list: status.membership.list_digest(),
        incarnation: status.membership.members()[&node].incarnation.unwrap(),
        lives: BootTokens {
            recorded: Some(RecordedToken { at, life: BootToken::new(1) }),
            drawn: vec![BootToken::new(2)],
        },
        accepted,
        membership: status.membership.version(),
        versions: SUPPORTED_VERSIONS,
        client_addr: String::new(),
    };
    let mut request = Vec::new();
    peer::encode(&Message::FollowerInfo(info), Version::FIRST, &mut request);
    let mut stream = TcpStream::connect(leader).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(&request).unwrap();
    let mut answer = Vec::new();
    for byte in io::BufReader::new(stream).bytes().map_while(Result::ok) {
        answer.push(byte);
        if let Some(frame) = frame::parse(&answer, Kind::Peer, frame::MAX_PEER_BODY).unwrap() {
            return Some(peer::decode(&frame, SUPPORTED_VERSIONS).unwrap());
        }
    }
    assert!(answer.is_empty(), "{answer:?}");
    None
}
