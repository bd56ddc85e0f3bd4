//! Tests that valid protobuf with impossible content is refused, with a specific error for each
//! case.

use super::{encode_to_vec, parse_frame};
use crate::fast_path::payloads;
use crate::frame::{self, Kind};
use crate::{DecodeError, client, peer, record, wire};
use prost::Message as _;
use std::assert_matches;
use zabkeeper_core::types::{ReadLevel, Revision, Version};
use zabkeeper_core::zab::{Message, SUPPORTED_VERSIONS};
use zabkeeper_tree::api::{
    AccessQuery, CallerId, Command, CommandError, Op, Path, PathError, Query, Refusal,
    RequestResult, Response, VerifiedIdentity,
};

const FIRST_TXID: wire::Txid = wire::Txid { epoch: 1, counter: 1 };
const ZERO_TXID: wire::Txid = wire::Txid { epoch: 0, counter: 0 };

fn peer_message_decode_error(message: wire::peer_message::Message) -> DecodeError {
    let message = wire::PeerMessage { message: Some(message) };
    let bytes = encode_to_vec(|out| frame::write(out, Kind::Peer, &message));
    peer::decode(&parse_frame(&bytes, Kind::Peer), SUPPORTED_VERSIONS).unwrap_err()
}

fn request_decode_error(op: Option<wire::client_request::Op>) -> DecodeError {
    let request = wire::ClientRequest { id: 7, timeout_ms: 1, op, ..Default::default() };
    let bytes = encode_to_vec(|out| frame::write(out, Kind::Request, &request));
    let frame = parse_frame(&bytes, Kind::Request);
    assert_eq!(client::request_id(&frame), Some(7));
    client::decode_request(&frame).unwrap_err()
}

fn reply_decode_error(result: wire::client_reply::Result) -> DecodeError {
    decode_reply(result).unwrap_err()
}

fn decode_reply(
    result: wire::client_reply::Result,
) -> Result<RequestResult<Response>, DecodeError> {
    let reply = wire::ClientReply { id: 7, permission_denied_at: None, result: Some(result) };
    let bytes = encode_to_vec(|out| frame::write(out, Kind::Reply, &reply));
    client::decode_reply(&parse_frame(&bytes, Kind::Reply)).map(|reply| reply.result)
}

fn member(node: u32) -> wire::Member {
    let kind = wire::MemberKind::Voter.into();
    wire::Member { node, kind, ..wire::Member::default() }
}

fn truncate_message_decode_error(txid: Option<wire::Txid>, chain: u64) -> DecodeError {
    peer_message_decode_error(wire::peer_message::Message::Truncate(wire::Position {
        txid,
        chain,
        revision: 0,
        time_ms: 0,
    }))
}

fn membership_decode_error(members: Vec<wire::Member>, version: Option<wire::Txid>) -> DecodeError {
    let cluster = version.map(|_| 7);
    let membership =
        wire::Membership { version, members, cluster, feature_level: 0, ..Default::default() };
    let rejection = wire::Rejection { why: Some(wire::rejection::Why::WrongCluster(membership)) };
    peer_message_decode_error(wire::peer_message::Message::Rejected(rejection))
}

fn entry_decode_error(modify: impl FnOnce(&mut payloads::Entry)) -> DecodeError {
    let mut entry = payloads::Entry {
        txid: Some(FIRST_TXID),
        prev: Some(ZERO_TXID),
        body: Some(payloads::Body::Command(b"x".as_slice().into())),
        ..payloads::Entry::default()
    };
    modify(&mut entry);
    peer_message_decode_error(wire::peer_message::Message::LogEntries(wire::LogEntries {
        entries: vec![entry],
    }))
}

