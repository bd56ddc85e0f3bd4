//! A machine: its disk, its clocks, and its process while one runs.

use super::bandwidth::DiskSpeed;
use super::disk::Disk;
use super::disk::queue::DiskFile;
use super::disk::space::FreeSpace;
use super::machine::{Boxed, MachineReplica};
use super::vote_keys::VoteKey;
use crate::clients::connections::ClientConnections;
use crate::plan::options::SimOptions;
use crate::rng::{RngStream, stream_rng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use zabkeeper_core::replica::{Input, Outputs, Replica};
use zabkeeper_core::types::{
    ConnId, Incarnation, Instant, NodeId, Now, RequestId, Rng, RngExt, Round, Txid, WallTime,
};
use zabkeeper_core::zab::{
    Config, Event, HaltReason, Identity, ItemChange, JournalState, LogBase, Member, Membership,
    Node, ProbeResult, RecoveredState, Status,
};
use zabkeeper_tree::api::Query;
use zabkeeper_tree::store::Store;

/// What the wall clocks show when a run begins.
pub(crate) const WALL_CLOCK_START_MILLIS: u64 = 1_700_000_000_000;

/// A machine of the cluster.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Host {
    /// Id of the node on this machine.
    pub id: NodeId,
    pub config: Config,
    pub disk: Disk,
    /// Journal including the records that the running process has issued but not yet flushed.
    pub issued_journal: JournalState,
    /// Copy of the disk, made while the machine was stopped. A fault may restore it later.
    pub disk_copy: Option<Disk>,
    /// Journal of the previous disk, if the disk of this machine was lost or replaced.
    pub previous_journal: Option<JournalState>,
    /// True once the disk was lost or replaced. From then on, the ensemble must not count this
    /// machine in quorums.
    pub disk_replaced: bool,
    /// True while the disk belongs to another ensemble, which shares no history with the simulated
    /// one.
    pub has_foreign_disk: bool,
    /// True if the replaced disk makes the node a quorum of its own: see `world/faults/twins.rs`.
    pub is_twin: bool,
    /// True for a machine that has not been added to the ensemble yet.
    pub is_spare: bool,
    /// True once the first committed membership is certainly on the disk: the process has reported
    /// the commit, and all records that it has issued are flushed.
    pub formation_is_durable: bool,
    /// Number of processes started on this machine.
    pub boot_count: u64,
    /// Value of [`Self::unpaused_micros`] when the state store last made progress.
    store_progress_at: u64,
    /// Value of [`Self::unpaused_micros`] when the journal last made progress.
    journal_progress_at: u64,
    /// Number of log reads from the disk.
    pub log_read_count: u64,
    /// Speed of the disk.
    pub disk_speed: DiskSpeed,
    /// Free space of the disk.
    pub free_space: FreeSpace,
    /// The running process, if any.
    pub process: Option<Process>,
    /// Reason why the last process halted, if it did.
    pub halt_reason: Option<HaltReason>,
    pub planned_crash: Option<PlannedCrash>,
    /// Error of the wall clock in milliseconds.
    pub wall_skew_millis: i64,
    /// The reading of a wall clock that moves only when it is set, apart from its error.
    pub(crate) fixed_wall_millis: Option<u64>,
    /// Random generator for the choices of this machine, such as the delays of timers.
    pub rng: Rng,
    drift_ppm: i64,
    clock_offset_micros: u64,
    /// Start of the machine's current suspension, during which its clock stands still.
    suspended_since: Option<u64>,
    suspended_micros: u64,
    /// Start of the current pause of the process. A suspension of the machine is also treated as a
    /// pause.
    paused_since: Option<u64>,
    paused_micros: u64,
}

/// Power loss in the middle of a step.
#[derive(Clone, Copy, Debug)]
pub struct PlannedCrash {
    /// Number of actions that the process carries out before the power fails.
    pub actions_left: u32,
    /// Microseconds until the machine restarts.
    pub downtime_micros: u64,
}

