//! Writes backups.

use super::format::{
    BackupTrailer, ELEMENTS_BLOCK, FILE_MAGIC, HEADER_BLOCK, TRAILER_BLOCK, encode_block,
};
use super::header::BackupHeader;
use std::io::{self, Write};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::ConnId;
use zabkeeper_core::zab::SnapshotItem;
use zabkeeper_tree::store::{ImportedTree, Store};

/// Approximate size of a block of elements in [`write_tree`].
const BLOCK_BYTES: usize = 1 << 20;

/// Writes a whole backup of a tree that was imported from ZooKeeper, and frees the tree.
pub fn write_imported_tree(mut tree: ImportedTree, out: &mut impl Write) -> io::Result<()> {
    let header = BackupHeader::for_imported_tree(&tree);
    write_tree(&mut tree.store, &header, out).map(drop)
}

/// Writes a whole backup, and returns its size in bytes.
pub fn write_tree(
    tree: &mut Store,
    header: &BackupHeader,
    out: &mut impl Write,
) -> io::Result<u64> {
    let mut writer = BackupWriter::default();
    out.write_all(&writer.encode_header(header))?;
    let snapshot = ConnId::default();
    tree.open_snapshot(snapshot);
    loop {
        let (items, is_last) = tree.read_snapshot(snapshot, BLOCK_BYTES);
        out.write_all(&writer.encode_elements(&items))?;
        if is_last {
            out.write_all(&writer.encode_trailer())?;
            return Ok(writer.offset);
        }
    }
}

/// Encodes a backup, block by block.
#[derive(Debug, Default)]
pub struct BackupWriter {
    offset: u64,
    element_count: u64,
}

impl BackupWriter {
    /// Encodes the beginning of the file: [`FILE_MAGIC`] and the header.
    pub fn encode_header(&mut self, header: &BackupHeader) -> Vec<u8> {
        let mut out = FILE_MAGIC.to_vec();
        self.offset = out.len() as u64;
        self.encode_block(HEADER_BLOCK, &to_json(header), &mut out);
        out
    }

    /// Encodes a block with elements of the state. These blocks come between the first and the last
    /// block of the file.
    pub fn encode_elements(&mut self, items: &[SnapshotItem]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_block(ELEMENTS_BLOCK, &mut self.offset, &mut out, |content| {
            for item in items {
                for part in [&item.key, &item.value] {
                    content.extend((part.len() as u32).to_le_bytes());
                    content.extend_from_slice(part);
                }
            }
        });
        self.element_count += items.len() as u64;
        out
    }

    /// Encodes the last block of the file. Readers reject a backup without this block as
    /// incomplete.
    pub fn encode_trailer(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode_block(
            TRAILER_BLOCK,
            &to_json(&BackupTrailer { element_count: self.element_count }),
            &mut out,
        );
        out
    }

    fn encode_block(&mut self, kind: u8, content: &[u8], out: &mut Vec<u8>) {
        encode_block(kind, &mut self.offset, out, |out| out.extend_from_slice(content));
    }
}

fn to_json(value: &impl serde::Serialize) -> Vec<u8> {
    // Serialisation never fails, because the values contain only numbers and texts.
    serde_json::to_vec(value).unwrap_or_default()
}
