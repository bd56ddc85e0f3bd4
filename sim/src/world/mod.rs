//! The simulated world: a single-threaded event queue in virtual time.

pub mod archive;
mod arrivals;
pub mod bandwidth;
pub mod codec;
pub(crate) mod cpu_time;
pub mod disk;
pub mod disk_queue;
pub(crate) mod flush;
mod halt;
pub mod host;
pub mod log_reads;
pub mod net;
pub mod pipe;
pub mod queue;
pub mod rng;
mod routing;
pub mod size;
pub mod space;
mod start;
pub(crate) mod step;

use crate::check::bounds::{ActionRates, QueueLimits, has_forged_messages};
use crate::check::liveness::QuietPeriod;
use crate::check::{CheckResult, InvariantChecker, Violation, client, is_serving, linearizability};
use crate::clients::history::CallHistory;
use crate::clients::hostile;
use crate::clients::processes::ClientProcesses;
use crate::report::trace::{Trace, TraceEventKind};
use crate::run::options::SimOptions;
use crate::run::plan::{FakeHandshake, Fault, FloodKind, Plan, VoteForgery};
use crate::world::disk_queue::DiskFile;
use crate::world::host::Host;
use crate::world::log_reads::LogReadRequest;
use crate::world::net::Network;
use crate::world::queue::EventQueue;
use crate::world::rng::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::api::{RequestResult, Response};
use zabkeeper_core::replica::Input;
use zabkeeper_core::types::{ConnId, Incarnation, NodeId};
use zabkeeper_core::zab::{Event, Identity, LogBase, Member, Membership, Vote};

#[doc(hidden)]
pub use crate::v0_1::aliases::world::*;

/// Event of the simulation.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the fields are those of the thing that happens")]
pub enum WorldEvent {
    /// A process starts, unless the machine has been started since this event was scheduled.
    StartProcess { node: NodeId, boot: u64 },
    /// The timer of a process fires.
    Timer { node: NodeId, boot: u64, at: u64 },
    /// The flush with this number ends.
    FlushDone { node: NodeId, boot: u64, file: DiskFile, flush_seq: u64 },
    /// A node checks the free space of its disk.
    CheckFreeSpace(NodeId),
    /// A disk has finished reading entries of the log.
    LogReadDone { node: NodeId, boot: u64, read: LogReadRequest },
    /// A datagram arrives. `seq` is its sequence number, or 0 if a fault replays the datagram.
    Datagram { to: NodeId, vote: Arc<Vote>, seq: u64 },
    /// A damaged datagram arrives.
    DamagedDatagram { to: NodeId, vote: Arc<Vote>, seed: u64, seq: u64 },
    /// A connection attempt arrives.
    ConnectAttempt { from: NodeId, boot: u64, to: NodeId, refused: bool, timeout: u64 },
    /// A connection attempt has failed.
    ConnectFailed { from: NodeId, boot: u64, to: NodeId },
    /// A connection attempt is refused, because no process listens on the other machine.
    ConnectRefused { from: NodeId, boot: u64, to: NodeId },
    /// The node `by` informs the node `to` that `to` does not belong to the ensemble of `by`.
    RejectionNotice { to: NodeId, by: NodeId },
    /// The node `to` receives a datagram with a newer membership than its own.
    RedirectNotice { to: NodeId, members: Arc<Membership> },
    /// The replies to a node's probes arrive.
    ProbeReplies { node: NodeId, boot: u64, targets: Vec<NodeId> },
    /// The next packet of a connection arrives.
    PacketArrival { pipe: u64, end: usize },
    /// A part of the next packet of a connection arrives.
    PartialPacket { pipe: u64, end: usize },
    /// Injects the fault with this index in the plan. If another event must trigger the fault, only
    /// arms it.
    PlannedFault(usize),
    /// Injects a fault that an earlier event has scheduled. Node 0 in the fault stands for `node`.
    ScheduledFault { node: NodeId, fault: Box<Fault> },
    /// Old votes are replayed to a node.
    ReplayVotes { to: NodeId, epochs_back: u32, until: u64 },
    /// A forged vote arrives.
    ForgedVote { to: NodeId, from: NodeId, forgery: VoteForgery },
    /// An attacker connects to the peer port of `node`, and pretends to be the node `from`.
    FakePeer { node: NodeId, from: NodeId, handshake: FakeHandshake },
    /// Many requests reach a node at the same time.
    RequestFlood { node: NodeId, kind: FloodKind, count: u32, timeout: u64 },
    /// A process is no longer busy, and handles the inputs that have been waiting.
    LoopIteration { node: NodeId, boot: u64 },
    /// Links that were cut by a fault are restored.
    HealLinks(Vec<(NodeId, NodeId)>),
    /// Connections that were blocked by a fault are unblocked.
    HealStreams(Vec<(NodeId, NodeId)>),
    /// A paused process resumes.
    ResumeProcess { node: NodeId, boot: u64 },
    /// A client sends these requests to one node at the same time.
    StartCalls(Vec<usize>),
    /// Requests arrive at a node.
    DeliverCalls(Vec<usize>),
    /// An answer arrives at the client.
    CallResult { call: usize, result: Box<RequestResult<Response>> },
    /// A slow client has read an answer or a part of one.
    SlowClientRead { node: NodeId, boot: u64, conn: ConnId },
    /// A process looks for client connections that it must close.
    SweepClients { node: NodeId, boot: u64 },
    /// A client stops waiting for the answer to a call.
    CallTimeout { call: usize },
    /// A timer of a client fires.
    ClientTick { client: u32, at: u64 },
    /// A client's connection attempt arrives at a node.
    ClientConnect { client: u32, conn: ConnId, refused: bool },
    /// A client's connection attempt has failed.
    ClientConnectFailed { client: u32, conn: ConnId },
    /// A client's request reaches its deadline. The request must have ended by then.
    CallDeadline { call: usize },
    /// The faults end and the quiet period begins.
    StartQuietPeriod,
    /// During the quiet period, the simulation checks whether the cluster has recovered.
    CheckRecovery,
}

