//! Limits the size and the age of the files in a history directory.

use super::error::RecordError;
use super::files::{
    Pair, UNFINISHED_BASE, is_missing_or_denied, list_pairs, parse_segments_dir, unless_missing,
};
use super::owner::Owner;
use std::collections::VecDeque;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use zabkeeper_runtime_mio::storage::{FreeSpace, create_private_dir, query_free_space, sync_dir};

/// Subdirectories with this prefix have the history of an earlier ensemble, until it expires.
const EARLIER_PREFIX: &str = "earlier-";
const OWNER_FILE_BYTES: u64 = 4 << 10;

/// A base may have this fraction of the size, and a log this fraction of the size and of the age.
pub(super) const PAIR_DIVISOR: u32 = 4;

#[derive(Clone, Copy)]
pub(super) struct Retention {
    pub(super) max_age: Duration,
    pub(super) max_bytes: u64,
    /// `Limits.FreeBytes`.
    pub(super) min_free_bytes: u64,
}

impl Retention {
    /// The space that the node can spare on a file system of which the history already occupies
    /// `own_bytes`.
    pub(super) fn room_bytes(self, space: FreeSpace, own_bytes: u64, state_bytes: u64) -> u64 {
        let reserve = 2 * (space.required_bytes(self.min_free_bytes) + state_bytes);
        space.free_bytes.saturating_add(own_bytes).saturating_sub(reserve)
    }
}

pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) retention: Retention,
    /// The pair that is being written, which is never deleted to make room.
    pub(super) current_revision: Option<u64>,
    /// As of the last scan, in the order in which they are deleted.
    pairs: VecDeque<Pair>,
    used_bytes: u64,
    /// `History.Bytes`, or less if the disk is too full for it.
    allowed_bytes: u64,
    /// The free space that neither the node nor a history of the full size needs.
    surplus_bytes: u64,
    /// How far the history may exceed `allowed_bytes` without making the node refuse writes.
    margin_bytes: u64,
    _lock: File,
}

impl Directory {
    pub(super) fn open(path: &Path, retention: Retention, owner: &Owner) -> io::Result<Self> {
        create_private_dir(path)?;
        let lock = File::open(path)?;
        // Other errors mean that the file system cannot lock directories. A shared lock is that of a
        // data directory, which may hold the history too.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock))
            && lock.try_lock_shared().is_err()
        {
            return Err(io::Error::other("another node records there; change History.Dir"));
        }
        owner.claim(path)?;
        unless_missing(fs::remove_file(path.join(UNFINISHED_BASE)))?;
        Ok(Self {
            path: path.to_owned(),
            retention,
            current_revision: None,
            pairs: VecDeque::new(),
            used_bytes: 0,
            allowed_bytes: 0,
            surplus_bytes: 0,
            margin_bytes: u64::MAX,
            _lock: lock,
        })
    }

    pub(super) const fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub(super) const fn allowed_bytes(&self) -> u64 {
        self.allowed_bytes
    }

    /// The size at which a log ends.
    pub(super) fn max_log_bytes(&self) -> u64 {
        self.allowed_bytes / u64::from(PAIR_DIVISOR)
    }

    /// How many bytes of entries may wait in the journal: the unused space, and that which the next
    /// pruning can free. A recorder that hangs prunes nothing, so the second part is limited.
    pub(super) fn max_backlog_bytes(&self) -> u64 {
        let older_bytes: u64 = self.pairs.iter().rev().skip(1).map(Pair::bytes).sum();
        let freed_bytes = older_bytes.min(self.max_log_bytes()).min(self.margin_bytes);
        self.allowed_bytes.saturating_sub(self.used_bytes) + freed_bytes
    }

    pub(super) const fn surplus_bytes(&self) -> u64 {
        self.surplus_bytes
    }

    /// The pairs of the present ensemble, oldest first.
    pub(super) fn own_pairs(&self) -> impl DoubleEndedIterator<Item = &Pair> {
        self.pairs.iter().filter(|pair| pair.dir == self.path)
    }

    pub(super) fn current_pair(&self) -> Option<&Pair> {
        self.own_pairs().rfind(|pair| self.is_current(pair))
    }

    fn is_current(&self, pair: &Pair) -> bool {
        pair.dir == self.path && Some(pair.revision) == self.current_revision
    }

