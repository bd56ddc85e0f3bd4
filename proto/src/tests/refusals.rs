//! Tests that valid protobuf with impossible content is refused, with a specific error for each
//! case.

use super::{framed, parsed};
use crate::frame::{self, Kind};
use crate::hot::payloads;
use crate::{DecodeError, client, peer, record, wire};
use prost::Message as _;
use zabkeeper_core::store::{Answer, CommandError, PathError};
use zabkeeper_core::words::{End, RefuseReason, Revision, Version};
use zabkeeper_core::zab::{Message, VERSIONS};

const TXID: wire::Txid = wire::Txid { epoch: 1, counter: 1 };
const NONE: wire::Txid = wire::Txid { epoch: 0, counter: 0 };

fn peer(message: wire::peer_message::Message) -> DecodeError {
    let message = wire::PeerMessage { message: Some(message) };
    let bytes = framed(|out| frame::write(out, Kind::Peer, &message));
    peer::decode(&parsed(&bytes, Kind::Peer), VERSIONS).unwrap_err()
}

fn request(op: Option<wire::client_request::Op>) -> DecodeError {
    let request = wire::ClientRequest { id: 7, timeout_ms: 1, members_id: 0, op };
    let bytes = framed(|out| frame::write(out, Kind::Request, &request));
    let frame = parsed(&bytes, Kind::Request);
    assert_eq!(client::request_id(&frame), Some(7));
    client::decode_request(&frame).unwrap_err()
}

fn reply(result: wire::client_reply::Result) -> DecodeError {
    read_reply(result).unwrap_err()
}

fn read_reply(result: wire::client_reply::Result) -> Result<End<Answer>, DecodeError> {
    let reply = wire::ClientReply { id: 7, result: Some(result) };
    let bytes = framed(|out| frame::write(out, Kind::Reply, &reply));
    client::decode_reply(&parsed(&bytes, Kind::Reply)).map(|reply| reply.end)
}

fn member(node: u32) -> wire::Member {
    let kind = wire::MemberKind::Voter.into();
    wire::Member { node, kind, ..wire::Member::default() }
}

fn truncate(txid: Option<wire::Txid>, chain: u64) -> DecodeError {
    peer(wire::peer_message::Message::Truncate(wire::Position {
        txid,
        chain,
        revision: 0,
        time_ms: 0,
    }))
}

fn membership(members: Vec<wire::Member>, version: Option<wire::Txid>) -> DecodeError {
    let cluster = version.map(|_| 7);
    let membership =
        wire::Membership { version, members, cluster, feature_level: 0, ..Default::default() };
    let rejection = wire::Rejection { why: Some(wire::rejection::Why::WrongCluster(membership)) };
    peer(wire::peer_message::Message::Rejected(rejection))
}

fn entry(change: impl FnOnce(&mut payloads::Entry)) -> DecodeError {
    let mut entry = payloads::Entry {
        txid: Some(TXID),
        prev: Some(NONE),
        body: Some(payloads::Body::Command(b"x".as_slice().into())),
        ..payloads::Entry::default()
    };
    change(&mut entry);
    peer(wire::peer_message::Message::LogEntries(wire::LogEntries { entries: vec![entry] }))
}

#[test]
fn a_missing_oneof_is_refused() {
    let bytes = framed(|out| frame::write(out, Kind::Peer, &wire::PeerMessage::default()));
    let empty = peer::decode(&parsed(&bytes, Kind::Peer), VERSIONS);
    assert_eq!(empty, Err(DecodeError::Missing("message")));
    assert_eq!(request(None), DecodeError::Missing("request.op"));
    assert_eq!(record::decode(b""), Err(DecodeError::Missing("record")));
    let write = wire::client_request::Op::Write(wire::Write { command: None, number: None });
    assert_eq!(request(Some(write)), DecodeError::Missing("write.command"));
    let missing = entry(|entry| entry.body = None);
    assert_eq!(missing, DecodeError::Missing("entry.body"));
}

