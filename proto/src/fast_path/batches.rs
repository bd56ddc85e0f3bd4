//! Decodes the most frequent messages between nodes directly from a frame: proposals and forwarded
//! requests. All commands of a message share one block of memory, instead of one allocation each.
//!
//! This decoder only accepts the encoding that this project writes, and only proposals whose
//! entries are all commands. Prost decodes all other messages.
//!
//! Without this module, a write takes 2,755 more instructions on three nodes
//! (`cargo bench -p zabkeeper-proto --bench instructions`), which is 1 to 2 % of their CPU time.

use crate::convert::decode_revision;
use crate::fast_path::fields::FieldReader;
use zabkeeper_core::types::{Digest, Epoch, Payload, Revision, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, ForwardedWrite, Message, RequestOrigin};

/// Field numbers of proposals and of forwarded requests in a `PeerMessage`.
const PROPOSE_TAG: u8 = 15;
const FORWARD_TAG: u8 = 20;

/// Maximum number of elements for which memory is reserved in advance.
const MAX_RESERVED_ELEMENTS: usize = 64;

/// Decodes a proposal or forwarded requests. Returns `None` if the message must be decoded by
/// prost.
pub(crate) fn try_decode(body: &[u8]) -> Option<Message> {
    let is_proposal = FieldReader(body).read_bytes(PROPOSE_TAG)?.is_some();
    if !is_proposal && FieldReader(body).read_bytes(FORWARD_TAG)?.is_none() {
        return None;
    }
    // All commands of the message share this block, which is freed with the last of them. The log
    // drops the commands at about the same time, so sharing the block wastes hardly any memory.
    try_decode_shared(&Payload::from(body))
}

/// Like [`try_decode`], but the commands share the memory of `frame`, which is a frame's body.
#[inline]
pub(crate) fn try_decode_shared(frame: &Payload) -> Option<Message> {
    let mut fields = FieldReader(frame);
    let message = match fields.read_bytes(PROPOSE_TAG)? {
        Some(propose) => decode_propose(frame, propose)?,
        None => {
            let requests = FieldReader(fields.read_bytes(FORWARD_TAG)??);
            Message::Forward {
                requests: decode_repeated(requests, 1, |bytes| decode_forwarded(frame, bytes))?,
            }
        }
    };
    fields.accept_if_fully_read(message)
}

fn decode_propose(frame: &Payload, bytes: &[u8]) -> Option<Message> {
    let mut fields = FieldReader(bytes);
    let epoch = fields.read_uint64(1).filter(|epoch| *epoch != 0)?;
    let entries = decode_repeated(fields, 2, |bytes| decode_entry(frame, bytes))?;
    Some(Message::Propose { epoch: Epoch::new(epoch), entries })
}

/// Decodes all elements of a repeated field. Returns `None` if the message contains other fields
/// after them.
fn decode_repeated<T>(
    mut fields: FieldReader<'_>,
    tag: u8,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let mut list = Vec::new();
    while let Some(element) = fields.read_bytes(tag)? {
        if list.is_empty() {
            // Estimate the number of elements from the size of the first one.
            list.reserve((1 + fields.0.len() / element.len().max(1)).min(MAX_RESERVED_ELEMENTS));
        }
        list.push(decode(element)?);
    }
    fields.accept_if_fully_read(list)
}

fn decode_entry(frame: &Payload, bytes: &[u8]) -> Option<Entry> {
    let mut fields = FieldReader(bytes);
    let txid = FieldReader::decode_txid(fields.read_bytes(1)??).filter(|txid| !txid.is_zero())?;
    let prev = FieldReader::decode_txid(fields.read_bytes(2)??)?;
    let revision =
        decode_revision(fields.read_uint64(3)?).filter(|revision| *revision != Revision::ZERO)?;
    let chain = Digest::new(fields.read_fixed64(4)?);
    let time = WallTime::from_millis(fields.read_uint64(5)?);
    let origin = match fields.read_bytes(6)? {
        Some(origin) => Some(decode_origin(origin)?),
        None => None,
    };
    let body = EntryBody::Command(frame.subslice(fields.read_bytes(7)??)?);
    fields.accept_if_fully_read(Entry { txid, prev, revision, time, origin, body, chain })
}

fn decode_forwarded(frame: &Payload, bytes: &[u8]) -> Option<ForwardedWrite> {
    let mut fields = FieldReader(bytes);
    let origin = decode_origin(fields.read_bytes(1)??)?;
    let body = match fields.read_bytes(2)? {
        Some(body) => frame.subslice(body)?,
        None => [].as_slice().into(),
    };
    fields.accept_if_fully_read(ForwardedWrite { origin, body })
}

fn decode_origin(bytes: &[u8]) -> Option<RequestOrigin> {
    let mut fields = FieldReader(bytes);
    let (boot, seq) = (fields.read_fixed64(1)?, fields.read_uint64(2)?);
    fields.accept_if_fully_read(RequestOrigin { boot, seq })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, Kind};
    use crate::{peer, strategies, wire};
    use proptest::prelude::*;
    use prost::Message as _;
    use zabkeeper_core::types::Version;

    fn decode_with_prost(bytes: &[u8]) -> Option<Message> {
        wire::PeerMessage::decode(bytes).ok()?.message?.try_into().ok()
    }

    fn encode_body(message: &Message) -> Vec<u8> {
        let mut bytes = Vec::new();
        peer::encode(message, Version::FIRST, &mut bytes);
        let frame = frame::parse(&bytes, Kind::Peer, frame::MAX_PEER_BODY).unwrap().unwrap();
        frame.body().to_vec()
    }

    /// Forwarded requests, and proposals that contain only commands.
    fn fast_path_message() -> impl Strategy<Value = Message> {
        let entries = prop::collection::vec(strategies::entry(), 0..4).prop_map(|mut entries| {
            entries.retain(|entry| matches!(entry.body, EntryBody::Command(_)));
            entries
        });
        let forwarded = (strategies::request_origin(), strategies::payload())
            .prop_map(|(origin, body)| ForwardedWrite { origin, body });
        prop_oneof![
            (1..300u64, entries).prop_map(|(epoch, entries)| Message::Propose {
                epoch: Epoch::new(epoch),
                entries
            }),
            prop::collection::vec(forwarded, 0..4)
                .prop_map(|requests| Message::Forward { requests }),
        ]
    }

    fn check_against_prost(bytes: &[u8]) -> Result<(), TestCaseError> {
        let fast = try_decode(bytes);
        prop_assert!(fast.is_none() || fast == decode_with_prost(bytes));
        Ok(())
    }

    proptest! {
        #[test]
        fn fast_path_decodes_proposals_and_forwards(message in fast_path_message()) {
            prop_assert_eq!(try_decode(&encode_body(&message)), Some(message));
        }

        #[test]
        fn decoding_agrees_with_prost(message in strategies::message()) {
            check_against_prost(&encode_body(&message))?;
        }

        #[test]
        fn corrupt_input_decodes_like_prost_or_falls_back(
            message in prop_oneof![fast_path_message().boxed(), strategies::message()],
            at in any::<prop::sample::Index>(),
            replacement in prop::collection::vec(any::<u8>(), 0..6),
        ) {
            let bytes = strategies::corrupt_bytes(encode_body(&message), at, replacement);
            check_against_prost(&bytes)?;
        }
    }
}
