//! The reasons why history cannot be recorded or read.

use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The reason why history cannot be read.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum HistoryError {
    /// A file or directory cannot be used at all.
    Unreadable { path: PathBuf, reason: String },
    /// A file cannot be used beyond this revision.
    Damaged { file: PathBuf, revision: u64, reason: String },
    /// The point lies outside of the recording, or in a gap.
    NotRecorded,
    /// The state needs more memory than the caller allows.
    OutOfMemory { max_bytes: u64 },
}

impl HistoryError {
    pub(super) fn unreadable(path: &Path, reason: impl fmt::Display) -> Self {
        Self::Unreadable { path: path.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn damaged(file: &Path, revision: u64, reason: impl fmt::Display) -> Self {
        Self::Damaged { file: file.to_owned(), revision, reason: reason.to_string() }
    }
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { path, reason } => write!(f, "{}: {reason}", path.display()),
            Self::Damaged { file, revision, reason } => write!(
                f,
                "{}: at revision {revision}: {reason}. Choose another time, or use the history of \
                 another node",
                file.display()
            ),
            Self::NotRecorded => write!(f, "this point was not recorded"),
            Self::OutOfMemory { max_bytes } => write!(
                f,
                "the state needs more than {} MiB, half of the available memory. Copy the files to \
                 another machine, and use --from there",
                max_bytes >> 20
            ),
        }
    }
}

impl std::error::Error for HistoryError {}

/// The reason why recording pauses.
#[derive(Debug)]
pub(super) enum RecordError {
    Io(io::Error),
    /// The journal no longer has the entries after this revision.
    Gap(u64),
    /// The next entries do not fit even without older pairs.
    NoRoom,
    DiskShort,
    BaseTooLarge {
        min_history_bytes: u64,
    },
    BaseInterrupted,
    /// Another program has deleted, changed or added this file.
    FileChanged(PathBuf),
    NodeStopped,
}

impl From<io::Error> for RecordError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "{error}"),
            Self::Gap(revision) => write!(
                f,
                "the journal lacks the entries after revision {revision}, so there will be a gap"
            ),
            Self::NoRoom => {
                write!(f, "the latest writes do not fit; raise History.Bytes, or free disk space")
            }
            Self::DiskShort => write!(
                f,
                "disk space is short: history leaves twice Limits.FreeBytes and twice the data free"
            ),
            Self::BaseTooLarge { min_history_bytes } => write!(
                f,
                "the data is too large; raise History.Bytes to more than {min_history_bytes}"
            ),
            Self::BaseInterrupted => write!(f, "the copy of the node's state was interrupted"),
            Self::FileChanged(file) => {
                write!(f, "another program has deleted or written {}", file.display())
            }
            Self::NodeStopped => write!(f, "the node does not run any more"),
        }
    }
}
