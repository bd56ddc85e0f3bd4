//! The commands that a run has applied, and the results that the nodes must therefore give.

use super::checker::{Simulated, apply_caught};
use super::replay::Commands;
use crate::violation::Violation;
use std::borrow::Cow;
use std::collections::BTreeMap;
use zabkeeper_core::types::{EntryMeta, Payload, Revision};
use zabkeeper_machine::Machine;
use zabkeeper_machine::adapter::decode_command;

#[derive(Debug)]
pub(super) struct History<M: Machine> {
    /// Repeated attempts of `propose_once` are absent. The commands are encoded, because their type
    /// need not be `Send`.
    pub(super) commands: Vec<(EntryMeta, Payload)>,
    /// The response at the revision of each committed attempt.
    pub(super) responses: BTreeMap<Revision, M::Response>,
    /// The states after some commands. A clone after each command would be slow for a large state.
    pub(super) states: BTreeMap<Revision, M>,
}

impl<M: Simulated> History<M> {
    pub(super) fn new() -> Self {
        Self {
            commands: Vec::new(),
            responses: BTreeMap::new(),
            states: BTreeMap::from([(Revision::ZERO, M::default())]),
        }
    }

    pub(super) fn decoded_commands(&self) -> Commands<M> {
        decode::<M>(&self.commands)
    }

    /// True if the entry with this revision has reached the machine.
    pub(super) fn was_applied(&self, revision: Revision) -> bool {
        self.commands.binary_search_by_key(&revision, |(meta, _)| meta.revision).is_ok()
    }

    /// The time from the first command to the last.
    pub(super) fn span_millis(&self) -> u64 {
        let ends = self.commands.first().zip(self.commands.last());
        ends.map_or(0, |((first, _), (last, _))| last.time.as_millis() - first.time.as_millis())
    }

    pub(super) fn state_at(&self, revision: Revision) -> Result<Cow<'_, M>, Violation> {
        let (saved_at, saved) =
            self.states.range(..=revision).next_back().expect("the initial state");
        let count_up_to = |last| self.commands.partition_point(|(meta, _)| meta.revision <= last);
        let missing = &self.commands[count_up_to(*saved_at)..count_up_to(revision)];
        let mut state = Cow::Borrowed(saved);
        for (meta, command) in decode::<M>(missing) {
            apply_caught(state.to_mut(), meta, &command)?;
        }
        Ok(state)
    }
}

fn decode<M: Machine>(commands: &[(EntryMeta, Payload)]) -> Commands<M> {
    commands.iter().filter_map(|(meta, bytes)| Some((*meta, decode_command(bytes)?.1))).collect()
}
