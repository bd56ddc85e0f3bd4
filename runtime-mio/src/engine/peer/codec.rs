//! Extracts the messages of other nodes from the received bytes.

use crate::engine::protocol_error::ProtocolError;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Message, Probe, SUPPORTED_VERSIONS};
use zabkeeper_proto::fragments::{self, Reassembler};
use zabkeeper_proto::{authenticated, frame, peer};

#[derive(PartialEq, Debug)]
pub(super) struct PeerFrame {
    /// `None` for each fragment of a long message except the last one.
    pub(super) message: Option<Message>,
    pub(super) encoded_len: usize,
}

/// Decodes the first frame in `bytes`. Returns `None` if the frame is incomplete.
pub(super) fn decode_frame(
    bytes: &[u8],
    limit: usize,
    reassembler: &mut Reassembler,
) -> Result<Option<PeerFrame>, ProtocolError> {
    if fragments::is_fragment(bytes) {
        return decode_fragment(bytes, limit, reassembler);
    }
    let Some(frame) = frame::parse(bytes, frame::Kind::Peer, limit)? else { return Ok(None) };
    let message = peer::decode(&frame, SUPPORTED_VERSIONS)?;
    Ok(Some(PeerFrame { message: Some(message), encoded_len: frame.encoded_len() }))
}

fn decode_fragment(
    bytes: &[u8],
    limit: usize,
    reassembler: &mut Reassembler,
) -> Result<Option<PeerFrame>, ProtocolError> {
    let fragment_limit = limit.min(fragments::FRAGMENT_BYTES);
    let Some(fragment) = frame::parse(bytes, frame::Kind::Fragment, fragment_limit)? else {
        return Ok(None);
    };
    let mut message = None;
    if let Some(whole_frame) = reassembler.add_fragment_and_take(fragment.body(), limit)? {
        message = Some(peer::decode_owned(&whole_frame, SUPPORTED_VERSIONS)?);
    }
    Ok(Some(PeerFrame { message, encoded_len: fragment.encoded_len() }))
}

/// A message that the runtime answers itself, on a connection that serves no other purpose.
pub(super) enum SideRequest {
    Probe(Probe),
    KeyExchange { sender: NodeId, encoded_len: usize },
}

/// The side request at the start of `bytes`, if there is a complete one.
pub(super) fn decode_side_request(bytes: &[u8], limit: usize) -> Option<SideRequest> {
    let frame = frame::parse(bytes, frame::Kind::Peer, limit).ok().flatten()?;
    if let Some(sender) = authenticated::decode_key_exchange(&frame) {
        return Some(SideRequest::KeyExchange { sender, encoded_len: frame.encoded_len() });
    }
    zabkeeper_proto::probe::decode(&frame).map(SideRequest::Probe)
}
