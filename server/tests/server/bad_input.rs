//! Invalid data on each of the three ports: garbage, incomplete or oversized messages, and
//! unsupported versions. The node must close the connection, or ignore the datagram, and count the
//! error. Stored data and other connections must not be affected.

use crate::support::{
    RawClient, TestEnsemble, encode_request, eventually, get_op, send_until_closed, set_op,
    value_of,
};
use std::assert_matches;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use zabkeeper_core::types::{Epoch, Incarnation, NodeId, Round, Txid, Version};
use zabkeeper_core::zab::{
    BootTokens, Candidate, Message, MisaddressedVotes, PeerState, ReplayStamp, Vote,
};
use zabkeeper_proto::{Datagram, client, encode_datagram, frame, peer};
use zabkeeper_tree::api::{Op, OperatorRequest, RequestResult, Response};

/// Invalid messages, each with the name of the counter that it increments. The prefix of the
/// counter names, which identifies the port, is omitted.
fn invalid_messages(valid: &[u8], wrong_port_message: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let with_byte = |index: usize, byte: u8| {
        let mut bytes = valid.to_vec();
        bytes[index] = byte;
        bytes
    };
    let kind = if valid[9] == 1 { frame::Kind::Peer } else { frame::Kind::Request };
    let framed = |version: u8, body: &[u8]| {
        let mut bytes = Vec::new();
        let frame_start = frame::begin(&mut bytes, kind, Version::new(version));
        bytes.extend_from_slice(body);
        frame::finish(&mut bytes, frame_start);
        bytes
    };
    vec![
        ("wrong_port", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec()),
        ("wrong_port", vec![0xff; 100_000]),
        ("version", framed(u8::MAX, &valid[frame::HEADER_BYTES..])),
        ("wrong_port", wrong_port_message.to_vec()),
        ("too_long", with_byte(0, 0x7f)),
        ("checksum", with_byte(valid.len() - 1, valid[valid.len() - 1] ^ 1)),
        ("malformed", framed(1, &[0xff; 40])),
    ]
}

/// Sends an incomplete message, and closes the connection.
fn send_truncated(to: SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(&bytes[..bytes.len() - 3]).unwrap();
}

#[test]
fn invalid_tcp_input_is_counted_and_node_keeps_serving() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "kept", b"before");
    let addrs = ensemble.addrs[0];
    let mut other = RawClient::connect(addrs.request);
    assert_matches!(
        other.call(1, set_op("other", b"1")),
        RequestResult::Done { response: Response::Written(_), .. }
    );

    let from_client = encode_request(7, set_op("never", b"this is cut or damaged"));
    let mut from_peer = Vec::new();
    peer::encode(&Message::ReadIndex { id: 7 }, Version::FIRST, &mut from_peer);
    for (port, to, valid, foreign) in [
        ("client", addrs.request, &from_client, &from_peer),
        ("peer", addrs.message, &from_peer, &from_client),
    ] {
        for (kind, bytes) in invalid_messages(valid, foreign) {
            let name = format!("{port}.{kind}");
            let before = ensemble.counter_value(0, &name);
            let reply = send_until_closed(to, &bytes);
            // A client with an unsupported version receives the list of supported versions. All
            // other invalid data gets no reply.
            let mut expected = Vec::new();
            if (port, kind) == ("client", "version") {
                frame::write_supported_versions(
                    client::VERSIONS,
                    frame::Kind::Reply,
                    &mut expected,
                );
            }
            assert!(reply.is_empty() || reply == expected, "{name} was answered {reply:?}");
            eventually(&format!("{name} is counted"), || {
                ensemble.counter_value(0, &name) == before + 1
            });
        }
        let name = format!("{port}.truncated");
        send_truncated(to, valid);
        eventually(&format!("{name} is counted"), || ensemble.counter_value(0, &name) == 1);
    }

    // The connection that was opened before the invalid data was sent must still work, and so must
    // all nodes.
    assert_eq!(value_of(other.call(2, get_op("kept"))), Some(b"before".to_vec()));
    ensemble.set(0, "kept", b"after");
    for index in 0..3 {
        assert_eq!(ensemble.get(index, "kept"), Some(b"after".to_vec()));
        assert_eq!(ensemble.get(index, "never"), None);
    }
    ensemble.stop();
}

