//! AuthorizedWrite (90): with access `on`, roles refuse a command exactly if its sender lacks a
//! permission at its revision. With `log-only`, the same commands are reported, but none is
//! refused.

use super::WRITE_INVARIANT;
use super::state::AccessState;
use crate::check::sessions::AppliedEntry;
use crate::check::zookeeper::model::ZkModel;
use crate::clients::commands::PROTECTED_PARENT;
use crate::variants::unknown_variant;
use crate::violation::{CheckResult, ensure};
use std::iter;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::{
    AccessDenial, AccessMode, CallerId, Command, CommandError, CreateMode, Credential,
    ParentPolicy, Path, Permission, Response, Step, Txn, TxnResult,
};

/// A committed command with its sender.
pub(crate) struct AttributedCommand<'a> {
    pub(crate) caller: CallerId,
    pub(crate) credential: Option<Credential>,
    pub(crate) command: &'a Command,
    /// What the store has reported for the audit log.
    pub(crate) denial: Option<&'a AccessDenial>,
}

/// Checks a native command on keys. `tree` is the state before it.
pub(super) fn check_command(
    state: &AccessState,
    sent: &AttributedCommand<'_>,
    session: Option<SessionId>,
    applied: &AppliedEntry<'_>,
    tree: &ZkModel,
) -> CheckResult {
    let AttributedCommand { caller, command, denial, .. } = *sent;
    let is_enforced = state.mode == AccessMode::On;
    let unpermitted = match state.mode {
        AccessMode::Off => None,
        _ => Execution { state, caller, tree, changes: Vec::new() }.run(command, applied.response),
    };
    let is_refused = applied.response.command_error() == Some(CommandError::PermissionDenied);
    let refused = is_refused.then(|| failed_step(applied.response).unwrap_or_default());
    let is_correct = match unpermitted {
        Some(index) if is_enforced => refused == Some(index),
        _ => refused.is_none() || may_meet_acl(command) && !state.bypasses_acls(caller),
    };
    let uses_foreign_session = state.mode == AccessMode::LogOnly
        && session.is_some_and(|session| !state.allows_takeover(caller, session));
    let must_report = unpermitted.is_some() || uses_foreign_session;
    let reported = denial.map(|denial| (denial.caller, denial.is_enforced));
    ensure!(
        is_correct && reported == must_report.then_some((caller, is_enforced)),
        WRITE_INVARIANT,
        "{command:?} of {caller:?} lacks a permission in step {unpermitted:?} at {}, but leads to {:?} \
         and {denial:?}, with {state:?}",
        applied.entry.revision,
        applied.response
    );
    for effect in applied.effects {
        ensure!(
            !state.refuses(caller, Permission::Write, &effect.path()),
            WRITE_INVARIANT,
            "{caller:?} causes {effect:?}, with {state:?}"
        );
    }
    Ok(())
}

fn failed_step(response: &Response) -> Option<usize> {
    match response {
        Response::Txn(TxnResult { steps: Err(failure), .. }) => Some(failure.index as usize),
        _ => None,
    }
}

/// True if an ACL may refuse the command. AclEnforced (84) covers these refusals.
fn may_meet_acl(command: &Command) -> bool {
    command.paths().iter().any(|path| path.segments().next() == Some(PROTECTED_PARENT))
}

/// What an earlier step of a transaction has done to a key.
enum KeyChange {
    Created { is_ephemeral: bool },
    SubtreeDeleted,
}

/// Follows a command as far as the store has executed it.
struct Execution<'a> {
    state: &'a AccessState,
    caller: CallerId,
    tree: &'a ZkModel,
    changes: Vec<(Path, KeyChange)>,
}

impl Execution<'_> {
    /// Index of the first step that lacks a permission. The conditions count as the first step.
    fn run(&mut self, command: &Command, response: &Response) -> Option<usize> {
        let is_permitted = match command {
            Command::Add { path, .. } | Command::Set { path, .. } => {
                self.write(path, ParentPolicy::Make, CreateMode::Persistent)
            }
            Command::Delete { path, .. } | Command::Clear { path } => {
                self.allows(Permission::Write, path)
            }
            Command::Txn(txn) => return self.run_txn(txn, response),
            _ => unknown_variant(),
        };
        (!is_permitted).then_some(0)
    }

    fn run_txn(&mut self, txn: &Txn, response: &Response) -> Option<usize> {
        if !txn.checks.iter().all(|check| self.allows(Permission::Read, &check.path)) {
            return Some(0);
        }
        let checks_passed = matches!(response, Response::Txn(result) if result.checks_passed);
        let steps = if checks_passed { &txn.then } else { &txn.otherwise };
        let lacks_session = response.command_error() == Some(CommandError::NoSession);
        let step_count = match failed_step(response) {
            // This step has failed before it touched a key.
            Some(index) if lacks_session && matches!(steps[index], Step::Add { .. }) => index,
            Some(index) => index + 1,
            None => steps.len(),
        };
        steps.iter().take(step_count).position(|step| !self.run_step(step))
    }

    /// Returns true if the step is permitted.
    fn run_step(&mut self, step: &Step) -> bool {
        match step {
            Step::Check(_) | Step::Get(_) => self.allows(Permission::Read, step.path()),
            Step::Add { path, parents, mode, .. } => self.write(path, *parents, *mode),
            Step::Set { path, parents, .. } => self.write(path, *parents, CreateMode::Persistent),
            // The number is wrong if an earlier step has changed the parent. But clients send no
            // such transaction for a parent whose numbered children have grants.
            Step::AddSequential { parent, prefix, parents, mode, .. } => {
                self.write(&self.tree.next_sequential_path(parent, prefix), *parents, *mode)
            }
            Step::Delete { path, .. } => {
                self.changes.push((path.clone(), KeyChange::SubtreeDeleted));
                self.allows(Permission::Write, path)
            }
            _ => unknown_variant(),
        }
    }

    /// Creates or sets a key. Returns true if that is permitted.
    fn write(&mut self, path: &Path, parents: ParentPolicy, mode: CreateMode) -> bool {
        let mut is_permitted = self.allows(Permission::Write, path);
        for key in iter::successors(Some(path.clone()), Path::parent) {
            let is_ephemeral = self.is_ephemeral(&key);
            // The error for an ephemeral ancestor would reveal it, like that for a missing one.
            if is_ephemeral != Some(false) {
                is_permitted &= self.allows(Permission::Write, &key);
            }
            let is_parent = key != *path;
            if is_ephemeral.is_some() || is_parent && parents == ParentPolicy::Need {
                break;
            }
            let is_ephemeral = !is_parent && mode == CreateMode::Ephemeral;
            self.changes.push((key, KeyChange::Created { is_ephemeral }));
        }
        is_permitted
    }

    /// `None` if the key does not exist.
    fn is_ephemeral(&self, path: &Path) -> Option<bool> {
        for (changed, change) in self.changes.iter().rev() {
            match change {
                KeyChange::Created { is_ephemeral } if changed == path => {
                    return Some(*is_ephemeral);
                }
                KeyChange::SubtreeDeleted if path.starts_with(changed) => return None,
                _ => {}
            }
        }
        self.tree.is_ephemeral(path)
    }

    fn allows(&self, permission: Permission, path: &Path) -> bool {
        self.state.allows(self.caller, permission, path)
    }
}
