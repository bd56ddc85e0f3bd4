//! Tests that this crate encodes and decodes the example in `docs/internals/wire.md`.

use super::encode_to_vec;
use crate::client::{self, ClientReply, ClientRequest};
use crate::frame::{self, Kind};
use zabkeeper_core::types::{Revision, SessionId, WallTime};
use zabkeeper_tree::api::{
    Attachment, Command, Op, Path, RequestResult, Response, SessionSeq, Stat,
};

/// The bytes in the code block after `heading` in the document. Each line contains hexadecimal
/// digits, two spaces and a comment.
fn documented_bytes(heading: &str) -> Vec<u8> {
    let document = include_str!("../../../docs/internals/wire.md");
    let (_, rest) = document.split_once(heading).expect("the heading");
    let (_, rest) = rest.split_once("```text\n").expect("a block");
    let (block, _) = rest.split_once("```").expect("its end");
    block
        .lines()
        .flat_map(|line| line.split("  ").next().unwrap().split(' '))
        .map(|byte| u8::from_str_radix(byte, 16).expect("hex"))
        .collect()
}

#[test]
fn documented_request_matches_encoder() {
    let request = ClientRequest {
        id: 1,
        timeout_ms: 5000,
        op: Op::Write(Command::Set {
            path: Path::parse("answer").unwrap(),
            value: b"42".as_slice().into(),
        }),
    };
    let documented = documented_bytes("### The request");
    let written = encode_to_vec(|out| client::encode_request(&request, out));
    assert_eq!(documented, written, "now: {}", to_hex(&written));
    let parsed = frame::parse(&documented, Kind::Request, frame::MAX_REQUEST_BODY);
    let parsed = parsed.unwrap().expect("a whole frame");
    assert_eq!(client::decode_request(&parsed), Ok(request));
}

#[test]
fn documented_session_write_matches_encoder() {
    let attachment = Attachment { session: SessionId::new(9), since: Revision::new(12) };
    let value = b"42".as_slice().into();
    let set = Command::Set { path: Path::parse("answer").unwrap(), value };
    let seq = SessionSeq { attachment, sequence: 3, first_unacked: 2 };
    let op = Op::Write(Command::Sequenced(seq, Box::new(set)));
    let request = ClientRequest { id: 1, timeout_ms: 5000, op };
    let documented = documented_bytes("### A write of a session");
    let written = encode_to_vec(|out| client::encode_request(&request, out));
    assert_eq!(documented, written, "now: {}", to_hex(&written));
}

#[test]
fn documented_reply_matches_encoder() {
    let revision = Revision::new(17);
    let time = WallTime::from_millis(1_800_000_000_000);
    let reply = ClientReply {
        id: 1,
        result: RequestResult::Done {
            revision,
            response: Response::Written(Ok(Stat {
                created: revision,
                modified: revision,
                created_at: time,
                modified_at: time,
                ..Stat::default()
            })),
        },
    };
    let documented = documented_bytes("### The reply");
    let written = encode_to_vec(|out| client::encode_reply(&reply, out));
    assert_eq!(documented, written, "now: {}", to_hex(&written));
    let parsed = frame::parse(&documented, Kind::Reply, frame::MAX_REPLY_BODY);
    let parsed = parsed.unwrap().expect("a whole frame");
    assert_eq!(client::decode_reply(&parsed), Ok(reply));
}

fn to_hex(bytes: &[u8]) -> String {
    let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.join(" ")
}
