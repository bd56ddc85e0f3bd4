//! The interface between the journal and the file system. Tests replace the file system with a
//! directory in memory that simulates power cuts.

use super::blocks::{BLOCK, Blocks, WholeBlocks};
use super::patience::{insist, patiently};
use super::place::{about, private};
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A directory of journal files. Creating, renaming or removing a file becomes durable only with
/// [`Fs::sync_names`]. Clones refer to the same directory.
pub trait Fs: Clone + Send + 'static {
    /// An open file.
    type File: JournalFile;

    /// The names of all files.
    fn names(&self) -> io::Result<Vec<String>>;

    /// The whole content of a file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// The first `most` bytes of a file, or the whole file if it is shorter.
    fn read_first(&self, name: &str, most: usize) -> io::Result<Vec<u8>>;

    /// At most `most` bytes of a file, beginning at `offset`.
    fn read_part(&self, name: &str, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
        Ok(self.read(name)?.into_iter().skip(skipped).take(most).collect())
    }

    /// Creates a file that contains `size` zero bytes and whose blocks are allocated. Replaces a
    /// file of the same name.
    fn create(&self, name: &str, size: u64) -> io::Result<Self::File>;

    /// Opens a file for writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and removals of files durable.
    fn sync_names(&self) -> io::Result<()>;
}

/// A file of the journal.
pub trait JournalFile: Send + 'static {
    /// Writes all of `bytes` at `offset`, within the current size of the file. May also overwrite
    /// the following bytes with zeros, up to the next multiple of 4 KiB.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes all earlier writes to this file durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// A directory on disk.
#[derive(Clone, Debug)]
pub struct DirFs {
    dir: PathBuf,
}

impl DirFs {
    /// Uses the existing directory `dir`.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf() }
    }
}

impl Fs for DirFs {
    type File = DirFile;

