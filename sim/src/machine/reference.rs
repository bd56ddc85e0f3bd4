//! Applies the committed commands to a user's machine, and checks the machine at each of them.

use super::checker::{Checker, Condition, SNAPSHOT_CHECK, Simulated};
use super::history::History;
use super::replica::{Guarded, SimulatedReplica};
use super::text::{has_same_words, show};
use crate::model::disk::StoredState;
use crate::model::machine::{MachineReplica, ReferenceMachine};
use crate::panics::catch_as_violation;
use crate::violation::{CheckResult, Violation};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, mem};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{Replica, StateMachine};
use zabkeeper_core::types::{Digest, EntryMeta, Now, Payload, Revision, Rng};
use zabkeeper_core::zab::{Action, Config, Limits, RecoveredState};
use zabkeeper_machine::adapter::{MachineApp, MachineState, decode_command, encode_command};
use zabkeeper_machine::{Machine, ProposalId};

const COMMAND_CHECK: &str = "commands can be stored";

/// A snapshot after every command would take most of the time of a run whose state grows. So after
/// these commands, the distance between two snapshots is proportional to their size, up to a limit.
const COMMANDS_WITH_OWN_SNAPSHOT: usize = 100;
const SNAPSHOT_BYTES_PER_COMMAND: usize = 512;
const MAX_COMMANDS_PER_SNAPSHOT: usize = 32;

pub(super) type Generator<M> = Arc<dyn Fn(&mut Rng, &M) -> <M as Machine>::Command + Send + Sync>;

pub(super) struct Reference<M: Simulated> {
    generator: Generator<M>,
    checker: Checker<M>,
    /// Gives the digest that the nodes must have.
    adapter: MachineState<Guarded<M>>,
    history: History<M>,
    /// The revision at which each command with an id was applied. All attempts have the same bytes.
    first_attempts: BTreeMap<Vec<u8>, Revision>,
    /// The number of applied commands at which the next snapshot is checked.
    next_snapshot_at: usize,
}

impl<M: Simulated> Reference<M> {
    pub(super) fn new(generator: Generator<M>, conditions: &[Condition<M>]) -> Self {
        Self {
            generator,
            checker: Checker::new(conditions, M::default(), M::default()),
            adapter: MachineState::default(),
            history: History::new(),
            first_attempts: BTreeMap::new(),
            next_snapshot_at: 0,
        }
    }

    fn apply_once(&mut self, meta: EntryMeta, bytes: &Payload) -> Result<M::Response, Violation> {
        let (id, command) = decode_command(bytes)
            .ok_or_else(|| Violation::new(COMMAND_CHECK, "a command cannot be decoded again"))?;
        if id.is_some() {
            let first = *self.first_attempts.entry(bytes.to_vec()).or_insert(meta.revision);
            if let Some(response) = self.history.responses.get(&first) {
                return Ok(response.clone());
            }
        }
        self.history.commands.push((meta, bytes.clone()));
        let response = self.checker.apply(meta, &command)?;
        if self.applied_commands() >= self.next_snapshot_at {
            self.check_snapshot()?;
        }
        Ok(response)
    }
}

impl<M: Simulated> ReferenceMachine for Reference<M> {
    fn generate_command(
        &self,
        id: Option<ProposalId>,
        rng: &mut Rng,
    ) -> Result<Payload, Violation> {
        let state = self.checker.state();
        let command = catch_as_violation(|| Ok((self.generator)(rng, state))).map_err(|panic| {
            let detail = format!("{} for {}", panic.detail, show(state));
            Violation::new("the generator does not panic", detail)
        })?;
        let failure =
            |reason: &str| Violation::new(COMMAND_CHECK, format!("{} {reason}", show(&command)));
        let bytes = encode_command(id, &command)
            .map_err(|reason| failure(&format!("cannot be serialized: {reason}")))?;
        let (_, decoded) = decode_command::<M::Command>(&bytes)
            .ok_or_else(|| failure("cannot be deserialized again"))?;
        if !has_same_words(&decoded, &command) {
            return Err(failure(&format!("is deserialized as {}", show(&decoded))));
        } else if bytes.len() > Limits::default().command_bytes {
            return Err(failure("is too large"));
        }
        Ok(bytes)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> CheckResult {
        let response = self.apply_once(meta, command)?;
        self.history.responses.insert(meta.revision, response);
        let _ = self.adapter.apply(meta, command);
        Ok(())
    }

    fn digest(&self) -> Digest {
        self.adapter.digest()
    }

    fn history(&self) -> &dyn Any {
        &self.history
    }

    fn check_snapshot(&mut self) -> CheckResult {
        let snapshot = self.checker.restore_copy()?;
        let applied = self.applied_commands();
        if applied >= COMMANDS_WITH_OWN_SNAPSHOT {
            let distance = snapshot.len().div_ceil(SNAPSHOT_BYTES_PER_COMMAND);
            self.next_snapshot_at = applied + distance.min(MAX_COMMANDS_PER_SNAPSHOT);
        }
        self.history.snapshots.insert(applied, snapshot);
        Ok(())
    }

    fn applied_commands(&self) -> usize {
        self.history.commands.len()
    }

    fn describe_state(&self) -> String {
        format!("{:?}", self.checker.state())
    }

    fn start_replica(
        &self,
        config: Config,
        recovered: RecoveredState,
        stored: &StoredState,
        seed: u64,
        now: Now,
    ) -> Result<(Box<dyn MachineReplica>, Vec<Action>), Violation> {
        let mut app = MachineApp::<Guarded<M>>::empty();
        let loaded = stored.items.iter().try_for_each(|(key, value)| app.load(key, value));
        let loaded = loaded.and_then(|()| app.finish_load(stored.at.revision));
        loaded.map_err(|error| Violation::new(SNAPSHOT_CHECK, error.to_string()))?;
        let (mut replica, mut outputs) = Replica::restore(config, recovered, app, seed, now)
            .map_err(|error| Violation::new("recovery", error.to_string()))?;
        replica.share_step_limits();
        let actions = mem::take(&mut outputs.actions);
        Ok((Box::new(SimulatedReplica { replica, outputs }), actions))
    }
}

impl<M: Simulated> fmt::Debug for Reference<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reference").field("state", self.checker.state()).finish_non_exhaustive()
    }
}
