//! Files that survive a crash. Each is a sequence of blocks with checksums.
//!
//! A block's header has three numbers: the length of the body, the checksum of that length, and
//! the checksum of the body. The length needs its own checksum. Otherwise, a damaged length could
//! point beyond the end of the file, and all later blocks would look like one torn write.

use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

const HEADER_BYTES: usize = 12;

pub struct Contents {
    pub blocks: Vec<Vec<u8>>,
    /// The file ends within a further block.
    pub is_torn: bool,
}

fn encode_block(body: &[u8]) -> Result<Vec<u8>> {
    let length = u32::try_from(body.len())?.to_be_bytes();
    let length_checksum = crc32fast::hash(&length).to_be_bytes();
    let body_checksum = crc32fast::hash(body).to_be_bytes();
    Ok([&length, &length_checksum, &body_checksum, body].concat())
}

/// Returns the body of the first block, or `None` if the block is incomplete.
fn decode_block(bytes: &[u8]) -> Result<Option<&[u8]>> {
    let Some((header, rest)) = bytes.split_at_checked(HEADER_BYTES) else { return Ok(None) };
    let length = &header[0..4];
    ensure!(crc32fast::hash(length).to_be_bytes() == header[4..8], "wrong checksum of a length");
    let length = u32::from_be_bytes(length.try_into()?) as usize;
    let Some(body) = rest.get(..length) else { return Ok(None) };
    ensure!(crc32fast::hash(body).to_be_bytes() == header[8..12], "wrong checksum of a body");
    Ok(Some(body))
}

/// Reads a file whose last `append` a crash may have interrupted. A wrong checksum is always an
/// error, because other nodes may rely on that block.
pub fn read_appended(path: &Path) -> Result<Contents> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut blocks = Vec::new();
    let mut offset = 0;
    loop {
        let body = decode_block(&bytes[offset..])
            .with_context(|| format!("{} is damaged at byte {offset}", path.display()))?;
        let Some(body) = body else {
            return Ok(Contents { blocks, is_torn: offset < bytes.len() });
        };
        blocks.push(body.to_vec());
        offset += HEADER_BYTES + body.len();
    }
}

/// Reads a file that `replace` has written, and that no crash can have torn.
pub fn read(path: &Path) -> Result<Vec<Vec<u8>>> {
    let contents = read_appended(path)?;
    ensure!(!contents.is_torn, "{} is damaged: its end is missing", path.display());
    Ok(contents.blocks)
}

/// Appends a block, which is durable only after the caller has flushed the file.
pub fn append(file: &mut File, body: &[u8]) -> Result<()> {
    Ok(file.write_all(&encode_block(body)?)?)
}

/// Replaces a file atomically and durably, and returns it for further appends.
pub fn replace(path: &Path, blocks: &[Vec<u8>]) -> Result<File> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    for body in blocks {
        file.write_all(&encode_block(body)?)?;
    }
    file.sync_all()?;
    rename(&temporary, path)?;
    Ok(file)
}

/// A new name survives a power cut only once its directory is flushed.
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to)?;
    let directory = to.parent().context("the file has no directory")?;
    Ok(File::open(directory)?.sync_all()?)
}

/// Creates the directory if necessary, and keeps other nodes out until the result is dropped.
pub fn lock_directory(directory: &Path) -> Result<File> {
    create_directory(&std::path::absolute(directory)?)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let lock = File::open(directory)?;
    lock.try_lock().with_context(|| format!("another node uses {}", directory.display()))?;
    // The previous process may have died between a rename and its flush.
    lock.sync_all()?;
    Ok(lock)
}

fn create_directory(directory: &Path) -> Result<()> {
    let Some(parent) = directory.parent() else { return Ok(()) };
    if !parent.exists() {
        create_directory(parent)?;
    }
    fs::create_dir_all(directory)?;
    Ok(File::open(parent)?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_is_torn_and_every_changed_byte_is_damage() {
        let block = encode_block(b"a record").unwrap();
        assert_eq!(decode_block(&block).unwrap().unwrap(), b"a record");
        for offset in 0..block.len() {
            assert_eq!(decode_block(&block[..offset]).unwrap(), None);
            let mut damaged = block.clone();
            damaged[offset] ^= 1;
            assert!(decode_block(&damaged).is_err());
        }
    }
}
