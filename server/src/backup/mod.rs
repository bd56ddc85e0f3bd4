//! Backups: files with the whole state of an ensemble at one revision.
//!
//! A file begins with [`FILE_MAGIC`], and continues with blocks:
//!
//! | size in bytes | content |
//! | --- | --- |
//! | 1 | kind: 1 for the header, 2 for elements, 3 for the trailer |
//! | 4 | length of the content, little-endian |
//! | 4 | CRC-32C of the kind, the length, the block's file offset (8 bytes), and the content |
//! | | content |
//!
//! The header and the trailer are JSON objects. A block of elements contains for each element the
//! length of its key, the key, the length of its value and the value. Each length has 4 bytes.

mod format;
mod header;
mod keys;
mod reader;
mod restore;
mod writer;

pub use format::FILE_MAGIC;
pub(crate) use format::{BLOCK_HEADER_BYTES, encode_block};
pub use header::BackupHeader;
pub use keys::StoredKeys;
#[doc(hidden)]
pub use keys::{get_key, keys_below};
pub use reader::BackupReader;
pub(crate) use reader::{ends_with_trailer, try_read_block};
pub use restore::{RestoredEnsemble, load_tree, read_keys, recover, restore, stage_imported_tree};
pub(crate) use restore::{finish_tree, load_part};
#[doc(hidden)]
pub use writer::write_tree;
pub use writer::{BackupWriter, write_imported_tree};

#[cfg(test)]
mod tests;