/// A running or paused process.
#[derive(Debug)]
pub struct Process {
    /// The node and its application.
    pub replica: Replica<Store>,
    /// Takes the place of `replica` in a run with a user's machine. That field is public, so it
    /// keeps its type, and then has an idle replica. The methods of `Process` choose the right one.
    pub(crate) machine: Option<Boxed<dyn MachineReplica>>,
    /// Status of the replica after its last step.
    pub status: Status,
    /// Inputs that arrived during a pause; `None` while the process is not paused.
    pub paused_inputs: Option<Vec<Input<Query>>>,
    /// Time at which the process's timer fires.
    pub tick_at: Option<u64>,
    /// Time until which the process is busy with the inputs that it has already taken.
    pub busy_until: u64,
    /// Inputs that arrived while the process was busy.
    pub queued_inputs: VecDeque<Input<Query>>,
    /// True if `next_queued_input` has already moved the timer event to the end of `queued_inputs`.
    /// It moves the event only once, so that later inputs cannot delay it again.
    pub tick_requeued: bool,
    /// True once the process has reported that the first membership is committed.
    pub saw_membership: bool,
    /// Last entry that the newest checkpoint contains.
    pub last_checkpoint: Option<Txid>,
    /// Parts of the next checkpoint, each with the last entry that the checkpoint will contain.
    pub checkpoint_parts: Vec<(Txid, Vec<ItemChange>)>,
    /// Log reads in progress: for each connection, the entry after which the read begins.
    pub pending_log_reads: BTreeMap<ConnId, Txid>,
    /// Followers that have identified themselves on a connection, but have not promised an epoch
    /// on it. They are recorded here because the process can receive the promise after the follower
    /// has closed the connection.
    pub unpromised_followers: BTreeMap<ConnId, NodeId>,
    /// Unanswered client requests, each with the id of the simulated call that caused it, if any.
    pub pending_requests: BTreeMap<RequestId, Option<usize>>,
    /// Unanswered requests whose callers have given up. An answer is unnecessary but harmless.
    pub cancelled_requests: BTreeSet<RequestId>,
    /// Connections of clients.
    pub connections: ClientConnections,
    pub(crate) vote_keys: BTreeMap<NodeId, VoteKey>,
}

impl Host {
    /// Creates a machine with an initialised, empty disk.
    pub fn new(seed: u64, identity: Identity, base: LogBase, options: &SimOptions) -> Self {
        let id = identity.node;
        let mut rng = stream_rng(seed, RngStream::Clock).split(u64::from(id.get()));
        let max_drift = u64::from(options.drift_ppm);
        let drift_ppm = rng.between(0, 2 * max_drift) as i64 - max_drift as i64;
        let clock_offset = rng.between(0, 1_000_000_000);
        let disk = Disk::new(identity, base);
        Self {
            id,
            config: options.config(id),
            issued_journal: disk.journal_state.clone(),
            disk,
            disk_copy: None,
            previous_journal: None,
            disk_replaced: false,
            has_foreign_disk: false,
            is_twin: false,
            is_spare: false,
            formation_is_durable: false,
            boot_count: 0,
            store_progress_at: 0,
            journal_progress_at: 0,
            log_read_count: 0,
            disk_speed: DiskSpeed::new(options),
            free_space: FreeSpace::default(),
            process: None,
            halt_reason: None,
            planned_crash: None,
            wall_skew_millis: 0,
            fixed_wall_millis: None,
            rng,
            drift_ppm,
            clock_offset_micros: clock_offset,
            suspended_since: None,
            suspended_micros: 0,
            paused_since: None,
            paused_micros: 0,
        }
    }

    /// Suspends the machine: its monotonic clock stands still until it wakes.
    pub fn suspend(&mut self, now: u64) {
        self.suspended_since.get_or_insert(now);
    }

    /// Pauses the process.
    pub fn pause(&mut self, now: u64) {
        self.paused_since.get_or_insert(now);
    }

    /// Ends a suspension or a pause.
    pub fn resume(&mut self, now: u64) {
        self.suspended_micros += self.suspended_since.take().map_or(0, |since| now - since);
        self.paused_micros += self.paused_since.take().map_or(0, |since| now - since);
    }

