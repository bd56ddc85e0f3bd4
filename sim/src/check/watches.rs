//! Invariants of watches. WatchComplete (35): a watch reports every change once and in order.
//! WatchOrder (36): a watch reports a change before any answer on the same connection shows that
//! change. CurrentAcl (96): the history shows no key that an ACL hides when a watch is set.

use super::global_log::GlobalLog;
use crate::violation::{CheckResult, Violation, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::types::{Payload, Revision};
use zabkeeper_tree::api::{
    Effect, Path, RequestResult, Response, RevisionChanges, Watch, WatchReport, WatchScope,
    WatchStatus,
};
use zabkeeper_tree::client::WatchEvent;

/// Whether ACLs hide keys from the client of a watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AclScope {
    Public,
    /// The client is an admin.
    All,
    /// The client may have become an admin, or have ceased to be one.
    Either,
}

/// Events that a watch has reported, and the state that follows from them.
#[derive(Clone, Debug)]
pub struct WatchChecker {
    watch: Watch,
    acl_scope: AclScope,
    /// Revision up to which the watch has reported all changes; `None` before the watch was first
    /// set.
    reported_upto: Option<Revision>,
    /// True from [`WatchEvent::Lost`] to [`WatchEvent::Whole`]: the watch has missed changes, and
    /// therefore reports the whole current state in several parts.
    is_resyncing: bool,
    /// True if the complete state follows from the reported events. False if they only describe the
    /// changes since the watch was set.
    has_full_state: bool,
    /// True after a new ensemble has replaced the old one, until the watch reports that changes
    /// were lost. It must report this before any other event.
    must_report_loss: bool,
    /// Keys that exist according to the watch, with their versions and values.
    keys: BTreeMap<Path, (u64, Option<Payload>)>,
}

impl WatchChecker {
    /// Begins to check a watch that must report all changes after this revision.
    pub fn new(watch: Watch, after: Option<Revision>) -> Self {
        let has_full_state = after == Some(Revision::ZERO);
        Self {
            watch,
            acl_scope: AclScope::Public,
            reported_upto: after,
            is_resyncing: false,
            has_full_state,
            must_report_loss: false,
            keys: BTreeMap::new(),
        }
    }

    pub(crate) const fn with_acl_scope(mut self, acl_scope: AclScope) -> Self {
        self.acl_scope = acl_scope;
        self
    }

    /// Resets the checks of the watch, because a new ensemble has replaced the old one. The
    /// revisions of the new ensemble start at zero.
    pub fn reset(&mut self) {
        self.must_report_loss |= self.reported_upto.is_some();
        self.reported_upto = None;
        self.is_resyncing = false;
        self.has_full_state = false;
        self.keys.clear();
    }

    /// Checks an event that the watch reports.
    pub fn on_event(&mut self, event: WatchEvent, log: &GlobalLog) -> CheckResult {
        if matches!(event, WatchEvent::Lost(_)) {
            self.must_report_loss = false;
        }
        ensure!(
            !self.must_report_loss,
            "WatchComplete (35)",
            "a watch {:?} goes on in another ensemble, and hears {event:?}",
            self.watch
        );
        match event {
            WatchEvent::Changes(changes) => self.on_changes(&changes, log)?,
            WatchEvent::Upto(revision) => self.advance_to(revision, log)?,
            WatchEvent::Lost(revision) => {
                self.reported_upto = self.reported_upto.max(Some(revision));
                self.is_resyncing = true;
                self.has_full_state = true;
                self.keys.clear();
            }
            WatchEvent::State(nodes) => {
                let nodes = nodes.into_iter().map(|it| (it.path, (it.stat.version, it.value)));
                self.keys.extend(nodes);
            }
            WatchEvent::Whole => self.is_resyncing = false,
        }
        Ok(())
    }

    fn on_changes(&mut self, changes: &RevisionChanges, log: &GlobalLog) -> CheckResult {
        let RevisionChanges { revision, effects } = changes;
        self.advance_to(Revision::new(revision.get() - 1), log)?;
        let expected =
            log.effects().get(revision).map(|all| self.reportable_effects(*revision, all, log));
        let is_for_admin = self.acl_scope == AclScope::Either
            && log.effects().get(revision).is_some_and(|all| self.covered_effects(all) == *effects);
        ensure!(
            (expected.as_ref() == Some(effects) || is_for_admin)
                && self.reported_upto < Some(*revision),
            "WatchComplete (35)",
            "a watch {:?} that knows all up to {:?} hears of {effects:?} at {revision}, which did {expected:?}",
            self.watch,
            self.reported_upto
        );
        self.reported_upto = Some(*revision);
        for effect in &**effects {
            match effect.after {
                Some(version) => {
                    self.keys.insert(effect.path(), (version, effect.value.clone()));
                }
                None => {
                    self.keys.remove(&effect.path());
                }
            }
        }
        Ok(())
    }

    /// Those effects of the entry `at` that the watch covers and that no ACL hides.
    fn reportable_effects(
        &self,
        at: Revision,
        effects: &Arc<[Effect]>,
        log: &GlobalLog,
    ) -> Arc<[Effect]> {
        if self.acl_scope == AclScope::All {
            return self.covered_effects(effects);
        }
        self.covered_effects(&log.zookeeper.public_effects(&self.watch.path, at, effects))
    }

