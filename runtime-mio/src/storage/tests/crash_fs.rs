//! A directory in memory that simulates power cuts. After a power cut, an unflushed sector contains
//! its last flushed version or any later one. Of the unflushed changes to file names, any number of
//! the latest ones may be lost.

use crate::storage::journal::direct_io::{AlignedWriter, BLOCK_BYTES, BlockFile};
use crate::storage::journal::fs::{JournalFile, JournalFs};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use zabkeeper_core::types::Rng;

const SECTOR_BYTES: usize = 512;

/// The content of the disk at one moment, whether flushed or not.
#[derive(Clone, Default)]
pub(crate) struct DiskImage {
    files: Vec<FileContent>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    unflushed_dir_changes: Vec<DirChange>,
    /// Limit for the total size of all files in bytes.
    capacity_bytes: Option<usize>,
    /// A file that cannot be removed.
    unremovable_file: Option<String>,
    /// True if the next write to a file fails because the disk is full.
    fail_next_write: bool,
}

#[derive(Clone)]
struct FileContent {
    bytes: Vec<u8>,
    durable_bytes: Vec<u8>,
    /// For each sector, all versions that were written since the last flush.
    unflushed_sectors: BTreeMap<usize, Vec<Vec<u8>>>,
}

#[derive(Clone)]
enum DirChange {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

impl DirChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Create(name, file) => drop(names.insert(name.clone(), *file)),
            Self::Rename(from, to) => {
                let file = names.remove(from).expect("a file to rename");
                names.insert(to.clone(), file);
            }
            Self::Remove(name) => drop(names.remove(name)),
        }
    }
}

impl DiskImage {
    /// A random state in which a power cut could leave the disk.
    pub(crate) fn after_power_cut(&self, rng: &mut Rng) -> Self {
        let mut names = self.durable_names.clone();
        let surviving_changes = rng.below(self.unflushed_dir_changes.len() as u64 + 1) as usize;
        for change in &self.unflushed_dir_changes[..surviving_changes] {
            change.apply(&mut names);
        }
        // Vary the share of unflushed writes that survive, from nearly nothing to nearly
        // everything.
        let survival_tenths = 1 + rng.below(9);
        let files =
            self.files.iter().map(|file| file.after_power_cut(survival_tenths, rng)).collect();
        Self { files, durable_names: names.clone(), names, ..Self::default() }
    }

    /// Returns the bytes of a file, so that a test can damage them.
    pub(crate) fn file_bytes_mut(&mut self, name: &str) -> &mut Vec<u8> {
        &mut self.files[self.names[name]].bytes
    }

    pub(crate) fn put_file(&mut self, name: &str, bytes: Vec<u8>) {
        let durable_bytes = bytes.clone();
        self.files.push(FileContent { bytes, durable_bytes, unflushed_sectors: BTreeMap::new() });
        self.names.insert(name.to_owned(), self.files.len() - 1);
    }