    /// Microseconds from the start of the simulation to `now`, not counting the time during which
    /// the machine was suspended.
    fn unsuspended_micros(&self, now: u64) -> u64 {
        self.suspended_since.map_or(now, |since| since.min(now)) - self.suspended_micros
    }

    /// Microseconds from the start of the simulation to `now`, not counting the time during which
    /// the process was paused. A paused process cannot observe the progress of its disk.
    fn unpaused_micros(&self, now: u64) -> u64 {
        self.paused_since.map_or(now, |since| since.min(now)) - self.paused_micros
    }

    /// Readings of the machine's clocks at the simulation time `now`.
    pub fn clock(&self, now: u64) -> Now {
        let local = i128::from(self.unsuspended_micros(now))
            * i128::from(1_000_000 + self.drift_ppm)
            / 1_000_000;
        let exact_wall = self.fixed_wall_millis.unwrap_or(WALL_CLOCK_START_MILLIS + now / 1000);
        let wall = exact_wall as i64 + self.wall_skew_millis;
        Now {
            at: Instant::from_micros(self.clock_offset_micros + local as u64),
            wall: WallTime::from_millis(wall as u64),
        }
    }

    /// Simulation time at which the machine's clock first shows `at` or later.
    pub fn to_sim_time(&self, at: Instant) -> u64 {
        let local = i128::from(at.as_micros().saturating_sub(self.clock_offset_micros));
        let rate = i128::from(1_000_000 + self.drift_ppm);
        let unsuspended = u64::try_from((local * 1_000_000 + rate - 1) / rate).unwrap_or(u64::MAX);
        unsuspended.saturating_add(self.suspended_micros)
    }

    /// Journal whose records may have counted towards a quorum. If the disk was lost or replaced,
    /// this is the journal of the previous disk.
    pub fn quorum_journals(&self) -> impl Iterator<Item = &JournalState> {
        let current = (!self.disk_replaced).then_some(&self.disk.journal_state);
        current.into_iter().chain(&self.previous_journal)
    }

    /// Election round of the process.
    pub fn election_round(&self) -> Round {
        self.process.as_ref().map_or(Round::default(), |process| process.status.round)
    }

    /// Replaces the disk after a new ensemble has been set up on the same addresses.
    pub fn reset_with_disk(&mut self, disk: Disk) {
        self.issued_journal = disk.journal_state.clone();
        self.disk = disk;
        self.disk_copy = None;
        self.previous_journal = None;
        self.halt_reason = None;
        self.disk_replaced = false;
        self.has_foreign_disk = false;
        self.formation_is_durable = false;
        self.is_twin = false;
    }

    /// Records that the flushes of a file made progress at the time `now`.
    pub fn record_progress(&mut self, file: DiskFile, now: u64) {
        let unpaused = self.unpaused_micros(now);
        match file {
            DiskFile::Journal => self.journal_progress_at = unpaused,
            DiskFile::Store => self.store_progress_at = unpaused,
        }
    }

    /// Microseconds since the flushes of a file last made progress, not counting suspensions and
    /// pauses.
    pub fn flush_stall_micros(&self, file: DiskFile, now: u64) -> u64 {
        let progress_at = match file {
            DiskFile::Journal => self.journal_progress_at,
            DiskFile::Store => self.store_progress_at,
        };
        self.unpaused_micros(now).saturating_sub(progress_at)
    }

    /// True if the journal is flushing and has made no progress for more than `timeout`
    /// microseconds.
    pub fn is_journal_hung(&self, now: u64, timeout: u64) -> bool {
        let is_flushing = self.disk.queue(DiskFile::Journal).flushing_bytes() > 0;
        is_flushing && self.flush_stall_micros(DiskFile::Journal, now) > timeout
    }

    /// True if a request to change the membership has arrived, but waits because the process is
    /// paused or busy.
    pub fn has_queued_member_change(&self) -> bool {
        let is_change = |input: &Input<Query>| matches!(input, Input::Event(Event::Administer(_)));
        let has_change = |process: &Process| {
            process.paused_inputs.iter().flatten().chain(&process.queued_inputs).any(is_change)
        };
        self.process.as_ref().is_some_and(has_change)
    }

