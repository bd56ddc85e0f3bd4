//! History of recent changes, from which an interrupted watch can report the changes it missed.
//!
//! Each replica keeps its own history, which is not part of the replicated state. Installing a
//! snapshot clears the history. Checkpoints contain its end, so that it survives a restart.
//!
//! The history has all of the latest changes. [`Quiet`] keeps older changes of quiet subtrees.

use super::effects::{Effect, common_parent};
use super::past::Part;
use super::path::Path;
use super::quiet::Quiet;
use super::saving::Saving;
use super::watch::{Changes, Then, Told, Watch};
use crate::replica::LoadError;
use crate::words::{Revision, WallTime};
use crate::zab::Change;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

/// Minimum size of the history that a replica keeps, in bytes. Values are included.
pub const HISTORY_BYTES: usize = 4 << 20;

/// Approximate maximum size of the history in a checkpoint, in bytes.
///
/// After a restart, the replica applies the log entries that follow the checkpoint, and adds their
/// changes to the history. So the checkpoint contains only the end of the history, to save disk
/// writes.
const SAVED_BYTES: usize = 1 << 20;

/// Maximum total size, in bytes, of the changes that a watch can report for one log entry. If the
/// changes are larger, clients must read the current state instead.
pub const TOLD_BYTES: usize = 2 << 20;

/// Maximum number of changes that a watch can report for one log entry. If there are more, clients
/// must read the current state instead.
pub(super) const TOLD: usize = 10_000;

/// Maximum number of gaps in the history: log entries whose changes were too large to keep. A
/// further gap lets the history begin after the oldest one.
const GAPS: usize = 100;

/// Approximate maximum number of changes that the replica examines for one answer to a watch.
pub(super) const LOOKED_AT: usize = 1 << 10;

/// Approximate maximum size of the changes in one answer to a watch, in bytes.
const ANSWER: usize = 64 << 10;

/// Recent changes, stored in a few large buffers. So adding a change rarely needs an allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Changes that are older than `parts`.
    quiet: Quiet,
    /// Time of the log entry that was applied last.
    pub(super) now: WallTime,
    /// Complete parts of the history, oldest first.
    parts: VecDeque<Arc<Part>>,
    /// Total size of the complete parts in bytes.
    bytes: usize,
    /// The newest part of the history, to which changes are added.
    open: Part,
    /// Gaps: log entries whose changes were too large to keep. Each gap has the revision of the
    /// entry, and the deepest path whose subtree contains all its changes.
    gaps: Vec<(Revision, Path)>,
    /// Changes that are being written to a checkpoint.
    saving: Option<Saving>,
    /// Number of history elements in the last checkpoint.
    saved: u16,
    /// Parts of the history that were loaded from a checkpoint, each with its index. Empty once the
    /// loading is complete.
    loading: Vec<(u16, Part)>,
}

impl History {
    /// Clears the history, which then begins after the revision `since`.
    pub(super) fn begin(&mut self, since: Revision) {
        self.parts.clear();
        self.gaps.clear();
        (self.bytes, self.open, self.quiet) = (0, Part::after(since), Quiet::after(since));
    }

    /// Revision after which the history begins.
    #[cfg(feature = "mutants")]
    pub(super) const fn since(&self) -> Revision {
        self.quiet.since()
    }

    /// Begins to save the newest parts of the history in a checkpoint, up to about [`SAVED_BYTES`].
    /// Leaves out everything before the last gap. A gap is a log entry whose changes were too large
    /// to keep.
    pub(super) fn begin_saving(&mut self) {
        let open = (!self.open.is_empty()).then(|| Arc::new(self.open.clone()));
        let gap = self.gaps.last().map_or(Revision::ZERO, |(revision, _)| *revision);
        let (mut parts, mut bytes) = (VecDeque::new(), 0);
        for part in open.into_iter().chain(self.parts.iter().rev().cloned()) {
            if bytes >= SAVED_BYTES || part.since < gap {
                break;
            }
            bytes += part.len();
            parts.push_front(part);
        }
        self.saving = Some(Saving::new(parts, self.saved));
    }

    #[cfg(feature = "mutants")]
    pub(super) const fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// Next element for the checkpoint, or `None` after the last one.
    pub(super) fn save(&mut self) -> Option<Change> {
        let saving = self.saving.as_mut()?;
        let change = saving.next();
        if change.is_none() {
            self.saved = saving.written();
            self.saving = None;
        }
        change
    }

    /// Loads an element of the history from a checkpoint. `name` is the element's name without its
    /// kind.
    pub(super) fn load(&mut self, name: &[u8], value: &[u8]) -> Result<(), LoadError> {
        const WHAT: &str = "a part of the latest changes";
        let place = name.try_into().map_err(|_| LoadError::Malformed(WHAT))?;
        let part = Part::decode(value).map_err(|error| error.while_loading(WHAT))?;
        self.loading.push((u16::from_be_bytes(place), part));
        Ok(())
    }

