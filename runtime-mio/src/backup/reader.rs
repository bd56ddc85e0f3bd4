//! Reads and checks backups.

use super::writer::checksum;
use super::{BLOCK, BackupError, End, Head, MAGIC};
use std::io::{ErrorKind, Read};
use zabkeeper_core::words::Payload;
use zabkeeper_core::zab::Item;

/// The magic numbers of compressed files, and the programs that decompress them.
const COMPRESSIONS: [(&[u8], &str); 4] = [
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
pub struct Reader<R> {
    input: R,
    offset: u64,
    head: Head,
    elements: u64,
    ended: bool,
    /// The content of the current block of elements.
    block: Vec<u8>,
    /// The number of bytes of `block` that are decoded.
    decoded: usize,
    fingerprint: u32,
}

impl<R: Read> Reader<R> {
    /// Reads the beginning of a backup.
    pub fn new(mut input: R) -> Result<Self, BackupError> {
        let mut magic = [0; MAGIC.len()];
        fill(&mut input, &mut magic, 0)?;
        if magic != *MAGIC {
            return Err(unknown_format(&magic));
        }
        let mut offset = MAGIC.len() as u64;
        let (kind, content) = block(&mut input, &mut offset)?;
        let head = serde_json::from_slice(&content).ok().filter(|_| kind == 1);
        let head =
            head.ok_or_else(|| BackupError::damaged(MAGIC.len() as u64, "there is no head"))?;
        Ok(Self {
            input,
            offset,
            head,
            elements: 0,
            ended: false,
            block: Vec::new(),
            decoded: 0,
            fingerprint: 0,
        })
    }

    /// The first block, which describes the saved state.
    pub const fn head(&self) -> &Head {
        &self.head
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
    pub fn next_part(&mut self) -> Result<Option<Vec<Item>>, BackupError> {
        if self.ended {
            return Ok(None);
        }
        if self.decoded < self.block.len() {
            return Ok(Some(self.decode_part()));
        }
        let start = self.offset;
        let (kind, content) = block(&mut self.input, &mut self.offset)?;
        match kind {
            2 => {
                let mut rest = content.as_slice();
                while next_element(&mut rest).is_some() {
                    self.elements += 1;
                }
                if !rest.is_empty() {
                    return Err(BackupError::damaged(start, "an element is cut off"));
                }
                self.fingerprint = crc32c::crc32c_append(self.fingerprint, &content);
                self.block = content;
                self.decoded = 0;
                Ok(Some(self.decode_part()))
            }
            3 => {
                let end: Option<End> = serde_json::from_slice(&content).ok();
                if end.map(|end| end.elements) != Some(self.elements) {
                    return Err(BackupError::damaged(start, "elements are missing"));
                }
                if self.input.read(&mut [0]).map_err(BackupError::Io)? != 0 {
                    return Err(BackupError::damaged(self.offset, "something follows the end"));
                }
                self.ended = true;
                Ok(None)
            }
            _ => Err(BackupError::Newer(format!("it has a block of kind {kind}"))),
        }
    }

    fn decode_part(&mut self) -> Vec<Item> {
        let mut rest = &self.block[self.decoded..];
        let mut items = Vec::new();
        while items.len() < MAX_PART_ELEMENTS
            && let Some((key, value)) = next_element(&mut rest)
        {
            items.push(Item { key: Payload::from(key), value: Payload::from(value) });
        }
        self.decoded = self.block.len() - rest.len();
        items
    }
}

/// The error for a file that begins with `start` instead of [`MAGIC`].
fn unknown_format(start: &[u8]) -> BackupError {
    if let Some((_, program)) = COMPRESSIONS.iter().find(|(magic, _)| start.starts_with(magic)) {
        return BackupError::Compressed(program);
    }
    match start.strip_prefix(b"zabkeeper backup ") {
        Some([b'1'..=b'9', b'0'..=b'9' | b'\n']) => {
            BackupError::Newer("its format is unknown here".to_owned())
        }
        Some([_, b'\r']) => {
            BackupError::damaged(0, "a terminal or a transfer as text has changed its line ends")
        }
        _ if start.starts_with(b"{") => BackupError::Json,
        _ => BackupError::damaged(0, "this is not a backup of Zabkeeper"),
    }
}

fn fill(input: &mut impl Read, bytes: &mut [u8], offset: u64) -> Result<(), BackupError> {
    input.read_exact(bytes).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => BackupError::damaged(offset, "the end is missing"),
        _ => BackupError::Io(error),
    })
}