#[test]
fn a_missing_part_is_refused() {
    assert_eq!(truncate(None, 0), DecodeError::Missing("position.txid"));
    let read = wire::client_request::Op::Read(wire::Read {
        level: None,
        query: Some(wire::read::Query::Get(wire::Get::default())),
    });
    assert_eq!(request(Some(read)), DecodeError::Missing("read.level"));
    let head = record::decode_head(b"");
    assert_eq!(head, Err(DecodeError::Missing("head.identity")));
}

#[test]
fn half_a_txid_is_refused() {
    for (epoch, counter) in [(0, 1), (1, 0)] {
        let half = Some(wire::Txid { epoch, counter });
        assert_eq!(truncate(half, 0), DecodeError::Invalid("txid"));
    }
}

#[test]
fn a_digest_of_no_history_is_refused() {
    let error = truncate(Some(NONE), 5);
    assert_eq!(error, DecodeError::Invalid("position.chain"));
}

#[test]
fn ids_that_name_nothing_are_refused() {
    let node = record::decode_identity(b"");
    assert_eq!(node, Err(DecodeError::Invalid("identity.node")));
    let pong = peer(wire::peer_message::Message::Pong(wire::Pong::default()));
    assert_eq!(pong, DecodeError::Invalid("pong.epoch"));
    let unnamed = entry(|entry| entry.txid = Some(NONE));
    assert_eq!(unnamed, DecodeError::Invalid("entry.txid"));
    let written = wire::client_reply::Result::Written(wire::Written { revision: 0, outcome: None });
    assert_eq!(reply(written), DecodeError::Invalid("written.revision"));
    let commit = wire::Record { record: Some(wire::record::Record::Commit(NONE)) };
    let commit = record::decode(&commit.encode_to_vec());
    assert_eq!(commit, Err(DecodeError::Invalid("commit")));
}

#[test]
fn a_reason_that_only_a_newer_release_knows_is_another_reason() {
    let refused = wire::client_reply::Result::Refused;
    let failed = |value| {
        let outcome = Some(wire::written::Outcome::Error(value));
        wire::client_reply::Result::Written(wire::Written { revision: 1, outcome })
    };
    for value in [99, -1, i32::MAX] {
        assert_eq!(read_reply(refused(value)), Ok(End::Refused(RefuseReason::Other)));
        let answer = Answer::Written(Err(CommandError::Other));
        let done = End::Done { revision: Revision::new(1), answer };
        assert_eq!(read_reply(failed(value)), Ok(done));
    }
    assert_eq!(reply(refused(0)), DecodeError::Missing("refuse reason"));
    assert_eq!(reply(failed(0)), DecodeError::Missing("command error"));
}

#[test]
fn a_membership_is_not_empty_and_strictly_ascending() {
    // An empty list of members is only valid in a message that rejects a node.
    let empty = entry(|entry| {
        let membership = wire::Membership {
            version: Some(TXID),
            members: vec![],
            cluster: Some(7),
            feature_level: 0,
            ..Default::default()
        };
        entry.body = Some(payloads::Body::Membership(membership));
    });
    assert_eq!(empty, DecodeError::Missing("membership.members"));
    for ids in [[2, 1], [1, 1]] {
        let error = membership(ids.map(member).into(), Some(TXID));
        let order = DecodeError::Invalid("membership.members: their order");
        assert_eq!(error, order);
    }
    let nobody = membership(vec![member(0)], Some(TXID));
    assert_eq!(nobody, DecodeError::Invalid("member.node"));
    let unnamed = membership(vec![member(1)], None);
    assert_eq!(unnamed, DecodeError::Missing("membership.version"));
}

#[test]
fn invalid_members_are_refused() {
    let one = |change: fn(&mut wire::Member)| {
        let mut member = member(1);
        change(&mut member);
        membership(vec![member], Some(TXID))
    };
    for value in [0, 3] {
        let mut member = member(1);
        member.kind = value;
        let field = "member.kind";
        let error = membership(vec![member], Some(TXID));
        assert_eq!(error, DecodeError::Unknown { field, value });
    }
    let twice = one(|member| {
        member.addresses = vec![("message", "h:1").into(), ("message", "h:2").into()];
    });
    assert_eq!(twice, DecodeError::Invalid("member.addresses: their order"));
    let unnamed = one(|member| member.addresses = vec![("", "h:1").into()]);
    assert_eq!(unnamed, DecodeError::Missing("address.purpose"));
}

