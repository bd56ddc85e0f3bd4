//! Reads and checks backups.

use super::format::{
    BLOCK_HEADER_BYTES, BackupTrailer, ELEMENTS_BLOCK, FILE_MAGIC, HEADER_BLOCK, MAX_BLOCK_BYTES,
    TRAILER_BLOCK, block_checksum,
};
use super::header::BackupHeader;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use zabkeeper_core::types::Payload;
use zabkeeper_core::zab::SnapshotItem;
use zabkeeper_runtime_mio::recovery::BackupError;

/// The magic numbers of compressed files, and the programs that decompress them.
const COMPRESSION_FORMATS: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "gunzip"),
    (b"\x28\xb5\x2f\xfd", "unzstd"),
    (b"\xfd7zXZ", "unxz"),
    (b"BZh", "bunzip2"),
];
/// A decoded element can need many times more memory than its encoding, so a block is decoded in
/// parts.
const MAX_PART_ELEMENTS: usize = 1 << 16;

/// Reads a backup, block by block. Every block is checked before it is used.
#[derive(Debug)]
pub struct BackupReader<R> {
    input: R,
    offset: u64,
    header: BackupHeader,
    element_count: u64,
    reached_end: bool,
    /// The content of the current block of elements.
    block: Vec<u8>,
    /// The number of bytes of `block` that are decoded.
    decoded_bytes: usize,
    fingerprint: u32,
}

impl<R: Read> BackupReader<R> {
    /// Reads the beginning of a backup.
    pub fn new(mut input: R) -> Result<Self, BackupError> {
        let mut magic = [0; FILE_MAGIC.len()];
        read_exact(&mut input, &mut magic, 0)?;
        if magic != *FILE_MAGIC {
            return Err(unknown_format_error(&magic));
        }
        let mut offset = FILE_MAGIC.len() as u64;
        let (kind, content) = read_block(&mut input, &mut offset)?;
        let header = serde_json::from_slice(&content).ok().filter(|_| kind == HEADER_BLOCK);
        let header = header
            .ok_or_else(|| BackupError::damaged(FILE_MAGIC.len() as u64, "there is no head"))?;
        Ok(Self {
            input,
            offset,
            header,
            element_count: 0,
            reached_end: false,
            block: Vec::new(),
            decoded_bytes: 0,
            fingerprint: 0,
        })
    }

    /// The first block, which describes the saved state.
    pub const fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Number of bytes read.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// A checksum of all elements read so far. Unlike those of the blocks, it tells backups apart.
    pub(super) const fn fingerprint(&self) -> u32 {
        self.fingerprint
    }

    /// The next elements. `None` if the backup is complete and all elements were returned.
    pub fn next_part(&mut self) -> Result<Option<Vec<SnapshotItem>>, BackupError> {
        if self.reached_end {
            return Ok(None);
        }
        if self.decoded_bytes < self.block.len() {
            return Ok(Some(self.decode_part()));
        }
        let block_offset = self.offset;
        let (kind, content) = read_block(&mut self.input, &mut self.offset)?;
        match kind {
            ELEMENTS_BLOCK => {
                let mut rest = content.as_slice();
                while next_element(&mut rest).is_some() {
                    self.element_count += 1;
                }
                if !rest.is_empty() {
                    return Err(BackupError::damaged(block_offset, "an element is cut off"));
                }
                self.fingerprint = crc32c::crc32c_append(self.fingerprint, &content);
                self.block = content;
                self.decoded_bytes = 0;
                Ok(Some(self.decode_part()))
            }
            TRAILER_BLOCK => {
                let trailer: Option<BackupTrailer> = serde_json::from_slice(&content).ok();
                if trailer.map(|trailer| trailer.element_count) != Some(self.element_count) {
                    return Err(BackupError::damaged(block_offset, "elements are missing"));
                }
                if self.input.read(&mut [0]).map_err(BackupError::Io)? != 0 {
                    return Err(BackupError::damaged(self.offset, "something follows the end"));
                }
                self.reached_end = true;
                Ok(None)
            }
            _ => Err(BackupError::Newer(format!("it has a block of kind {kind}"))),
        }
    }

