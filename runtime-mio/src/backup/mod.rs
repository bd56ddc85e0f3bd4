//! Backups: files with the whole state of an ensemble at one revision.
//!
//! A file begins with [`FILE_MAGIC`], and continues with blocks:
//!
//! | size in bytes | content |
//! | --- | --- |
//! | 1 | kind: 1 for the head, 2 for elements, 3 for the end |
//! | 4 | length of the content, little-endian |
//! | 4 | CRC-32C of the kind, the length, the block's file offset (8 bytes), and the content |
//! | | content |
//!
//! The head and the end are JSON objects. A block of elements contains for each element the length
//! of its key, the key, the length of its value and the value. Each length has 4 bytes.

mod create;
mod reader;
mod recover;
mod restore;
mod stopped_node;
mod writer;

pub use reader::BackupReader;
pub use recover::{EnsembleRecovery, RecoveryError};
pub use restore::{RestoreFailure, RestoredEnsemble, read_keys, restore};
pub use stopped_node::{StoppedNode, StoppedNodeError, StoredKeys};
pub use writer::BackupWriter;

use crate::server::StateCopy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use zabkeeper_core::types::{Digest, NodeId, Version};
use zabkeeper_core::zab::{Membership, Position};

#[doc(hidden)]
pub use crate::v0_1::aliases::backup::*;

/// The first bytes of a backup file.
pub const FILE_MAGIC: &[u8; 19] = b"zabkeeper backup 1\n";
/// Maximum size of a block's content in bytes.
const MAX_BLOCK_BYTES: usize = 64 << 20;

/// The first block of a backup, which describes the saved state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct BackupHeader {
    pub revision: u64,
    /// The epoch and counter of the last entry that the state contains.
    pub last: (u64, u64),
    /// The wall-clock time of the last entry in milliseconds.
    pub time_ms: u64,
    pub digest: u64,
    pub feature_level: u32,
    /// The id of the ensemble. `None` if it has not formed yet.
    pub cluster: Option<String>,
    /// The node that wrote the backup.
    pub node: String,
    /// The addresses of each member, by purpose. Empty in backups of older releases.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, BTreeMap<String, String>>,
}

/// The last block of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct BackupTrailer {
    #[serde(rename = "elements")]
    element_count: u64,
}

impl BackupHeader {
    /// Creates the head for a backup of a running node.
    pub fn for_running_node(copy: &StateCopy, status: &zabkeeper_core::zab::Status) -> Self {
        Self::new(status.node, copy.position(), copy.digest(), &status.membership)
    }

    /// Creates the head for a backup of a stopped node.
    pub fn for_stopped_node(node: &StoppedNode, digest: Digest) -> Self {
        Self::new(node.node(), node.last_position(), digest, &node.membership())
    }

    fn new(node: NodeId, at: Position, digest: Digest, membership: &Membership) -> Self {
        let to_owned_pair =
            |(purpose, address): (&str, &str)| (purpose.to_owned(), address.to_owned());
        let members = membership.members().iter();
        Self {
            revision: at.revision.get(),
            last: (at.txid.epoch().get(), at.txid.counter()),
            time_ms: at.time.as_millis(),
            digest: digest.get(),
            feature_level: membership.level().get().into(),
            cluster: membership.cluster().map(|cluster| cluster.to_string()),
            node: node.to_string(),
            members: members
                .map(|(node, member)| {
                    (node.to_string(), member.addresses.iter().map(to_owned_pair).collect())
                })
                .collect(),
        }
    }

    fn feature_level(&self) -> Option<Version> {
        self.feature_level.try_into().ok().map(Version::new)
    }
}

/// The reason why a backup cannot be read.
#[derive(Debug)]
#[non_exhaustive]
pub enum BackupError {
    /// The file cannot be read.
    Io(io::Error),
    /// The file is damaged or incomplete.
    Damaged {
        /// The position of the damage, in bytes from the start of the file.
        offset: u64,
        /// The kind of damage.
        what: String,
    },
    /// A newer release wrote the file.
    Newer(String),
    /// Another backup replaced the file while it was being read.
    Changed,
    /// The file is compressed. Contains the name of a program that decompresses it.
    Compressed(&'static str),
    /// The file contains JSON, as an export does.
    Json,
}

impl BackupError {
    fn damaged(offset: u64, description: impl fmt::Display) -> Self {
        Self::Damaged { offset, what: description.to_string() }
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "cannot read it: {error}"),
            Self::Damaged { offset, what } => {
                write!(
                    f,
                    "it is damaged or incomplete at byte {offset}: {what}; use another backup"
                )
            }
            Self::Changed => write!(f, "another program replaced it meanwhile; try again"),
            Self::Compressed(program) => {
                write!(f, "it is compressed: decompress it with `{program}` first")
            }
            Self::Json => {
                write!(f, "it is JSON, not a backup: for an export, use `zabkeeper import`")
            }
            Self::Newer(what) => write!(f, "a newer release wrote it ({what}): use that release"),
        }
    }
}

impl std::error::Error for BackupError {}

#[cfg(test)]
mod tests;
