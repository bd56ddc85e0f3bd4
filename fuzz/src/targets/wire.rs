//! Fuzz targets for data from the network.

use zabkeeper_core::types::Version;
use zabkeeper_core::zab::SUPPORTED_VERSIONS;
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_proto::{authenticated, client, decode_datagram, encode_datagram, peer};

/// Size limit of a frame in bytes. It is lower than the limit of the servers, so that inputs can
/// exceed it.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Fuzz target for election datagrams. If the first byte is even, the rest is a complete datagram.
/// If it is odd, the rest is a body, and the target adds a correct header.
pub fn datagrams(input: &[u8]) {
    let Some((mode, rest)) = input.split_first() else { return };
    let bytes = match mode % 2 {
        0 => rest.to_vec(),
        _ => [b"Zabk", &datagram_checksum(rest)[..], &[1, 1], rest].concat(),
    };
    if let Ok(datagram) = decode_datagram(&bytes) {
        // A datagram that is encoded, decoded and encoded again must have the same bytes both
        // times. Only long datagrams may differ, because the encoder can shorten their list of
        // members.
        let decoded = decode_datagram(&encode_datagram(&datagram));
        let decoded = decoded.expect("what was decoded can be encoded");
        let (a, b) = (encode_datagram(&datagram), encode_datagram(&decoded));
        assert!(a == b || a.len() > 1000, "{datagram:?} became {decoded:?}");
    }
}

/// Fuzz target for consecutive messages between nodes.
pub fn peer_frames(input: &[u8]) {
    for_each_frame(input, Kind::Peer, |bytes| {
        let frame = frame::parse(bytes, Kind::Peer, MAX_BODY_BYTES).ok()??;
        let size = frame.encoded_len();
        if let Some(sender) = authenticated::decode_key_exchange(&frame) {
            let mut reencoded = Vec::new();
            authenticated::encode_key_exchange(sender, &mut reencoded);
            let frame = frame::parse(&reencoded, Kind::Peer, usize::MAX).expect("a good frame");
            assert_eq!(frame.as_ref().and_then(authenticated::decode_key_exchange), Some(sender));
        }
        if let Ok(message) = peer::decode(&frame, SUPPORTED_VERSIONS) {
            let mut reencoded = Vec::new();
            peer::encode(&message, Version::FIRST, &mut reencoded);
            let frame = frame::parse(&reencoded, Kind::Peer, usize::MAX).expect("a good frame");
            let decoded = peer::decode(&frame.expect("a whole one"), SUPPORTED_VERSIONS)
                .expect("a good message");
            assert_eq!(decoded, message);
        }
        Some(size)
    });
}

/// Fuzz target for the frames on a client's connection. If the first byte is even, the rest
/// contains requests. If it is odd, the rest contains replies.
pub fn client_frames(input: &[u8]) {
    let Some((mode, input)) = input.split_first() else { return };
    if mode % 2 == 0 {
        for_each_frame(input, Kind::Request, |bytes| {
            let frame = frame::parse(bytes, Kind::Request, MAX_BODY_BYTES).ok()??;
            let id = client::request_id(&frame);
            if let Ok(request) = client::decode_request(&frame) {
                assert_eq!(id, Some(request.id), "the id can be read without the rest");
                let mut reencoded = Vec::new();
                client::encode_request(&request, &mut reencoded);
                let frame =
                    frame::parse(&reencoded, Kind::Request, usize::MAX).expect("a good frame");
                let decoded = client::decode_request(&frame.expect("a whole one"));
                assert_eq!(decoded.expect("a good request"), request);
            }
            Some(frame.encoded_len())
        });
    } else {
        for_each_frame(input, Kind::Reply, |bytes| {
            let frame = frame::parse(bytes, Kind::Reply, MAX_BODY_BYTES).ok()??;
            if let Ok(reply) = client::decode_reply(&frame) {
                let mut reencoded = Vec::new();
                client::encode_reply(&reply, &mut reencoded);
                let frame =
                    frame::parse(&reencoded, Kind::Reply, usize::MAX).expect("a good frame");
                let decoded = client::decode_reply(&frame.expect("a whole one"));
                assert_eq!(decoded.expect("a good reply"), reply);
            }
            Some(frame.encoded_len())
        });
    }
}

/// Calls `on_frame` for each frame. `on_frame` returns the size of the frame, or `None` to stop. If
/// the first byte of the input is even, complete frames follow. If it is odd, the body of a single
/// frame follows, and this function adds a correct header.
fn for_each_frame(input: &[u8], kind: Kind, mut on_frame: impl FnMut(&[u8]) -> Option<usize>) {
    let Some((mode, rest)) = input.split_first() else { return };
    let mut bytes = Vec::new();
    match mode % 2 {
        0 => bytes.extend_from_slice(rest),
        _ => {
            let frame_start = frame::begin(&mut bytes, kind, Version::FIRST);
            bytes.extend_from_slice(rest);
            frame::finish(&mut bytes, frame_start);
        }
    }
    check_partial_frames(&bytes, kind);
    let mut offset = 0;
    while let Some(size) = on_frame(&bytes[offset..]) {
        offset += size;
    }
}

/// Checks that the parser recognises incomplete frames, and never asks for more data than the rest
/// of the frame.
fn check_partial_frames(bytes: &[u8], kind: Kind) {
    let Ok(Some(frame)) = frame::parse(bytes, kind, MAX_BODY_BYTES) else { return };
    let size = frame.encoded_len();
    let step = 1 + size / 16;
    for prefix_len in (0..size).step_by(step) {
        assert_eq!(
            frame::parse(&bytes[..prefix_len], kind, MAX_BODY_BYTES),
            Ok(None),
            "{prefix_len} of {size} bytes"
        );
        let missing = frame::missing_bytes(&bytes[..prefix_len], kind, MAX_BODY_BYTES);
        assert!(missing.is_ok_and(|missing| missing > 0 && prefix_len + missing <= size));
    }
}

/// Checksum of a datagram of version 1 with this body.
fn datagram_checksum(bytes: &[u8]) -> [u8; 4] {
    // Compute the checksum with a frame that has the same body. The checksums of datagrams and of
    // frames both cover the body and the last two bytes of the header. Here, these two bytes are 1
    // in both headers, although they have different meanings.
    let mut framed = Vec::new();
    let frame_start = frame::begin(&mut framed, Kind::Peer, Version::FIRST);
    framed.extend_from_slice(bytes);
    frame::finish(&mut framed, frame_start);
    framed[4..8].try_into().expect("four bytes")
}
