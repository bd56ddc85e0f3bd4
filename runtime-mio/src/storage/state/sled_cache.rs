//! Keeps sled's cache near its configured size.
//!
//! sled has no call that evicts a page. Each of the 256 shards of its cache evicts only at every 64th
//! access, and never the page that it has used last. With large values, these pages can be a second
//! copy of the whole state. So an access to a large value is followed by further accesses.

use super::element::element_digest;

/// The amount of data that counts as one access to the cache.
pub(super) const BYTES_PER_ACCESS: usize = 1 << 10;
/// A tree whose tiny pages displace the large ones. Its content has no meaning.
const FILLER_TREE: &str = "filler";
/// New pages get consecutive ids, and so fall into consecutive shards. A page has about eight keys.
const FILLER_KEY_COUNT: u64 = 256 * 9;
const ACCESSES_PER_EVICTION: usize = 65;
/// On average, one shard is emptied for this many accesses.
const ACCESSES_PER_SHARD: u64 = 32;

/// Must follow each use of `bytes` bytes at `key`.
pub(super) fn record_accesses(db: &sled::Db, key: &[u8], bytes: usize) -> sled::Result<()> {
    let access_count = bytes / BYTES_PER_ACCESS;
    if access_count == 0 {
        return Ok(());
    }
    for _ in 0..access_count {
        db.contains_key(key)?;
    }
    let hash = element_digest(key, &[]).get();
    if hash % ACCESSES_PER_SHARD < access_count as u64 {
        empty_shard(db, hash / ACCESSES_PER_SHARD % FILLER_KEY_COUNT)?;
    }
    Ok(())
}

fn empty_shard(db: &sled::Db, filler_key: u64) -> sled::Result<()> {
    let tree = db.open_tree(FILLER_TREE)?;
    if !tree.contains_key((FILLER_KEY_COUNT - 1).to_be_bytes())? {
        for key in 0..FILLER_KEY_COUNT {
            tree.insert(key.to_be_bytes(), &[])?;
        }
    }
    (0..ACCESSES_PER_EVICTION)
        .try_for_each(|_| tree.contains_key(filler_key.to_be_bytes()).map(drop))
}