    pub(super) fn scan(&mut self) -> io::Result<()> {
        let mut dirs = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let has_prefix = entry.file_name().to_string_lossy().starts_with(EARLIER_PREFIX);
            let has_segments = parse_segments_dir(&entry.path()).is_some();
            if has_prefix
                && !has_segments
                && entry.file_type()?.is_dir()
                && !is_missing_or_denied(&entry.path())
            {
                dirs.push(entry.path());
            }
        }
        dirs.sort();
        self.pairs.clear();
        for dir in dirs.iter().chain([&self.path]) {
            self.pairs.extend(list_pairs(dir)?);
        }
        let unfinished = unless_missing(fs::metadata(self.path.join(UNFINISHED_BASE)))?;
        self.used_bytes = self.pairs.iter().map(Pair::bytes).sum::<u64>()
            + unfinished.map_or(0, |file| file.len());
        Ok(())
    }

    /// Deletes the pairs that are too old, or whose space the node may need. The journal occupies
    /// `lent_bytes` of the history's space.
    pub(super) fn prune(&mut self, state_bytes: u64, lent_bytes: u64) -> Result<(), RecordError> {
        self.scan()?;
        let Retention { max_age, max_bytes, min_free_bytes } = self.retention;
        self.allowed_bytes = max_bytes - OWNER_FILE_BYTES;
        if let Some(space) = query_free_space(&self.path)? {
            let room = self.retention.room_bytes(space, self.used_bytes + lent_bytes, state_bytes);
            self.allowed_bytes = self.allowed_bytes.min(room);
            self.surplus_bytes = room.saturating_sub(max_bytes);
            // A longer log may take the other half of the surplus.
            self.margin_bytes = (self.surplus_bytes + space.required_bytes(min_free_bytes)) / 2;
        }
        while self.remove_oldest_if(|pair| pair.age() >= max_age)? {}
        while self.used_bytes + lent_bytes > self.allowed_bytes && self.remove_oldest()? {}
        if self.used_bytes > self.allowed_bytes {
            return Err(RecordError::DiskShort);
        }
        Ok(())
    }

    /// Makes room before a write.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), RecordError> {
        let bytes = bytes as u64;
        if self.used_bytes + bytes > self.allowed_bytes {
            self.scan()?;
            let older = self.pairs.iter().filter(|pair| !self.is_current(pair));
            let kept_bytes = self.used_bytes - older.map(Pair::bytes).sum::<u64>();
            if kept_bytes + bytes > self.allowed_bytes {
                return Err(RecordError::NoRoom);
            }
            while self.used_bytes + bytes > self.allowed_bytes && self.remove_oldest()? {}
        }
        self.used_bytes += bytes;
        Ok(())
    }

    /// Returns false if only the current pair is left.
    pub(super) fn remove_oldest(&mut self) -> io::Result<bool> {
        self.remove_oldest_if(|_| true)
    }

    fn remove_oldest_if(&mut self, condition: impl Fn(&Pair) -> bool) -> io::Result<bool> {
        let index = self.pairs.iter().position(|pair| !self.is_current(pair) && condition(pair));
        let Some(pair) = index.and_then(|index| self.pairs.remove(index)) else { return Ok(false) };
        for path in pair.paths() {
            let result =
                if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            unless_missing(result)?;
        }
        if pair.dir != self.path {
            // This succeeds with the last pair.
            let _ = fs::remove_dir(&pair.dir);
        }
        self.used_bytes -= pair.bytes();
        Ok(true)
    }

    /// Moves all pairs except those of `kept_revisions` into a subdirectory, and returns it. They are
    /// not deleted, because whoever has restored the wrong backup needs them most.
    pub(super) fn set_aside(&mut self, kept_revisions: &[u64]) -> io::Result<PathBuf> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let target = self.path.join(format!("{EARLIER_PREFIX}{}", now.as_millis()));
        create_private_dir(&target)?;
        let moved = self.own_pairs().filter(|pair| !kept_revisions.contains(&pair.revision));
        for file in moved.flat_map(Pair::paths) {
            fs::rename(&file, target.join(file.file_name().unwrap_or_default()))?;
        }
        sync_dir(&target)?;
        sync_dir(&self.path)?;
        self.scan()?;
        Ok(target)
    }
}
