//! Keeps releases up to 0.7.0 from resuming a log that has references.
//!
//! They resume only the newest log. If a power cut has torn its end, they would take its first
//! reference for the torn write, and cut off everything from there. So a *fence* follows such a log:
//! a log without entries that they consider damaged, and after which they begin a new pair. It has no
//! base and continues no log, so all readers ignore it.

use super::directory::Directory;
use super::error::RecordError;
use super::files::{log_path, unless_missing};
use super::log_format::{FENCE_BLOCK, LogDecoder, LogEncoder, Mark};
use crate::storage::{private_open_options, sync_dir};
use std::fs;
use std::io::Write;
use zabkeeper_core::types::{Revision, WallTime};
use zabkeeper_core::zab::Position;

pub(super) struct Fence {
    revision: u64,
    content: Vec<u8>,
}

fn empty_mark(revision: u64) -> Mark {
    let position = Position { revision: Revision::new(revision), ..Position::ZERO };
    Mark { position, time: WallTime::default(), digest: None }
}

/// True if this log, which has just been opened, is a fence.
pub(super) fn is_fence(log: &LogDecoder) -> bool {
    log.mark == empty_mark(log.revision)
}

impl Fence {
    pub(super) fn new(ensemble: &str, log_revision: u64) -> Self {
        let revision = log_revision + 1;
        let mut encoder = LogEncoder::default();
        let mut content = encoder.encode_start(ensemble, &empty_mark(revision));
        encoder.encode_block(FENCE_BLOCK, &[], &mut content);
        content.extend(encoder.encode_batch(Vec::new(), &empty_mark(0)));
        Self { revision, content }
    }

    pub(super) fn write(self, dir: &mut Directory) -> Result<(), RecordError> {
        let path = log_path(&dir.path, self.revision);
        if unless_missing(fs::read(&path))?.as_ref() == Some(&self.content) {
            return Ok(());
        }
        dir.reserve(self.content.len())?;
        unless_missing(fs::remove_file(&path))?;
        let mut file = private_open_options().write(true).create_new(true).open(path)?;
        file.write_all(&self.content)?;
        file.sync_data()?;
        Ok(sync_dir(&dir.path)?)
    }
}
