//! Tests that every value stays the same when it is encoded and decoded, and that no input makes a
//! decoder panic.

use super::{encode_to_vec, parse_frame};
use crate::frame::{self, Kind};
use crate::{
    Datagram, MAX_DATAGRAM_BYTES, MAX_VOTE_BYTES, client, decode_datagram, encode_datagram, peer,
    record, strategies as any,
};
use proptest::collection::vec;
use proptest::prelude::*;
use zabkeeper_core::types::Version;
use zabkeeper_core::zab::{Member, Rejection, SUPPORTED_VERSIONS};

/// Creates a frame with these bytes as its body.
fn frame_with_body(body: &[u8], kind: Kind) -> Vec<u8> {
    encode_to_vec(|out| {
        let frame_start = frame::begin(out, kind, Version::FIRST);
        out.extend_from_slice(body);
        frame::finish(out, frame_start);
    })
}

/// Almost valid bytes: a valid body in which some bytes are replaced, cut off or repeated.
fn mutated(body: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let edits = vec((any::<prop::sample::Index>(), any::<u8>()), 0..4);
    (body, edits, any::<prop::sample::Index>(), 0..3_u8).prop_map(
        |(mut body, edits, at, length_edit)| {
            if body.is_empty() {
                return body;
            }
            for (at, byte) in edits {
                let at = at.index(body.len());
                body[at] = byte;
            }
            let at = at.index(body.len());
            match length_edit {
                0 => body.truncate(at),
                1 => body.extend_from_within(at..),
                _ => {}
            }
            body
        },
    )
}

/// The body of the frame that `encode` writes.
fn encode_body(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    encode_to_vec(encode).split_off(frame::HEADER_BYTES)
}

fn check_datagram_roundtrip(bytes: &[u8]) {
    if let Ok(datagram) = decode_datagram(bytes) {
        let reencoded = encode_datagram(&datagram);
        assert_eq!(decode_datagram(&reencoded), Ok(datagram));
    }
}

fn check_body_roundtrips(bytes: &[u8]) {
    let frame = frame_with_body(bytes, Kind::Peer);
    if let Ok(message) = peer::decode(&parse_frame(&frame, Kind::Peer), SUPPORTED_VERSIONS) {
        let reencoded = encode_to_vec(|out| peer::encode(&message, Version::FIRST, out));
        assert_eq!(
            peer::decode(&parse_frame(&reencoded, Kind::Peer), SUPPORTED_VERSIONS),
            Ok(message)
        );
    }
    let frame = frame_with_body(bytes, Kind::Request);
    if let Ok(request) = client::decode_request(&parse_frame(&frame, Kind::Request)) {
        assert_eq!(client::request_id(&parse_frame(&frame, Kind::Request)), Some(request.id));
        let reencoded = encode_to_vec(|out| client::encode_request(&request, out));
        let reencoded = client::decode_request(&parse_frame(&reencoded, Kind::Request));
        assert_eq!(reencoded, Ok(request));
    }
    let frame = frame_with_body(bytes, Kind::Reply);
    if let Ok(reply) = client::decode_reply(&parse_frame(&frame, Kind::Reply)) {
        let reencoded = encode_to_vec(|out| client::encode_reply(&reply, out));
        assert_eq!(client::decode_reply(&parse_frame(&reencoded, Kind::Reply)), Ok(reply));
    }
    if let Ok(decoded) = record::decode(bytes) {
        assert_eq!(
            record::decode(&encode_to_vec(|out| record::encode(&decoded, out))),
            Ok(decoded)
        );
    }
    if let Ok(decoded) = record::decode_head(bytes) {
        let reencoded = encode_to_vec(|out| record::encode_head(&decoded, out));
        assert_eq!(record::decode_head(&reencoded), Ok(decoded));
    }
    if let Ok(decoded) = record::decode_identity(bytes) {
        let reencoded = encode_to_vec(|out| record::encode_identity(decoded, out));
        assert_eq!(record::decode_identity(&reencoded), Ok(decoded));
    }
}

