//! Writes the backup, and verifies it before it gets its name.

use super::progress::Progress;
use super::summary::Summary;
use crate::commands::backup::files::{is_stream, resolve_symlinks};
use crate::exit::{Failure, OTHER_FAILURE};
use crate::files::atomic_file::{AtomicFile, parent_dir};
use std::fmt;
use std::fs;
use std::io::{BufReader, Seek};
use std::path::{Path, PathBuf};
use zabkeeper_core::replica::application::Application;
use zabkeeper_server::backup::{BackupReader, load_tree, write_imported_tree};
use zabkeeper_tree::store::{ImportedTree, Store};

/// The backup, which has no name until it is committed.
pub(super) struct Target {
    path: PathBuf,
    file: AtomicFile,
    may_replace: bool,
}

impl Target {
    /// Fails if the file is among `source_paths`, or within one of them.
    pub(super) fn create(
        path: &Path,
        may_replace: bool,
        source_paths: &[PathBuf],
    ) -> Result<Self, Failure> {
        let refuse = |text: &str| Err(Failure::usage(format_args!("{} {text}", path.display())));
        if path.is_dir() || path == Path::new("-") || is_stream(path) {
            return refuse("is not a regular file; the last argument is the backup to write");
        }
        let resolved = resolve_symlinks(path).map_err(|error| write_failure(path, error))?;
        let dir = fs::canonicalize(parent_dir(&resolved));
        let dir = dir.map_err(|error| write_failure(path, error))?;
        let resolved = dir.join(resolved.file_name().unwrap_or_default());
        let mut sources = source_paths.iter().filter_map(|source| fs::canonicalize(source).ok());
        if sources.any(|source| resolved.starts_with(source)) {
            return refuse("is within a source, which must stay unchanged; choose another place");
        }
        if !may_replace && resolved.exists() {
            return refuse("exists; choose another name, or replace it with --force");
        }
        let file = AtomicFile::create(resolved).map_err(|error| write_failure(path, error))?;
        Ok(Self { path: path.to_owned(), file, may_replace })
    }

    /// Writes the tree, loads it again as `restore` would, and compares it with the source's counts.
    pub(super) fn write(
        &self,
        tree: ImportedTree,
        progress: &mut Progress,
        summary: &mut Summary,
    ) -> Result<(), Failure> {
        let mut file = self.file.file();
        progress.report(format_args!("writing {}", self.path.display()));
        write_imported_tree(tree, &mut file)
            .and_then(|()| file.rewind())
            .map_err(|error| write_failure(&self.path, error))?;
        progress.report(format_args!("verifying {}", self.path.display()));
        let mut reader =
            BackupReader::new(BufReader::new(file)).map_err(|error| self.invalid(error))?;
        let store = load_tree(&mut reader).map_err(|error| self.invalid(error))?;
        if !has_counts_of(&store, summary) {
            return Err(self.invalid("its numbers of znodes or sessions are not the source's"));
        }
        summary.file_bytes = reader.offset();
        summary.set_memory_bytes(store.memory_bytes());
        Ok(())
    }

    pub(super) fn commit(self) -> Result<(), Failure> {
        let committed = if self.may_replace { self.file.commit() } else { self.file.commit_new() };
        committed.map_err(|error| write_failure(&self.path, error))
    }

    fn invalid(&self, error: impl fmt::Display) -> Failure {
        write_failure(&self.path, format_args!("the check of the written data failed: {error}"))
    }
}

fn has_counts_of(store: &Store, summary: &Summary) -> bool {
    let ephemeral_count: usize = store.ephemeral_keys().map(|(_, keys)| keys.len()).sum();
    store.len() == summary.kept.znodes
        && store.session_count() == summary.kept.sessions
        && ephemeral_count == summary.kept.ephemeral_znodes
}

fn write_failure(path: &Path, error: impl fmt::Display) -> Failure {
    Failure::new(OTHER_FAILURE, format_args!("cannot write {}: {error}", path.display()))
}