#[test]
fn damaged_datagrams_are_counted_and_ignored() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "kept", b"before");
    let to = ensemble.addrs[0].election;
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    // A datagram that contains the range of supported versions, but no vote.
    let datagram_with = |versions: &[u8; 2]| {
        [b"Zabk", &crc32c::crc32c(versions).to_be_bytes()[..], versions].concat()
    };
    let version = datagram_with(&[2, 9]);
    let malformed = datagram_with(&[1, 9]);
    let checksum = b"Zabk\x01\x02\x03\x04\x01\x01".to_vec();
    for (kind, bytes) in [
        ("short", vec![]),
        ("short", b"Zab".to_vec()),
        ("foreign", vec![0xee; 200]),
        ("too_long", vec![0xee; 3000]),
        ("too_long", vec![0; 60_000]),
        ("version", version),
        ("checksum", checksum),
        ("malformed", malformed),
    ] {
        let name = format!("election.{kind}");
        let before = ensemble.counter_value(0, &name);
        socket.send_to(&bytes, to).unwrap();
        eventually(&format!("{name} is counted"), || {
            ensemble.counter_value(0, &name) == before + 1
        });
    }
    assert_eq!(ensemble.get(1, "kept"), Some(b"before".to_vec()));
    ensemble.stop();
}

#[test]
fn an_invalid_request_is_refused_and_the_connection_stays_open() {
    let ensemble = TestEnsemble::start(1, |_| {});
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    // A request with id 5, but without an operation.
    let mut bytes = Vec::new();
    let frame_start = frame::begin(&mut bytes, frame::Kind::Request, Version::FIRST);
    bytes.extend_from_slice(&[0x08, 5]);
    frame::finish(&mut bytes, frame_start);
    conn.stream.write_all(&bytes).unwrap();
    let reply = conn.receive();
    assert_eq!(reply.id, 5);
    assert_matches!(reply.result, RequestResult::Invalid(_), "{reply:?}");
    assert_matches!(
        conn.call(6, set_op("a", b"b")),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    assert_eq!(ensemble.counter_value(0, "client.invalid"), 1);
    // Only a node that waits to be added accepts this request.
    let result = conn.call(7, Op::Operator(Box::new(OperatorRequest::Identify)));
    assert_matches!(result, RequestResult::Invalid(_));
    assert_eq!(ensemble.counter_value(0, "client.invalid"), 2);
    ensemble.stop();
}

#[test]
fn unsupported_client_version_gets_supported_versions() {
    let ensemble = TestEnsemble::start(1, |_| {});
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let mut bytes = Vec::new();
    let frame_start = frame::begin(&mut bytes, frame::Kind::Request, Version::new(2));
    bytes.extend_from_slice(b"whatever that means");
    frame::finish(&mut bytes, frame_start);
    conn.stream.write_all(&bytes).unwrap();
    let mut answer = Vec::new();
    conn.stream.read_to_end(&mut answer).unwrap();
    let frame = frame::parse(&answer, frame::Kind::Reply, frame::MAX_REPLY_BODY).unwrap().unwrap();
    assert_eq!((frame.version(), frame.body()), (Version::new(0), &[1, 1][..]));
    ensemble.stop();
}

#[test]
fn votes_from_other_addresses_are_counted_and_shown() {
    let ensemble = TestEnsemble::start(3, |_| {});
    let status = || ensemble.servers[0].handle().status().unwrap();
    assert_eq!(status().misaddressed_votes, vec![]);
    let candidate = Candidate { epoch: Epoch::new(1), txid: Txid::ZERO, node: NodeId::new(2) };
    let vote = Vote {
        from: NodeId::new(2),
        cluster: None,
        list: ensemble.membership.list_digest(),
        incarnation: Incarnation::new(7),
        stance: PeerState::Looking,
        round: Round::new(1),
        candidate,
        own: candidate,
        abstains: false,
        hears: false,
        membership: Txid::ZERO,
        lives: BootTokens::default(),
        stamp: ReplayStamp { boot: 1, seq: 1, asks: 1, answers: 0 },
    };
    let forged = encode_datagram(&Datagram::Vote(vote));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for sent in 1..=3 {
        socket.send_to(&forged, ensemble.addrs[0].election).unwrap();
        let from = socket.local_addr().unwrap().to_string();
        let misaddressed = MisaddressedVotes { node: NodeId::new(2), from, votes: sent };
        eventually("it is counted", || status().misaddressed_votes == [misaddressed.clone()]);
    }
    assert_eq!(ensemble.counter_value(0, "election.elsewhere"), 3);
    ensemble.set(0, "kept", b"after");
    ensemble.stop();
}