#[test]
fn a_missing_oneof_is_refused() {
    let bytes = encode_to_vec(|out| frame::write(out, Kind::Peer, &wire::PeerMessage::default()));
    let empty = peer::decode(&parse_frame(&bytes, Kind::Peer), SUPPORTED_VERSIONS);
    assert_eq!(empty, Err(DecodeError::Missing("message")));
    assert_eq!(request_decode_error(None), DecodeError::Missing("request.op"));
    assert_eq!(record::decode(b""), Err(DecodeError::Missing("record")));
    let write = wire::client_request::Op::Write(wire::Write { command: None, number: None });
    assert_eq!(request_decode_error(Some(write)), DecodeError::Missing("write.command"));
    let missing = entry_decode_error(|entry| entry.body = None);
    assert_eq!(missing, DecodeError::Missing("entry.body"));
}

#[test]
fn missing_required_field_is_rejected() {
    assert_eq!(truncate_message_decode_error(None, 0), DecodeError::Missing("position.txid"));
    let read = wire::client_request::Op::Read(wire::Read {
        level: None,
        query: Some(wire::read::Query::Get(wire::Get::default())),
    });
    assert_eq!(request_decode_error(Some(read)), DecodeError::Missing("read.level"));
    let head = record::decode_head(b"");
    assert_eq!(head, Err(DecodeError::Missing("head.identity")));
}

#[test]
fn txid_with_one_zero_component_is_rejected() {
    for (epoch, counter) in [(0, 1), (1, 0)] {
        let half = Some(wire::Txid { epoch, counter });
        assert_eq!(truncate_message_decode_error(half, 0), DecodeError::Invalid("txid"));
    }
}

#[test]
fn nonzero_digest_at_zero_position_is_rejected() {
    let error = truncate_message_decode_error(Some(ZERO_TXID), 5);
    assert_eq!(error, DecodeError::Invalid("position.chain"));
}

#[test]
fn zero_ids_are_rejected() {
    let node = record::decode_identity(b"");
    assert_eq!(node, Err(DecodeError::Invalid("identity.node")));
    let pong = peer_message_decode_error(wire::peer_message::Message::Pong(wire::Pong::default()));
    assert_eq!(pong, DecodeError::Invalid("pong.epoch"));
    let error = entry_decode_error(|entry| entry.txid = Some(ZERO_TXID));
    assert_eq!(error, DecodeError::Invalid("entry.txid"));
    let written = wire::client_reply::Result::Written(wire::Written { revision: 0, outcome: None });
    assert_eq!(reply_decode_error(written), DecodeError::Invalid("written.revision"));
    let commit = wire::Record { record: Some(wire::record::Record::Commit(ZERO_TXID)) };
    let commit = record::decode(&commit.encode_to_vec());
    assert_eq!(commit, Err(DecodeError::Invalid("commit")));
}

#[test]
fn unknown_error_codes_decode_as_other() {
    let refused = wire::client_reply::Result::Refused;
    let failed = |value| {
        let outcome = Some(wire::written::Outcome::Error(value));
        wire::client_reply::Result::Written(wire::Written { revision: 1, outcome })
    };
    for value in [99, -1, i32::MAX] {
        assert_eq!(decode_reply(refused(value)), Ok(RequestResult::Refused(Refusal::Other)));
        let answer = Response::Written(Err(CommandError::Other));
        let done = RequestResult::Done { revision: Revision::new(1), response: answer };
        assert_eq!(decode_reply(failed(value)), Ok(done));
    }
    assert_eq!(reply_decode_error(refused(0)), DecodeError::Missing("refuse reason"));
    assert_eq!(reply_decode_error(failed(0)), DecodeError::Missing("command error"));
}

