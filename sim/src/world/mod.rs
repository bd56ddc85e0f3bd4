//! The simulated world: a single-threaded event queue in virtual time.

mod arrivals;
pub mod codec;
pub mod dice;
pub mod disk;
pub(crate) mod flush;
mod halt;
pub mod host;
pub mod lane;
pub mod net;
pub mod past;
pub mod pipe;
pub mod queue;
pub mod reading;
mod routing;
pub mod size;
pub mod space;
mod start;
pub(crate) mod step;
pub(crate) mod turn;
pub mod wide;

use crate::callers::clients::Clients;
use crate::callers::guests;
use crate::callers::sessions::Sessions;
use crate::check::bounds::{Rates, Room, is_hostile};
use crate::check::liveness::Quiet;
use crate::check::{Check, Checks, Violation, client, linear, serves};
use crate::report::trace::{Trace, What};
use crate::run::options::Options;
use crate::run::plan::{Fault, FloodKind, Forgery, Plan, Tale};
use crate::world::dice::Dice;
use crate::world::host::Host;
use crate::world::lane::Lane;
use crate::world::net::Net;
use crate::world::queue::Queue;
use crate::world::reading::Wanted;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::Input;
use zabkeeper_core::store::Answer;
use zabkeeper_core::words::{ConnId, End, Incarnation, NodeId};
use zabkeeper_core::zab::{Base, Event, Identity, Member, Membership, Vote};

/// Event of the simulation.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the fields are those of the thing that happens")]
pub enum Occur {
    /// A process starts, unless the machine has been started since this event was scheduled.
    Start { node: NodeId, boot: u64 },
    /// The timer of a process fires.
    Timer { node: NodeId, boot: u64, at: u64 },
    /// The flush with this number ends.
    Flushed { node: NodeId, boot: u64, lane: Lane, flush: u64 },
    /// A node checks the free space of its disk.
    Space(NodeId),
    /// A disk has finished reading entries of the log.
    LogRead { node: NodeId, boot: u64, wanted: Wanted },
    /// A datagram arrives. `sent` is its sequence number, or 0 if a fault replays the datagram.
    Datagram { to: NodeId, vote: Arc<Vote>, sent: u64 },
    /// A damaged datagram arrives.
    Damaged { to: NodeId, vote: Arc<Vote>, seed: u64, sent: u64 },
    /// A connection attempt arrives.
    Dial { from: NodeId, boot: u64, to: NodeId, refused: bool, patience: u64 },
    /// A connection attempt has failed.
    DialFailed { from: NodeId, boot: u64, to: NodeId },
    /// A connection attempt is refused, because no process listens on the other machine.
    DialRefused { from: NodeId, boot: u64, to: NodeId },
    /// The node `by` informs the node `to` that `to` does not belong to the ensemble of `by`.
    Denied { to: NodeId, by: NodeId },
    /// The node `to` receives a datagram with a newer membership than its own.
    Redirected { to: NodeId, members: Arc<Membership> },
    /// The replies to a node's probes arrive.
    Probes { node: NodeId, boot: u64, targets: Vec<NodeId> },
    /// The next packet of a connection arrives.
    Arrive { pipe: u64, end: usize },
    /// A part of the next packet of a connection arrives.
    Part { pipe: u64, end: usize },
    /// Injects the fault with this index in the plan. If another event must trigger the fault, only
    /// arms it.
    Strike(usize),
    /// Injects a fault that an earlier event has scheduled. Node 0 in the fault stands for `node`.
    Ambush { node: NodeId, fault: Box<Fault> },
    /// Old votes are replayed to a node.
    Echo { to: NodeId, back: u32, until: u64 },
    /// A forged vote arrives.
    Forge { to: NodeId, from: NodeId, forgery: Forgery },
    /// An attacker connects to the peer port of `node`, and pretends to be the node `from`.
    Stranger { node: NodeId, from: NodeId, tale: Tale },
    /// Many requests reach a node at the same time.
    Flood { node: NodeId, kind: FloodKind, count: u32, patience: u64 },
    /// A process is no longer busy, and handles the inputs that have been waiting.
    Turn { node: NodeId, boot: u64 },
    /// Links that were cut by a fault are restored.
    Heal(Vec<(NodeId, NodeId)>),
    /// Connections that were blocked by a fault are unblocked.
    HealStreams(Vec<(NodeId, NodeId)>),
    /// A paused process resumes.
    Resume { node: NodeId, boot: u64 },
    /// A client sends these requests to one node at the same time.
    Ask(Vec<usize>),
    /// Requests arrive at a node.
    Request(Vec<usize>),
    /// An answer arrives at the client.
    Answer { call: usize, ending: Box<End<Answer>> },
    /// A slow client has read an answer or a part of one.
    Drained { node: NodeId, boot: u64, conn: ConnId },
    /// A process looks for client connections that it must close.
    Sweep { node: NodeId, boot: u64 },
    /// A client stops waiting for the answer to a call.
    GiveUp { call: usize },
    /// A timer of a client fires.
    ClientTick { client: u32, at: u64 },
    /// A client's connection attempt arrives at a node.
    Knock { client: u32, conn: ConnId, refused: bool },
    /// A client's connection attempt has failed.
    Turned { client: u32, conn: ConnId },
    /// A client's request reaches its deadline. The request must have ended by then.
    Overdue { call: usize },
    /// The faults end and the quiet period begins.
    Quiet,
    /// During the quiet period, the simulation checks whether the cluster has recovered.
    Look,
}