proptest! {
    #[test]
    fn datagrams_roundtrip_within_size_limits(sent in any::datagram()) {
        let bytes = encode_datagram(&sent);
        let decoded = decode_datagram(&bytes).unwrap();
        prop_assert_eq!(encode_datagram(&decoded), &bytes[..]);
        match (&sent, &decoded) {
            (Datagram::Vote(_), _) => {
                prop_assert!(bytes.len() <= MAX_VOTE_BYTES);
                prop_assert_eq!(decoded, sent);
            }
            (
                Datagram::Rejected {
                    reason: Rejection::WrongCluster { members: all_members } | Rejection::Redirect { members: all_members },
                    ..
                },
                Datagram::Rejected {
                    reason: Rejection::WrongCluster { members: kept_members } | Rejection::Redirect { members: kept_members },
                    omitted_members: omitted,
                    ..
                },
            ) => {
                prop_assert!(bytes.len() <= MAX_DATAGRAM_BYTES);
                let (all_members, kept_members) = (all_members.members(), kept_members.members());
                prop_assert_eq!(all_members.len(), kept_members.len() + *omitted as usize);
                // Do not compare the client addresses, because the encoder omits them from long
                // lists.
                let key = |member: &Member| {
                    let addresses = (member.election_addr().to_owned(), member.message_addr().to_owned());
                    (member.kind, addresses, member.incarnation, member.life)
                };
                prop_assert!(kept_members.iter().all(|(id, it)| all_members.get(id).map(key) == Some(key(it))));
            }
            _ => prop_assert_eq!(decoded, sent),
        }
    }

    #[test]
    fn peer_messages_roundtrip(sent in any::message()) {
        let bytes = encode_to_vec(|out| peer::encode(&sent, Version::FIRST, out));
        let decoded = peer::decode(&parse_frame(&bytes, Kind::Peer), SUPPORTED_VERSIONS).unwrap();
        prop_assert_eq!(&decoded, &sent);
        prop_assert_eq!(encode_to_vec(|out| peer::encode(&decoded, Version::FIRST, out)), bytes);
    }

    #[test]
    fn requests_roundtrip(sent in any::request()) {
        let bytes = encode_to_vec(|out| client::encode_request(&sent, out));
        let decoded = client::decode_request(&parse_frame(&bytes, Kind::Request)).unwrap();
        prop_assert_eq!(&decoded, &sent);
        prop_assert_eq!(encode_to_vec(|out| client::encode_request(&decoded, out)), bytes);
    }

    #[test]
    fn replies_roundtrip(sent in any::reply()) {
        let bytes = encode_to_vec(|out| client::encode_reply(&sent, out));
        let decoded = client::decode_reply(&parse_frame(&bytes, Kind::Reply)).unwrap();
        prop_assert_eq!(&decoded, &sent);
        prop_assert_eq!(encode_to_vec(|out| client::encode_reply(&decoded, out)), bytes);
    }

    #[test]
    fn records_roundtrip(written in any::record()) {
        let bytes = encode_to_vec(|out| record::encode(&written, out));
        let decoded = record::decode(&bytes).unwrap();
        prop_assert_eq!(&decoded, &written);
        prop_assert_eq!(encode_to_vec(|out| record::encode(&decoded, out)), bytes);
    }

    #[test]
    fn segment_heads_and_identities_roundtrip(
        head in any::segment_head(),
        identity in any::identity(),
    ) {
        let bytes = encode_to_vec(|out| record::encode_head(&head, out));
        let decoded = record::decode_head(&bytes).unwrap();
        prop_assert_eq!(&decoded, &head);
        prop_assert_eq!(encode_to_vec(|out| record::encode_head(&decoded, out)), bytes);
        let bytes = encode_to_vec(|out| record::encode_identity(identity, out));
        prop_assert_eq!(record::decode_identity(&bytes), Ok(identity));
    }

    #[test]
    fn decoders_do_not_panic_on_random_bytes(bytes in vec(any::<u8>(), 0..300)) {
        check_datagram_roundtrip(&bytes);
        check_body_roundtrips(&bytes);
        for kind in [Kind::Peer, Kind::Request, Kind::Reply] {
            let _ = frame::parse(&bytes, kind, super::MAX_BODY_BYTES);
        }
    }

    #[test]
    fn decoders_do_not_panic_on_mutated_messages(
        bytes in prop_oneof![
            mutated(any::message().prop_map(|it| encode_body(|out| peer::encode(&it, Version::FIRST, out)))),
            mutated(any::request().prop_map(|it| encode_body(|out| client::encode_request(&it, out)))),
            mutated(any::reply().prop_map(|it| encode_body(|out| client::encode_reply(&it, out)))),
            mutated(any::record().prop_map(|it| encode_to_vec(|out| record::encode(&it, out)))),
            mutated(any::segment_head().prop_map(|it| encode_to_vec(|out| record::encode_head(&it, out)))),
        ],
    ) {
        check_body_roundtrips(&bytes);
    }

    #[test]
    fn decoder_does_not_panic_on_mutated_datagrams(
        content in mutated(any::datagram().prop_map(|it| encode_datagram(&it)[8..].to_vec())),
    ) {
        let mut bytes = b"Zabk".to_vec();
        bytes.extend_from_slice(&crc32c::crc32c(&content).to_be_bytes());
        bytes.extend_from_slice(&content);
        check_datagram_roundtrip(&bytes);
    }
}
