//! Fuzz targets for ZooKeeper's protocol and configuration.

use crate::input::{FuzzInput, split_length_prefixed};
use crate::zookeeper_node::{Transcript, ZooKeeperNode};
use zabkeeper_tree::service::ClientFault;
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, Event, ReplyHeader, Response, split_frame,
};
use zabkeeper_zookeeper::jute::Writer;
use zabkeeper_zookeeper::zoo_cfg::{Properties, ZooConfig, parse_myid};
use zabkeeper_zookeeper::{EVENT_XID, Opcode, SaslUsers};

/// Fuzz target for the bytes of a ZooKeeper client, which pass through the codec, the service, the
/// replica and the store.
///
/// If the first byte is odd, the target adds a handshake, and a byte before each packet contains
/// its length. The next bit of the first byte turns on SASL and a client certificate. The second
/// byte is the size of the pieces in which the stream arrives.
pub fn zookeeper_packets(input: &[u8]) {
    let mut input = FuzzInput(input);
    let flags = input.next_below(4);
    let (adds_framing, has_credentials) = (flags & 1 != 0, flags & 2 != 0);
    let piece_bytes = 1 + input.next_below(256);
    let stream = if adds_framing { framed_stream(input.0) } else { input.0.to_vec() };

    let at_once = serve([stream.as_slice()], has_credentials);
    let in_pieces = serve(stream.chunks(piece_bytes), has_credentials);
    check_replies(&at_once);
    check_replies(&in_pieces);
    if at_once.protocol_error.is_none() {
        assert_eq!((at_once.output, None), (in_pieces.output, in_pieces.protocol_error));
        return;
    }
    // An invalid packet closes the connection without the replies that are not ready yet, and is
    // never read if a failed handshake closes the connection first.
    let common_bytes = at_once.output.len().min(in_pieces.output.len());
    assert_eq!(at_once.output[..common_bytes], in_pieces.output[..common_bytes]);
}

fn framed_stream(packets: &[u8]) -> Vec<u8> {
    let mut stream = Vec::new();
    ConnectRequest::new(10_000).encode(&mut stream);
    for packet in split_length_prefixed(packets) {
        Writer::new(&mut stream).buffer(Some(packet));
    }
    stream
}

fn serve<'a>(pieces: impl IntoIterator<Item = &'a [u8]>, has_credentials: bool) -> Transcript {
    let mut node = ZooKeeperNode::start(has_credentials);
    for piece in pieces {
        node.receive(piece);
    }
    node.disconnect()
}

/// Checks what a client relies on: one valid reply for each request, in order, and zxids that never
/// decrease.
fn check_replies(transcript: &Transcript) {
    let mut rest = transcript.output.as_slice();
    let mut packets = std::iter::from_fn(|| {
        let (packet, consumed_bytes) = split_frame(rest).expect("a valid length")?;
        let offset = transcript.output.len() - rest.len();
        rest = &rest[consumed_bytes..];
        Some((offset, packet))
    });
    let handshake =
        packets.next().map(|(_, packet)| ConnectResponse::decode(packet).expect("a handshake"));
    let expected_fault = match &handshake {
        Some(handshake) if handshake.session_id != 0 => None,
        Some(_) => Some(ClientFault::SessionLost),
        None => Some(ClientFault::ZxidAhead),
    };
    assert!(transcript.fault.is_none() || transcript.fault == expected_fault, "{transcript:?}");
    let mut requests = transcript.requests.iter();
    let mut last_zxid = 0;
    for (offset, packet) in packets {
        let (header, record) = ReplyHeader::decode(packet).expect("a header");
        // A request can have the xid of an event, so only the node can tell the two apart.
        if transcript.event_offsets.contains(&offset) {
            assert_eq!(header.xid, EVENT_XID);
            Event::decode(record).expect("a valid event");
            continue;
        }
        let (xid, opcode) = *requests.next().expect("a request for each reply");
        assert_eq!(header.xid, xid);
        if !matches!(opcode, Some(Opcode::Auth | Opcode::Sasl)) {
            assert!(header.zxid >= last_zxid, "{header:?} after zxid {last_zxid}");
            last_zxid = header.zxid;
        }
        // Sync echoes its path, even if that is not UTF-8.
        if let Some(opcode) = opcode.filter(|opcode| *opcode != Opcode::Sync) {
            Response::decode(opcode, header, record).expect("a valid reply");
        }
    }
    assert!(rest.is_empty(), "the last reply is incomplete");
    if handshake.is_some_and(|it| it.session_id != 0) && transcript.protocol_error.is_none() {
        assert_eq!(requests.next(), None, "a request has no reply");
    }
}

/// Fuzz target for `zoo.cfg`, dynamic files, `myid` and the file of SASL users.
pub fn zookeeper_config(input: &[u8]) {
    let _ = parse_myid("myid", input);
    let _ = SaslUsers::parse(input);
    let Ok(properties) = Properties::parse("zoo.cfg", input) else { return };
    for dynamic in [None, Some(properties.clone())] {
        match ZooConfig::new(properties.clone(), dynamic) {
            Ok(config) => {
                assert!(!config.session_millis.is_empty());
                assert!(config.servers.is_sorted_by(|a, b| a.id < b.id));
                for server in config.servers {
                    assert_eq!(server.host.to_string().parse(), Ok(server.host));
                }
            }
            Err(errors) => assert!(!errors.is_empty()),
        }
    }
}