#[test]
fn a_membership_names_its_ensemble_exactly_if_an_entry_made_it() {
    for (version, cluster) in [(TXID, None), (NONE, Some(7))] {
        let membership = wire::Membership {
            version: Some(version),
            members: vec![member(1)],
            cluster,
            feature_level: 0,
            ..Default::default()
        };
        let why = Some(wire::rejection::Why::WrongCluster(membership));
        let error = peer(wire::peer_message::Message::Rejected(wire::Rejection { why }));
        assert_eq!(error, DecodeError::Invalid("membership.cluster"));
    }
}

#[test]
fn a_membership_entry_has_its_own_txid_as_version() {
    let error = entry(|entry| {
        entry.body = Some(payloads::Body::Membership(wire::Membership {
            version: Some(wire::Txid { epoch: 1, counter: 2 }),
            members: vec![member(1)],
            cluster: Some(7),
            feature_level: 0,
            ..Default::default()
        }));
    });
    assert_eq!(error, DecodeError::Invalid("entry.membership.version"));
}

#[test]
fn recorded_lives_are_not_empty_and_strictly_ascending() {
    let lives = |nodes: &[u32]| {
        let one = |node: &u32| wire::NodeLife { node: *node, life: 7 };
        let lives = nodes.iter().map(one).collect();
        entry(|entry| entry.body = Some(payloads::Body::Lives(wire::NodeLives { lives })))
    };
    assert_eq!(lives(&[]), DecodeError::Missing("entry.lives"));
    assert_eq!(lives(&[0]), DecodeError::Invalid("entry.lives.node"));
    assert_eq!(lives(&[2, 2]), DecodeError::Invalid("entry.lives: their order"));
}

#[test]
fn a_disk_reports_at_most_a_thousand_lives() {
    let kept = zabkeeper_core::zab::Lives::KEPT;
    let begin = |count| {
        let lives = wire::Lives { recorded: None, drawn: vec![7; count] };
        let begin = wire::Record { record: Some(wire::record::Record::Begin(lives)) };
        record::decode(&begin.encode_to_vec())
    };
    assert!(begin(kept).is_ok());
    assert_eq!(begin(kept + 1), Err(DecodeError::Invalid("lives.drawn: too many")));
}

#[test]
fn versions_are_a_range() {
    let rejection = wire::Rejection {
        why: Some(wire::rejection::Why::Version(wire::Versions { oldest: 2, newest: 1 })),
    };
    let error = peer(wire::peer_message::Message::Rejected(rejection));
    assert_eq!(error, DecodeError::Invalid("versions"));
}

#[test]
fn texts_that_are_no_keys_are_refused() {
    for (text, why) in
        [("a//b", PathError::EmptySegment), ("../b", PathError::Dots), ("a\0b", PathError::Nul)]
    {
        let set = wire::Set { path: text.to_owned(), value: "v".into() };
        let write = wire::client_request::Op::Write(wire::Write {
            command: Some(wire::write::Command::Set(set)),
            number: None,
        });
        assert_eq!(request(Some(write)), DecodeError::Path(why));
    }
}

/// Decodes a message between nodes from a frame with the given body.
fn read(body: &[u8]) -> Result<Message, DecodeError> {
    let bytes = framed(|out| {
        let begun = frame::begin(out, Kind::Peer, Version::FIRST);
        out.extend_from_slice(body);
        frame::finish(out, begun);
    });
    peer::decode(&parsed(&bytes, Kind::Peer), VERSIONS)
}

#[test]
fn an_unknown_field_is_skipped_and_an_unknown_message_refused() {
    // Field 1000 with one byte of content. It stands for an unknown field of a later release.
    let later = [0xc2, 0x3e, 0x01, b'x'];
    // The message READ-INDEX is field 22. Its content has six bytes: the id 7 and the unknown
    // field.
    let known = [&[0xb2, 0x01, 0x06, 0x08, 0x07][..], &later].concat();
    assert_eq!(read(&known), Ok(Message::ReadIndex { id: 7 }));
    assert_eq!(read(&later), Err(DecodeError::Missing("message")));
}
