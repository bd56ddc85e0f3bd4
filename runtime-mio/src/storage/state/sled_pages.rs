//! Finds a kind of damage on which a lookup in sled would loop forever, and fill the memory.
//!
//! If a part of its file is lost, sled silently combines pages of different ages. A page may then
//! be about to merge a child that is free. Each lookup tries to complete that merge, and cannot be
//! interrupted. So the pages are checked after sled's recovery, and before the first lookup.
//!
//! sled has no API for its pages. This module reads the formats of sled 0.34.7.

use sled::{DiskPtr, Lsn, PageId, Serialize};
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;

/// The length and the checksum at the end of a snapshot file.
const SNAPSHOT_TRAILER_BYTES: usize = 12;
/// Enough for the header of a message, and the first two fields of its content.
const MESSAGE_PREFIX_BYTES: u64 = 64;
/// The largest segment that sled allows. A damaged length can exceed it.
const MAX_MESSAGE_BYTES: u64 = 16 << 20;
// The kinds of messages.
const INLINE_NODE: u8 = 8;
const INLINE_LINK: u8 = 10;
// The kinds of links.
const PARENT_MERGE_INTENTION: u8 = 2;
const CHILD_MERGE_CAP: u8 = 4;

/// The offsets of the messages of a page in the file `db`: its node, and then the links that change
/// the node. A free page has none.
type Page = Vec<u64>;

/// Returns a free page that another page is about to merge. `db` must have just been opened.
///
/// A crash cannot cause this state, because sled ends a merge before it frees the child.
pub(super) fn find_merge_of_free_page(db: &sled::Db) -> sled::Result<Option<PageId>> {
    // After sled's recovery, the newest snapshot is up to date. An empty database has none.
    let Some(snapshot) = db.context.get_snapshot_files()?.into_iter().max() else {
        return Ok(None);
    };
    let pages = decode_page_table(&fs::read(snapshot)?)?;
    let file = File::open(db.context.get_path().join("db"))?;
    for page in &pages {
        if let Some(child) = read_merging_child(&file, page)?
            && pages.get(child as usize).is_none_or(Vec::is_empty)
        {
            return Ok(Some(child));
        }
    }
    Ok(None)
}

/// Returns the pages in the order of their ids. sled has already verified the checksum.
fn decode_page_table(snapshot: &[u8]) -> sled::Result<Vec<Page>> {
    let bytes = &mut &snapshot[..snapshot.len().saturating_sub(SNAPSHOT_TRAILER_BYTES)];
    let _stable_lsn = Option::<Lsn>::deserialize(bytes)?;
    let _active_segment = Option::<u64>::deserialize(bytes)?;
    let mut pages = Vec::new();
    while !bytes.is_empty() {
        let message_count = u8::deserialize(bytes)?;
        if message_count == 0 {
            let _message_that_freed_it = <(Lsn, DiskPtr)>::deserialize(bytes)?;
        }
        let mut page = Page::new();
        for _ in 0..message_count {
            let (_lsn, pointer, _size) = <(Lsn, DiskPtr, u64)>::deserialize(bytes)?;
            page.push(pointer.lid());
        }
        pages.push(page);
    }
    Ok(pages)
}

/// Returns the child that the page has begun to merge. sled completes such a merge before it
/// changes the page in another way, so only the newest message matters.
fn read_merging_child(file: &File, page: &Page) -> sled::Result<Option<PageId>> {
    for &offset in page.iter().rev() {
        let prefix = read_padded(file, offset, MESSAGE_PREFIX_BYTES)?;
        let bytes = &mut &prefix[..];
        let (checksum, kind) = <(u32, u8)>::deserialize(bytes)?;
        let (length, _segment, _page_id) = <(u64, u64, PageId)>::deserialize(bytes)?;
        let header = &prefix[..prefix.len() - bytes.len()];
        let child = match kind {
            INLINE_NODE => {
                let _next = Option::<NonZeroU64>::deserialize(bytes)?;
                Option::<NonZeroU64>::deserialize(bytes)?.map(NonZeroU64::get)
            }
            INLINE_LINK => match u8::deserialize(bytes)? {
                PARENT_MERGE_INTENTION => Some(PageId::deserialize(bytes)?),
                // The page is being merged into its sibling, which does not end a merge of its own.
                CHILD_MERGE_CAP => continue,
                _ => None,
            },
            _ => None,
        };
        if child.is_none() {
            break;
        }
        // A damaged message is no evidence of a merge. sled reports it if it needs the page.
        let body = read_padded(file, offset + header.len() as u64, length.min(MAX_MESSAGE_BYTES))?;
        return Ok(child.filter(|_| message_checksum(header, &body) == checksum));
    }
    Ok(None)
}

fn message_checksum(header: &[u8], body: &[u8]) -> u32 {
    !crc32fast::hash(&[body, &header[size_of::<u32>()..]].concat())
}

/// Bytes behind the end of the file count as zeros.
fn read_padded(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes)
}
