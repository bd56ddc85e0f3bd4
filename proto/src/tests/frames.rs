//! Tests of frames and datagrams that are cut, damaged or too long, or have an unexpected kind or
//! version.

use super::{MAX_BODY_BYTES, encode_to_vec, parse_frame};
use crate::error::FrameError;
use crate::frame::{self, HEADER_BYTES, Kind};
use crate::{
    DATAGRAM_VERSIONS, Datagram, DecodeError, MAX_DATAGRAM_BYTES, client, decode_datagram,
    encode_datagram, peer, strategies as any,
};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    ChangeId, ClusterId, Epoch, Incarnation, NodeId, Txid, Version, VersionRange,
};
use zabkeeper_core::zab::{
    Addresses, ChangeOutcome, ChangeRecord, Member, MemberChanges, MemberKind, Membership, Message,
    Rejection, SUPPORTED_VERSIONS,
};

fn sample_frame() -> Vec<u8> {
    encode_to_vec(|out| peer::encode(&Message::ReadIndex { id: 300 }, Version::FIRST, out))
}

fn parse(bytes: &[u8]) -> Result<Option<frame::Frame<'_>>, FrameError> {
    frame::parse(bytes, Kind::Peer, MAX_BODY_BYTES)
}

#[test]
fn frame_is_parsed_only_when_complete() {
    let bytes = sample_frame();
    for len in 0..bytes.len() {
        assert_eq!(parse(&bytes[..len]), Ok(None), "{len} bytes");
        let missing = frame::missing_bytes(&bytes[..len], Kind::Peer, MAX_BODY_BYTES).unwrap();
        let needed = if len < HEADER_BYTES { HEADER_BYTES } else { bytes.len() };
        assert_eq!(missing, needed - len);
    }
    assert_eq!(parse_frame(&bytes, Kind::Peer).encoded_len(), bytes.len());
    assert_eq!(frame::missing_bytes(&bytes, Kind::Peer, MAX_BODY_BYTES), Ok(0));
}

#[test]
fn consecutive_frames_are_parsed_from_one_buffer() {
    let messages: Vec<Message> = (0..5).map(|id| Message::ReadIndex { id: id * 1000 }).collect();
    let bytes = encode_to_vec(|out| {
        messages.iter().for_each(|message| peer::encode(message, Version::FIRST, out))
    });
    let mut rest = &bytes[..];
    for message in &messages {
        let frame = parse_frame(rest, Kind::Peer);
        assert_eq!(peer::decode(&frame, SUPPORTED_VERSIONS).as_ref(), Ok(message));
        rest = &rest[frame.encoded_len()..];
    }
    assert!(rest.is_empty());
}

#[test]
fn oversized_frame_is_rejected_by_its_header() {
    for len in [MAX_BODY_BYTES as u32 + 1, u32::MAX] {
        let mut header = sample_frame();
        header.truncate(HEADER_BYTES);
        header[..4].copy_from_slice(&len.to_be_bytes());
        let error = FrameError::TooLong { len: len as usize, limit: MAX_BODY_BYTES };
        assert_eq!(parse(&header), Err(error));
        assert_eq!(frame::missing_bytes(&header, Kind::Peer, MAX_BODY_BYTES), Err(error));
    }
    let exact = encode_to_vec(|out| {
        let frame_start = frame::begin(out, Kind::Peer, Version::FIRST);
        out.resize(HEADER_BYTES + MAX_BODY_BYTES, 7);
        frame::finish(out, frame_start);
    });
    assert_eq!(parse_frame(&exact, Kind::Peer).body().len(), MAX_BODY_BYTES);
}

#[test]
fn frame_of_unsupported_version_parses_but_does_not_decode() {
    let next = Version::new(SUPPORTED_VERSIONS.newest().get() + 1);
    let bytes = encode_to_vec(|out| peer::encode(&Message::ReadIndex { id: 300 }, next, out));
    let frame = parse_frame(&bytes, Kind::Peer);
    assert_eq!((frame.version(), frame.encoded_len()), (next, bytes.len()));
    let error = DecodeError::Version { got: next, supported: SUPPORTED_VERSIONS };
    assert_eq!(peer::decode(&frame, SUPPORTED_VERSIONS), Err(error));
    // A release that supports the version `next` can read the frame.
    assert!(peer::decode(&frame, VersionRange::upto(next)).is_ok());
    // A release that supports only `next` can still read frames of the first version, because each
    // connection begins with them.
    let newer = VersionRange::new(next, next).unwrap();
    assert!(peer::decode(&parse_frame(&sample_frame(), Kind::Peer), newer).is_ok());
}

