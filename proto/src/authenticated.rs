//! Election datagrams with a message authentication code (MAC), and the message with which two
//! nodes agree on keys for them. This module only lays out bytes; the runtime computes the MAC.
//!
//! ```text
//! 0        4        12         16                     end - 16
//! +--------+--------+----------+----------------------+-----+
//! | "Zabm" | key id | sequence | datagram, with "Zabk"| MAC |
//! +--------+--------+----------+----------------------+-----+
//! ```
//!
//! Numbers are big-endian. The largest datagram grows to 1,232 bytes, which still fit in a packet
//! on every IPv6 link.

use crate::convert::decode_node_id;
use crate::datagram::MAX_DATAGRAM_BYTES;
use crate::error::DecodeError;
use crate::frame::Frame;
use crate::probe::{decode_peer_message, write_peer_message};
use crate::wire;
use crate::wire::peer_message::Message as Wire;
use zabkeeper_core::types::NodeId;

/// Size of the MAC in bytes.
pub const MAC_BYTES: usize = 16;
/// Maximum size of a datagram with a MAC, in bytes.
pub const MAX_AUTHENTICATED_BYTES: usize = HEADER_BYTES + MAX_DATAGRAM_BYTES + MAC_BYTES;

const MAGIC: [u8; 4] = *b"Zabm";
const HEADER_BYTES: usize = 16;

/// The fields in front of the datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// Tells the receiver which key to use.
    pub key_id: u64,
    /// Counts the datagrams of the key, beginning with 1.
    pub sequence: u32,
}

impl Header {
    /// Puts this header in front of an encoded datagram, and appends the result of `compute_mac`
    /// for both.
    pub fn wrap(
        self,
        datagram: &[u8],
        compute_mac: impl FnOnce(&[u8]) -> [u8; MAC_BYTES],
    ) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + datagram.len() + MAC_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&self.key_id.to_be_bytes());
        bytes.extend_from_slice(&self.sequence.to_be_bytes());
        bytes.extend_from_slice(datagram);
        let mac = compute_mac(&bytes);
        bytes.extend_from_slice(&mac);
        bytes
    }
}

/// The parts of a received datagram. None of them can be trusted before the MAC is verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Parts<'a> {
    /// The decoded header.
    pub header: Header,
    /// The input for [`decode_datagram`](crate::decode_datagram).
    pub datagram: &'a [u8],
    /// All bytes in front of the MAC.
    pub covered: &'a [u8],
    /// The MAC that the sender has appended.
    pub mac: &'a [u8; MAC_BYTES],
}

/// True if the bytes begin like a datagram with a MAC.
pub fn has_mac(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Splits a datagram with a MAC into its parts.
pub fn split(bytes: &[u8]) -> Result<Parts<'_>, DecodeError> {
    if bytes.len() > MAX_AUTHENTICATED_BYTES {
        return Err(DecodeError::TooLong { len: bytes.len(), limit: MAX_AUTHENTICATED_BYTES });
    }
    let too_short = || DecodeError::TooShort(bytes.len());
    let (covered, mac) = bytes.split_last_chunk().ok_or_else(too_short)?;
    let (magic, rest) = covered.split_first_chunk().ok_or_else(too_short)?;
    let (key_id, rest) = rest.split_first_chunk().ok_or_else(too_short)?;
    let (sequence, datagram) = rest.split_first_chunk().ok_or_else(too_short)?;
    if *magic != MAGIC {
        return Err(DecodeError::BadMagic);
    }
    let header =
        Header { key_id: u64::from_be_bytes(*key_id), sequence: u32::from_be_bytes(*sequence) };
    Ok(Parts { header, datagram, covered, mac })
}

/// Appends the message of a key exchange to `out` as a complete frame.
pub fn encode_key_exchange(sender: NodeId, out: &mut Vec<u8>) {
    write_peer_message(Wire::KeyExchange(wire::KeyExchange { node: sender.get() }), out);
}

/// The sender of a key exchange's message. `None` if the frame contains anything else.
pub fn decode_key_exchange(frame: &Frame<'_>) -> Option<NodeId> {
    let Wire::KeyExchange(exchange) = decode_peer_message(frame)? else { return None };
    decode_node_id(exchange.node, "key_exchange.node").ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Kind;
    use crate::tests::{encode_to_vec, parse_frame};

    const HEADER: Header = Header { key_id: 0x0102_0304_0506_0708, sequence: 9 };

    #[test]
    fn the_mac_covers_header_and_datagram() {
        let covered = b"Zabm\x01\x02\x03\x04\x05\x06\x07\x08\0\0\0\x09vote";
        let mac = &[0xaa; MAC_BYTES];
        let bytes = HEADER.wrap(b"vote", |input| {
            assert_eq!(input, covered);
            *mac
        });
        assert_eq!(bytes, [covered.as_slice(), mac].concat());
        assert!(has_mac(&bytes));
        assert_eq!(split(&bytes), Ok(Parts { header: HEADER, datagram: b"vote", covered, mac }));
    }

    #[test]
    fn lengths_outside_the_limits_are_refused() {
        let with_len = |len| HEADER.wrap(&vec![0; len], |_| [0; MAC_BYTES]);
        let shortest = with_len(0);
        for len in 0..shortest.len() {
            assert_eq!(split(&shortest[..len]), Err(DecodeError::TooShort(len)));
        }
        assert!(split(&with_len(MAX_DATAGRAM_BYTES)).is_ok());
        let too_long = DecodeError::TooLong { len: 1233, limit: 1232 };
        assert_eq!(split(&with_len(MAX_DATAGRAM_BYTES + 1)), Err(too_long));
    }

    #[test]
    fn a_key_exchange_names_a_valid_node() {
        let encode = |node| encode_to_vec(|out| encode_key_exchange(NodeId::new(node), out));
        let decode = |bytes: &[u8]| decode_key_exchange(&parse_frame(bytes, Kind::Peer));
        assert_eq!(parse_frame(&encode(3), Kind::Peer).body(), [0xd2, 0x02, 0x02, 0x08, 0x03]);
        assert_eq!(decode(&encode(3)), Some(NodeId::new(3)));
        assert_eq!(decode(&encode(0)), None);
    }
}