/// The whole state of a simulation.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct World {
    pub plan: Plan,
    /// Machines, ordered by node id.
    pub hosts: Vec<Host>,
    pub net: Network,
    pub history: CallHistory,
    /// Simulated processes that use the production client.
    pub clients: ClientProcesses,
    pub checks: InvariantChecker,
    pub trace: Trace,
    /// Number of times that each transition and fault occurred.
    pub event_counts: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, u64>,
    /// Virtual time in microseconds.
    pub now: u64,
    pub(crate) queue_limits: QueueLimits,
    /// Size in bytes of the largest value that clients write.
    pub(crate) max_value_bytes: u64,
    pub(crate) action_rates: ActionRates,
    pub(crate) queue: EventQueue<WorldEvent>,
    pub(crate) quiet_period: Option<QuietPeriod>,
    /// Indexes of the planned faults that wait for the events that trigger them.
    pub(crate) armed_faults: Vec<usize>,
    /// Options of the plan, with the spare machines included in the number of nodes.
    pub(crate) options_with_spares: SimOptions,
    pub(crate) initial_membership: Arc<Membership>,
    next_incarnation: u64,
    finished: bool,
}

/// Maximum number of consecutive events at the same virtual time. A run that exceeds it makes no
/// progress, and fails.
const MAX_EVENTS_PER_INSTANT: u64 = 100_000;

/// Additional time in microseconds that a node may need to notice a hung disk.
const HUNG_DISK_SLACK_MICROS: u64 = 100_000;

/// Maximum number of states that the linearizability search visits for each key.
const MAX_SEARCH_STATES_PER_KEY: usize = 20_000;