#[test]
fn a_membership_is_not_empty_and_strictly_ascending() {
    // An empty list of members is only valid in a message that rejects a node.
    let empty = entry_decode_error(|entry| {
        let membership = wire::Membership {
            version: Some(FIRST_TXID),
            members: vec![],
            cluster: Some(7),
            feature_level: 0,
            ..Default::default()
        };
        entry.body = Some(payloads::Body::Membership(membership));
    });
    assert_eq!(empty, DecodeError::Missing("membership.members"));
    for ids in [[2, 1], [1, 1]] {
        let error = membership_decode_error(ids.map(member).into(), Some(FIRST_TXID));
        let order = DecodeError::Invalid("membership.members: their order");
        assert_eq!(error, order);
    }
    let zero_id = membership_decode_error(vec![member(0)], Some(FIRST_TXID));
    assert_eq!(zero_id, DecodeError::Invalid("member.node"));
    let error = membership_decode_error(vec![member(1)], None);
    assert_eq!(error, DecodeError::Missing("membership.version"));
}

#[test]
fn invalid_members_are_refused() {
    let member_error = |modify: fn(&mut wire::Member)| {
        let mut member = member(1);
        modify(&mut member);
        membership_decode_error(vec![member], Some(FIRST_TXID))
    };
    for value in [0, 3] {
        let mut member = member(1);
        member.kind = value;
        let field = "member.kind";
        let error = membership_decode_error(vec![member], Some(FIRST_TXID));
        assert_eq!(error, DecodeError::Unknown { field, value });
    }
    let duplicate = member_error(|member| {
        member.addresses = vec![("message", "h:1").into(), ("message", "h:2").into()];
    });
    assert_eq!(duplicate, DecodeError::Invalid("member.addresses: their order"));
    let error = member_error(|member| member.addresses = vec![("", "h:1").into()]);
    assert_eq!(error, DecodeError::Missing("address.purpose"));
}

#[test]
fn membership_has_cluster_id_iff_version_is_nonzero() {
    for (version, cluster) in [(FIRST_TXID, None), (ZERO_TXID, Some(7))] {
        let membership = wire::Membership {
            version: Some(version),
            members: vec![member(1)],
            cluster,
            feature_level: 0,
            ..Default::default()
        };
        let reason = Some(wire::rejection::Why::WrongCluster(membership));
        let error =
            peer_message_decode_error(wire::peer_message::Message::Rejected(wire::Rejection {
                why: reason,
            }));
        assert_eq!(error, DecodeError::Invalid("membership.cluster"));
    }
}