/// The whole state of a simulation.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct World {
    pub plan: Plan,
    /// Machines, ordered by node id.
    pub hosts: Vec<Host>,
    pub net: Net,
    pub clients: Clients,
    /// Simulated processes that use the production client.
    pub sessions: Sessions,
    pub checks: Checks,
    pub trace: Trace,
    /// Number of times that each transition and fault occurred.
    pub marks: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, u64>,
    /// Virtual time in microseconds.
    pub now: u64,
    pub(crate) room: Room,
    /// Size in bytes of the largest value that clients write.
    pub(crate) largest: u64,
    pub(crate) rates: Rates,
    pub(crate) queue: Queue<Occur>,
    pub(crate) quiet: Option<Quiet>,
    /// Indexes of the planned faults that wait for the events that trigger them.
    pub(crate) armed: Vec<usize>,
    /// Options of the plan, with the spare machines included in the number of nodes.
    pub(crate) sized: Options,
    pub(crate) membership: Arc<Membership>,
    next_disk: u64,
    finished: bool,
}

/// Maximum number of consecutive events at the same virtual time. A run that exceeds it makes no
/// progress, and fails.
const STEPS_AT_ONE_TIME: u64 = 100_000;

/// Additional time in microseconds that a node may need to notice a hung disk.
const SLACK: u64 = 100_000;

/// Maximum number of states that the linearizability search visits for each key.
const LINEAR_BUDGET: usize = 20_000;