impl World {
    /// Creates the initial state of a plan's simulation. If `record_trace` is set, the trace also
    /// records a description of each event.
    pub fn new(plan: Plan, record_trace: bool) -> Self {
        let (seed, nodes) = (plan.seed, plan.options.nodes);
        let members = (1..=nodes).map(|id| {
            let member = Member::initial(format!("e{id}"), format!("m{id}"));
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let options_with_spares =
            SimOptions { nodes: plan.machine_count(), ..plan.options.clone() };
        let max_value_bytes =
            plan.ops.iter().map(|op| u64::from(op.size)).max().unwrap_or_default();
        let max_value_bytes = max_value_bytes.max(hostile::max_value_bytes(&plan));
        let mut world = Self {
            hosts: Vec::new(),
            net: Network::new(seed, &options_with_spares),
            history: CallHistory::new(&plan.ops),
            clients: ClientProcesses::new(&plan),
            checks: InvariantChecker::new(membership.clone()),
            trace: Trace::new(record_trace),
            event_counts: BTreeMap::new(),
            peaks: BTreeMap::new(),
            queue_limits: QueueLimits::new(&options_with_spares, max_value_bytes),
            max_value_bytes,
            action_rates: ActionRates::new(has_forged_messages(&plan)),
            now: 0,
            queue: EventQueue::default(),
            quiet_period: None,
            armed_faults: Vec::new(),
            options_with_spares,
            initial_membership: membership,
            next_incarnation: 1,
            finished: false,
            plan,
        };
        world.net.lost_seqs = record_trace.then(Vec::new);
        world.schedule_plan();
        world
    }

    fn schedule_plan(&mut self) {
        let (seed, nodes) = (self.plan.seed, self.plan.options.nodes);
        for id in 1..=self.plan.machine_count() {
            let (identity, base) = self.new_disk_identity(NodeId::new(id));
            let mut host = Host::new(seed, identity, base, &self.plan.options);
            host.is_spare = id > nodes;
            if !host.is_spare {
                let at = host.rng.between(0, 200_000);
                self.queue.push(at, WorldEvent::StartProcess { node: host.id, boot: 0 });
            }
            self.hosts.push(host);
        }
        for (index, planned) in self.plan.faults.iter().enumerate() {
            self.queue.push(planned.at, WorldEvent::PlannedFault(index));
        }
        let mut batch: Vec<usize> = Vec::new();
        let batch_key = |id: usize| {
            let op = &self.plan.ops[id];
            (op.at, op.client, op.node)
        };
        for id in 0..self.plan.ops.len() {
            if batch.first().is_some_and(|first| batch_key(*first) != batch_key(id)) {
                self.queue.push(
                    batch_key(batch[0]).0,
                    WorldEvent::StartCalls(std::mem::take(&mut batch)),
                );
            }
            batch.push(id);
        }
        if let Some(first) = batch.first() {
            self.queue.push(batch_key(*first).0, WorldEvent::StartCalls(batch));
        }
        self.queue.push(self.plan.options.duration, WorldEvent::StartQuietPeriod);
        self.start_watchers();
    }

    /// Returns the identity of a new disk, and the position and membership at the start of its log.
    pub(crate) fn new_disk_identity(&mut self, node: NodeId) -> (Identity, LogBase) {
        let incarnation = Incarnation::new(self.next_incarnation);
        self.next_incarnation += 1;
        let identity = Identity { list: self.initial_membership.list_digest(), node, incarnation };
        let base = LogBase { at: Default::default(), membership: self.initial_membership.clone() };
        (identity, base)
    }

    /// Runs the plan and the quiet period that follows it.
    pub fn run(&mut self) -> CheckResult {
        let mut events_at_instant = 0;
        while !self.finished {
            let before = self.now;
            if !self.advance()? {
                break;
            }
            events_at_instant = if self.now > before { 0 } else { events_at_instant + 1 };
            if events_at_instant > MAX_EVENTS_PER_INSTANT {
                return Err(Violation::new("progress", "events follow each other in no time"));
            }
        }
        self.check_history()
    }

    /// Handles the next event. Returns false if there is none.
    pub fn advance(&mut self) -> Result<bool, Violation> {
        let Some((at, event)) = self.queue.pop() else { return Ok(false) };
        self.now = self.now.max(at);
        self.dispatch(event)?;
        Ok(true)
    }

    /// Skips `n` pending events, and handles the event after them. The skipped events are handled
    /// later. If at most `n` events are pending, handles the last one. Ignores the event that
    /// starts the quiet period. Returns false if no other event is pending.
    pub fn advance_out_of_order(&mut self, n: usize) -> Result<bool, Violation> {
        let is_eligible = |event: &WorldEvent| !matches!(event, WorldEvent::StartQuietPeriod);
        let Some((at, event)) = self.queue.take_nth(n, is_eligible) else { return Ok(false) };
        self.now = self.now.max(at);
        self.dispatch(event)?;
        Ok(true)
    }

    /// Time of the next event.
    pub fn next_event_at(&self) -> Option<u64> {
        self.queue.next_at()
    }

    /// Runs the checks that need the complete history.
    pub fn check_history(&mut self) -> CheckResult {
        self.clients.check_watches(&self.checks.log)?;
        if self.plan.mutant.as_deref() == Some(crate::run::mutants::CANARY_MUTANT)
            && !self.checks.log.entries().is_empty()
        {
            return Err(Violation::new("the canary", "something was committed, as it should be"));
        }
        client::check_refused_calls(&self.history, &self.checks.log)?;
        for (key, ops) in linearizability::histories_by_key(&self.history) {
            match linearizability::check_linearizable(&ops, MAX_SEARCH_STATES_PER_KEY) {
                linearizability::Verdict::Linearizable => {}
                linearizability::Verdict::BudgetExceeded => {
                    self.count_event("history too long for the search")
                }
                linearizability::Verdict::Violated => {
                    let detail = format!("no order explains the answers about key {key}: {ops:?}");
                    return Err(Violation::new("Linearizable (23)", detail));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn end_run(&mut self) {
        self.finished = true;
    }

    /// The machine of a node.
    pub fn host(&self, node: NodeId) -> &Host {
        &self.hosts[host_index(node)]
    }

    pub(crate) fn host_mut(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[host_index(node)]
    }

    /// Counts a transition, a fault or another event for the summary of the run.
    pub fn count_event(&mut self, name: &str) {
        match self.event_counts.get_mut(name) {
            Some(count) => *count += 1,
            None => {
                self.event_counts.insert(name.to_string(), 1);
            }
        }
    }

    /// Records a value if it is the highest so far.
    pub(crate) fn record_peak(&mut self, name: &'static str, value: u64) {
        let peak = self.peaks.entry(name).or_default();
        *peak = value.max(*peak);
    }

    pub(crate) fn trace_event(&mut self, node: u32, describe: impl FnOnce() -> String) {
        self.trace.record_event(self.now, node, || TraceEventKind::World(describe()));
    }

    fn dispatch(&mut self, event: WorldEvent) -> CheckResult {
        match event {
            WorldEvent::StartProcess { node, boot } => self.start_process(node, boot),
            WorldEvent::Timer { node, boot, at } => self.on_timer(node, boot, at),
            WorldEvent::FlushDone { node, boot, file, flush_seq } => {
                self.on_flushed(node, boot, file, flush_seq)
            }
            WorldEvent::CheckFreeSpace(node) => self.poll_free_space(node),
            WorldEvent::LogReadDone { node, boot, read } => self.on_log_read(node, boot, read),
            WorldEvent::Datagram { to, vote, seq } => {
                self.trace_arrival(to, seq);
                self.deliver(to, Event::Notified(Arc::unwrap_or_clone(vote)))
            }
            WorldEvent::DamagedDatagram { to, vote, seed, seq } => {
                match codec::damage_vote(&vote, seed) {
                    Some(vote) => {
                        self.trace_arrival(to, seq);
                        self.deliver(to, Event::Notified(vote))
                    }
                    None => {
                        self.trace.record_diagram(|view| view.on_message_lost(seq));
                        Ok(())
                    }
                }
            }
            WorldEvent::ConnectAttempt { from, boot, to, refused, timeout } => {
                self.on_connect_attempt(from, boot, to, refused, timeout)
            }
            WorldEvent::ConnectFailed { from, boot, to } => {
                if self.is_running(from, boot) {
                    return self.deliver(from, Event::ConnectFailed(to));
                }
                Ok(())
            }
            WorldEvent::ConnectRefused { from, boot, to } => {
                if self.is_running(from, boot) {
                    return self.deliver(from, Event::ConnectRefused(to));
                }
                Ok(())
            }
            WorldEvent::RejectionNotice { to, by } => self.deliver(to, Event::Denied(by)),
            WorldEvent::RedirectNotice { to, members } => self.receive_invitation(to, members),
            WorldEvent::ProbeReplies { node, boot, targets } => {
                self.probe_nodes(node, boot, &targets)
            }
            WorldEvent::PacketArrival { pipe, end } => self.on_packet(pipe, end),
            WorldEvent::PartialPacket { pipe, end } => self.on_partial_packet(pipe, end),
            WorldEvent::PlannedFault(index) => self.on_planned_fault(index),
            WorldEvent::ScheduledFault { node, fault } => self.inject_fault(*fault, node),
            WorldEvent::ReplayVotes { to, epochs_back, until } => {
                self.replay_votes(to, epochs_back, until)
            }
            WorldEvent::ForgedVote { to, from, forgery } => {
                self.deliver_forged_vote(to, from, forgery)
            }
            WorldEvent::FakePeer { node, from, handshake } => {
                self.connect_fake_peer(node, from, handshake)
            }
            WorldEvent::RequestFlood { node, kind, count, timeout } => {
                self.flood_requests(node, kind, count, timeout)
            }
            WorldEvent::LoopIteration { node, boot } => self.run_iteration(node, boot),
            // All links were restored when the quiet period began, so there is nothing left to
            // restore.
            WorldEvent::HealLinks(_) | WorldEvent::HealStreams(_)
                if self.quiet_period.is_some() =>
            {
                Ok(())
            }
            WorldEvent::HealLinks(links) => {
                for (from, to) in links {
                    self.net.heal(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            WorldEvent::HealStreams(links) => {
                for (from, to) in links {
                    self.net.heal_streams(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            WorldEvent::ResumeProcess { node, boot } => self.on_resume(node, boot),
            WorldEvent::StartCalls(calls) => self.start_calls(calls),
            WorldEvent::DeliverCalls(calls) => self.deliver_calls(calls),
            WorldEvent::CallResult { call, result } => self.on_call_result(call, *result),
            WorldEvent::CallTimeout { call } => self.on_call_timeout(call),
            WorldEvent::ClientTick { client, at } => self.on_client_tick(client, at),
            WorldEvent::ClientConnect { client, conn, refused } => {
                self.on_client_connect(client, conn, refused)
            }
            WorldEvent::ClientConnectFailed { client, conn } => {
                self.on_client_connect_failed(client, conn)
            }
            WorldEvent::CallDeadline { call } => {
                client::check_ended_by_deadline(&self.history.calls[call])
            }
            WorldEvent::SlowClientRead { node, boot, conn } => {
                self.on_slow_client_read(node, boot, conn)
            }
            WorldEvent::SweepClients { node, boot } => self.on_sweep_timer(node, boot),
            WorldEvent::StartQuietPeriod => self.start_quiet_period(),
            WorldEvent::CheckRecovery => self.poll_recovery(),
        }
    }

    /// Adds the arrival of a message to the run's diagram. If no process runs on the machine, the
    /// message is shown as lost.
    fn trace_arrival(&mut self, to: NodeId, seq: u64) {
        let (now, alive) = (self.now, self.host(to).process.is_some());
        self.trace.record_diagram(|view| {
            if alive { view.on_message_arrived(seq, now) } else { view.on_message_lost(seq) }
        });
    }

    pub(crate) fn is_running(&self, node: NodeId, boot: u64) -> bool {
        let host = self.host(node);
        host.boot_count == boot && host.process.is_some()
    }

    fn on_timer(&mut self, node: NodeId, boot: u64, at: u64) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let process = self.host_mut(node).process.as_mut();
        let process = process.expect("a life has a process");
        if process.tick_at != Some(at) {
            return Ok(());
        }
        process.tick_at = None;
        self.deliver(node, Event::Tick)?;
        self.check_hung_journal(node)
    }

    /// Checks that a node stops serving if its journal hangs. The check allows some delay, because
    /// the node notices the hang only when its timer fires.
    fn check_hung_journal(&self, node: NodeId) -> CheckResult {
        let host = self.host(node);
        let timeout = self.plan.options.timeouts.disk / 10 * 11 + self.plan.options.tick_late;
        let Some(process) = &host.process else { return Ok(()) };
        let idle = process.paused_inputs.is_none() && process.queued_inputs.is_empty();
        if is_serving(&process.status)
            && idle
            && host.is_journal_hung(self.now, timeout + HUNG_DISK_SLACK_MICROS)
        {
            let stalled_micros = host.stalled_for(DiskFile::Journal, self.now);
            let detail = format!("{node} serves, though its disk has hung for {stalled_micros} us");
            return Err(Violation::new("nobody serves with a hung disk", detail));
        }
        Ok(())
    }

    fn on_resume(&mut self, node: NodeId, boot: u64) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let now = self.now;
        let host = self.host_mut(node);
        host.resume(now);
        let tick_first = host.rng.chance(500_000);
        let process = host.process.as_mut().expect("a life has a process");
        let Some(backlog) = process.paused_inputs.take() else { return Ok(()) };
        self.trace_event(node.get(), || "goes on".to_string());
        let tick = Input::Event(Event::Tick);
        let inputs = match tick_first {
            true => [vec![tick], backlog].concat(),
            false => [backlog, vec![tick]].concat(),
        };
        self.queue.push(now, WorldEvent::LoopIteration { node, boot });
        for input in inputs {
            if self.is_running(node, boot) {
                self.deliver_input(node, input)?;
            }
        }
        self.schedule_iteration(node);
        Ok(())
    }
}

/// Index of a node's machine in the list of hosts.
pub(crate) fn host_index(node: NodeId) -> usize {
    node.get() as usize - 1
}
