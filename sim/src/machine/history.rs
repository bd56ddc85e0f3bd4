//! The commands that a run has applied, and the results that the nodes must therefore give.

use super::checker::{Simulated, apply_caught, restore};
use super::replay::Commands;
use crate::violation::Violation;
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
    /// Some serialized states, by the number of commands that they contain.
    pub(super) snapshots: BTreeMap<usize, Vec<u8>>,
}

impl<M: Simulated> History<M> {
    pub(super) fn new() -> Self {
        Self { commands: Vec::new(), responses: BTreeMap::new(), snapshots: BTreeMap::new() }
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

    pub(super) fn state_at(&self, revision: Revision) -> Result<M, Violation> {
        let count = self.commands.partition_point(|(meta, _)| meta.revision <= revision);
        let (saved_count, mut state) = match self.snapshots.range(..=count).next_back() {
            Some((saved_count, snapshot)) => (*saved_count, restore(snapshot)?),
            None => (0, M::default()),
        };
        for (meta, command) in decode::<M>(&self.commands[saved_count..count]) {
            apply_caught(&mut state, meta, &command)?;
        }
        Ok(state)
    }
}

fn decode<M: Machine>(commands: &[(EntryMeta, Payload)]) -> Commands<M> {
    commands.iter().filter_map(|(meta, bytes)| Some((*meta, decode_command(bytes)?.1))).collect()
}
