//! What follows the machine in a serialized state. Earlier releases ignore the parts that they do
//! not know, and drop them when they save the state.
//!
//! | part | since |
//! | --- | --- |
//! | a checksum of the machine, the dropped bytes, the ended epochs, and room for later releases | 0.8.0 |
//! | the length of that part, and its checksum | 0.8.0 |
//! | the [`ResponseDigest`] of the current epoch | 0.7.0 |

use crate::proposal::take_number;
use crate::response_digest::ResponseDigest;
use zabkeeper_core::types::{Digest, Digester};

#[derive(Clone, Debug, Default)]
pub(crate) struct Trailer {
    pub(crate) response_digest: ResponseDigest,
    /// The bytes that a release before 0.12.0 has dropped of the last received machine. The state
    /// lacks them until the node receives another one.
    pub(crate) dropped_bytes: u64,
}

/// The machine in a serialized state.
pub(crate) struct EncodedMachine<'a> {
    pub(crate) bytes: &'a [u8],
    /// `None` before release 0.8.0.
    checksum: Option<u64>,
}

impl EncodedMachine<'_> {
    pub(crate) fn is_damaged(&self) -> bool {
        self.checksum.is_some_and(|expected| expected != checksum(Digest::ZERO, self.bytes))
    }
}

impl Trailer {
    /// Appends the trailer to a state whose machine begins at `machine_start`.
    pub(crate) fn encode(&self, state_digest: Digest, machine_start: usize, bytes: &mut Vec<u8>) {
        if self.response_digest.is_empty() && self.dropped_bytes == 0 {
            return;
        }
        let mut part = Vec::new();
        part.extend(checksum(Digest::ZERO, &bytes[machine_start..]).to_be_bytes());
        part.extend(self.dropped_bytes.to_be_bytes());
        self.response_digest.encode_ended_epochs(&mut part);
        bytes.extend(&part);
        bytes.extend((part.len() as u64).to_be_bytes());
        bytes.extend(checksum(state_digest, &part).to_be_bytes());
        self.response_digest.encode(state_digest, bytes);
    }

    /// Splits the end of a serialized state, from the beginning of its machine on.
    pub(crate) fn decode(state_digest: Digest, bytes: &[u8]) -> (EncodedMachine<'_>, Self) {
        let Some((bytes, response_digest)) = ResponseDigest::decode(state_digest, bytes) else {
            return (EncodedMachine { bytes, checksum: None }, Self::default());
        };
        let trailer = Self { response_digest, dropped_bytes: 0 };
        let extended = trailer.clone().decode_extension(state_digest, bytes);
        extended.unwrap_or((EncodedMachine { bytes, checksum: None }, trailer))
    }

    /// `None` if the bytes do not end with the parts of release 0.8.0.
    fn decode_extension(
        mut self,
        state_digest: Digest,
        bytes: &[u8],
    ) -> Option<(EncodedMachine<'_>, Self)> {
        let (bytes, expected) = bytes.split_last_chunk()?;
        let (bytes, length) = bytes.split_last_chunk()?;
        let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
        let (bytes, mut part) = bytes.split_at(bytes.len().checked_sub(length)?);
        if checksum(state_digest, part) != u64::from_be_bytes(*expected) {
            return None;
        }
        let machine = EncodedMachine { bytes, checksum: Some(take_number(&mut part)?) };
        self.dropped_bytes = take_number(&mut part)?;
        self.response_digest.decode_ended_epochs(&mut part)?;
        Some((machine, self))
    }
}

fn checksum(seed: Digest, bytes: &[u8]) -> u64 {
    Digester::after(seed).bytes(bytes).finish().get()
}