    fn names(&self) -> io::Result<Vec<String>> {
        let names = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in patiently(|| std::fs::read_dir(&self.dir))? {
                // All journal files have UTF-8 names, so skip files with other names.
                if let Ok(name) = entry?.file_name().into_string() {
                    names.push(name);
                }
            }
            names.sort_unstable();
            Ok(names)
        };
        names().map_err(about(&self.dir))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.dir.join(name);
        patiently(|| std::fs::read(&path)).map_err(about(path))
    }

    fn read_first(&self, name: &str, most: usize) -> io::Result<Vec<u8>> {
        self.read_part(name, 0, most)
    }

    fn read_part(&self, name: &str, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let path = self.dir.join(name);
        let read = || -> io::Result<Vec<u8>> {
            let mut bytes = Vec::new();
            let mut file = patiently(|| File::open(&path))?;
            file.seek(SeekFrom::Start(offset))?;
            file.take(most as u64).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        read().map_err(about(&path))
    }

    fn create(&self, name: &str, size: u64) -> io::Result<DirFile> {
        const CHUNK: usize = 64 << 10;
        let path = self.dir.join(name);
        let make = || -> io::Result<File> {
            let mut options = private();
            options.read(true).write(true).create(true).truncate(true);
            let file = patiently(|| options.open(&path))?;
            // Write real zeros instead of leaving a hole or reserving space. Later flushes then
            // have no metadata to write.
            let zeros = vec![0; CHUNK.min(usize::try_from(size).unwrap_or(CHUNK))];
            let mut at = 0;
            while at < size {
                let room = usize::try_from(size - at).unwrap_or(usize::MAX);
                let part = zeros.get(..room).unwrap_or(&zeros);
                file.write_all_at(part, at)?;
                at += part.len() as u64;
            }
            Ok(file)
        };
        let file = make().map_err(about(&path))?;
        DirFile::new(file, path)
    }

    fn open(&self, name: &str) -> io::Result<DirFile> {
        let path = self.dir.join(name);
        let opened = patiently(|| private().read(true).write(true).open(&path));
        DirFile::new(opened.map_err(about(&path))?, path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.dir.join(to);
        insist(|| std::fs::rename(self.dir.join(from), &to)).map_err(about(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.dir.join(name);
        std::fs::remove_file(&path).map_err(about(path))
    }

    fn sync_names(&self) -> io::Result<()> {
        sync_dir(&self.dir)
    }
}

/// A file on disk. Where possible, writes bypass the page cache, which makes flushes faster.
#[derive(Debug)]
pub struct DirFile {
    file: File,
    /// The path under which the file was opened. The file may have been renamed since then.
    path: PathBuf,
    /// The buffer for writes that bypass the page cache. `None` if writes go through the cache.
    blocks: Option<Blocks>,
}

impl DirFile {
    /// Wraps an open file. Writes bypass the page cache if the file system supports that and the
    /// file's size is a multiple of [`BLOCK`].
    fn new(file: File, path: PathBuf) -> io::Result<Self> {
        let whole = file.metadata()?.len().is_multiple_of(BLOCK as u64);
        let mut opened = Self { file, path, blocks: None };
        if whole {
            match past_cache(&opened.file, true) {
                Err(error) if is_unable(&error) => {}
                set => {
                    set?;
                    opened.blocks = Some(Blocks::default());
                }
            }
        }
        Ok(opened)
    }
}

/// True if an error means that the file system does not support the operation, such as an
/// `O_DIRECT` write of blocks that are too small.
fn is_unable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// Sets `O_DIRECT` if `past` is true, so that writes bypass the page cache. Otherwise, clears
/// `O_DIRECT`.
fn past_cache(file: &File, past: bool) -> io::Result<()> {
    let before = fcntl_getfl(file)?;
    let mut flags = before;
    flags.set(OFlags::DIRECT, past);
    if flags != before {
        fcntl_setfl(file, flags)?;
    }
    Ok(())
}

/// Writes `bytes` with `O_DIRECT`. Returns false if the file system does not support such writes. A
/// part of `bytes` may have been written nevertheless.
fn write_past(
    blocks: &mut Blocks,
    file: &mut impl WholeBlocks,
    bytes: &[u8],
    offset: u64,
) -> io::Result<bool> {
    match blocks.write_at(file, bytes, offset) {
        Err(error) if is_unable(&error) => Ok(false),
        written => written.map(|()| true),
    }
}

impl DirFile {
    /// The file's current path, for messages.
    fn place(&self) -> PathBuf {
        let link = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        std::fs::read_link(link).unwrap_or_else(|_| self.path.clone())
    }

    fn write_either_way(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(blocks) = &mut self.blocks {
            if write_past(blocks, &mut self.file, bytes, offset)? {
                return Ok(());
            }
            past_cache(&self.file, false)?;
            self.blocks = None;
            log::debug!("journal files are written through the page cache here");
        }
        self.file.write_all_at(bytes, offset)
    }
}

impl JournalFile for DirFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_either_way(bytes, offset).map_err(|error| about(self.place())(error))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data().map_err(|error| about(self.place())(error))
    }
}

impl WholeBlocks for File {
    fn read(&mut self, block: &mut [u8], offset: u64) -> io::Result<()> {
        // Read without `O_DIRECT`. If another thread forks during a direct read, the data may not
        // arrive in `block`; see `open(2)`.
        past_cache(self, false)?;
        let read = self.read_exact_at(block, offset);
        past_cache(self, true)?;
        read
    }

    fn write(&mut self, blocks: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(blocks, offset)
    }
}

/// Drops the cached pages of all files in `dir`, so that later reads come from the disk.
///
/// If a write of an earlier process failed, the page cache may contain data that never reached the
/// disk. Linux marks such pages as clean, so a later flush ignores them and succeeds.
///
/// Skips files in `dir` whose names do not satisfy `is_own`, because this process may lack the
/// permission to read them. In subdirectories, includes all files.
pub(crate) fn forget_pages(dir: &Path, is_own: fn(&str) -> bool) -> io::Result<()> {
    for entry in patiently(|| std::fs::read_dir(dir))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if !entry.file_name().to_str().is_some_and(is_own) {
            continue;
        }
        if kind.is_dir() {
            forget_pages(&entry.path(), |_| true)?;
        } else if kind.is_file() {
            let file = patiently(|| File::open(entry.path()))?;
            // Dirty pages cannot be dropped, so write them to the disk first.
            file.sync_data()?;
            fadvise(file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Makes all earlier creations, renames and removals of files in a directory durable. If the file
/// system cannot do that, only logs a warning. This concerns some network and FUSE file systems,
/// which docs/operations.md lists as not supported.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    let sync = || match patiently(|| File::open(dir))?.sync_all() {
        Err(error) if is_unable(&error) => {
            static TOLD: std::sync::Once = std::sync::Once::new();
            TOLD.call_once(|| {
                log::warn!(
                    "{}: this file system cannot flush directories, so that a power cut may lose \
                     whole files. Put the data on a local disk with ext4 or xfs",
                    dir.display()
                );
            });
            Ok(())
        }
        done => done,
    };
    sync().map_err(about(dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::OpenOptions;
    use std::os::unix::fs::OpenOptionsExt;

    /// Writes pieces of many sizes, reopens the file in between, and checks its content.
    fn written(dir: &Path, size: u64) -> DirFile {
        let fs = DirFs::new(dir);
        let mut file = fs.create("a", size).unwrap();
        let mut expected = Vec::new();
        for (number, length) in [64, 300, 4096, 1, 5000, 12_288, 30, 4062].into_iter().enumerate() {
            if number == 4 {
                file = fs.open("a").unwrap();
            }
            let piece = vec![number as u8 + 1; length];
            file.write_at(&piece, expected.len() as u64).unwrap();
            file.sync().unwrap();
            expected.extend(piece);
        }
        expected.resize(usize::try_from(size).unwrap(), 0);
        assert!(fs.read("a").unwrap() == expected, "of {size} bytes");
        file
    }

    #[test]
    fn direct_and_cached_writes_give_the_same_file() {
        let dir = tempfile::tempdir().unwrap();
        written(dir.path(), 64 << 10);
        let odd = written(dir.path(), (64 << 10) + 512);
        assert!(odd.blocks.is_none(), "a part of a block cannot be written past the cache");
    }

    /// A file whose writes always fail with the given error.
    struct Refusing(rustix::io::Errno);

    impl WholeBlocks for Refusing {
        fn read(&mut self, _: &mut [u8], _: u64) -> io::Result<()> {
            Ok(())
        }

        fn write(&mut self, _: &[u8], _: u64) -> io::Result<()> {
            Err(self.0.into())
        }
    }

    #[test]
    fn direct_writes_depend_on_the_block_size() {
        use rustix::io::Errno;
        let write = |error| write_past(&mut Blocks::default(), &mut Refusing(error), b"x", 9);
        assert!(!write(Errno::INVAL).unwrap() && !write(Errno::OPNOTSUPP).unwrap());
        assert!(write(Errno::IO).is_err() && write(Errno::NOSPC).is_err());
    }

    /// Number of bytes that this thread has read from disks, if the kernel counts them.
    fn bytes_from_disk() -> Option<u64> {
        let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
    }

    /// True if the first page of a file is in memory.
    fn is_in_memory(path: &Path) -> bool {
        use rustix::io::{ReadWriteFlags, preadv2};
        let mut byte = [0];
        let mut parts = [io::IoSliceMut::new(&mut byte)];
        let file = File::open(path).unwrap();
        // The call makes the kernel read a missing page, and succeeds if the disk answers at once.
        let before = bytes_from_disk();
        preadv2(&file, &mut parts, 0, ReadWriteFlags::NOWAIT).is_ok() && bytes_from_disk() == before
    }

    #[test]
    fn unflushed_data_of_a_failed_process_does_not_count_as_durable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sub").join("table");
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(&path, vec![7; 64 << 10]).unwrap();
        // After a failed write to the disk, Linux marks the cached pages as clean. Simulate this
        // with a successful flush, which also marks the pages as clean.
        File::open(&path).unwrap().sync_all().unwrap();
        // The first calls may load the code of the test from the disk.
        assert!((0..100).any(|_| is_in_memory(&path)));
        // If the kernel does not count reads, a fast disk can hide that the page was missing.
        let is_forgotten = (0..100).any(|_| {
            forget_pages(dir.path(), |_| true).unwrap();
            !is_in_memory(&path)
        });
        let of_memory = rustix::fs::statfs(dir.path()).unwrap().f_type == 0x0102_1994;
        assert!(of_memory || is_forgotten, "the next reader must ask the disk");
        assert_eq!(std::fs::read(&path).unwrap(), vec![7; 64 << 10]);
    }

    #[test]
    fn files_are_written_directly_where_that_is_possible() {
        let dir = tempfile::tempdir().unwrap();
        let file = written(dir.path(), 64 << 10);
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(OFlags::DIRECT.bits().try_into().unwrap());
        assert_eq!(file.blocks.is_some(), options.open(dir.path().join("a")).is_ok());
        let flags = fcntl_getfl(&file.file).unwrap();
        assert_eq!(file.blocks.is_some(), flags.contains(OFlags::DIRECT));
    }
}