    fn covered_effects(&self, effects: &[Effect]) -> Arc<[Effect]> {
        let covered = effects.iter().filter(|effect| self.covers(&effect.path()));
        covered.map(|it| if self.watch.values { it.clone() } else { it.without_value() }).collect()
    }

    fn covers(&self, key: &Path) -> bool {
        let Watch { path, scope, .. } = &self.watch;
        match scope {
            WatchScope::Node => key == path,
            WatchScope::Children => key.parent().as_ref() == Some(path),
            WatchScope::Subtree => key.starts_with(path),
        }
    }

    /// Checks the past changes in the first report of a watch, which was set at the revision `at`.
    pub(crate) fn check_history(
        &self,
        at: Revision,
        report: &WatchReport,
        log: &GlobalLog,
    ) -> CheckResult {
        if self.acl_scope != AclScope::Public {
            return Ok(());
        }
        for effect in report.changes.iter().flat_map(|changes| changes.effects.iter()) {
            ensure!(
                !log.zookeeper.is_hidden_below(&self.watch.path, &effect.path(), at),
                "CurrentAcl (96)",
                "a watch {:?} hears of {effect:?}, which an ACL hides at {at}",
                self.watch
            );
        }
        Ok(())
    }

    /// Checks that the watch has missed no change up to this entry.
    fn advance_to(&mut self, revision: Revision, log: &GlobalLog) -> CheckResult {
        if let Some(missed) = self.first_missed(revision, log) {
            let detail = format!("a watch {:?} was never told of {missed}", self.watch);
            return Err(Violation::new("WatchComplete (35)", detail));
        }
        self.reported_upto = self.reported_upto.max(Some(revision));
        Ok(())
    }

    /// First entry up to `upto` that the watch should have reported but has not.
    fn first_missed(&self, upto: Revision, log: &GlobalLog) -> Option<Revision> {
        let after = self.reported_upto.filter(|after| *after < upto)?;
        let later = log.effects().range(Revision::new(after.get() + 1)..=upto);
        let mut unreported =
            later.filter(|(at, effects)| !self.reportable_effects(**at, effects, log).is_empty());
        unreported.next().map(|(revision, _)| *revision)
    }

    /// Checks an answer on a connection. `is_set` is true while the watch is set on this
    /// connection. During that time, the watch must have reported all changes that an answer shows.
    pub fn check_watch_order(
        &self,
        is_set: &mut bool,
        result: &RequestResult<Response>,
        log: &GlobalLog,
    ) -> CheckResult {
        let RequestResult::Done { revision, response } = result else { return Ok(()) };
        if let Response::Changes(changes) = response {
            if !*is_set {
                self.check_history(*revision, changes, log)?;
            }
            *is_set = changes.status != WatchStatus::MustResume;
            return Ok(());
        }
        let missed = self.first_missed(*revision, log).filter(|_| *is_set);
        ensure!(
            missed.is_none(),
            "WatchOrder (36)",
            "an answer shows the state at {revision}, but the watch {:?} was not told of {missed:?}",
            self.watch
        );
        Ok(())
    }

    /// Describes what the watch has yet to report. Returns `None` if it is up to date.
    pub fn describe_unreported_changes(&self, log: &GlobalLog) -> Option<String> {
        let last = log.last_committed().revision;
        let missed = self.first_missed(last, log);
        let is_behind = self.reported_upto.is_none() || self.is_resyncing || missed.is_some();
        is_behind.then(|| format!("a watch {:?} has not heard of {missed:?}", self.watch))
    }

    pub(crate) const fn path(&self) -> &Path {
        &self.watch.path
    }

    /// True if the watch must read the current state, but an ACL forbids that.
    pub(crate) fn is_blocked_by_acl(&self, log: &GlobalLog) -> bool {
        self.is_resyncing && log.zookeeper.has_hidden_key(&self.watch.path)
    }

    /// Checks that the state that results from the watch's events equals the committed state.
    pub fn check_final_state(&self, log: &GlobalLog) -> CheckResult {
        if !self.has_full_state || self.describe_unreported_changes(log).is_some() {
            return Ok(());
        }
        let last = log.last_committed().revision;
        // The root exists from the start, so no watch reports its creation.
        // Nor does a watch report that an ACL begins or ceases to hide a key.
        let is_reported = |key: &Path| !key.is_root() && !log.zookeeper.was_ever_hidden(key);
        let is_watched = |key: &Path| is_reported(key) && self.covers(key);
        let committed = log.keys_at(last).filter(|found| is_watched(&found.path));
        let committed: BTreeMap<_, _> = committed
            .map(|key| {
                (
                    key.path.clone(),
                    (key.stat.version, key.value.clone().filter(|_| self.watch.values)),
                )
            })
            .collect();
        let mut reported = self.keys.clone();
        reported.retain(|key, _| is_reported(key));
        ensure!(
            reported == committed,
            "WatchComplete (35)",
            "by what the watch {:?} heard there is {reported:?}, but it is {committed:?}",
            self.watch
        );
        Ok(())
    }
}
