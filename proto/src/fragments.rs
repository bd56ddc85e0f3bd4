//! Splits the long frames that nodes send to each other into fragments. Heartbeats can be sent
//! between the fragments, so that a long frame does not delay them.
//!
//! Each fragment is sent as a frame of its own, which always has the first version of the protocol.
//! The concatenated bodies of these frames are the original frame, including its header.

use crate::error::FrameError;
use crate::frame::{self, Frame, HEADER_BYTES, Kind};
use zabkeeper_core::types::Version;

#[doc(hidden)]
pub use crate::v0_1::aliases::fragments::*;

/// Maximum size in bytes of a frame that is sent without being split. The core keeps proposals of
/// small writes below this size, because sending fragments takes more processor time.
pub const MAX_UNFRAGMENTED_BYTES: usize = 64 << 10;

/// Number of bytes of the original frame in each fragment.
pub const FRAGMENT_BYTES: usize = 32 << 10;

/// Appends a complete frame to `out`, split into fragments if it is long.
pub fn write_fragmented(frame_bytes: &[u8], out: &mut Vec<u8>) {
    if frame_bytes.len() <= MAX_UNFRAGMENTED_BYTES {
        out.extend_from_slice(frame_bytes);
        return;
    }
    for fragment in frame_bytes.chunks(FRAGMENT_BYTES) {
        let frame_start = frame::begin(out, Kind::Fragment, Version::FIRST);
        out.extend_from_slice(fragment);
        frame::finish(out, frame_start);
    }
}

/// Size in bytes of the first frame in a buffer of complete frames.
pub fn first_frame_len(frames: &[u8]) -> usize {
    let length = frames.first_chunk().map_or(0, |length| u32::from_be_bytes(*length) as usize);
    HEADER_BYTES.saturating_add(length).min(frames.len())
}

/// True if the frame header at the start of `bytes` has the kind `Fragment`. Does not check the
/// rest of the frame.
pub fn is_fragment(bytes: &[u8]) -> bool {
    bytes.get(HEADER_BYTES - 1) == Some(&(Kind::Fragment as u8))
}

/// Assembles a frame from its fragments.
#[derive(Clone, Debug, Default)]
pub struct Reassembler {
    bytes: Vec<u8>,
}

impl Reassembler {
    /// Adds a fragment. If it is the last one, returns the complete frame. The caller must then
    /// call [`Self::clear`] before it adds a fragment of another frame. Returns an error if the
    /// frame is invalid, or if its body has more than `limit` bytes.
    pub fn add_fragment(
        &mut self,
        fragment: &[u8],
        limit: usize,
    ) -> Result<Option<Frame<'_>>, FrameError> {
        self.bytes.extend_from_slice(fragment);
        let len = self.bytes.len();
        match frame::parse(&self.bytes, Kind::Peer, limit)? {
            Some(complete) if complete.encoded_len() < len => {
                Err(FrameError::TooLong { len, limit: complete.encoded_len() })
            }
            complete => Ok(complete),
        }
    }

    /// Removes all fragments.
    pub fn clear(&mut self) {
        self.bytes = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer;
    use zabkeeper_core::zab::{Message, SUPPORTED_VERSIONS};

    fn long_frame() -> (Message, Vec<u8>) {
        let bytes: Vec<u8> = (0..300_000_u32).map(|byte| byte as u8).collect();
        let message = Message::SnapshotChunk { from: 7, bytes: bytes.into(), last: true };
        let mut frame_bytes = Vec::new();
        peer::encode(&message, Version::FIRST, &mut frame_bytes);
        (message, frame_bytes)
    }

    #[test]
    fn long_frame_is_fragmented_and_reassembled() {
        let (message, frame_bytes) = long_frame();
        let mut sent = Vec::new();
        write_fragmented(&frame_bytes, &mut sent);
        let mut reassembler = Reassembler::default();
        let mut unread = sent.as_slice();
        let mut fragment_count = 0;
        loop {
            assert!(
                is_fragment(unread) && first_frame_len(unread) <= FRAGMENT_BYTES + HEADER_BYTES
            );
            let (fragment, rest) = unread.split_at(first_frame_len(unread));
            let fragment = frame::parse(fragment, Kind::Fragment, FRAGMENT_BYTES).unwrap().unwrap();
            fragment_count += 1;
            let complete = reassembler.add_fragment(fragment.body(), frame::MAX_PEER_BODY).unwrap();
            if let Some(complete) = complete {
                assert_eq!(
                    (peer::decode(&complete, SUPPORTED_VERSIONS).unwrap(), rest.len()),
                    (message, 0)
                );
                break;
            }
            unread = rest;
        }
        assert_eq!(fragment_count, frame_bytes.len().div_ceil(FRAGMENT_BYTES));
    }

    #[test]
    fn short_frame_is_not_fragmented() {
        let mut frame_bytes = Vec::new();
        peer::encode(&Message::ReadIndex { id: 1 }, Version::FIRST, &mut frame_bytes);
        let mut sent = Vec::new();
        write_fragmented(&frame_bytes, &mut sent);
        assert_eq!(sent, frame_bytes);
        assert!(!is_fragment(&sent));
        assert_eq!(first_frame_len(&sent), frame_bytes.len());
    }

    #[test]
    fn oversized_fragments_are_rejected() {
        let (_, mut frame_bytes) = long_frame();
        let limit = frame::MAX_PEER_BODY;
        assert!(matches!(
            Reassembler::default().add_fragment(&frame_bytes, 1000),
            Err(FrameError::TooLong { limit: 1000, .. })
        ));
        frame_bytes.push(0);
        assert!(Reassembler::default().add_fragment(&frame_bytes, limit).is_err());
    }
}
