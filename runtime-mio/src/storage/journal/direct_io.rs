//! Aligned writes of whole blocks, as `O_DIRECT` requires them.
//!
//! The journal appends records of any length. The block that contains the end of the last write
//! stays in memory. The next write repeats that block together with the new bytes.
//!
//! A torn write cannot damage old records, because the repeated block contains them unchanged.

use std::io;

/// Block size in bytes. If a disk or file system requires larger blocks, files are written through
/// the page cache.
pub(crate) const BLOCK_BYTES: usize = 4 << 10;

/// Maximum bytes in one write. Each write waits for the device, so a large value should need one.
pub(super) const MAX_WRITE_BYTES: usize = 2 << 20;

/// A small write shrinks a buffer that has grown beyond this size. Large writes keep it, because new
/// memory costs more than the copy into it.
pub(super) const RETAINED_BUFFER_BYTES: usize = 256 << 10;

/// A file that is read and written in whole blocks, using buffers that are aligned to
/// [`BLOCK_BYTES`].
pub(crate) trait BlockFile {
    /// Reads one block.
    fn read(&mut self, block: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes one or more blocks.
    fn write(&mut self, blocks: &[u8], offset: u64) -> io::Result<()>;
}

/// Turns writes of any length into writes of whole blocks.
#[derive(Debug, Default)]
pub(crate) struct AlignedWriter {
    /// Offset of the last block written. The buffer `buffer` begins with a copy of this block.
    last_block_offset: Option<u64>,
    buffer: AlignedBuffer,
}

impl AlignedWriter {
    /// Writes all of `bytes` at `offset`, and fills the rest of the last block with zeros. After an
    /// error, any part of `bytes` may be in the file.
    pub(crate) fn write_at(
        &mut self,
        file: &mut impl BlockFile,
        mut bytes: &[u8],
        offset: u64,
    ) -> io::Result<()> {
        let mut offset_in_block = (offset % BLOCK_BYTES as u64) as usize;
        let mut block_offset = offset - offset_in_block as u64;
        // Forget the last block until the write succeeds. After an error, the copy in the buffer
        // may differ from the file.
        let last_block_offset = self.last_block_offset.take();
        if bytes.len() < BLOCK_BYTES {
            self.buffer.shrink();
        }
        while !bytes.is_empty() {
            let count = bytes.len().min(MAX_WRITE_BYTES - offset_in_block);
            let (part, rest) = bytes.split_at(count);
            let blocks = self.buffer.blocks_mut((offset_in_block + count).div_ceil(BLOCK_BYTES));
            if offset_in_block > 0 && last_block_offset != Some(block_offset) {
                file.read(&mut blocks[..BLOCK_BYTES], block_offset)?;
            }
            blocks[offset_in_block..offset_in_block + count].copy_from_slice(part);
            blocks[offset_in_block + count..].fill(0);
            file.write(blocks, block_offset)?;
            let last_block_start = blocks.len() - BLOCK_BYTES;
            if rest.is_empty() {
                blocks.copy_within(last_block_start.., 0);
                self.last_block_offset = Some(block_offset + last_block_start as u64);
            }
            block_offset += blocks.len() as u64;
            offset_in_block = 0;
            bytes = rest;
        }
        Ok(())
    }
}

/// A buffer whose used part is aligned to [`BLOCK_BYTES`].
#[derive(Debug, Default)]
struct AlignedBuffer(Vec<u8>);

impl AlignedBuffer {
    /// Returns a buffer of `count` blocks. The first block keeps its content, and the other blocks
    /// contain arbitrary bytes.
    fn blocks_mut(&mut self, count: usize) -> &mut [u8] {
        let size = count * BLOCK_BYTES;
        if self.0.len() < size + BLOCK_BYTES {
            self.reallocate(size.next_power_of_two());
        }
        let start = self.0.as_ptr().align_offset(BLOCK_BYTES);
        &mut self.0[start..start + size]
    }

    fn shrink(&mut self) {
        if self.0.len() > RETAINED_BUFFER_BYTES + BLOCK_BYTES {
            self.reallocate(BLOCK_BYTES);
        }
    }

    /// Keeps the first block.
    fn reallocate(&mut self, size: usize) {
        let mut buffer = Self(vec![0; size + BLOCK_BYTES]);
        if !self.0.is_empty() {
            buffer.blocks_mut(1).copy_from_slice(self.blocks_mut(1));
        }
        *self = buffer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A file in memory that counts its reads.
    struct MemoryFile {
        bytes: Vec<u8>,
        read_count: usize,
    }

    impl BlockFile for MemoryFile {
        fn read(&mut self, block: &mut [u8], offset: u64) -> io::Result<()> {
            self.read_count += 1;
            let start = usize::try_from(offset).unwrap();
            block.copy_from_slice(&self.bytes[start..start + BLOCK_BYTES]);
            Ok(())
        }

        fn write(&mut self, blocks: &[u8], offset: u64) -> io::Result<()> {
            let is_aligned = |number: usize| number.is_multiple_of(BLOCK_BYTES);
            let start = usize::try_from(offset).unwrap();
            assert!(
                is_aligned(start)
                    && is_aligned(blocks.len())
                    && is_aligned(blocks.as_ptr() as usize)
            );
            self.bytes[start..start + blocks.len()].copy_from_slice(blocks);
            Ok(())
        }
    }

    fn memory_file() -> MemoryFile {
        MemoryFile { bytes: vec![0xa5; 3 * MAX_WRITE_BYTES], read_count: 0 }
    }

    #[test]
    fn appends_read_only_the_first_block() {
        let mut file = memory_file();
        let mut writer = AlignedWriter::default();
        let mut offset = 100;
        for size in [1, 300, 3 * BLOCK_BYTES, 70, 4096, MAX_WRITE_BYTES + 5, 1] {
            writer.write_at(&mut file, &vec![7; size], offset).unwrap();
            offset += size as u64;
        }
        assert_eq!(file.read_count, 1);
        assert!(writer.buffer.0.len() < RETAINED_BUFFER_BYTES);
        let end = usize::try_from(offset).unwrap();
        assert!(file.bytes[..100].iter().all(|byte| *byte == 0xa5));
        assert!(file.bytes[100..end].iter().all(|byte| *byte == 7));
        let padded = end.next_multiple_of(BLOCK_BYTES);
        assert!(file.bytes[end..padded].iter().all(|byte| *byte == 0));
        assert!(file.bytes[padded..].iter().all(|byte| *byte == 0xa5));
    }

    proptest! {
        #[test]
        fn a_write_changes_only_its_own_range(
            writes in prop::collection::vec(
                (prop_oneof![0..20_000usize, Just(BLOCK_BYTES), Just(2 * BLOCK_BYTES - 1)], 1..10_000usize),
                1..12,
            ),
        ) {
            let mut file = MemoryFile { bytes: vec![0xa5; 32 << 10], read_count: 0 };
            let mut model = file.bytes.clone();
            let mut writer = AlignedWriter::default();
            for (number, (offset, size)) in writes.into_iter().enumerate() {
                let piece = vec![number as u8 + 1; size];
                writer.write_at(&mut file, &piece, offset as u64).unwrap();
                let end = offset + size;
                model[offset..end].copy_from_slice(&piece);
                model[end..end.next_multiple_of(BLOCK_BYTES)].fill(0);
                prop_assert!(file.bytes == model);
            }
        }
    }
}
