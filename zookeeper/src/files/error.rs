//! The reasons why a server's files cannot be loaded.

use std::sync::Arc;
use std::{fmt, io};

/// A position in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    /// The name, as the caller has given it.
    pub file: Arc<str>,
    /// The distance from the start, in bytes.
    pub offset: u64,
    /// True if `offset` refers to the decompressed content.
    pub is_decompressed: bool,
}

impl Location {
    pub(super) fn start_of(file: &str) -> Self {
        Self { file: file.into(), offset: 0, is_decompressed: false }
    }

    pub(super) fn error(&self, problem: Problem) -> FileError {
        FileError { location: Some(self.clone()), ..FileError::from(problem) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_decompressed { " of the decompressed data" } else { "" };
        write!(f, "{}, offset {}{suffix}", self.file, self.offset)
    }
}

/// A value in the final tree that exceeds the caller's limit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OversizedValue {
    /// The path of its node.
    pub path: String,
    /// Its size.
    pub bytes: usize,
    /// The record that contains it.
    pub location: Location,
}

/// What is wrong with the files.
#[derive(Debug)]
#[allow(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum Problem {
    Io(io::Error),
    NoFiles,
    NoLogs { next_zxid: i64 },
    NoBeginning { first_zxid: i64 },
    IgnoredNewerFile { last_zxid: i64 },
    WrongMagic,
    UnknownVersion(i32),
    Truncated,
    WrongChecksum,
    ImpossibleLength(i32),
    Malformed(&'static str),
    DamagedCompression(io::Error),
    ExcessiveCompression,
    DataAfterEnd { data_offset: u64 },
    DamagedLength,
    UnknownTxnType(i32),
    WrongLogName { first_zxid: i64 },
    Gap { previous: i64, next: i64 },
    Overlap { previous: i64, next: i64 },
    SkippedSnapshotNotCovered { zxid: i64 },
    SnapshotAheadOfLogs { zxid: i64, last_zxid: i64 },
    MissingChange { path: String },
    MissingNode { path: String },
    DigestMismatch,
    FinalDigestMismatch,
    Orphan { path: String },
    UnknownAcl { path: String },
    UnknownSession { path: String, session: i64 },
    OversizedValues { values: Vec<OversizedValue>, max_bytes: usize },
}

const MAX_LISTED_VALUES: usize = 20;

