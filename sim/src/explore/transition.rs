//! Computes and caches transitions. In a transition, a machine handles one input. The result
//! depends only on the machine and the input. The cache saves time, because there are far fewer
//! states of single machines than of the whole ensemble.

use super::fingerprint::{Fingerprinted, fingerprint};
use super::world::{BEYOND_ALL_TIMEOUTS, ExtraOrderings, FROZEN_NOW, Machine, node_config};
use crate::check::quorum::has_history;
use crate::violation::{CheckResult, Violation, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::types::{Epoch, Instant, Now, Txid, WallTime, WriteId};
use zabkeeper_core::zab::{
    Action, Actions, Event, JournalState, Message, Node, NodeEvent, PeerState, Position, Vote,
};

/// Input of a machine.
#[derive(Clone, Hash, Debug)]
pub(super) enum MachineInput {
    Event(Box<NodeEvent>),
    /// All timeouts of the node expire.
    ExpireTimeouts,
    /// The disk completes the given number of writes.
    Flush(u8),
    /// The machine loses power after its disk has completed the given number of pending writes.
    Crash(u8),
    Start,
}

/// Result of a transition.
#[derive(Debug)]
pub(super) struct Transition {
    /// Machine after the transition.
    pub(super) machine: Fingerprinted<Machine>,
    pub(super) output: Actions,
    /// Txid of the last entry that was applied before the transition.
    pub(super) applied_before: Txid,
    /// Txid of the last entry that the node considers committed after the transition.
    pub(super) committed_after: Txid,
    /// Epoch that the node leads after the transition, if any.
    pub(super) led_epoch: Option<Epoch>,
}

type CacheShard = BTreeMap<u128, Arc<Transition>>;

/// Cache of transitions, split into shards so that several threads can use it.
pub(super) struct TransitionCache {
    pub(super) orderings: ExtraOrderings,
    mutant: Option<Mutant>,
    shards: Vec<Mutex<CacheShard>>,
}

impl TransitionCache {
    const SHARD_COUNT: usize = 64;
    /// Maximum number of transitions in a shard. When it is reached, the shard is cleared. This
    /// limits the memory and has no effect on results.
    const MAX_SHARD_ENTRIES: usize = 8000;

    pub(super) fn new(mutant: Option<Mutant>, orderings: ExtraOrderings) -> Self {
        Self {
            orderings,
            mutant,
            shards: (0..Self::SHARD_COUNT).map(|_| Mutex::default()).collect(),
        }
    }

    /// Returns the result of giving `input` to `machine`. Computes it only if it is not cached.
    pub(super) fn get_or_compute(
        &self,
        machine: &Fingerprinted<Machine>,
        input: &MachineInput,
    ) -> Result<Arc<Transition>, Violation> {
        let key = fingerprint(&(machine, input));
        let shard = &self.shards[key as usize % Self::SHARD_COUNT];
        let cached = shard.lock().map(|shard| shard.get(&key).cloned()).unwrap_or_default();
        if let Some(transition) = cached {
            return Ok(transition);
        }
        let transition =
            Arc::new(mutants::with(self.mutant, || Machine::clone(machine).handle_input(input))?);
        if let Ok(mut shard) = shard.lock() {
            if shard.len() >= Self::MAX_SHARD_ENTRIES {
                shard.clear();
            }
            return Ok(shard.entry(key).or_insert(transition).clone());
        }
        Ok(transition)
    }
}

impl Machine {
    fn handle_input(mut self, input: &MachineInput) -> Result<Transition, Violation> {
        match input {
            MachineInput::Event(event) => self.handle_event(FROZEN_NOW, NodeEvent::clone(event), 0),
            MachineInput::ExpireTimeouts => {
                self.handle_event(FROZEN_NOW.after(BEYOND_ALL_TIMEOUTS), Event::Tick, 0)
            }
            MachineInput::Flush(writes) => {
                self.flush_writes(*writes)?;
                let upto = WriteId::new((*writes).into());
                self.handle_event(FROZEN_NOW, Event::Persisted(upto), (*writes).into())
            }
            MachineInput::Crash(flushed) => {
                self.flush_writes(*flushed)?;
                self.node = None;
                self.pending_writes.clear();
                self.issued_journal = self.disk.clone();
                self.finish_transition(Actions::new(), Txid::ZERO, Txid::ZERO, 0)
            }
            MachineInput::Start => self.start(),
        }
    }

    fn start(mut self) -> Result<Transition, Violation> {
        self.boot_count += 1;
        let seed = u64::from(self.id.get()) * 100 + u64::from(self.boot_count);
        let disk = self.disk.clone();
        let identity = self.identity(disk.log.base().membership.list_digest());
        let disk = disk.into_recovered(identity, Position::ZERO);
        let mut output = Actions::new();
        let node = Node::restore(
            node_config(self.id, self.join_info),
            disk,
            seed,
            clock_reading(FROZEN_NOW),
            &mut output,
        );
        self.node = Some(node.map_err(|error| {
            let message = format!("{} cannot start from its disk: {error:?}", self.id);
            Violation::new("storage rules", message)
        })?);
        self.finish_transition(output, Txid::ZERO, Txid::ZERO, 0)
    }

    fn handle_event(
        mut self,
        now: Instant,
        event: impl Into<NodeEvent>,
        completed_writes: u64,
    ) -> Result<Transition, Violation> {
        let mut output = Actions::new();
        let Some(node) = &mut self.node else {
            return self.finish_transition(output, Txid::ZERO, Txid::ZERO, 0);
        };
        let before = node.status();
        node.handle(clock_reading(now), event, &mut output);
        self.finish_transition(output, before.committed, before.applied, completed_writes)
    }

    /// Makes the oldest `writes` pending writes durable.
    fn flush_writes(&mut self, writes: u8) -> CheckResult {
        let before = self.disk.clone();
        for record in self.pending_writes.drain(..usize::from(writes)) {
            self.disk.apply(&record).map_err(|error| {
                let message = format!("{} writes {record:?}: {error}", self.id);
                Violation::new("storage rules", message)
            })?;
        }
        self.check_disk(&before)
    }

    /// Completes a transition: adds the node's new journal records to the pending writes, and runs
    /// the checks that only concern this machine.
    fn finish_transition(
        mut self,
        output: Actions,
        committed: Txid,
        applied: Txid,
        completed_writes: u64,
    ) -> Result<Transition, Violation> {
        for action in &output.actions {
            if let Action::Persist { record, .. } = action {
                self.issued_journal.apply(record).map_err(|error| {
                    let message = format!("{} issues {record:?}: {error}", self.id);
                    Violation::new("storage rules", message)
                })?;
                self.pending_writes.push_back(record.clone());
            }
        }
        let mut committed_after = Txid::ZERO;
        let mut led_epoch = None;
        if let Some(node) = &mut self.node {
            node.assert_invariants();
            node.rebase(FROZEN_NOW, completed_writes);
            committed_after = node.status().committed;
            led_epoch = node.leader_epoch();
            self.check_node(committed, applied)?;
        }
        for action in &output.actions {
            match action {
                Action::Notify { vote, .. } => self.check_vote(vote)?,
                Action::Send { msg: Message::Ack { epoch, upto }, .. } => {
                    self.check_ack(*epoch, *upto, "ACK")?;
                }
                Action::Send { msg: Message::NewLeaderAck { epoch, end, .. }, .. } => {
                    self.check_ack(*epoch, *end, "NEW-LEADER-ACK")?;
                }
                _ => {}
            }
        }
        Ok(Transition {
            machine: Fingerprinted::new(self),
            output,
            applied_before: applied,
            committed_after,
            led_epoch,
        })
    }

    fn check_node(&self, committed: Txid, applied: Txid) -> CheckResult {
        let Some(status) = self.node.as_ref().map(Node::status) else { return Ok(()) };
        let id = self.id;
        let end = self.disk.log.last().txid;
        ensure!(
            status.committed >= committed,
            "CommitMonotone (18)",
            "{id}'s commit goes back from {committed} to {}",
            status.committed
        );
        ensure!(
            status.applied >= applied && status.applied <= status.committed,
            "AppliedMonotone (18)",
            "{id}'s state goes from {applied} to {}, and {} is committed",
            status.applied,
            status.committed
        );
        ensure!(
            status.durable <= end,
            "DurableBeforeAck (14)",
            "{id} takes {} for durable but its disk ends at {end}",
            status.durable
        );
        Ok(())
    }

    /// Checks the disk after its contents have changed from `before`.
    fn check_disk(&self, before: &JournalState) -> CheckResult {
        let id = self.id;
        let disk = &self.disk;
        let accepted =
            |disk: &JournalState| disk.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        let old = (accepted(before), before.current);
        let new = (accepted(disk), disk.current);
        let never_decreases = accepted(disk) >= accepted(before) && disk.current >= before.current;
        let last = disk.log.last().txid;
        ensure!(
            never_decreases && disk.current <= accepted(disk) && last.epoch() <= accepted(disk),
            "EpochMonotone (13)",
            "{id}'s disk goes from accepted and current {old:?} to {new:?}, its log to {last}"
        );
        if let Some((epoch, at)) = self.last_acked {
            ensure!(
                accepted(disk) > epoch || has_history(disk, at),
                "AckStaysTrue (15)",
                "{id} acknowledged {} in {epoch}, but its disk ends at {last} now",
                at.txid
            );
        }
        Ok(())
    }

    fn check_ack(&mut self, epoch: Epoch, upto: Txid, ack_name: &str) -> CheckResult {
        let id = self.id;
        let disk = &self.disk;
        let promised = self.issued_journal.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        ensure!(
            epoch >= promised,
            "NoOldAck (16)",
            "{id} sends {ack_name} for {epoch} after it promised {promised}"
        );
        ensure!(
            disk.current == epoch,
            "DurableBeforeAck (14)",
            "{id} sends {ack_name} for {epoch} but its disk is in {}",
            disk.current
        );
        let at = self.issued_journal.log.position_at(upto).filter(|at| has_history(disk, *at));
        let Some(at) = at else {
            let end = disk.log.last().txid;
            let message = format!("{id} sends {ack_name} up to {upto} but its disk ends at {end}");
            return Err(Violation::new("DurableBeforeAck (14)", message));
        };
        if self
            .last_acked
            .is_none_or(|(acked_epoch, last)| (epoch, at.txid) > (acked_epoch, last.txid))
        {
            self.last_acked = Some((epoch, at));
        }
        Ok(())
    }

    /// Checks a vote. If a node votes for itself, the vote must contain the epoch and the last txid
    /// on the node's disk.
    fn check_vote(&self, vote: &Vote) -> CheckResult {
        let id = self.id;
        let candidate = &vote.candidate;
        let disk = &self.disk;
        let is_self_vote = vote.stance == PeerState::Looking && candidate.node == id;
        ensure!(
            !is_self_vote
                || (candidate.epoch, candidate.txid) == (disk.current, disk.log.last().txid),
            "DurableBeforeAck (14)",
            "{id} stands for election with {} in {} but its disk ends at {} in {}",
            candidate.txid,
            candidate.epoch,
            disk.log.last().txid,
            disk.current
        );
        Ok(())
    }
}

fn clock_reading(at: Instant) -> Now {
    Now { at, wall: WallTime::default() }
}
