//! Errors of the storage. Their texts say what is wrong, where, and what to do about it.

use super::dir::io_error::file_system_hint;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{MemberKind, Membership};

/// A reason why a data directory cannot be opened.
#[derive(Debug)]
#[non_exhaustive]
pub enum OpenError {
    /// The stored data is damaged. The node must not vote, because it may have lost acknowledged
    /// entries.
    Damaged(Corruption),
    /// Another process uses the directory.
    InUse {
        /// The data directory.
        dir: PathBuf,
        /// The id of the process that uses the directory, if the lock file contains the id.
        pid: Option<u32>,
    },
    /// The directory belongs to another node.
    WrongNode {
        /// The data directory.
        dir: PathBuf,
        /// The node that owns the directory.
        stored: NodeId,
        /// The configured node.
        configured: NodeId,
    },
    /// The directory belongs to another ensemble.
    WrongCluster {
        /// The data directory.
        dir: PathBuf,
        /// The members according to the directory.
        stored: Arc<Membership>,
        /// The members according to the configuration.
        configured: Arc<Membership>,
    },
    /// The directory belongs to another application. `None` stands for the tree.
    WrongApplication {
        /// The data directory.
        dir: PathBuf,
        /// The application that owns the directory.
        stored: Option<String>,
        /// The application that has tried to open it.
        expected: Option<String>,
    },
    /// The directory was written by a release with another format.
    Version {
        /// The file or directory with the other format.
        file: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The only format version that this release reads.
        supported: u32,
    },
    /// The journal contains an undamaged record that this release cannot read.
    Unsupported {
        /// The name of the journal file.
        file: String,
        /// The record's byte offset in the file.
        offset: u64,
        /// The reason why the record cannot be read.
        why: String,
    },
    /// Another release created the sled database, with settings that this release cannot use.
    Settings {
        /// The file with the settings.
        file: PathBuf,
        /// sled's error message.
        why: String,
    },
    /// `zabkeeper restore` or `zabkeeper recover` has not written all data to this directory.
    Partial(PathBuf),
    /// sled's flushes do not reach the disk, because this program was linked incorrectly.
    NoFlush,
    /// A system call failed.
    Io {
        /// The operation that failed, as a verb.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the system call.
        source: io::Error,
    },
}

/// A description of damaged data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Corruption {
    /// The kind of damage.
    pub what: String,
    /// The file or directory, relative to the data directory.
    pub file: String,
    /// The byte offset in the file, if known.
    pub offset: Option<u64>,
}

impl Corruption {
    pub(crate) fn new(description: impl Into<String>, file: impl Into<String>) -> Self {
        Self { what: description.into(), file: file.into(), offset: None }
    }

    pub(crate) fn with_offset(mut self, offset: u64) -> Self {
        self.offset = Some(offset);
        self
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file)?;
        if let Some(offset) = self.offset {
            write!(f, " at byte {offset}")?;
        }
        write!(f, ": {}", self.what)
    }
}

impl OpenError {
    pub fn io(operation: &'static str, path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        let path = path.as_ref().to_path_buf();
        move |source| Self::Io { what: operation, path, source }
    }

    /// Converts this error into a description of damage, for callers that can only report damage.
    pub(crate) fn to_corruption(&self) -> Corruption {
        match self {
            Self::Damaged(corruption) => corruption.clone(),
            other => Corruption::new(other.to_string(), "."),
        }
    }

    /// Converts this error into an [`io::Error`]. [`Self::from_io`] reverses the conversion.
    pub(crate) fn into_io(self) -> io::Error {
        match self {
            Self::Io { source, .. } => source,
            other => io::Error::other(other),
        }
    }

    pub(crate) fn from_io(operation: &'static str, path: &Path, error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::io(operation, path)(error))
    }
}

