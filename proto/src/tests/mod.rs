//! Tests of the whole crate: properties that hold for all values and all inputs, and encoded values
//! that must never change.

mod compatibility;
mod frames;
mod golden;
mod properties;
mod validation;
mod worked_example;

use crate::frame::{self, Frame, Kind};

/// Maximum size of a frame's body in tests, in bytes.
pub(crate) const MAX_BODY_BYTES: usize = 1 << 16;

/// The frame that `encode` writes.
pub(crate) fn encode_to_vec(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

/// Returns the frame at the start of `bytes`, which must be complete and valid.
pub(crate) fn parse_frame(bytes: &[u8], kind: Kind) -> Frame<'_> {
    frame::parse(bytes, kind, MAX_BODY_BYTES).expect("a sound frame").expect("a whole frame")
}
