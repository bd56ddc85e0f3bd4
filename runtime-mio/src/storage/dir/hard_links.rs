//! Separates the journal from hard links to its segments, such as those in a history of release
//! 0.8.0. Whoever overwrites such a link would otherwise overwrite acknowledged writes.
//!
//! Archived segments keep their links. Recovery does not need them, and those of a history are too
//! large to be recycled.

use super::files::sync_dir;
use super::free_space::query_free_space;
use super::io_error::is_disk_full;
use crate::storage::journal::file_names::{parse_segment_name, segment_name, spare_segment_name};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Replaces each linked segment among `names` with a copy. If space is short, that is tried only for
/// the last one, to which the journal appends. The start must not wait for space, because only the
/// running node deletes its history, and with it the links.
pub(super) fn copy_linked_segments(
    dir: &Path,
    names: &[String],
    min_free_bytes: u64,
) -> io::Result<()> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
    numbers.sort_unstable();
    let is_linked = |number: &u64| {
        fs::metadata(dir.join(segment_name(*number))).is_ok_and(|file| file.nlink() > 1)
    };
    for number in numbers.iter().copied().rev().filter(is_linked) {
        let is_space_low = query_free_space(dir)?.is_some_and(|space| space.is_low(min_free_bytes));
        let may_copy = !is_space_low || numbers.last() == Some(&number);
        if !may_copy || !try_replace_with_copy(dir, number)? {
            log::warn!(
                "disk space is short, so {} keeps its hard link. Overwrite no file of the history \
                 until you have freed space and restarted the node",
                segment_name(number)
            );
            break;
        }
    }
    Ok(())
}

/// Returns false if the disk is full.
fn try_replace_with_copy(dir: &Path, number: u64) -> io::Result<bool> {
    let segment = dir.join(segment_name(number));
    // Recovery removes all spare files, and so also a copy that was interrupted.
    let copy = dir.join(spare_segment_name(number));
    // A leftover with this name could itself be a link.
    let _ = fs::remove_file(&copy);
    match fs::copy(&segment, &copy).and_then(|_| File::open(&copy)?.sync_all()) {
        Err(error) if is_disk_full(&error) => {
            let _ = fs::remove_file(&copy);
            return Ok(false);
        }
        result => result?,
    }
    fs::rename(&copy, &segment)?;
    sync_dir(dir)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linked_segments_are_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let names = [1, 2, 3].map(segment_name);
        for name in &names {
            fs::write(path(name), name).unwrap();
        }
        fs::hard_link(path(&names[0]), path("first")).unwrap();
        fs::hard_link(path(&names[2]), path("last")).unwrap();
        let inode = path(&names[1]).metadata().unwrap().ino();
        copy_linked_segments(dir.path(), &names, 0).unwrap();
        fs::write(path("first"), "").unwrap();
        fs::write(path("last"), "").unwrap();
        for name in &names {
            assert_eq!(&fs::read_to_string(path(name)).unwrap(), name);
        }
        assert_eq!(path(&names[1]).metadata().unwrap().ino(), inode);
    }
}
