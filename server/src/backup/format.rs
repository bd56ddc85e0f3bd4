//! The blocks of a backup file. The documentation of the parent module describes the format.

use serde::{Deserialize, Serialize};

/// The first bytes of a backup file.
pub const FILE_MAGIC: &[u8; 19] = b"zabkeeper backup 1\n";

/// Maximum size of a block's content in bytes.
pub(super) const MAX_BLOCK_BYTES: usize = 64 << 20;

/// Size of a block's kind, length and checksum.
pub(crate) const BLOCK_HEADER_BYTES: usize = 9;

pub(super) const HEADER_BLOCK: u8 = 1;
pub(super) const ELEMENTS_BLOCK: u8 = 2;
pub(super) const TRAILER_BLOCK: u8 = 3;

/// The last block of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct BackupTrailer {
    #[serde(rename = "elements")]
    pub element_count: u64,
}

/// The checksum of a block. It covers the block's offset in the file, so that missing and repeated
/// blocks are detected.
pub(super) fn block_checksum(kind: u8, length: [u8; 4], offset: u64, content: &[u8]) -> u32 {
    let prefix = [&[kind][..], &length, &offset.to_le_bytes()].concat();
    crc32c::crc32c_append(crc32c::crc32c(&prefix), content)
}

/// Appends the block at `offset` of a file to `out`, and advances `offset`. `encode_content` appends
/// the content, which saves a copy.
pub(crate) fn encode_block(
    kind: u8,
    offset: &mut u64,
    out: &mut Vec<u8>,
    encode_content: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    out.resize(start + BLOCK_HEADER_BYTES, 0);
    encode_content(out);
    let (header, content) = out[start..].split_at_mut(BLOCK_HEADER_BYTES);
    let length = (content.len() as u32).to_le_bytes();
    header[0] = kind;
    header[1..5].copy_from_slice(&length);
    header[5..].copy_from_slice(&block_checksum(kind, length, *offset, content).to_le_bytes());
    *offset += (BLOCK_HEADER_BYTES + content.len()) as u64;
}