impl World {
    /// Creates the initial state of a plan's simulation. If `keep` is set, the trace also records a
    /// description of each event.
    pub fn new(plan: Plan, keep: bool) -> Self {
        let (seed, nodes) = (plan.seed, plan.options.nodes);
        let members = (1..=nodes).map(|id| {
            let member = Member::initial(format!("e{id}"), format!("m{id}"));
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let sized = Options { nodes: plan.machines(), ..plan.options.clone() };
        let largest = plan.ops.iter().map(|op| u64::from(op.size)).max().unwrap_or_default();
        let largest = largest.max(guests::largest(&plan));
        let mut world = Self {
            hosts: Vec::new(),
            net: Net::new(seed, &sized),
            clients: Clients::new(&plan.ops),
            sessions: Sessions::new(&plan),
            checks: Checks::new(membership.clone()),
            trace: Trace::new(keep),
            marks: BTreeMap::new(),
            peaks: BTreeMap::new(),
            room: Room::new(&sized, largest),
            largest,
            rates: Rates::new(is_hostile(&plan)),
            now: 0,
            queue: Queue::default(),
            quiet: None,
            armed: Vec::new(),
            sized,
            membership,
            next_disk: 1,
            finished: false,
            plan,
        };
        world.net.lost = keep.then(Vec::new);
        world.populate();
        world
    }

    fn populate(&mut self) {
        let (seed, nodes) = (self.plan.seed, self.plan.options.nodes);
        for id in 1..=self.plan.machines() {
            let (identity, base) = self.blank_disk(NodeId::new(id));
            let mut host = Host::new(seed, identity, base, &self.plan.options);
            host.spare = id > nodes;
            if !host.spare {
                let at = host.rng.between(0, 200_000);
                self.queue.push(at, Occur::Start { node: host.id, boot: 0 });
            }
            self.hosts.push(host);
        }
        for (index, planned) in self.plan.faults.iter().enumerate() {
            self.queue.push(planned.at, Occur::Strike(index));
        }
        let mut group: Vec<usize> = Vec::new();
        let key = |id: usize| {
            let op = &self.plan.ops[id];
            (op.at, op.client, op.node)
        };
        for id in 0..self.plan.ops.len() {
            if group.first().is_some_and(|first| key(*first) != key(id)) {
                self.queue.push(key(group[0]).0, Occur::Ask(std::mem::take(&mut group)));
            }
            group.push(id);
        }
        if let Some(first) = group.first() {
            self.queue.push(key(*first).0, Occur::Ask(group));
        }
        self.queue.push(self.plan.options.duration, Occur::Quiet);
        self.begin_watches();
    }

    /// Returns the identity of a new disk, and the position and membership at the start of its log.
    pub(crate) fn blank_disk(&mut self, node: NodeId) -> (Identity, Base) {
        let incarnation = Incarnation::new(self.next_disk);
        self.next_disk += 1;
        let identity = Identity { list: self.membership.list_digest(), node, incarnation };
        let base = Base { at: Default::default(), membership: self.membership.clone() };
        (identity, base)
    }

    /// Runs the plan and the quiet period that follows it.
    pub fn run(&mut self) -> Check {
        let mut at_once = 0;
        while !self.finished {
            let before = self.now;
            if !self.advance()? {
                break;
            }
            at_once = if self.now > before { 0 } else { at_once + 1 };
            if at_once > STEPS_AT_ONE_TIME {
                return Err(Violation::new("progress", "events follow each other in no time"));
            }
        }
        self.finish()
    }

    /// Handles the next event. Returns false if there is none.
    pub fn advance(&mut self) -> Result<bool, Violation> {
        let Some((at, what)) = self.queue.pop() else { return Ok(false) };
        self.now = self.now.max(at);
        self.occur(what)?;
        Ok(true)
    }

    /// Skips `n` pending events, and handles the event after them. The skipped events are handled
    /// later. If at most `n` events are pending, handles the last one. Ignores the event that
    /// starts the quiet period. Returns false if no other event is pending.
    pub fn advance_out_of_turn(&mut self, n: usize) -> Result<bool, Violation> {
        let may = |what: &Occur| !matches!(what, Occur::Quiet);
        let Some((at, what)) = self.queue.take(n, may) else { return Ok(false) };
        self.now = self.now.max(at);
        self.occur(what)?;
        Ok(true)
    }

    /// Time of the next event.
    pub fn next_at(&self) -> Option<u64> {
        self.queue.next_at()
    }

    /// Runs the checks that need the complete history.
    pub fn finish(&mut self) -> Check {
        self.sessions.check_watches(&self.checks.order)?;
        if self.plan.mutant.as_deref() == Some(crate::run::mutants::CANARY)
            && !self.checks.order.entries().is_empty()
        {
            return Err(Violation::new("the canary", "something was committed, as it should be"));
        }
        client::refused_never_done(&self.clients, &self.checks.order)?;
        for (key, steps) in linear::histories(&self.clients) {
            match linear::search(&steps, LINEAR_BUDGET) {
                linear::Verdict::Linearizable => {}
                linear::Verdict::TooHard => self.mark("history too long for the search"),
                linear::Verdict::Violated => {
                    let what = format!("no order explains the answers about key {key}: {steps:?}");
                    return Err(Violation::new("Linearizable (23)", what));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn end(&mut self) {
        self.finished = true;
    }

    /// The machine of a node.
    pub fn host(&self, node: NodeId) -> &Host {
        &self.hosts[place(node)]
    }

    pub(crate) fn host_mut(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[place(node)]
    }

    /// Counts a transition, a fault or another event for the summary of the run.
    pub fn mark(&mut self, what: &str) {
        match self.marks.get_mut(what) {
            Some(count) => *count += 1,
            None => {
                self.marks.insert(what.to_string(), 1);
            }
        }
    }

    /// Records a value if it is the highest so far.
    pub(crate) fn peak(&mut self, what: &'static str, value: u64) {
        let peak = self.peaks.entry(what).or_default();
        *peak = value.max(*peak);
    }

    pub(crate) fn tell(&mut self, node: u32, what: impl FnOnce() -> String) {
        self.trace.keep(self.now, node, || What::World(what()));
    }

    fn occur(&mut self, what: Occur) -> Check {
        match what {
            Occur::Start { node, boot } => self.start(node, boot),
            Occur::Timer { node, boot, at } => self.timer(node, boot, at),
            Occur::Flushed { node, boot, lane, flush } => self.flushed(node, boot, lane, flush),
            Occur::Space(node) => self.look_at_space(node),
            Occur::LogRead { node, boot, wanted } => self.log_read(node, boot, wanted),
            Occur::Datagram { to, vote, sent } => {
                self.arrived(to, sent);
                self.deliver(to, Event::Notified(Arc::unwrap_or_clone(vote)))
            }
            Occur::Damaged { to, vote, seed, sent } => match codec::damaged(&vote, seed) {
                Some(vote) => {
                    self.arrived(to, sent);
                    self.deliver(to, Event::Notified(vote))
                }
                None => {
                    self.trace.see(|view| view.lost(sent));
                    Ok(())
                }
            },
            Occur::Dial { from, boot, to, refused, patience } => {
                self.dial(from, boot, to, refused, patience)
            }
            Occur::DialFailed { from, boot, to } => {
                if self.is_life(from, boot) {
                    return self.deliver(from, Event::ConnectFailed(to));
                }
                Ok(())
            }
            Occur::DialRefused { from, boot, to } => {
                if self.is_life(from, boot) {
                    return self.deliver(from, Event::ConnectRefused(to));
                }
                Ok(())
            }
            Occur::Denied { to, by } => self.deliver(to, Event::Denied(by)),
            Occur::Redirected { to, members } => self.receive_invitation(to, members),
            Occur::Probes { node, boot, targets } => self.probe_nodes(node, boot, &targets),
            Occur::Arrive { pipe, end } => self.arrive(pipe, end),
            Occur::Part { pipe, end } => self.part(pipe, end),
            Occur::Strike(index) => self.strike(index),
            Occur::Ambush { node, fault } => self.inflict(*fault, node),
            Occur::Echo { to, back, until } => self.echo(to, back, until),
            Occur::Forge { to, from, forgery } => self.forge(to, from, forgery),
            Occur::Stranger { node, from, tale } => self.stranger(node, from, tale),
            Occur::Flood { node, kind, count, patience } => self.flood(node, kind, count, patience),
            Occur::Turn { node, boot } => self.turn(node, boot),
            // All links were restored when the quiet period began, so there is nothing left to
            // restore.
            Occur::Heal(_) | Occur::HealStreams(_) if self.quiet.is_some() => Ok(()),
            Occur::Heal(links) => {
                for (from, to) in links {
                    self.net.heal(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            Occur::HealStreams(links) => {
                for (from, to) in links {
                    self.net.heal_streams(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            Occur::Resume { node, boot } => self.resume(node, boot),
            Occur::Ask(calls) => self.ask(calls),
            Occur::Request(calls) => self.request(calls),
            Occur::Answer { call, ending } => self.answer(call, *ending),
            Occur::GiveUp { call } => self.give_up(call),
            Occur::ClientTick { client, at } => self.client_tick(client, at),
            Occur::Knock { client, conn, refused } => self.knock(client, conn, refused),
            Occur::Turned { client, conn } => self.turned(client, conn),
            Occur::Overdue { call } => client::ended_in_time(&self.clients.calls[call]),
            Occur::Drained { node, boot, conn } => self.drained(node, boot, conn),
            Occur::Sweep { node, boot } => self.sweep_doors(node, boot),
            Occur::Quiet => self.quieten(),
            Occur::Look => self.look(),
        }
    }

    /// Adds the arrival of a message to the run's diagram. If no process runs on the machine, the
    /// message is shown as lost.
    fn arrived(&mut self, to: NodeId, sent: u64) {
        let (now, alive) = (self.now, self.host(to).process.is_some());
        self.trace.see(|view| if alive { view.arrived(sent, now) } else { view.lost(sent) });
    }

    pub(crate) fn is_life(&self, node: NodeId, boot: u64) -> bool {
        let host = self.host(node);
        host.boots == boot && host.process.is_some()
    }

    fn timer(&mut self, node: NodeId, boot: u64, at: u64) -> Check {
        if !self.is_life(node, boot) {
            return Ok(());
        }
        let process = self.host_mut(node).process.as_mut();
        let process = process.expect("a life has a process");
        if process.tick_at != Some(at) {
            return Ok(());
        }
        process.tick_at = None;
        self.deliver(node, Event::Tick)?;
        self.serves_by_a_sound_disk(node)
    }

    /// Checks that a node stops serving if its journal hangs. The check allows some delay, because
    /// the node notices the hang only when its timer fires.
    fn serves_by_a_sound_disk(&self, node: NodeId) -> Check {
        let host = self.host(node);
        let patience = self.plan.options.timeouts.disk / 10 * 11 + self.plan.options.tick_late;
        let Some(process) = &host.process else { return Ok(()) };
        let idle = process.paused.is_none() && process.held.is_empty();
        if serves(&process.status) && idle && host.journal_hangs(self.now, patience + SLACK) {
            let hung = host.stands(Lane::Journal, self.now);
            let what = format!("{node} serves, though its disk has hung for {hung} us");
            return Err(Violation::new("nobody serves with a hung disk", what));
        }
        Ok(())
    }

    fn resume(&mut self, node: NodeId, boot: u64) -> Check {
        if !self.is_life(node, boot) {
            return Ok(());
        }
        let now = self.now;
        let host = self.host_mut(node);
        host.wake(now);
        let tick_first = host.rng.chance(500_000);
        let process = host.process.as_mut().expect("a life has a process");
        let Some(backlog) = process.paused.take() else { return Ok(()) };
        self.tell(node.get(), || "goes on".to_string());
        let tick = Input::Event(Event::Tick);
        let inputs = match tick_first {
            true => [vec![tick], backlog].concat(),
            false => [backlog, vec![tick]].concat(),
        };
        self.queue.push(now, Occur::Turn { node, boot });
        for input in inputs {
            if self.is_life(node, boot) {
                self.input(node, input)?;
            }
        }
        self.door_turn(node);
        Ok(())
    }
}

/// Index of a node's machine in the list of hosts.
pub(crate) fn place(node: NodeId) -> usize {
    node.get() as usize - 1
}