/// Reads and checks a block. Returns its kind and content.
fn block(input: &mut impl Read, offset: &mut u64) -> Result<(u8, Vec<u8>), BackupError> {
    let mut head = [0; 9];
    fill(input, &mut head, *offset)?;
    let [kind, a, b, c, d, sum @ ..] = head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length > BLOCK {
        return Err(BackupError::damaged(*offset, "the length of a block is impossible"));
    }
    let mut content = Vec::new();
    // Do not allocate `length` bytes in advance. The length may be wrong, because the checksum is
    // not verified yet.
    let read = input.take(length as u64).read_to_end(&mut content).map_err(BackupError::Io)?;
    if read < length {
        return Err(BackupError::damaged(*offset, "the end is missing"));
    }
    if checksum(kind, [a, b, c, d], *offset, &content) != u32::from_le_bytes(sum) {
        return Err(BackupError::damaged(*offset, "a checksum is wrong"));
    }
    *offset += 9 + length as u64;
    Ok((kind, content))
}

/// Takes a key and its value from `content`. Takes nothing if they are incomplete.
fn next_element<'a>(content: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let field = |bytes: &'a [u8]| {
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    };
    let (key, rest) = field(content)?;
    let (value, rest) = field(rest)?;
    *content = rest;
    Some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::Writer;
    use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};

    fn item(key: usize) -> Item {
        Item { key: key.to_string().into_bytes().into(), value: vec![7; key % 50].into() }
    }

    fn file() -> Vec<u8> {
        let head = Head {
            revision: 9,
            last: (2, 3),
            time_ms: 1,
            digest: u64::MAX,
            feature_level: 3,
            cluster: None,
            node: "n1".to_owned(),
            members: Default::default(),
        };
        let mut writer = Writer::default();
        let mut file = writer.head(&head);
        for part in 0..5 {
            let items: Vec<Item> = (part * 20..part * 20 + 20).map(item).collect();
            file.extend(writer.elements(&items));
        }
        file.extend(writer.end());
        file
    }

    fn read(file: &[u8]) -> Result<Vec<Item>, BackupError> {
        let mut reader = Reader::new(file)?;
        let mut all = Vec::new();
        while let Some(items) = reader.next_part()? {
            all.extend(items);
        }
        Ok(all)
    }

    #[test]
    fn a_backup_is_read_as_it_was_written() {
        assert_eq!(read(&file()).unwrap(), (0..100).map(item).collect::<Vec<_>>());
        // Never change the expected checksum: later releases must be able to read existing files.
        // If the format changes, the first line of the file must change, too.
        assert_eq!(crc32c::crc32c(&file()), 19_122_169);
    }

    #[test]
    fn a_block_of_many_elements_is_decoded_in_parts() {
        let items: Vec<Item> = (0..=MAX_PART_ELEMENTS).map(item).collect();
        let (head, mut writer) = (Reader::new(&file()[..]).unwrap().head, Writer::default());
        let file = [writer.head(&head), writer.elements(&items), writer.end()].concat();
        let first = Reader::new(&file[..]).unwrap().next_part().unwrap().unwrap();
        assert_eq!(first.len(), MAX_PART_ELEMENTS);
        assert_eq!(read(&file).unwrap(), items);
    }

    #[test]
    fn a_file_in_another_format_gets_the_right_advice() {
        for (start, advice) in [
            (&b"zabkeeper backup 2\n"[..], "a newer release wrote it"),
            (b"zabkeeper backup 10\n", "a newer release wrote it"),
            (b"zabkeeper backup 1\r\n", "it is damaged"),
            (b"zabkeeper backup 1?", "it is damaged"),
            (b"{\"key\":", "it is JSON"),
            (b"\x1f\x8b", "it is compressed: decompress it with `gunzip` first"),
            (b"\x28\xb5\x2f\xfd", "it is compressed: decompress it with `unzstd` first"),
        ] {
            let error = read(&[start, &[0; 30]].concat()).unwrap_err().to_string();
            assert!(error.starts_with(advice), "{error}");
        }
    }

    #[test]
    fn every_truncation_flipped_bit_or_repeated_part_is_noticed() {
        let whole = file();
        for length in 0..whole.len() {
            assert!(read(&whole[..length]).is_err(), "cut to {length} bytes");
        }
        assert!(read(&[&whole[..], &[0]].concat()).is_err());
        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut damaged = whole.clone();
            let at = random.random_range(0..whole.len());
            damaged[at] ^= 1 << (random.next_u32() % 8);
            let Err(error) = read(&damaged) else { panic!("a flipped bit at {at} is not noticed") };
            let BackupError::Damaged { offset, .. } = error else { continue };
            assert!(offset <= at as u64, "{error}");
        }
    }
}
