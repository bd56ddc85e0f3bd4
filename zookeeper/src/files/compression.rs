//! Decompression of snapshots, within bounds.

use super::error::Problem;
use super::names::Compression;
use flate2::read::GzDecoder;
use std::io::{self, BufReader, Cursor, ErrorKind, Read};

/// A gzip stream may expand by this factor, plus [`FREE_EXPANSION_BYTES`]. Snapshots usually expand
/// less than 20 times, and the format allows 1,032. Snappy cannot reach the limit.
const MAX_EXPANSION_FACTOR: u64 = 200;
const FREE_EXPANSION_BYTES: u64 = 32 << 20;

/// The start of snappy-java's stream format. Two version numbers follow.
pub(super) const SNAPPY_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;

/// Maximum size of a block before and after decompression. ZooKeeper writes blocks of 32 KiB.
const MAX_SNAPPY_BLOCK_BYTES: usize = 4 << 20;

/// Returns a reader of the content of `file`. Pass its errors to [`classify`].
pub(super) fn decompress<'a>(
    file: Box<dyn Read + 'a>,
    compression: Compression,
) -> Box<dyn Read + 'a> {
    let file = SourceReader { file, read_bytes: 0 };
    match compression {
        Compression::None => Box::new(file),
        Compression::Gzip => Box::new(GzipReader { decoder: GzDecoder::new(file), read_bytes: 0 }),
        Compression::Snappy => Box::new(SnappyReader {
            file: BufReader::new(file),
            has_read_header: false,
            block: Cursor::default(),
        }),
    }
}

/// Tells a file that cannot be read from one that is damaged.
pub(super) fn classify(error: io::Error) -> Problem {
    match error.downcast::<WrappedProblem>() {
        Ok(wrapped) => wrapped.0,
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Problem::Truncated,
        Err(error) => Problem::DamagedCompression(error),
    }
}

/// Carries a problem through a decoder.
#[derive(Debug)]
struct WrappedProblem(Problem);

impl std::fmt::Display for WrappedProblem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for WrappedProblem {}

fn wrap(problem: Problem) -> io::Error {
    io::Error::other(WrappedProblem(problem))
}

struct SourceReader<'a> {
    file: Box<dyn Read + 'a>,
    read_bytes: u64,
}

impl Read for SourceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.file.read(buffer) {
                Ok(length) => {
                    self.read_bytes += length as u64;
                    return Ok(length);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(wrap(Problem::Io(error))),
            }
        }
    }
}

struct GzipReader<'a> {
    decoder: GzDecoder<SourceReader<'a>>,
    read_bytes: u64,
}

impl Read for GzipReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.decoder.read(buffer)?;
        self.read_bytes += length as u64;
        let compressed_bytes = self.decoder.get_ref().read_bytes;
        if self.read_bytes > FREE_EXPANSION_BYTES + MAX_EXPANSION_FACTOR * compressed_bytes {
            return Err(wrap(Problem::ExcessiveCompression));
        }
        Ok(length)
    }
}

/// Reads a header, and then blocks that are each preceded by their length.
struct SnappyReader<'a> {
    file: BufReader<SourceReader<'a>>,
    has_read_header: bool,
    block: Cursor<Vec<u8>>,
}

impl SnappyReader<'_> {
    fn read_header(&mut self) -> io::Result<()> {
        let mut header = [0; SNAPPY_HEADER_BYTES];
        self.file.read_exact(&mut header)?;
        if !header.starts_with(&SNAPPY_MAGIC) {
            return Err(wrap(Problem::WrongMagic));
        }
        self.has_read_header = true;
        Ok(())
    }

    fn read_block(&mut self) -> io::Result<()> {
        let mut length = [0; 4];
        self.file.read_exact(&mut length)?;
        let mut compressed = vec![0; check_block_size(u32::from_be_bytes(length) as usize)?];
        self.file.read_exact(&mut compressed)?;
        check_block_size(snap::raw::decompress_len(&compressed)?)?;
        self.block = Cursor::new(snap::raw::Decoder::new().decompress_vec(&compressed)?);
        Ok(())
    }
}

fn check_block_size(bytes: usize) -> io::Result<usize> {
    if bytes > MAX_SNAPPY_BLOCK_BYTES {
        return Err(io::Error::other(format!("a block claims to have {bytes} bytes")));
    }
    Ok(bytes)
}

impl Read for SnappyReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_read_header {
            self.read_header()?;
        }
        while self.block.position() == self.block.get_ref().len() as u64 {
            if io::BufRead::fill_buf(&mut self.file)?.is_empty() {
                return Ok(0);
            }
            self.read_block()?;
        }
        self.block.read(buffer)
    }
}