#[test]
fn a_membership_entry_has_its_own_txid_as_version() {
    let error = entry_decode_error(|entry| {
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
fn boot_tokens_entry_is_nonempty_and_sorted_by_node() {
    let boot_tokens_error = |nodes: &[u32]| {
        let node_token = |node: &u32| wire::NodeLife { node: *node, life: 7 };
        let tokens = nodes.iter().map(node_token).collect();
        entry_decode_error(|entry| {
            entry.body = Some(payloads::Body::BootTokens(wire::NodeLives { lives: tokens }))
        })
    };
    assert_eq!(boot_tokens_error(&[]), DecodeError::Missing("entry.lives"));
    assert_eq!(boot_tokens_error(&[0]), DecodeError::Invalid("entry.lives.node"));
    assert_eq!(boot_tokens_error(&[2, 2]), DecodeError::Invalid("entry.lives: their order"));
}

#[test]
fn too_many_boot_tokens_are_rejected() {
    let max_tokens = zabkeeper_core::zab::BootTokens::MAX_RECENT;
    let decode_begin = |count| {
        let tokens = wire::Lives { recorded: None, drawn: vec![7; count] };
        let begin = wire::Record { record: Some(wire::record::Record::Begin(tokens)) };
        record::decode(&begin.encode_to_vec())
    };
    assert!(decode_begin(max_tokens).is_ok());
    assert_eq!(decode_begin(max_tokens + 1), Err(DecodeError::Invalid("lives.drawn: too many")));
}

#[test]
fn inverted_version_range_is_rejected() {
    let rejection = wire::Rejection {
        why: Some(wire::rejection::Why::Version(wire::Versions { oldest: 2, newest: 1 })),
    };
    let error = peer_message_decode_error(wire::peer_message::Message::Rejected(rejection));
    assert_eq!(error, DecodeError::Invalid("versions"));
}

#[test]
fn invalid_paths_are_rejected() {
    for (text, reason) in
        [("a//b", PathError::EmptySegment), ("../b", PathError::Dots), ("a\0b", PathError::Nul)]
    {
        let set = wire::Set { path: text.to_owned(), value: "v".into() };
        let write = wire::client_request::Op::Write(wire::Write {
            command: Some(wire::write::Command::Set(set)),
            number: None,
        });
        assert_eq!(request_decode_error(Some(write)), DecodeError::Path(reason));
    }
}

/// Decodes a message between nodes from a frame with the given body.
fn decode_peer_body(body: &[u8]) -> Result<Message, DecodeError> {
    let bytes = encode_to_vec(|out| {
        let frame_start = frame::begin(out, Kind::Peer, Version::FIRST);
        out.extend_from_slice(body);
        frame::finish(out, frame_start);
    });
    peer::decode(&parse_frame(&bytes, Kind::Peer), SUPPORTED_VERSIONS)
}

#[test]
fn an_unknown_field_is_skipped_and_an_unknown_message_refused() {
    // Field 1000 with one byte of content. It stands for an unknown field of a later release.
    let unknown_field = [0xc2, 0x3e, 0x01, b'x'];
    // The message READ-INDEX is field 22. Its content has six bytes: the id 7 and the unknown
    // field.
    let known_message = [&[0xb2, 0x01, 0x06, 0x08, 0x07][..], &unknown_field].concat();
    assert_eq!(decode_peer_body(&known_message), Ok(Message::ReadIndex { id: 7 }));
    assert_eq!(decode_peer_body(&unknown_field), Err(DecodeError::Missing("message")));
}

#[test]
fn impossible_tokens_names_and_modes_are_refused() {
    use wire::access_change::Change;
    use wire::client_request::Op as Wire;
    for length in [0, 31, 33] {
        let request = wire::Authenticate { token: Some(vec![7; length].into()) };
        let error = request_decode_error(Some(Wire::Authenticate(request)));
        assert_eq!(error, DecodeError::Invalid("authenticate.token"));
    }
    let change_error = |change| {
        let command = wire::write::Command::Access(wire::AccessChange { change: Some(change) });
        request_decode_error(Some(Wire::Write(wire::Write {
            command: Some(command),
            number: None,
        })))
    };
    let bad_name = Change::DeleteUser(wire::UserName { user: "a\nb".into() });
    assert_eq!(change_error(bad_name), DecodeError::Invalid("user"));
    let no_digest = Change::AddToken(wire::AddToken { user: "a".into(), ..Default::default() });
    assert_eq!(change_error(no_digest), DecodeError::Invalid("token_digest"));
    let role = wire::Role { name: "r".into(), grants: vec![wire::Grant::default()] };
    assert_eq!(change_error(Change::AddRole(role)), DecodeError::Missing("permission"));
    assert_eq!(change_error(Change::SetMode(0)), DecodeError::Missing("access mode"));
}

#[test]
fn requests_that_name_their_own_caller_cannot_be_encoded() {
    let read = |query| Op::Read { query, level: ReadLevel::Linearizable };
    let clear = Box::new(Command::Clear { path: Path::root() });
    for op in [
        Op::Write(Command::AsCaller(CallerId::Admin, clear)),
        read(Query::AsCaller(CallerId::Admin, Box::new(Query::Get { path: Path::root() }))),
        read(Query::Access(Box::new(AccessQuery::Identify(VerifiedIdentity::Admin)))),
    ] {
        let request =
            wire::ClientRequest::from(&client::ClientRequest { id: 7, timeout_ms: 1, op });
        assert_matches!(request_decode_error(request.op), DecodeError::Missing(_));
    }
}