    /// True if a process runs on this machine and is not paused.
    pub fn is_active(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.paused_inputs.is_none())
    }
}

/// Index of a node's machine in the list of hosts.
pub(crate) fn host_index(node: NodeId) -> usize {
    node.get() as usize - 1
}

impl Process {
    pub(crate) fn new(replica: Replica<Store>, connections: ClientConnections) -> Self {
        Self {
            status: replica.status(),
            replica,
            machine: None,
            paused_inputs: None,
            tick_at: None,
            busy_until: 0,
            queued_inputs: VecDeque::new(),
            tick_requeued: false,
            saw_membership: false,
            last_checkpoint: None,
            checkpoint_parts: Vec::new(),
            pending_log_reads: BTreeMap::new(),
            unpromised_followers: BTreeMap::new(),
            pending_requests: BTreeMap::new(),
            cancelled_requests: BTreeSet::new(),
            connections,
            vote_keys: BTreeMap::new(),
        }
    }

    pub(crate) fn with_machine(
        machine: Box<dyn MachineReplica>,
        connections: ClientConnections,
    ) -> Self {
        let node = NodeId::new(1);
        let members = Arc::new(Membership::initial([(node, Member::initial("e", "m"))].into()));
        let identity =
            Identity { list: members.list_digest(), node, incarnation: Incarnation::new(1) };
        let recovered = RecoveredState::fresh(identity, members);
        let idle =
            Replica::restore(Config::new(node), recovered, Store::default(), 0, Now::default());
        let process = Self::new(idle.expect("an empty disk").0, connections);
        Self { status: machine.status(), machine: Some(AssertUnwindSafe(machine)), ..process }
    }

    pub(crate) fn node(&self) -> &Node {
        self.machine.as_ref().map_or_else(|| self.replica.node(), |machine| machine.node())
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.machine.as_ref().map_or_else(|| self.replica.deadline(), |machine| machine.deadline())
    }

    /// Renews [`Self::status`] after a step.
    pub(crate) fn check_replica(&mut self) {
        self.status = match &self.machine {
            Some(machine) => machine.status(),
            None => {
                self.replica.check_invariants();
                self.replica.status()
            }
        };
    }

    pub(crate) fn report_reachable(&mut self, version: Txid, nodes: Vec<NodeId>) {
        match &mut self.machine {
            Some(machine) => machine.report_reachable(version, nodes),
            None => self.replica.report_reachable(version, nodes),
        }
    }

    /// A machine keeps its replies for `World::take_machine_replies`.
    pub(crate) fn handle(&mut self, now: Now, input: Input<Query>, out: &mut Outputs<Store>) {
        match &mut self.machine {
            Some(machine) => out.actions = machine.handle(now, input),
            None => self.replica.handle(now, input, out),
        }
    }

    pub(crate) fn handle_probes(
        &mut self,
        now: Now,
        results: &[ProbeResult],
        out: &mut Outputs<Store>,
    ) {
        match &mut self.machine {
            Some(machine) => out.actions = machine.handle_probes(now, results),
            None => self.replica.handle_probes(now, results, out),
        }
    }

    /// Takes the next input that arrived while the process was busy.
    ///
    /// Events are handled before client requests. A timer event is handled after all events that
    /// already wait, but before those that arrive later.
    pub(crate) fn next_queued_input(&mut self) -> Option<Input<Query>> {
        let is_tick = |input: &Input<Query>| matches!(input, Input::Event(Event::Tick));
        if !self.tick_requeued
            && let Some(tick) = self.queued_inputs.iter().position(is_tick)
        {
            self.tick_requeued = true;
            let tick = self.queued_inputs.remove(tick)?;
            self.queued_inputs.push_back(tick);
        }
        let first = self.queued_inputs.iter().position(|input| matches!(input, Input::Event(_)));
        let next = self.queued_inputs.remove(first.unwrap_or(0))?;
        self.tick_requeued &= !is_tick(&next);
        Some(next)
    }
}
