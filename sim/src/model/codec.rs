//! Round trips through the production codec. Each message and record that a simulated node sends or
//! stores is encoded and decoded again, and must be unchanged.

use crate::rng::{RngStream, stream_rng};
use crate::violation::Violation;
use std::panic;
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, Rng, RngExt, Version, VersionRange};
use zabkeeper_core::zab::{ForwardedWrite, Message, Record, RequestOrigin, Vote};
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_proto::{
    Datagram, DecodeError, decode_datagram, encode_datagram, frame, peer, record,
};
use zabkeeper_tree::api::{KeyValue, RequestResult, Response, Stat, StepResult};

/// Protocol versions that a process supports. They are chosen at random at each start, as if the
/// process ran a different release each time.
pub fn random_versions(seed: u64, node: NodeId, boot: u64) -> VersionRange {
    let rng = stream_rng(seed, RngStream::SoftwareRelease);
    let newest = rng.split(u64::from(node.get())).split(boot).between(1, 3);
    VersionRange::upto(Version::new(newest as u8))
}

/// Encodes and decodes a vote. Panics if the result differs.
pub fn round_trip_vote(vote: Vote) -> Vote {
    let datagram = Datagram::Vote(vote);
    let bytes = encode_datagram(&datagram);
    match decode_datagram(&bytes) {
        Ok(received) if received == datagram => {}
        other => panic!("{datagram:?} came out of the codec as {other:?}"),
    }
    match datagram {
        Datagram::Vote(vote) => vote,
        other => panic!("a vote turned into {other:?}"),
    }
}

/// Simulates a follower whose release is newer than that of its leader. If the message forwards
/// requests, adds a request that only the newer release understands. Returns true if it has added a
/// request.
pub fn add_unknown_request(message: &mut Message) -> bool {
    let Message::Forward { requests } = message else { return false };
    let origin = RequestOrigin { boot: 0, seq: 1 };
    let body = [u8::MAX].as_slice().into();
    requests.push(ForwardedWrite { origin, body });
    true
}

/// Encodes a message in `version`, and decodes it for a receiver that supports the versions in
/// `supported`. Panics if the result differs. Returns an error if the receiver does not support
/// `version`.
pub fn round_trip_message(
    message: Message,
    version: Version,
    supported: VersionRange,
) -> Result<Message, Violation> {
    let mut bytes = Vec::new();
    peer::encode(&message, version, &mut bytes);
    let parsed = frame::parse(&bytes, frame::Kind::Peer, frame::MAX_PEER_BODY);
    let frame = match parsed {
        Ok(Some(frame)) if frame.encoded_len() == bytes.len() => frame,
        other => panic!("{message:?} was framed as {other:?}"),
    };
    match peer::decode(&frame, supported) {
        Ok(received) if received == message => Ok(received),
        Err(error @ DecodeError::Version { .. }) => {
            let detail = format!("{message:?} is sent to a node that cannot read it: {error}");
            Err(Violation::new("nodes speak a version that both know", detail))
        }
        other => panic!("{message:?} came out of the codec as {other:?}"),
    }
}

/// Encodes and decodes a journal record. Panics if the result differs.
pub fn round_trip_record(record: Record) -> Record {
    let mut bytes = Vec::new();
    record::encode(&record, &mut bytes);
    match record::decode(&bytes) {
        Ok(decoded) if decoded == record => decoded,
        other => panic!("{record:?} came out of the codec as {other:?}"),
    }
}

/// Encodes and decodes a client's request. Panics if the result differs.
pub fn round_trip_request(request: ClientRequest) -> ClientRequest {
    let mut bytes = Vec::new();
    client::encode_request(&request, &mut bytes);
    let parsed = frame::parse(&bytes, frame::Kind::Request, frame::MAX_REQUEST_BODY);
    let frame = match parsed {
        Ok(Some(frame)) if frame.encoded_len() == bytes.len() => frame,
        other => panic!("{request:?} was framed as {other:?}"),
    };
    match client::decode_request(&frame) {
        Ok(received) if received == request => received,
        other => panic!("{request:?} came out of the codec as {other:?}"),
    }
}

/// Encodes and decodes a reply. Panics if the result lacks anything that the protocol carries.
pub fn round_trip_reply(reply: ClientReply) -> ClientReply {
    let mut bytes = Vec::new();
    client::encode_reply(&reply, &mut bytes);
    let parsed = frame::parse(&bytes, frame::Kind::Reply, frame::MAX_REPLY_BODY);
    let frame = match parsed {
        Ok(Some(frame)) if frame.encoded_len() == bytes.len() => frame,
        other => panic!("{reply:?} was framed as {other:?}"),
    };
    match client::decode_reply(&frame) {
        Ok(received) if received == reply || received == without_zookeeper_fields(&reply) => reply,
        other => panic!("{reply:?} came out of the codec as {other:?}"),
    }
}

/// The native protocol carries neither the version of a key's ACL, nor whether its value is null,
/// nor the ACL of a change.
fn without_zookeeper_fields(reply: &ClientReply) -> ClientReply {
    let clear = |stat: &mut Stat| {
        stat.access.version = 0;
        stat.null = false;
    };
    let mut reply = reply.clone();
    let RequestResult::Done { response, .. } = &mut reply.result else { return reply };
    match response {
        Response::Written(Ok(stat)) | Response::KeyValue(Some(KeyValue { stat, .. })) => {
            clear(stat)
        }
        Response::List(Some(page)) => page.nodes.iter_mut().for_each(|key| clear(&mut key.stat)),
        Response::Txn(result) => {
            for step in result.steps.iter_mut().flatten() {
                if let StepResult::Written(stat) | StepResult::Read(Some(KeyValue { stat, .. })) =
                    step
                {
                    clear(stat);
                }
            }
        }
        Response::Changes(report) => {
            for changes in &mut report.changes {
                for effect in Arc::make_mut(&mut changes.effects) {
                    effect.access = 0;
                }
            }
        }
        _ => {}
    }
    reply
}

/// Damages a datagram by flipping one to three bits or by truncating it. Returns the vote that the
/// receiver decodes, or `None` if the receiver detects the damage.
pub fn damage_vote(vote: &Vote, seed: u64) -> Option<Vote> {
    let mut rng = Rng::new(seed);
    let mut bytes = encode_datagram(&Datagram::Vote(vote.clone()));
    if rng.chance(200_000) {
        bytes.truncate(rng.below(bytes.len() as u64) as usize);
    } else {
        for _ in 0..rng.between(1, 3) {
            let bit = rng.below(8 * bytes.len() as u64) as usize;
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
    match decode_datagram(&bytes) {
        Ok(Datagram::Vote(vote)) => Some(vote),
        _ => None,
    }
}