#[test]
fn version_rejection_lists_supported_versions() {
    let supported = VersionRange::new(Version::new(2), Version::new(3)).unwrap();
    let bytes = encode_to_vec(|out| frame::write_supported_versions(supported, Kind::Reply, out));
    let reply = client::decode_reply(&parse_frame(&bytes, Kind::Reply));
    assert_eq!(reply, Err(DecodeError::VersionRejected(supported)));
}

#[test]
fn wrong_frame_kind_is_reported() {
    let bytes = sample_frame();
    let error = frame::parse(&bytes, Kind::Reply, MAX_BODY_BYTES).unwrap_err();
    let expected = Kind::Reply;
    assert_eq!(error, FrameError::Kind { got: 1, expected });
    assert!(error.to_string().contains("right port"));
}

#[test]
fn other_protocols_are_rejected() {
    for other in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"SSH-2.0-OpenSSH_9.6\r\n", &[0; 64]] {
        assert!(parse(other).is_err());
    }
}

#[test]
fn other_protocols_and_other_versions_are_distinguished() {
    assert_eq!(decode_datagram(b""), Err(DecodeError::TooShort(0)));
    assert_eq!(decode_datagram(b"Zabk\x01"), Err(DecodeError::TooShort(5)));
    assert_eq!(decode_datagram(b"\0\0\0\0....\x01\x01"), Err(DecodeError::BadMagic));
    assert_eq!(decode_datagram(b"Zabk....\x01\x01"), Err(DecodeError::Checksum));
    let decode_with_versions = |oldest: u8, newest: u8| {
        let versions = [oldest, newest];
        let bytes = [b"Zabk", &crc32c::crc32c(&versions).to_be_bytes()[..], &versions].concat();
        decode_datagram(&bytes)
    };
    let supported = DATAGRAM_VERSIONS;
    assert_eq!(
        decode_with_versions(2, 3),
        Err(DecodeError::Version { got: Version::new(3), supported })
    );
    assert_eq!(
        decode_with_versions(1, 3),
        Err(DecodeError::Missing("datagram")),
        "it can be read by version 1"
    );
    assert_eq!(decode_with_versions(3, 2), Err(DecodeError::Invalid("versions")));
    let limit = MAX_DATAGRAM_BYTES;
    let len = limit + 1;
    let long = vec![0; len];
    assert_eq!(decode_datagram(&long), Err(DecodeError::TooLong { len, limit }));
}

#[test]
fn a_list_of_members_is_truncated_to_fit_a_datagram() {
    let member = |id: u32| Member {
        incarnation: Some(Incarnation::new(u64::MAX)),
        ..Member::initial(
            format!("node-{id}.election.of.a.long.domain.example:{}", 50_000 + id),
            format!("node-{id}.messages.of.a.long.domain.example:{}", 60_000 + id),
        )
    };
    let all_members: BTreeMap<_, _> = (1..=30).map(|id| (NodeId::new(id), member(id))).collect();
    let members = Arc::new(Membership::initial(all_members.clone()));
    let bytes = encode_datagram(&Datagram::Rejected {
        from: NodeId::new(1),
        reason: Rejection::WrongCluster { members },
        omitted_members: 0,
    });
    assert!(bytes.len() <= MAX_DATAGRAM_BYTES && bytes.len() > MAX_DATAGRAM_BYTES - 200);
    let Ok(Datagram::Rejected { reason, omitted_members: omitted, .. }) = decode_datagram(&bytes)
    else {
        panic!("not the rejection");
    };
    let Rejection::WrongCluster { members } = reason else {
        panic!("not the reason");
    };
    let kept_members = members.members();
    assert_eq!(kept_members.len() + omitted as usize, all_members.len());
    assert!(kept_members.iter().eq(all_members.iter().skip(omitted as usize)));
}

