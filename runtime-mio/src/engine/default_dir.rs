//! The name of the default data directory depends on the node's id, and the id on the list of
//! peers. So an edited file can select an empty directory, in which a new ensemble would form and
//! serve in place of the old one.

use super::start_error::StartError;
use crate::config::{DEFAULT_DATA_DIR, JOINED_DIR_NAME, ServerConfig};
use crate::storage::fs::DirFs;
use crate::storage::{OfflineDir, OpenError, has_node_data, inspect_journal};
use std::fs;
use std::path::{Path, PathBuf};
use zabkeeper_core::zab::{Membership, Position};

/// Fails if a node would form an ensemble in its default directory, although another default
/// directory in the same folder belongs to an ensemble.
pub fn check_default_dir(config: &ServerConfig) -> Result<(), StartError> {
    let dir = &config.data_dir;
    let is_default = dir.ends_with(format!("{DEFAULT_DATA_DIR}/{}", config.node.get()));
    let Some(folder) = dir.parent().filter(|_| is_default) else { return Ok(()) };
    let own_addr = |members: &Membership| {
        members.members().get(&config.node).map(|member| member.election_addr().to_owned())
    };
    // A peer whose ensemble lists this node under its present id shows that the id has not changed.
    // If the node has then lost its data, its peers refuse it, and name the remedy.
    let is_of_peer = |other: &Path, members: &Membership| {
        has_id_as_name(other) && own_addr(members) == own_addr(&config.membership)
    };
    let is_formed = |other: &PathBuf| match inspect_journal(&DirFs::new(other), other) {
        Ok(journal) => {
            let last = journal.log.last();
            last != Position::ZERO && !is_of_peer(other, &journal.log.membership_at(last.txid))
        }
        // The journal was read without a lock, which would make the start of a peer fail. So a
        // running peer may have changed it meanwhile. Otherwise, it may be the node's old one.
        Err(_) => !matches!(OfflineDir::open(other), Err(OpenError::InUse { .. })),
    };
    let mut others = default_dirs(folder).filter(|other| other != dir && has_node_data(other));
    others.find(is_formed).map_or(Ok(()), |found| Err(StartError::OtherDefaultDir(found)))
}

/// Includes the folder itself, which is the default of a node without a configuration file.
fn default_dirs(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let dirs = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let dirs = dirs.filter(|dir| dir.ends_with(JOINED_DIR_NAME) || has_id_as_name(dir));
    dirs.chain([folder.to_owned()]).filter(|dir| dir.is_dir())
}

fn has_id_as_name(dir: &Path) -> bool {
    dir.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.parse::<u32>().is_ok())
}