    fn decode_part(&mut self) -> Vec<SnapshotItem> {
        let mut rest = &self.block[self.decoded_bytes..];
        let mut items = Vec::new();
        while items.len() < MAX_PART_ELEMENTS
            && let Some((key, value)) = next_element(&mut rest)
        {
            items.push(SnapshotItem { key: Payload::from(key), value: Payload::from(value) });
        }
        self.decoded_bytes = self.block.len() - rest.len();
        items
    }
}

/// Tells a complete backup from a truncated one, without reading its elements.
pub(crate) fn ends_with_trailer(file: &File) -> io::Result<bool> {
    const MAX_TRAILER_BYTES: usize = 64;
    let end = file.metadata()?.len();
    let Some(start) = end.checked_sub(MAX_TRAILER_BYTES as u64) else { return Ok(false) };
    let mut tail = [0; MAX_TRAILER_BYTES];
    file.read_exact_at(&mut tail, start)?;
    for index in 0..tail.len() - BLOCK_HEADER_BYTES {
        let length = (tail.len() - index - BLOCK_HEADER_BYTES) as u8;
        if tail[index..].starts_with(&[TRAILER_BLOCK, length, 0, 0, 0])
            && read_block(&mut &tail[index..], &mut (start + index as u64)).is_ok()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The error for a file that begins with `prefix` instead of [`FILE_MAGIC`].
fn unknown_format_error(prefix: &[u8]) -> BackupError {
    if let Some((_, program)) =
        COMPRESSION_FORMATS.iter().find(|(magic, _)| prefix.starts_with(magic))
    {
        return BackupError::Compressed(program);
    }
    match prefix.strip_prefix(b"zabkeeper backup ") {
        Some([b'1'..=b'9', b'0'..=b'9' | b'\n']) => {
            BackupError::Newer("its format is unknown here".to_owned())
        }
        Some([_, b'\r']) => {
            BackupError::damaged(0, "a terminal or a transfer as text has changed its line ends")
        }
        _ if prefix.starts_with(b"{") => BackupError::Json,
        _ => BackupError::damaged(0, "this is not a backup of Zabkeeper"),
    }
}

fn read_exact(input: &mut impl Read, bytes: &mut [u8], offset: u64) -> Result<(), BackupError> {
    input.read_exact(bytes).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => BackupError::damaged(offset, "the end is missing"),
        _ => BackupError::Io(error),
    })
}

/// Reads and checks a block. Returns its kind and content.
fn read_block(input: &mut impl Read, offset: &mut u64) -> Result<(u8, Vec<u8>), BackupError> {
    try_read_block(input, offset)?
        .ok_or_else(|| BackupError::damaged(*offset, "the end is missing"))
}

/// Like [`read_block`], but returns `None` if the input ends before the block does.
pub(crate) fn try_read_block(
    input: &mut impl Read,
    offset: &mut u64,
) -> Result<Option<(u8, Vec<u8>)>, BackupError> {
    let mut block_header = [0; BLOCK_HEADER_BYTES];
    match input.read_exact(&mut block_header) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        result => result.map_err(BackupError::Io)?,
    }
    let [kind, a, b, c, d, stored_crc @ ..] = block_header;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length > MAX_BLOCK_BYTES {
        return Err(BackupError::damaged(*offset, "the length of a block is impossible"));
    }
    let mut content = Vec::new();
    // Do not allocate `length` bytes in advance. The length may be wrong, because the checksum is
    // not verified yet.
    let bytes_read =
        input.take(length as u64).read_to_end(&mut content).map_err(BackupError::Io)?;
    if bytes_read < length {
        return Ok(None);
    }
    if block_checksum(kind, [a, b, c, d], *offset, &content) != u32::from_le_bytes(stored_crc) {
        return Err(BackupError::damaged(*offset, "a checksum is wrong"));
    }
    *offset += (BLOCK_HEADER_BYTES + length) as u64;
    Ok(Some((kind, content)))
}

