//! The checks of a user's machine that need no ensemble, but only the commands in their order.

use super::text::{is_same, show, show_difference};
use crate::panics::catch_as_violation;
use crate::violation::{CheckResult, Violation, ensure};
use std::fmt::Debug;
use std::mem;
use std::panic::Location;
use std::sync::Arc;
use zabkeeper_core::replica::{LoadError, StateMachine};
use zabkeeper_core::types::{EntryMeta, Revision};
use zabkeeper_machine::Machine;
use zabkeeper_machine::adapter::{MachineState, decode_command, encode_command};

pub(super) const CONDITION_CHECK: &str = "the invariants hold";
pub(super) const DETERMINISM_CHECK: &str = "apply is deterministic";
pub(super) const DETERMINISM_ADVICE: &str =
    "Look for the order of a HashMap, statics, clocks, random numbers and skipped fields";
pub(super) const SNAPSHOT_CHECK: &str = "a restored snapshot equals the state";
const CLONE_CHECK: &str = "a clone is a snapshot";
const RESPONSE_CHECK: &str = "responses can be stored";

/// What the simulation needs beyond [`Machine`].
pub(super) trait Simulated:
    Machine<Command: Clone + Debug, Response: Sync> + PartialEq + Sync
{
}

impl<M: Machine<Command: Clone + Debug, Response: Sync> + PartialEq + Sync> Simulated for M {}

/// One call of [`Machine::apply`], as [`Simulation::check`](crate::Simulation::check) sees it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Transition<'a, M: Machine> {
    /// The state before the command.
    pub before: &'a M,
    /// The revision and the time of the command.
    pub meta: EntryMeta,
    /// The command that was applied.
    pub command: &'a M::Command,
    /// What `apply` has returned.
    pub response: &'a M::Response,
    /// The state after the command.
    pub after: &'a M,
}