impl Problem {
    fn remedy(&self) -> &'static str {
        match self {
            Self::Io(_) => "Check that the file is readable, and that ZooKeeper is stopped",
            Self::NoFiles => "Name ZooKeeper's dataDir, and its dataLogDir if it has one",
            Self::NoLogs { .. } => {
                "Name ZooKeeper's dataLogDir too. If the server has really logged nothing since, \
                 as after it got the snapshot from its leader, copy its directory, and add that \
                 log to the copy as an empty file"
            }
            Self::NoBeginning { .. } => {
                "Name the dataDir with the snapshots, or use the files of another server. Only if \
                 no file was ever removed, start ZooKeeper once on a copy, with \
                 snapshot.trust.empty=true, so that it writes a snapshot"
            }
            Self::IgnoredNewerFile { .. } => {
                "Use a copy of the directory in which the file has its original name and content, \
                 or from which it is left out if it is not part of this server's history"
            }
            Self::UnknownVersion(_) | Self::UnknownTxnType(_) => {
                "Only the files of ZooKeeper 3.4 to 3.9 can be read. Copy the tree from a running \
                 server instead"
            }
            Self::ExcessiveCompression => {
                "If you trust the file, gunzip it in a copy of the directory"
            }
            Self::Gap { .. }
            | Self::SkippedSnapshotNotCovered { .. }
            | Self::SnapshotAheadOfLogs { .. }
            | Self::MissingChange { .. }
            | Self::DigestMismatch => {
                "Check that ZooKeeper is stopped and that no file of its dataDir and dataLogDir \
                 is missing, or use the files of another server, or copy from a running server"
            }
            Self::MissingNode { .. } => {
                "Check that no log is missing, or use the files of another server. If the leader \
                 changed while the newest snapshot was written, use a copy without that snapshot"
            }
            Self::FinalDigestMismatch => {
                "Check that no log is missing, or use the files of another server. To accept the \
                 tree as it is, start a standalone ZooKeeper on a copy, with \
                 -Dfile.encoding=UTF-8, write once, and convert that copy"
            }
            Self::UnknownSession { .. } => {
                "Start ZooKeeper, delete the node if it still exists, and stop ZooKeeper again"
            }
            Self::OversizedValues { .. } => "Delete or shorten them in ZooKeeper",
            _ => "Use the files of another server of the ensemble, or an undamaged copy",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "cannot read the file: {error}"),
            Self::NoFiles => f.write_str("there is no snapshot and no transaction log"),
            Self::NoLogs { next_zxid } => {
                write!(f, "no transaction log such as log.{next_zxid:x} continues this snapshot")
            }
            Self::NoBeginning { first_zxid } => write!(
                f,
                "there is no usable snapshot, and the logs begin only at zxid {first_zxid:#x}"
            ),
            Self::IgnoredNewerFile { last_zxid } => write!(
                f,
                "the file was renamed or compressed, and its name has a higher zxid than \
                 {last_zxid:#x}, where the other files end"
            ),
            Self::WrongMagic => f.write_str("the file lacks the header that its name requires"),
            Self::UnknownVersion(version) => write!(f, "format version {version} is unknown"),
            Self::Truncated => f.write_str("the file ends too early"),
            Self::WrongChecksum => f.write_str("the checksum is wrong"),
            Self::ImpossibleLength(length) => write!(f, "a length of {length} is impossible"),
            Self::Malformed(what) => write!(f, "{what} is malformed"),
            Self::DamagedCompression(error) => write!(f, "cannot decompress the file: {error}"),
            Self::ExcessiveCompression => f.write_str("the file expands far more than usual"),
            Self::DataAfterEnd { data_offset } => {
                write!(f, "a record is empty or incomplete, but data follows at {data_offset}")
            }
            Self::DamagedLength => f.write_str("a record's length reaches beyond its end"),
            Self::UnknownTxnType(code) => write!(f, "transaction type {code} is unknown"),
            Self::WrongLogName { first_zxid } => {
                write!(f, "the log begins with zxid {first_zxid:#x}, which contradicts its name")
            }
            Self::Gap { previous, next } => {
                write!(f, "transactions are missing between zxids {previous:#x} and {next:#x}")
            }
            Self::Overlap { previous, next } => {
                write!(f, "zxid {next:#x} follows {previous:#x}, but is not higher")
            }
            Self::SkippedSnapshotNotCovered { zxid } => {
                write!(f, "the logs cannot replace this snapshot, since they lack zxid {zxid:#x}")
            }
            Self::SnapshotAheadOfLogs { zxid, last_zxid } => {
                write!(f, "the snapshot refers to zxid {zxid:#x}, but the logs end at ")?;
                write!(f, "{last_zxid:#x}")
            }
            Self::MissingChange { path } => {
                write!(f, "the transaction depends on a change of {path:?} that no file contains")
            }
            Self::DigestMismatch => f.write_str(
                "the tree differs from this transaction's digest, so transactions from before a \
                 change of the leader are probably missing",
            ),
            Self::MissingNode { path } => {
                write!(f, "the transaction needs the missing node {path:?}")
            }
            Self::FinalDigestMismatch => f.write_str(
                "the tree differs from this transaction's digest, so a log is missing, or this \
                 server differed from its leader",
            ),
            Self::Orphan { path } => write!(f, "the node {path:?} has no parent"),
            Self::UnknownAcl { path } => write!(f, "no file contains the ACL of {path:?}"),
            Self::UnknownSession { path, session } => {
                write!(f, "the ephemeral node {path:?} belongs to the unknown session {session:#x}")
            }
            Self::OversizedValues { values, max_bytes } => {
                write!(f, "values with more than {max_bytes} bytes: {}", values.len())
            }
        }
    }
}

/// The files do not yield a complete tree. The message names the place, the cause and a remedy.
#[derive(Debug)]
pub struct FileError {
    /// Where the problem was found. `None` if it concerns no single place.
    pub location: Option<Location>,
    /// The cause.
    pub problem: Problem,
    /// The damage in newer snapshots, without which the problem might not matter.
    pub skipped_snapshots: Vec<Self>,
}

impl FileError {
    /// Writes the place and the cause, without the remedy.
    pub(super) fn write_cause(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some(location) => write!(f, "{location}: {}", self.problem),
            None => write!(f, "{}", self.problem),
        }
    }
}

impl From<Problem> for FileError {
    fn from(problem: Problem) -> Self {
        Self { location: None, problem, skipped_snapshots: Vec::new() }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_cause(f)?;
        write!(f, ". {}", self.problem.remedy())?;
        if let Problem::OversizedValues { values, .. } = &self.problem {
            for OversizedValue { path, bytes, location } in values.iter().take(MAX_LISTED_VALUES) {
                write!(f, "\n  {path:?} has {bytes} bytes ({location})")?;
            }
            if values.len() > MAX_LISTED_VALUES {
                write!(f, "\n  and {} more", values.len() - MAX_LISTED_VALUES)?;
            }
        }
        for damage in &self.skipped_snapshots {
            f.write_str("\n  unusable snapshot: ")?;
            damage.write_cause(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for FileError {}
