//! Creates files for journal segments ahead of time. Writing and flushing a file of zeros takes
//! tens of milliseconds. Without a spare file, the journal would have to wait for that at the start
//! of each segment.

use super::fs::{JournalFile, JournalFs};
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

struct PreallocRequest {
    name: String,
    file_bytes: u64,
}

/// The journal thread's handle to a [`PreallocWorker`]. Requests one file at a time, and receives
/// the file's name once the file is complete and flushed.
pub(crate) struct Preallocator {
    requests: Sender<PreallocRequest>,
    results: Receiver<io::Result<String>>,
    /// The name of the last file that was requested.
    last_requested_file: String,
    /// True while a requested file is being created.
    is_pending: bool,
}

/// Creates, in a separate thread, the files that a [`Preallocator`] requests.
pub(crate) struct PreallocWorker<F> {
    fs: F,
    requests: Receiver<PreallocRequest>,
    results: Sender<io::Result<String>>,
}

/// Creates a [`Preallocator`] and a [`PreallocWorker`] that are connected by channels.
pub(crate) fn preallocator_pair<F: JournalFs>(fs: F) -> (Preallocator, PreallocWorker<F>) {
    let (requests, request_receiver) = channel();
    let (result_sender, results) = channel();
    let preallocator =
        Preallocator { requests, results, last_requested_file: String::new(), is_pending: false };
    (preallocator, PreallocWorker { fs, requests: request_receiver, results: result_sender })
}

impl Preallocator {
    /// Requests a file. Does nothing while another file is being created, or if the last request
    /// had the same name. Errors do no harm: without a spare file, the journal creates the next
    /// segment itself.
    pub(crate) fn request(&mut self, name: String, size: u64) {
        if !self.is_pending && self.last_requested_file != name {
            self.last_requested_file.clone_from(&name);
            self.is_pending =
                self.requests.send(PreallocRequest { name, file_bytes: size }).is_ok();
        }
    }

    /// The result of the last request. `None` if the file is not complete yet, or if the result was
    /// already returned.
    pub(crate) fn try_take_result(&mut self) -> Option<io::Result<String>> {
        let result = self.results.try_recv().ok()?;
        self.is_pending = false;
        Some(result)
    }
}

impl<F: JournalFs> PreallocWorker<F> {
    /// Creates the files that the [`Preallocator`] requests, until the `Preallocator` is dropped.
    pub(crate) fn run(self) {
        while let Ok(PreallocRequest { name, file_bytes: size }) = self.requests.recv() {
            let result = self.create_file(&name, size).map(|()| name);
            if self.results.send(result).is_err() {
                return;
            }
        }
    }

    fn create_file(&self, name: &str, size: u64) -> io::Result<()> {
        let result = self.fs.create(name, size).and_then(|mut file| file.sync());
        if result.is_err() {
            // Free the space of the incomplete file. If this fails, the next start removes the
            // file.
            let _ = self.fs.remove(name);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::journal::fs::DirFs;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// Requests these files one after another, and returns the results.
    fn preallocate(dir: &std::path::Path, names: &[&str]) -> Vec<io::Result<String>> {
        let (mut preallocator, worker) = preallocator_pair(DirFs::new(dir));
        let mut results = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| worker.run());
            for name in names {
                preallocator.request((*name).into(), 4096);
                while preallocator.is_pending {
                    results.extend(preallocator.try_take_result());
                    std::thread::yield_now();
                }
            }
            drop(preallocator);
        });
        results
    }

    #[test]
    fn each_file_is_created_once_at_full_size() {
        let dir = tempfile::tempdir().unwrap();
        let results = preallocate(dir.path(), &["spare-1.zkj", "spare-1.zkj", "spare-2.zkj"]);
        let results: Vec<String> = results.into_iter().map(Result::unwrap).collect();
        assert_eq!(results, ["spare-1.zkj", "spare-2.zkj"]);
        assert_eq!(fs::read(dir.path().join("spare-1.zkj")).unwrap(), vec![0; 4096]);
    }

    #[test]
    fn a_failed_preallocation_is_reported_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("spare-1.zkj");
        symlink("/dev/full", &path).unwrap();
        let results = preallocate(dir.path(), &["spare-1.zkj", "spare-1.zkj", "spare-2.zkj"]);
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true]);
        assert!(fs::symlink_metadata(path).is_err());
    }
}