type Predicate<M> = Arc<dyn Fn(&Transition<'_, M>) -> bool + Send + Sync>;

/// An invariant or a check of the user.
#[derive(Clone)]
pub(super) struct Condition<M: Machine> {
    /// Such as "invariant 2".
    pub(super) name: String,
    pub(super) location: &'static Location<'static>,
    /// True if the condition sees only the state after a command.
    pub(super) is_invariant: bool,
    pub(super) holds: Predicate<M>,
}

impl<M: Simulated> Condition<M> {
    fn check(&self, transition: &Transition<'_, M>) -> CheckResult {
        let outcome = match catch_as_violation(|| Ok((self.holds)(transition))) {
            Ok(true) => return Ok(()),
            Ok(false) => "fails".to_owned(),
            Err(panic) => format!("panics with {}", panic.detail),
        };
        let values = if self.is_invariant {
            format!(" for {}", show(transition.after))
        } else if is_same(transition.before, transition.after) {
            format!(" for the last command, which keeps the state {}", show(transition.after))
        } else {
            let states =
                show_difference(("before", transition.before), ("after", transition.after));
            format!(" for the last command{states}")
        };
        let detail = format!("{}: {} {outcome}{values}", self.location, self.name);
        Err(Violation::new(CONDITION_CHECK, detail))
    }
}

/// Applies each command to two instances of a machine, which must agree.
pub(super) struct Checker<M: Machine> {
    conditions: Vec<Condition<M>>,
    state: M,
    /// Comes from a snapshot of `state`, as after a restart.
    copy: M,
    failed_condition: Option<usize>,
}

impl<M: Simulated> Checker<M> {
    pub(super) fn new(conditions: &[Condition<M>], state: M, copy: M) -> Self {
        Self { conditions: conditions.to_vec(), state, copy, failed_condition: None }
    }

    pub(super) const fn state(&self) -> &M {
        &self.state
    }

    /// The index of the user's condition that has failed, if any.
    pub(super) const fn failed_condition(&self) -> Option<usize> {
        self.failed_condition
    }

    pub(super) fn apply(
        &mut self,
        meta: EntryMeta,
        command: &M::Command,
    ) -> Result<M::Response, Violation> {
        let clone = M::CLONE_IS_SNAPSHOT.then(|| self.state.clone());
        let response = apply_caught(&mut self.state, meta, command)?;
        if let Some(clone) = clone {
            ensure!(
                is_same(&self.copy, &clone),
                CLONE_CHECK,
                "after the last command, an earlier clone differs from the state that was cloned. \
                 Remove CLONE_IS_SNAPSHOT, or let clones share no mutable data{}",
                show_difference(("original", &self.copy), ("clone", &clone))
            );
        }
        // The copy has not applied the command yet, which saves a clone of the state.
        let transition = Transition {
            before: &self.copy,
            meta,
            command,
            response: &response,
            after: &self.state,
        };
        let mut conditions = self.conditions.iter().enumerate();
        let failure = conditions
            .find_map(|(index, condition)| Some((index, condition.check(&transition).err()?)));
        self.check_copy(meta, command, &response)?;
        if let Some((index, violation)) = failure {
            self.failed_condition = Some(index);
            return Err(violation);
        }
        check_stored_response(&response)?;
        Ok(response)
    }

    fn check_copy(
        &mut self,
        meta: EntryMeta,
        command: &M::Command,
        response: &M::Response,
    ) -> CheckResult {
        let other = apply_caught(&mut self.copy, meta, command)?;
        ensure!(
            is_same(response, &other),
            DETERMINISM_CHECK,
            "in the same state, the last command gives two responses. {DETERMINISM_ADVICE}{}",
            show_difference(("one", response), ("other", &other))
        );
        ensure!(
            is_same(&self.state, &self.copy),
            DETERMINISM_CHECK,
            "from the same state, the last command leads to two states. {DETERMINISM_ADVICE}{}",
            show_difference(("one", &self.state), ("other", &self.copy))
        );
        Ok(())
    }

    /// Replaces the copy by way of a snapshot, and returns that snapshot.
    pub(super) fn restore_copy(&mut self) -> Result<Vec<u8>, Violation> {
        let stored = MachineState::restored(mem::take(&mut self.state), Revision::ZERO);
        let snapshot = catch_as_violation(|| Ok(stored.try_snapshot()));
        self.state = stored.into_machine();
        let failure = |what, reason: String| {
            let detail = format!("the state cannot be {what}: {reason}\n  {}", show(&self.state));
            Violation::new(SNAPSHOT_CHECK, detail)
        };
        let snapshot = snapshot
            .map_err(|panic| failure("serialized", panic.detail))?
            .map_err(|error| failure("serialized", error))?;
        let restored = restore(&snapshot).map_err(|error| failure("deserialized", error.detail))?;
        ensure!(
            is_same(&self.state, &restored),
            SNAPSHOT_CHECK,
            "the state changes when it is stored. Serialize every field{}",
            show_difference(("original", &self.state), ("restored", &restored))
        );
        self.copy = restored;
        Ok(snapshot)
    }
}

/// The simulation copies machines only by way of snapshots, because a clone may share its data.
pub(super) fn restore<M: Machine>(snapshot: &[u8]) -> Result<M, Violation> {
    match catch_as_violation(|| Ok(MachineState::restore(snapshot)))? {
        Ok(state) => Ok(state.into_machine()),
        Err(LoadError::Undecodable { reason, .. }) => Err(Violation::new(SNAPSHOT_CHECK, reason)),
        Err(error) => Err(Violation::new(SNAPSHOT_CHECK, error.to_string())),
    }
}

/// Turns a panic into a violation that names the command.
pub(super) fn apply_caught<M: Simulated>(
    state: &mut M,
    meta: EntryMeta,
    command: &M::Command,
) -> Result<M::Response, Violation> {
    catch_as_violation(|| Ok(state.apply(meta, command.clone()))).map_err(|panic| {
        Violation::new("apply does not panic", format!("on {}: {}", show(command), panic.detail))
    })
}

/// A repeated `propose_once` gets the response from its stored bytes. Responses are encoded like
/// commands.
fn check_stored_response<R>(response: &R) -> CheckResult
where
    R: PartialEq + Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    let failure = |reason: &str| {
        Violation::new(RESPONSE_CHECK, format!("the response {} {reason}", show(response)))
    };
    let bytes = encode_command(None, response)
        .map_err(|reason| failure(&format!("cannot be serialized: {reason}")))?;
    let (_, stored) =
        decode_command::<R>(&bytes).ok_or_else(|| failure("cannot be deserialized again"))?;
    ensure!(
        is_same(response, &stored),
        RESPONSE_CHECK,
        "a repeated propose_once would get another response. Serialize every field, and use an \
         enum instead of Some(None){}",
        show_difference(("original", response), ("stored", &stored))
    );
    Ok(())
}