    /// Removes a file, as if the disk had lost it.
    pub(crate) fn lose_file(&mut self, name: &str) {
        self.names.remove(name).expect("the file exists");
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    fn used_bytes(&self) -> usize {
        self.names.values().map(|file| self.files[*file].bytes.len()).sum()
    }

    fn apply_dir_change(&mut self, change: DirChange) {
        change.apply(&mut self.names);
        self.unflushed_dir_changes.push(change);
    }

    fn file_index(&self, name: &str) -> io::Result<usize> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl FileContent {
    fn after_power_cut(&self, survival_tenths: u64, rng: &mut Rng) -> Self {
        let mut bytes = self.durable_bytes.clone();
        for (sector, versions) in &self.unflushed_sectors {
            if rng.below(10) < survival_tenths {
                let version = &versions[rng.below(versions.len() as u64) as usize];
                let start = sector * SECTOR_BYTES;
                bytes[start..start + version.len()].copy_from_slice(version);
            }
        }
        Self { durable_bytes: bytes.clone(), bytes, unflushed_sectors: BTreeMap::new() }
    }
}

/// A handle to a simulated [`DiskImage`]. Records the disk's content before each operation.
#[derive(Clone, Default)]
pub(crate) struct CrashFs {
    disk: Arc<Mutex<DiskImage>>,
    history: Arc<Mutex<Vec<DiskImage>>>,
    /// The files that readers have announced, in that order.
    pub(crate) prefetched: Arc<Mutex<Vec<String>>>,
}

impl CrashFs {
    pub(crate) fn new(disk: DiskImage) -> Self {
        Self { disk: Arc::new(Mutex::new(disk)), ..Self::default() }
    }

    /// The current content of the disk.
    pub(crate) fn current_image(&self) -> DiskImage {
        self.disk.lock().unwrap().clone()
    }

    /// The content of the disk before each operation since the last call of this function.
    pub(crate) fn take_history(&self) -> Vec<DiskImage> {
        std::mem::take(&mut *self.history.lock().unwrap())
    }

    /// Makes the disk full: limits its size to the space that its files occupy now.
    pub(crate) fn make_full(&self) {
        let mut disk = self.disk.lock().unwrap();
        disk.capacity_bytes = Some(disk.used_bytes());
    }

    /// Makes the next write to an existing file fail, as on a full disk with copy-on-write.
    pub(crate) fn fail_next_write(&self) {
        self.disk.lock().unwrap().fail_next_write = true;
    }

    /// Prevents the removal of the file `name`. `None` allows the removal of all files again.
    pub(crate) fn set_unremovable(&self, name: Option<String>) {
        self.disk.lock().unwrap().unremovable_file = name;
    }

    fn save_image_and_run<T>(
        &self,
        run: impl FnOnce(&mut DiskImage) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut disk = self.disk.lock().unwrap();
        self.history.lock().unwrap().push(disk.clone());
        run(&mut disk)
    }
}

/// An open file on the simulated disk. Like a real journal file, it is written in whole blocks.
pub(crate) struct OpenFile {
    raw: RawFile,
    writer: AlignedWriter,
}

struct RawFile {
    fs: CrashFs,
    file_index: usize,
}

impl OpenFile {
    fn new(fs: CrashFs, file: usize) -> Self {
        Self { raw: RawFile { fs, file_index: file }, writer: AlignedWriter::default() }
    }
}

impl JournalFs for CrashFs {
    type File = OpenFile;

    fn prefetch(&self, name: &str, offsets: Range<u64>) {
        if !offsets.is_empty() && self.disk.lock().unwrap().names.contains_key(name) {
            self.prefetched.lock().unwrap().push(name.to_owned());
        }
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.current_image().names())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let disk = self.disk.lock().unwrap();
        Ok(disk.files[disk.file_index(name)?].bytes.clone())
    }

    fn read_first(&self, name: &str, most: usize) -> io::Result<Vec<u8>> {
        let mut bytes = JournalFs::read(self, name)?;
        bytes.truncate(most);
        Ok(bytes)
    }

    fn create(&self, name: &str, size: u64) -> io::Result<OpenFile> {
        let file = self.save_image_and_run(|disk| {
            if disk
                .capacity_bytes
                .is_some_and(|capacity| disk.used_bytes() + size as usize > capacity)
            {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let zeros = vec![0; size as usize];
            let sectors = zeros.chunks(SECTOR_BYTES).map(<[u8]>::to_vec).enumerate();
            // Until the first flush of a new file, a power cut may leave old data in its blocks.
            disk.files.push(FileContent {
                durable_bytes: vec![0xa5; zeros.len()],
                unflushed_sectors: sectors.map(|(sector, zeros)| (sector, vec![zeros])).collect(),
                bytes: zeros,
            });
            let file = disk.files.len() - 1;
            disk.apply_dir_change(DirChange::Create(name.to_owned(), file));
            Ok(file)
        })?;
        Ok(OpenFile::new(self.clone(), file))
    }

    fn open(&self, name: &str) -> io::Result<OpenFile> {
        let file = self.disk.lock().unwrap().file_index(name)?;
        Ok(OpenFile::new(self.clone(), file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.save_image_and_run(|disk| {
            disk.file_index(from)?;
            disk.apply_dir_change(DirChange::Rename(from.to_owned(), to.to_owned()));
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.save_image_and_run(|disk| {
            disk.file_index(name)?;
            if disk.unremovable_file.as_deref() == Some(name) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            disk.apply_dir_change(DirChange::Remove(name.to_owned()));
            Ok(())
        })
    }

    fn sync_names(&self) -> io::Result<()> {
        self.save_image_and_run(|disk| {
            disk.durable_names = disk.names.clone();
            disk.unflushed_dir_changes.clear();
            Ok(())
        })
    }
}

impl JournalFile for OpenFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.writer.write_at(&mut self.raw, bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        let file = self.raw.file_index;
        self.raw.fs.save_image_and_run(|disk| {
            let content = &mut disk.files[file];
            content.durable_bytes = content.bytes.clone();
            content.unflushed_sectors.clear();
            Ok(())
        })
    }
}

impl BlockFile for RawFile {
    fn read(&mut self, block: &mut [u8], offset: u64) -> io::Result<()> {
        let disk = self.fs.disk.lock().unwrap();
        let start = offset as usize;
        block.copy_from_slice(&disk.files[self.file_index].bytes[start..start + BLOCK_BYTES]);
        Ok(())
    }

    fn write(&mut self, blocks: &[u8], offset: u64) -> io::Result<()> {
        let file = self.file_index;
        self.fs.save_image_and_run(|disk| {
            if std::mem::take(&mut disk.fail_next_write) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let content = &mut disk.files[file];
            let start = offset as usize;
            content.bytes[start..start + blocks.len()].copy_from_slice(blocks);
            for (index, version) in blocks.chunks(SECTOR_BYTES).enumerate() {
                let versions =
                    content.unflushed_sectors.entry(start / SECTOR_BYTES + index).or_default();
                versions.push(version.to_vec());
            }
            Ok(())
        })
    }
}