    /// Completes the loading of the history. `at` is the revision of the loaded state.
    pub(super) fn loaded(&mut self, at: Revision) -> Result<(), LoadError> {
        let mut saved = mem::take(&mut self.loading);
        saved.sort_unstable_by_key(|(place, _)| *place);
        self.saved = saved.last().map_or(0, |(place, _)| place.saturating_add(1));
        self.begin(saved.first().map_or(at, |(_, first)| first.since));
        for (_, part) in saved {
            if part.since != self.open.last {
                return Err(LoadError::Inconsistent("some of the latest changes are missing"));
            }
            if !self.open.is_empty() {
                self.seal();
            }
            self.open = part;
        }
        match self.open.last > at {
            true => Err(LoadError::Inconsistent("a change is later than the state")),
            false => Ok(()),
        }
    }

    /// Adds the changes that the log entry at this revision made.
    pub(super) fn add(&mut self, revision: Revision, effects: &[Effect]) {
        if is_too_much(effects) {
            return self.leave_out(revision, common_parent(effects));
        }
        if !self.open.has_room(effects) {
            self.seal();
        }
        self.open.add(revision, effects);
    }

    /// Records that the changes of a log entry were too large to keep. All changed keys are at or
    /// below `top`, so watches that cover no key in this subtree can still resume.
    fn leave_out(&mut self, revision: Revision, top: Path) {
        if !self.open.is_empty() {
            self.seal();
        }
        self.open.skip_to(revision);
        self.gaps.push((revision, top));
        if self.gaps.len() > GAPS {
            self.quiet.forget(self.gaps.remove(0).0);
        }
    }

    /// Completes the newest part of the history, and begins the next one. Retires the oldest parts
    /// as long as the remaining parts have at least [`HISTORY_BYTES`].
    fn seal(&mut self) {
        self.bytes += self.open.len();
        let mut last = None;
        while let Some(oldest) =
            self.parts.pop_front_if(|oldest| self.bytes - oldest.len() >= HISTORY_BYTES)
        {
            self.bytes -= oldest.len();
            self.quiet.add(self.now, &oldest);
            last = Arc::into_inner(oldest);
        }
        let next = self.open.next(last);
        self.parts.push_back(Arc::new(mem::replace(&mut self.open, next)));
    }

    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`. If `after` is `None`, the client wants only future changes, so the result contains
    /// none.
    pub(super) fn tell(&self, watch: &Watch, after: Option<Revision>) -> Changes {
        let Some(after) = after else { return Changes { told: Vec::new(), then: Then::Live } };
        let is_missing = |gap: &(Revision, Path)| gap.0 > after && watch.overlaps(&gap.1);
        if self.quiet.lacks(watch, after) || self.gaps.iter().any(is_missing) {
            return Changes { told: Vec::new(), then: Then::Lost };
        }
        let top = watch.path.key();
        let first = self.parts.partition_point(|part| part.last <= after);
        let parts = self.parts.range(first..).map(|part| &**part).chain([&self.open]);
        let parts = self.quiet.parts_after(after).chain(parts.filter(|part| part.last > after));
        let (mut told, mut looked_at, mut bytes) = (Vec::new(), 0, 0);
        for did in parts.flat_map(|part| part.iter_after(after)) {
            looked_at += did.effects.len();
            let heard = did.effects.into_iter().filter(|seen| watch.reach.has(&top, &seen.key));
            let effects: Vec<Effect> = heard.map(|seen| seen.effect(watch.values)).collect();
            bytes += bytes_of(&effects);
            // If the limit of examined changes is reached, the answer contains the last examined
            // revision, even if the watch covers none of its changes. The client can then continue
            // after this revision.
            if !effects.is_empty() || looked_at >= LOOKED_AT {
                told.push(Told { revision: did.revision, effects: effects.into() });
            }
            // Check the limits before the iterator decodes the next entry, which may be large.
            let is_last = did.revision >= self.open.last;
            if !is_last && (looked_at >= LOOKED_AT || bytes >= ANSWER) {
                return Changes { told, then: Then::Ask };
            }
        }
        Changes { told, then: Then::Live }
    }
}

/// True if the changes of a log entry are too many or too large for watches to report. Clients must
/// then read the current state instead.
pub fn is_too_much(effects: &[Effect]) -> bool {
    if effects.len() < 2 {
        // A single change is always small enough, because the size of a value is limited.
        return false;
    }
    effects.len() > TOLD || bytes_of(effects) > TOLD_BYTES
}

/// Approximate size of changes in bytes, as counted towards the limits for memory and answers.
pub fn bytes_of(effects: &[Effect]) -> usize {
    let one = |effect: &Effect| {
        let value = effect.value.as_ref().map_or(0, |value| value.len());
        size_of::<Effect>() + effect.key.footprint() + value
    };
    effects.iter().map(one).sum()
}
