//! Chooses the run of deletions that `undelete` reverts without `--at`.
//!
//! A history that lacks the latest run has an earlier one, whose values are stale. So the history
//! must be complete from before the run until now.

use super::deletions::{DeletionRun, Doubt, find_run};
use super::source::{describe_ranges, open_history};
use crate::exit::Failure;
use crate::keys::printable_path;
use std::fmt::Display;
use zabkeeper_core::types::Revision;
use zabkeeper_server::backup::BackupHeader;
use zabkeeper_server::recorder::{History, Point};
use zabkeeper_tree::api::Path;

pub(crate) struct LatestRun {
    pub(crate) run: DeletionRun,
    /// The revision of the running ensemble before the search.
    current_revision: Revision,
    /// The history as it was searched.
    history: History,
}

impl LatestRun {
    pub(crate) fn find(
        dir: &std::path::Path,
        subtree: &Path,
        current_revision: Revision,
    ) -> Result<Self, Failure> {
        let history = open_history(dir, Point::Revision(current_revision))
            .map_err(|failure| ask_for_source(failure.message))?;
        let (run, doubt) =
            find_run(&history, subtree, None).map_err(ask_for_source)?.ok_or_else(|| {
                ask_for_source(format_args!(
                    "this history has no deletion in {}, but that of another node may; {}",
                    printable_path(subtree),
                    describe_ranges(&history)
                ))
            })?;
        let latest = Self { run, current_revision, history };
        let Some(doubt) = doubt else { return Ok(latest) };
        Err(match doubt {
            Doubt::LaterGap => latest.refuse("a gap follows, which may hide a later deletion"),
            Doubt::BeginningNotRecorded => {
                latest.refuse("the deletions may have begun earlier, when nothing was recorded")
            }
            Doubt::BeginningDamaged(error) => latest.refuse(format_args!(
                "the deletions may have begun earlier, in a damaged file ({error})"
            )),
        })
    }

    /// Fails unless the search has covered all that the running ensemble did before the command
    /// began. `past` comes from the history, and `current` from that ensemble.
    pub(crate) fn check_is_current(
        &self,
        past: &BackupHeader,
        current: &BackupHeader,
    ) -> Result<(), Failure> {
        if past.cluster != current.cluster {
            return Err(
                self.refuse("it belongs to another ensemble, and may lack its last changes")
            );
        }
        if self.history.ranges().last().is_some_and(|it| it.end.revision >= self.current_revision) {
            return Ok(());
        }
        Err(self.refuse(format_args!(
            "it ends before the current revision {}, so it may lack a later deletion",
            self.current_revision.get()
        )))
    }

    fn refuse(&self, reason: impl Display) -> Failure {
        Failure::usage(format_args!(
            "{}. By this history, clients last deleted {}, but {reason}. Use the history of another \
             node, or accept the state before these deletions with --at {}",
            describe_ranges(&self.history),
            self.run,
            self.run.revision_before()
        ))
    }
}

fn ask_for_source(cause: impl Display) -> Failure {
    Failure::usage(format_args!("choose a point with --at, or a backup with --from: {cause}"))
}
