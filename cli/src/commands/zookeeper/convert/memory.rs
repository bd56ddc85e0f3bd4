//! Keeps a conversion from taking the memory of the ZooKeeper that runs beside it.
//!
//! The size of the files says little about the tree: a snapshot may be compressed, and a long log
//! may change only one znode. So the memory is measured while they are read.

use std::fs;
use std::io::{self, Read};
use zabkeeper_runtime_mio::parts::available_memory_bytes;
use zabkeeper_runtime_mio::parts::used_memory_bytes;
use zabkeeper_zookeeper::data_tree::DataTree;
use zabkeeper_zookeeper::files::{FileError, FileOpener, Problem};

const BYTES_BETWEEN_CHECKS: usize = 256 << 10;
/// gzip can expand its input a thousand times.
const GZIP_BYTES_BETWEEN_CHECKS: usize = 2 << 10;
/// In measurements, the conversion of a loaded tree needed less than the tree's memory again, plus
/// these amounts for each znode or session, for each different ACL and each of its entries, and for
/// each byte of their ids.
const BYTES_PER_ZNODE: usize = 200;
const BYTES_PER_ACL_PART: usize = 400;
const BYTES_PER_ID_BYTE: usize = 3;

/// Half of the memory that was free in the machine and in the control groups of this process. The
/// other half is left for ZooKeeper, whose heap may still grow.
pub(in crate::commands::zookeeper) struct MemoryBudget {
    free_bytes: u64,
}

impl MemoryBudget {
    pub(in crate::commands::zookeeper) fn beside_server() -> Self {
        // If the memory runs out anyway, the kernel should end this process instead of ZooKeeper.
        // Other systems than Linux have no such file.
        let _ = fs::write("/proc/self/oom_score_adj", "1000");
        Self { free_bytes: available_memory_bytes().unwrap_or(u64::MAX) }
    }

    pub(in crate::commands::zookeeper) const fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// True if the conversion of this tree stays within the budget.
    pub(super) fn allows_conversion(&self, tree: &DataTree) -> bool {
        let mut bytes = BYTES_PER_ZNODE * (tree.len() + tree.sessions().len());
        for acl in tree.acls() {
            let id_bytes: usize = acl.iter().map(|entry| entry.id.len()).sum();
            bytes += BYTES_PER_ACL_PART * (1 + acl.len()) + BYTES_PER_ID_BYTE * id_bytes;
        }
        self.allows(bytes as u64)
    }

    /// True if the budget has room for twice the memory that is in use, and for `further_bytes`.
    fn allows(&self, further_bytes: u64) -> bool {
        2 * used_memory_bytes().unwrap_or(0) + further_bytes <= self.free_bytes / 2
    }
}

/// True if a read has failed because of the budget.
pub(super) fn is_over_budget(error: &FileError) -> bool {
    matches!(&error.problem, Problem::Io(error) if error.kind() == io::ErrorKind::OutOfMemory)
}

/// Opens files whose reading fails as soon as the budget is exceeded.
pub(super) struct BudgetedFiles<'a> {
    pub(super) files: &'a dyn FileOpener,
    pub(super) budget: &'a MemoryBudget,
}

impl FileOpener for BudgetedFiles<'_> {
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        let interval_bytes =
            if name.ends_with(".gz") { GZIP_BYTES_BETWEEN_CHECKS } else { BYTES_BETWEEN_CHECKS };
        let file = self.files.open(name)?.take(0);
        Ok(Box::new(BudgetedReader { file, interval_bytes, budget: self.budget }))
    }
}

struct BudgetedReader<'a> {
    /// Its limit is the number of bytes until the next check.
    file: io::Take<Box<dyn Read + 'a>>,
    interval_bytes: usize,
    budget: &'a MemoryBudget,
}

impl Read for BudgetedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.file.limit() == 0 {
            if !self.budget.allows(0) {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.file.set_limit(self.interval_bytes as u64);
        }
        self.file.read(buffer)
    }
}