impl From<Corruption> for OpenError {
    fn from(corruption: Corruption) -> Self {
        Self::Damaged(corruption)
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(corruption) => write!(
                f,
                "the store is damaged: {corruption}. This node must not vote with it. Nothing was \
                 changed: keep a copy of the directory, check the disk, and restore this node from \
                 the others under a new id; do not delete the directory and start again under the \
                 same id"
            ),
            Self::InUse { dir, pid } => {
                write!(f, "{} is in use by ", dir.display())?;
                match pid {
                    Some(pid) => write!(f, "process {pid}")?,
                    None => write!(f, "another process")?,
                }
                write!(f, "; stop it, or configure another data directory")
            }
            Self::WrongNode { dir, stored, configured } => write!(
                f,
                "{} belongs to node {stored}, but this node is configured as {configured}; \
                 configure the directory of {configured}, or correct the node's id or addresses",
                dir.display()
            ),
            Self::WrongCluster { dir, stored, configured } => write!(
                f,
                "{} belongs to another cluster: it was created for the members {}, but the \
                 configuration lists {}; correct the list of peers, or configure another data \
                 directory. To add nodes, keep the old list, start the new nodes with Join instead \
                 of Peer, and run `zabkeeper member add`. If all nodes have new addresses, see \
                 `zabkeeper recover --help`",
                dir.display(),
                MemberList(stored),
                MemberList(configured)
            ),
            Self::Version { file, found, supported } => write!(
                f,
                "{} has format {found}, and this release reads format {supported} only; start the \
                 release that wrote it",
                file.display()
            ),
            Self::Unsupported { file, offset, why: reason } => write!(
                f,
                "{file} at byte {offset}: an undamaged record that this release cannot read ({reason}); \
                 start the newer release that wrote it"
            ),
            Self::WrongApplication { dir, stored, expected } => write!(
                f,
                "{} belongs to {}, not to {}; give each its own DataDir",
                dir.display(),
                describe_application(stored.as_deref()),
                describe_application(expected.as_deref())
            ),
            Self::Settings { file, why: reason } => write!(
                f,
                "{} was made with other settings than this release has ({reason}); start the release \
                 that wrote it",
                file.display()
            ),
            Self::Partial(dir) => write!(
                f,
                "{} is incomplete, because `zabkeeper restore` or `zabkeeper recover` was \
                 interrupted: run that command again. If `recover` has moved the old data into a \
                 subdirectory replaced-TIME, pass the newest of these as --data-dir",
                dir.display()
            ),
            Self::NoFlush => write!(
                f,
                "the state store's flush does not reach the disk in this build: the program must \
                 be linked so that its own sync_file_range replaces the system's; refusing to run, \
                 since a power cut would lose acknowledged data"
            ),
            Self::Io { what, path, source } => write_io_error(f, what, path, source),
        }
    }
}

fn write_io_error(
    f: &mut fmt::Formatter<'_>,
    operation: &str,
    path: &Path,
    source: &io::Error,
) -> fmt::Result {
    write!(f, "cannot {operation} {}: {source}", path.display())?;
    // Errors from `with_path` have no OS error code, and already contain the hint.
    if source.raw_os_error().is_some() {
        f.write_str(&file_system_hint(path, source))?;
    }
    match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            write!(f, "; make the directory writable for this process's user")
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            write!(f, "; free space on that file system and start again")
        }
        _ => Ok(()),
    }
}

impl std::error::Error for OpenError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            Self::Damaged(_)
            | Self::InUse { .. }
            | Self::WrongNode { .. }
            | Self::WrongCluster { .. }
            | Self::WrongApplication { .. }
            | Self::Version { .. }
            | Self::Unsupported { .. }
            | Self::Settings { .. }
            | Self::Partial(_)
            | Self::NoFlush => None,
        }
    }
}

/// The reason why the storage stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StorageFailure {
    /// The disk or a system call failed. Contains the error message.
    Refused(String),
    /// The stored data is damaged, so the next start would fail, too.
    Damaged(Corruption),
}

impl StorageFailure {
    pub(crate) fn from_open_error(error: OpenError) -> Self {
        match error {
            OpenError::Damaged(corruption) => Self::Damaged(corruption),
            other => Self::Refused(other.to_string()),
        }
    }

    /// For a failure while the data directory `dir` is being opened.
    pub(crate) fn into_open_error(self, dir: &Path) -> OpenError {
        match self {
            Self::Damaged(corruption) => OpenError::Damaged(corruption),
            Self::Refused(reason) => {
                OpenError::io("write the state store in", dir)(io::Error::other(reason))
            }
        }
    }

    pub(crate) fn from_io(error: io::Error) -> Self {
        Self::Refused(error.to_string())
    }

    /// The cause, without advice. For functions that were released with a text as their error.
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Refused(reason) => reason,
            Self::Damaged(corruption) => corruption.to_string(),
        }
    }
}

impl From<String> for StorageFailure {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl fmt::Display for StorageFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reason) => write!(
                f,
                "the disk failed: {reason}; make sure that it is healthy, then start the node again"
            ),
            Self::Damaged(corruption) => write!(f, "{}", OpenError::from(corruption.clone())),
        }
    }
}

impl std::error::Error for StorageFailure {}

pub(crate) fn describe_application(name: Option<&str>) -> String {
    name.map_or("`zabkeeper server`".to_owned(), |name| format!("the application {name}"))
}

/// Formats a list of members for messages.
pub(super) struct MemberList<'a>(pub(super) &'a Membership);

impl fmt::Display for MemberList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[")?;
        for (index, (id, member)) in self.0.members().iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            let learner = if member.kind == MemberKind::Voter { "" } else { " (learner)" };
            write!(f, "{comma}{id} {}/{}{learner}", member.election_addr(), member.message_addr())?;
        }
        write!(f, "]")
    }
}