/// Takes a key and its value from `content`. Takes nothing if they are incomplete.
fn next_element<'a>(content: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let split_field = |bytes: &'a [u8]| {
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    };
    let (key, rest) = split_field(content)?;
    let (value, rest) = split_field(rest)?;
    *content = rest;
    Some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::BackupWriter;
    use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};

    fn item(key: usize) -> SnapshotItem {
        SnapshotItem { key: key.to_string().into_bytes().into(), value: vec![7; key % 50].into() }
    }

    fn sample_backup() -> Vec<u8> {
        let header = BackupHeader {
            revision: 9,
            last: (2, 3),
            time_ms: 1,
            digest: u64::MAX,
            feature_level: 3,
            cluster: None,
            node: "n1".to_owned(),
            members: Default::default(),
        };
        let mut writer = BackupWriter::default();
        let mut file = writer.encode_header(&header);
        for part in 0..5 {
            let items: Vec<SnapshotItem> = (part * 20..part * 20 + 20).map(item).collect();
            file.extend(writer.encode_elements(&items));
        }
        file.extend(writer.encode_trailer());
        file
    }

    fn read_all(file: &[u8]) -> Result<Vec<SnapshotItem>, BackupError> {
        let mut reader = BackupReader::new(file)?;
        let mut all_items = Vec::new();
        while let Some(items) = reader.next_part()? {
            all_items.extend(items);
        }
        Ok(all_items)
    }

    #[test]
    fn backup_roundtrips() {
        assert_eq!(read_all(&sample_backup()).unwrap(), (0..100).map(item).collect::<Vec<_>>());
        // Never change the expected checksum: later releases must be able to read existing files.
        // If the format changes, the first line of the file must change, too.
        assert_eq!(crc32c::crc32c(&sample_backup()), 19_122_169);
    }

    #[test]
    fn a_block_of_many_elements_is_decoded_in_parts() {
        let items: Vec<SnapshotItem> = (0..=MAX_PART_ELEMENTS).map(item).collect();
        let header = BackupReader::new(&sample_backup()[..]).unwrap().header;
        let mut writer = BackupWriter::default();
        let file = [
            writer.encode_header(&header),
            writer.encode_elements(&items),
            writer.encode_trailer(),
        ]
        .concat();
        let first = BackupReader::new(&file[..]).unwrap().next_part().unwrap().unwrap();
        assert_eq!(first.len(), MAX_PART_ELEMENTS);
        assert_eq!(read_all(&file).unwrap(), items);
    }

    #[test]
    fn other_file_formats_give_specific_errors() {
        for (prefix, advice) in [
            (&b"zabkeeper backup 2\n"[..], "a newer release wrote it"),
            (b"zabkeeper backup 10\n", "a newer release wrote it"),
            (b"zabkeeper backup 1\r\n", "it is damaged"),
            (b"zabkeeper backup 1?", "it is damaged"),
            (b"{\"key\":", "it is JSON"),
            (b"\x1f\x8b", "it is compressed: decompress it with `gunzip` first"),
            (b"\x28\xb5\x2f\xfd", "it is compressed: decompress it with `unzstd` first"),
        ] {
            let error = read_all(&[prefix, &[0; 30]].concat()).unwrap_err().to_string();
            assert!(error.starts_with(advice), "{error}");
        }
    }

    #[test]
    fn truncation_bit_flip_and_repeated_part_are_detected() {
        let intact = sample_backup();
        for length in 0..intact.len() {
            assert!(read_all(&intact[..length]).is_err(), "cut to {length} bytes");
        }
        assert!(read_all(&[&intact[..], &[0]].concat()).is_err());
        let mut rng = SmallRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut damaged = intact.clone();
            let byte_index = rng.random_range(0..intact.len());
            damaged[byte_index] ^= 1 << (rng.next_u32() % 8);
            let Err(error) = read_all(&damaged) else {
                panic!("a flipped bit at {byte_index} is not noticed")
            };
            let BackupError::Damaged { offset, .. } = error else { continue };
            assert!(offset <= byte_index as u64, "{error}");
        }
    }
}
