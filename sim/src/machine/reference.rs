//! Applies the committed commands to a user's machine, and checks the machine at each of them.

use super::replica::{
    DETERMINISM_ADVICE, DETERMINISM_CHECK, Guarded, History, Simulated, SimulatedReplica, is_same,
    show,
};
use crate::model::disk::StoredState;
use crate::model::machine::{MachineReplica, ReferenceMachine};
use crate::violation::{CheckResult, Violation, ensure};
use std::any::Any;
use std::sync::Arc;
use std::{fmt, mem};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{LoadError, Replica, StateMachine};
use zabkeeper_core::types::{Digest, EntryMeta, Now, Payload, Revision, Rng};
use zabkeeper_core::zab::{Action, Config, Limits, RecoveredState};
use zabkeeper_machine::Machine;
use zabkeeper_machine::adapter::{MachineApp, MachineState, decode_command, encode_command};

const SNAPSHOT_CHECK: &str = "a restored snapshot equals the state";
const COMMAND_CHECK: &str = "commands can be stored";
const MAX_SHOWN_COMMANDS: usize = 10;

pub(super) type Generator<M> = Arc<dyn Fn(&mut Rng, &M) -> <M as Machine>::Command + Send + Sync>;
pub(super) type Invariant<M> = Arc<dyn Fn(&M) -> bool + Send + Sync>;

pub(super) struct Reference<M: Simulated> {
    generator: Generator<M>,
    invariants: Vec<Invariant<M>>,
    state: MachineState<Guarded<M>>,
    /// Restored from a snapshot of `state`, as after a restart.
    copy: MachineState<Guarded<M>>,
    history: History<M>,
    commands: Vec<(Revision, Payload)>,
}

impl<M: Simulated> Reference<M> {
    pub(super) fn new(generator: Generator<M>, invariants: Vec<Invariant<M>>) -> Self {
        let (state, copy, commands) = Default::default();
        let history = History([(Revision::ZERO, (M::default(), None))].into());
        Self { generator, invariants, state, copy, history, commands }
    }

    fn machine(&self) -> &M {
        &self.state.get().0
    }

    fn restore_copy(&self) -> Result<MachineState<Guarded<M>>, Violation> {
        let failure = |what, reason: String| {
            let detail = format!("{} cannot be {what}: {reason}", show(self.machine()));
            Violation::new(SNAPSHOT_CHECK, detail)
        };
        let snapshot = self.state.try_snapshot().map_err(|it| failure("serialized", it))?;
        let copy = MachineState::<Guarded<M>>::restore(&snapshot).map_err(|error| match error {
            LoadError::Undecodable { reason, .. } => failure("deserialized", reason),
            error => failure("deserialized", error.to_string()),
        })?;
        ensure!(
            is_same(self.machine(), &copy.get().0),
            SNAPSHOT_CHECK,
            "{} is restored as {}. Serialize every field",
            show(self.machine()),
            show(&copy.get().0)
        );
        Ok(copy)
    }
}

impl<M: Simulated> ReferenceMachine for Reference<M> {
    fn generate_command(&self, rng: &mut Rng) -> Result<Payload, Violation> {
        let command = (self.generator)(rng, self.machine());
        let failure =
            |reason: &str| Violation::new(COMMAND_CHECK, format!("{} {reason}", show(&command)));
        let bytes = encode_command(None, &command)
            .map_err(|reason| failure(&format!("cannot be serialized: {reason}")))?;
        let (_, decoded) = decode_command::<M::Command>(&bytes)
            .ok_or_else(|| failure("cannot be deserialized again"))?;
        if sorted_debug_text(&decoded) != sorted_debug_text(&command) {
            return Err(failure(&format!("is deserialized as {}", show(&decoded))));
        } else if bytes.len() > Limits::default().command_bytes {
            return Err(failure("is too large"));
        }
        Ok(bytes)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> CheckResult {
        self.commands.push((meta.revision, command.clone()));
        let mut copy = mem::take(&mut self.copy);
        let [response, other] = [&mut self.state, &mut copy].map(|it| it.apply(meta, command).ok());
        ensure!(
            is_same(&response, &other),
            DETERMINISM_CHECK,
            "in the same state, the last command gives the responses {} and {}. {DETERMINISM_ADVICE}",
            response.as_ref().map_or(String::new(), show),
            other.as_ref().map_or(String::new(), show)
        );
        ensure!(
            is_same(self.machine(), &copy.get().0),
            DETERMINISM_CHECK,
            "from the same state, the last command leads to {} and to {}. {DETERMINISM_ADVICE}",
            show(self.machine()),
            show(&copy.get().0)
        );
        self.copy = self.restore_copy()?;
        for (number, invariant) in (1..).zip(&self.invariants) {
            ensure!(
                invariant(self.machine()),
                "the invariants hold",
                "invariant {number} fails for {}",
                show(self.machine())
            );
        }
        self.history.0.insert(meta.revision, (self.machine().clone(), response));
        Ok(())
    }

    fn digest(&self) -> Digest {
        self.state.digest()
    }

    fn history(&self) -> &dyn Any {
        &self.history
    }

    fn describe_commands(&self) -> String {
        let count = self.commands.len();
        let shown = self.commands.iter().skip(count.saturating_sub(MAX_SHOWN_COMMANDS));
        let lines = shown.filter_map(|(revision, bytes)| {
            let (_, command) = decode_command::<M::Command>(bytes)?;
            Some(format!("\n  {revision}: {}", show(&command)))
        });
        format!("{count} command(s) were committed, most recently:{}", lines.collect::<String>())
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
        f.debug_struct("Reference").field("state", &self.state).finish_non_exhaustive()
    }
}

/// Lets commands be compared without `PartialEq`, and whatever the order of their hash maps is.
fn sorted_debug_text(value: &impl fmt::Debug) -> Vec<u8> {
    let mut text = format!("{value:?}").into_bytes();
    text.sort_unstable();
    text
}