/// Encodes a rejection for the node `to`, and decodes it again. Returns the members that it lists,
/// and the number of omitted members. The ensemble has the voters `1..=voters` and the learners
/// `voters + 1..=members`, and has completed 16 membership changes.
fn roundtrip_redirect(to: u32, voters: u32, members: u32) -> (Arc<Membership>, u32) {
    let member = |id: u32| {
        let host = format!("zabkeeper-{}.zabkeeper-headless.production.svc.cluster.local", id - 1);
        let mut member = Member::initial(format!("{host}:5001"), format!("{host}:5002"));
        member.addresses.set(Addresses::REQUEST, format!("{host}:5003"));
        member.incarnation = Some(Incarnation::new(u64::from(id)));
        member.kind = if id <= voters { MemberKind::Voter } else { MemberKind::Learner };
        (NodeId::new(id), member)
    };
    let version = Txid::first(Epoch::new(7));
    let outcome = ChangeOutcome::Applied(version);
    let change = |id| ChangeRecord { id: ChangeId::new(id), added: None, outcome };
    let last_id = NodeId::new(members);
    let recent = (1..=16).map(change).collect();
    let changes = MemberChanges { last_id, recent, ..MemberChanges::default() };
    let all_members = (1..=members).map(member).collect();
    let all_members =
        Membership::new(version, ClusterId::new(9), all_members).with_changes(changes);
    let reason = Rejection::Redirect { members: Arc::new(all_members) };
    let datagram = Datagram::Rejected { from: NodeId::new(2), reason, omitted_members: 0 };
    let bytes = datagram.encode_for(NodeId::new(to));
    assert!(bytes.len() <= MAX_DATAGRAM_BYTES);
    match decode_datagram(&bytes) {
        Ok(Datagram::Rejected {
            reason: Rejection::Redirect { members },
            omitted_members: omitted,
            ..
        }) => (members, omitted),
        other => panic!("not the list: {other:?}"),
    }
}

#[test]
fn five_members_with_long_names_fit_a_datagram_after_many_changes() {
    let (membership, omitted) = roundtrip_redirect(1, 5, 5);
    assert_eq!((membership.members().len(), omitted), (5, 0));
    let newest = &membership.members()[&NodeId::new(5)];
    let host = "zabkeeper-4.zabkeeper-headless.production.svc.cluster.local";
    assert_eq!(newest.election_addr(), format!("{host}:5001"));
    assert_eq!(newest.message_addr(), format!("{host}:5002"));
}

#[test]
fn small_membership_is_not_truncated_in_datagram() {
    let (membership, omitted) = roundtrip_redirect(1, 2, 2);
    assert_eq!((membership.members().len(), omitted), (2, 0));
    assert_eq!(membership.changes().recent.len(), 16);
    assert!(membership.members().values().all(|member| !member.client_addr().is_empty()));
}

#[test]
fn truncated_membership_keeps_receiver_and_newest_voters() {
    let (membership, omitted) = roundtrip_redirect(1, 10, 12);
    let kept_ids: Vec<u32> = membership.members().keys().map(|id| id.get()).collect();
    assert_eq!((kept_ids, omitted), (vec![1, 6, 7, 8, 9, 10], 6));
}

proptest! {
    #[test]
    fn bit_flip_in_frame_is_detected(
        message in any::message(),
        at in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode_to_vec(|out| peer::encode(&message, Version::FIRST, out));
        let bit = at.index(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        // A flipped bit can increase the length. The frame then seems incomplete, and the error is
        // only found after more bytes have arrived.
        match parse(&bytes) {
            Ok(None) => prop_assert!(bit < 32),
            parsed => prop_assert!(parsed.is_err()),
        }
        bytes.resize(HEADER_BYTES + MAX_BODY_BYTES, 0);
        prop_assert!(parse(&bytes).is_err());
    }

    #[test]
    fn bit_flip_in_datagram_is_detected(
        datagram in any::datagram(),
        at in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode_datagram(&datagram);
        let bit = at.index(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(decode_datagram(&bytes).is_err());
    }
}
