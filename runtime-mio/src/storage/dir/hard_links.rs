//! Separates the journal from hard links to its segments, such as those in a history of release
//! 0.8.0. Whoever overwrites such a link would otherwise overwrite acknowledged writes.
//!
//! Archived segments keep their links. Recovery does not need them, and those of a history are too
//! large to be recycled.

use super::files::sync_dir;
use super::free_space::query_free_space;
use super::io_error::is_disk_full;
use super::retry::retry_on_disk_full;
use crate::storage::journal::file_names::{parse_segment_name, segment_name, spare_segment_name};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Replaces each linked segment among `names` with a copy. If space is short, only the last one is
/// replaced, because the journal never writes to the others.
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
    if let Some(last) = numbers.pop().filter(is_linked) {
        retry_on_disk_full(|| replace_with_copy(dir, last))?;
    }
    for number in numbers.into_iter().filter(is_linked) {
        if !replace_if_space_allows(dir, number, min_free_bytes)? {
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

fn replace_if_space_allows(dir: &Path, number: u64, min_free_bytes: u64) -> io::Result<bool> {
    if query_free_space(dir)?.is_some_and(|space| space.is_low(min_free_bytes)) {
        return Ok(false);
    }
    match replace_with_copy(dir, number) {
        // The free space does not show a quota.
        Err(error) if is_disk_full(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

fn replace_with_copy(dir: &Path, number: u64) -> io::Result<()> {
    let segment = dir.join(segment_name(number));
    // Recovery removes all spare files, and so also a copy that was interrupted.
    let copy = dir.join(spare_segment_name(number));
    // A leftover with this name could itself be a link.
    let _ = fs::remove_file(&copy);
    fs::copy(&segment, &copy)?;
    File::open(&copy)?.sync_all()?;
    fs::rename(&copy, &segment)?;
    sync_dir(dir)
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
