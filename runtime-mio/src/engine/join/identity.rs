//! The id of a data directory whose node waits to be added.
//!
//! The directory may be copied to several machines, for example as part of an image. So a node
//! chooses a new id for each address at which it waits. It keeps the earlier ids, because it may
//! have been added just before it moved.

use crate::storage::{self, OpenError};
use std::path::Path;
use std::{fs, io};
use zabkeeper_core::types::Incarnation;

/// The file with the id that the directory gets when the node starts as a member.
const ID_FILE: &str = "pending-join";
/// The file with one line for each id that the node has chosen: the id, and the message address.
const HISTORY_FILE: &str = "pending-join-ids";

/// The ids under which an ensemble may know a waiting node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DirectoryIds {
    pub(super) current: Incarnation,
    /// The ids that the node, or the node from which it was copied, had at other addresses.
    pub(super) former_incarnations: Vec<Incarnation>,
}

impl DirectoryIds {
    /// Finds or chooses the id for the message address `address`, and writes it to disk before the
    /// node sends it to others. `stored` is the result of [`read_pending_id`].
    pub(super) fn load_or_create(
        dir: &Path,
        stored: Option<Incarnation>,
        address: &str,
    ) -> io::Result<Self> {
        let mut history = match stored {
            Some(_) => read_history(dir)?,
            None => Vec::new(),
        };
        // Release 0.2.0 did not record the address.
        if let Some(id) = stored.filter(|id| history.iter().all(|(known, _)| known != id)) {
            history.push((id, String::new()));
        }
        let known_id = history.iter().find(|(_, addr)| addr == address).map(|(id, _)| *id);
        let current = known_id.unwrap_or_else(|| Incarnation::new(rand::random()));
        if known_id.is_none() {
            history.push((current, address.to_owned()));
            let line = |(id, addr): &(Incarnation, String)| format!("{} {addr}\n", id.get());
            storage::replace_file(
                dir,
                HISTORY_FILE,
                &history.iter().map(line).collect::<String>(),
            )?;
        }
        store_id(dir, current)?;
        let former = history.into_iter().map(|(id, _)| id).filter(|id| *id != current).collect();
        Ok(Self { current, former_incarnations: former })
    }
}

fn read_history(dir: &Path) -> io::Result<Vec<(Incarnation, String)>> {
    let text = match fs::read_to_string(dir.join(HISTORY_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        result => result?,
    };
    let parse = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((Incarnation::new(id.parse().ok()?), address.to_owned()))
    };
    Ok(text.lines().filter_map(parse).collect())
}

/// Makes `id` the id with which the node starts as a member.
pub(super) fn store_id(dir: &Path, id: Incarnation) -> io::Result<()> {
    storage::replace_file(dir, ID_FILE, &format!("{}\n", id.get()))
}

/// Returns the id of the data directory `dir` if its node is waiting to be added to an ensemble.
pub(crate) fn read_pending_id(dir: &Path) -> Result<Option<Incarnation>, OpenError> {
    let file = dir.join(ID_FILE);
    let damaged = |_| io::Error::new(io::ErrorKind::InvalidData, "it is damaged; remove it");
    let id = match fs::read_to_string(&file) {
        Ok(text) => text.trim().parse().map_err(damaged),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error),
    };
    id.map(|id| Some(Incarnation::new(id))).map_err(OpenError::io("read", file))
}

/// Removes the files with the directory's ids. Call this only after the journal has been created,
/// because the journal then stores the id.
pub fn remove_id_files(dir: &Path) {
    for name in [ID_FILE, HISTORY_FILE] {
        // If the removal fails, the next start removes the file.
        let _ = fs::remove_file(dir.join(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_gets_its_own_directory_id() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let start = |address| {
            DirectoryIds::load_or_create(dir, read_pending_id(dir).unwrap(), address).unwrap()
        };
        let legacy_id = Incarnation::new(7);
        store_id(dir, legacy_id).unwrap();
        let first = start("a:2");
        assert_eq!(first.former_incarnations, [legacy_id]);
        assert_eq!(start("a:2"), first);
        let second = start("b:2");
        assert_eq!(second.former_incarnations, [legacy_id, first.current]);
        assert_eq!(read_pending_id(dir).unwrap(), Some(second.current));
        assert_eq!(start("a:2").current, first.current);
    }
}
