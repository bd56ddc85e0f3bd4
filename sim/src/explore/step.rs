//! Possible steps of a state, and their effects.

use super::fingerprint::Fingerprinted;
use super::scenario::InitialState;
use super::search::SearchState;
use super::transition::{MachineInput, TransitionCache};
use super::world::{
    Budget, ChannelState, FROZEN_NOW, Link, Machine, World, WorldPools, WriteOutcome, machine_index,
};
use crate::panics::catch_as_violation;
use crate::violation::{CheckResult, Violation};
use std::fmt::Debug;
use zabkeeper_core::types::{ConnId, Instant, NodeId, RequestId};
use zabkeeper_core::zab::{Event, Message, Node, ReplicaEvent, RoleStatus, Submission, Vote};

/// Step of the search. Nodes are numbered from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// A node handles a timer that is due.
    Tick(u8),
    /// The disk of a node completes the given number of writes.
    Flush { node: u8, writes: u8 },
    /// The next message in one direction of a connection arrives.
    Deliver { conn: u16, direction: u8 },
    /// The receiver learns that one direction of a connection has ended.
    NotifyClosed { conn: u16, direction: u8 },
    /// The next datagram in transit from one node to another arrives.
    DeliverVote { from: u8, to: u8 },
    /// A connection from one node to another opens.
    Connect { from: u8, to: u8 },
    /// A machine starts.
    Start(u8),
    /// A client sends a write to a leader.
    Propose(u8),
    /// A machine loses power after its disk has completed the given number of pending writes.
    Crash { node: u8, flushed: u8 },
    /// A connection breaks.
    BreakConnection(u16),
    /// The next datagram in transit from one node to another is lost.
    LoseVote { from: u8, to: u8 },
    /// All timeouts of a node expire.
    ExpireTimeouts(u8),
    /// The timer of a leader fires, and the leader proceeds with a membership change.
    AdvanceChange(u8),
    /// An operator requests another membership change from a leader.
    RequestChange(u8),
}

/// Maximum number of rounds in which all timeouts expire. After that, there must be a leader.
const MAX_TIMEOUT_ROUNDS: usize = 20;
/// Maximum number of steps between two rounds in which all timeouts expire.
const MAX_STEPS_PER_ROUND: usize = 5_000;

impl SearchState for World {
    type Step = Step;
    type Context = TransitionCache;
    type Pools = WorldPools;

    fn enabled_steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let is_up = |node: u8| self.machines[usize::from(node)].node.is_some();
        for (index, machine) in (0..).zip(&self.machines) {
            let Some(node) = &machine.node else {
                if !self.may_stay_powered_off(machine.id) {
                    steps.push(Step::Start(index));
                }
                continue;
            };
            if node.deadline().is_some_and(|at| at <= FROZEN_NOW) {
                steps.push(Step::Tick(index));
            }
            let pending = machine.pending_writes.len() as u8;
            steps.extend((1..=pending).map(|writes| Step::Flush { node: index, writes }));
        }
        for (conn, link) in &self.links {
            for (direction, channel) in (0..).zip(&link.channels) {
                if !channel.queue.is_empty() {
                    steps.push(Step::Deliver { conn: conn.get() as u16, direction });
                }
                if channel.can_notify_closed() {
                    steps.push(Step::NotifyClosed { conn: conn.get() as u16, direction });
                }
            }
        }
        steps.extend(
            self.votes_in_flight
                .keys()
                .map(|(from, to)| Step::DeliverVote { from: *from, to: *to }),
        );
        let dials = self.pending_connects.iter().filter(|(_, to)| is_up(*to));
        steps.extend(dials.map(|(from, to)| Step::Connect { from: *from, to: *to }));
        self.push_budgeted_steps(&mut steps);
        steps
    }

    fn successor(&self, step: Step, cache: &TransitionCache) -> Result<Self, Violation> {
        let mut next = self.clone();
        next.apply_step(step, cache)?;
        while let Some(step) = next.eager_step(cache) {
            next.apply_step(step, cache)?;
        }
        next.refresh_fingerprints();
        Ok(next)
    }

    /// If no leader serves a quorum, returns a step that lets timeouts expire. Nothing else can
    /// change this state, because it has no possible steps.
    fn timeout_step(&self) -> Option<Step> {
        (!self.has_serving_leader()).then_some(Step::ExpireTimeouts(0))
    }

    /// Checks that there is a serving leader after some rounds in which all timeouts of all nodes
    /// expire.
    fn check_liveness(&self, cache: &TransitionCache) -> CheckResult {
        let mut world = self.clone();
        for _ in 0..MAX_TIMEOUT_ROUNDS {
            for index in 0..world.machines.len() as u8 {
                world.budget = Budget { proposals: 0, crashes: 0, network_faults: 0, timeouts: 1 };
                world = world.successor(Step::ExpireTimeouts(index), cache)?;
            }
            for _ in 0..MAX_STEPS_PER_ROUND {
                let Some(step) = world.enabled_steps().first().copied() else { break };
                world = world.successor(step, cache)?;
            }
            if world.has_serving_leader() {
                return Ok(());
            }
        }
        let message =
            format!("all have waited in vain {MAX_TIMEOUT_ROUNDS} times, and nobody leads");
        Err(Violation::new("a state without a leader ends with time", message))
    }

    fn intern(&mut self, pools: &mut WorldPools) {
        self.links.values_mut().for_each(|link| pools.links.intern(link));
        self.votes_in_flight.values_mut().for_each(|queue| pools.votes.intern(queue));
        pools.histories.intern(&mut self.history);
    }
}

impl World {
    pub(super) fn machine(&self, id: NodeId) -> &Machine {
        &self.machines[machine_index(id)]
    }

    /// Adds the possible steps that count against the budget.
    fn push_budgeted_steps(&self, steps: &mut Vec<Step>) {
        let budget = self.budget;
        for (index, machine) in (0..).zip(&self.machines) {
            let Some(node) = &machine.node else { continue };
            if budget.proposals > 0 && node.is_established() {
                steps.push(Step::Propose(index));
            }
            if budget.crashes > 0 {
                steps.extend(
                    (0..=machine.pending_writes.len() as u8)
                        .map(|flushed| Step::Crash { node: index, flushed }),
                );
            }
            if budget.timeouts > 0 {
                steps.push(Step::ExpireTimeouts(index));
            }
            if self.leader_ticks_left > 0 && node.is_established() && has_pending_change(node) {
                steps.push(Step::AdvanceChange(index));
            }
            if self.extra_requests_left > 0
                && node.is_established()
                && node.ensemble().pending().is_some()
            {
                steps.push(Step::RequestChange(index));
            }
        }
        if budget.network_faults > 0 {
            let is_alive = |link: &Link| {
                link.channels.iter().any(|channel| match channel.state {
                    ChannelState::Open => true,
                    ChannelState::Closed => !channel.queue.is_empty(),
                    ChannelState::Broken | ChannelState::Done => false,
                })
            };
            let links = self.links.iter().filter(|(_, link)| is_alive(link));
            steps.extend(links.map(|(conn, _)| Step::BreakConnection(conn.get() as u16)));
            steps.extend(
                self.votes_in_flight
                    .keys()
                    .map(|(from, to)| Step::LoseVote { from: *from, to: *to }),
            );
        }
    }

    /// Returns a step that the search takes as soon as it is possible, because a delay would not
    /// affect the invariants. Such a step opens a connection, or lets a follower connect again.
    pub(super) fn eager_step(&self, cache: &TransitionCache) -> Option<Step> {
        if cache.orderings.interleave_connects {
            return None;
        }
        let running_node = |node: u8| self.machines[usize::from(node)].node.as_ref();
        let dial = self.pending_connects.iter().find(|(_, to)| running_node(*to).is_some());
        let wants_reconnect = |node: &Node| {
            node.deadline().is_some_and(|at| at <= FROZEN_NOW)
                && matches!(node.status().role, RoleStatus::Following { .. })
        };
        let nodes = (0..).zip(&self.machines);
        let mut reconnecting =
            nodes.filter(|(_, machine)| machine.node.as_ref().is_some_and(wants_reconnect));
        dial.map(|(from, to)| Step::Connect { from: *from, to: *to })
            .or_else(|| Some(Step::Tick(reconnecting.next()?.0)))
    }

    /// Takes a step, and checks the invariants.
    pub(super) fn apply_step(&mut self, step: Step, cache: &TransitionCache) -> CheckResult {
        match step {
            Step::Tick(index) => self.handle_event(index, Event::Tick, cache),
            Step::ExpireTimeouts(index) => {
                self.budget.timeouts -= 1;
                self.handle_input(index, &MachineInput::ExpireTimeouts, cache)
            }
            Step::Flush { node: index, writes } => {
                self.handle_input(index, &MachineInput::Flush(writes), cache)
            }
            Step::Deliver { conn, direction } => {
                self.deliver(ConnId::new(conn.into()), direction, cache)
            }
            Step::NotifyClosed { conn, direction } => {
                self.notify_closed(ConnId::new(conn.into()), direction, cache)
            }
            Step::DeliverVote { from, to } => match self.pop_vote(from, to) {
                Some(vote) => self.handle_event(to, Event::Notified(vote), cache),
                None => Ok(()),
            },
            Step::LoseVote { from, to } => {
                self.budget.network_faults -= 1;
                self.pop_vote(from, to);
                Ok(())
            }
            Step::Connect { from, to } => self.connect(from, to, cache),
            Step::Start(index) => self.handle_input(index, &MachineInput::Start, cache),
            Step::AdvanceChange(index) => {
                self.leader_ticks_left -= 1;
                self.handle_event(index, Event::Tick, cache)
            }
            Step::RequestChange(index) => {
                self.extra_requests_left -= 1;
                self.request_extra_change(index, cache)
            }
            Step::Propose(index) => self.propose(index, cache),
            Step::Crash { node: index, flushed } => self.crash(index, flushed, cache),
            Step::BreakConnection(conn) => {
                self.budget.network_faults -= 1;
                self.break_connection(ConnId::new(conn.into()));
                Ok(())
            }
        }
    }

    fn connect(&mut self, from: u8, to: u8, cache: &TransitionCache) -> CheckResult {
        self.pending_connects.remove(&(from, to));
        let conn = self.unused_conn_id(from, to);
        self.links.insert(conn, Fingerprinted::new(Link::open(from, to)));
        self.handle_event(to, Event::Accepted(conn), cache)?;
        let to = self.machines[usize::from(to)].id;
        self.handle_event(from, Event::Connected { conn, to }, cache)
    }

    fn break_connection(&mut self, conn: ConnId) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        for channel in link
            .make_mut()
            .channels
            .iter_mut()
            .filter(|channel| channel.state != ChannelState::Done)
        {
            channel.state = ChannelState::Broken;
        }
    }

    fn pop_vote(&mut self, from: u8, to: u8) -> Option<Vote> {
        let queue = self.votes_in_flight.get_mut(&(from, to))?.make_mut();
        let vote = queue.pop_front();
        if queue.is_empty() {
            self.votes_in_flight.remove(&(from, to));
        }
        vote
    }

    fn deliver(&mut self, conn: ConnId, direction: u8, cache: &TransitionCache) -> CheckResult {
        let Some(link) = self.links.get_mut(&conn) else { return Ok(()) };
        let to = link.ends[usize::from(1 - direction)];
        let Some(msg) = link.make_mut().channels[usize::from(direction)].queue.pop_front() else {
            return Ok(());
        };
        self.handle_event(to, Event::Received { conn, msg: Message::clone(&msg) }, cache)
    }

    fn notify_closed(
        &mut self,
        conn: ConnId,
        direction: u8,
        cache: &TransitionCache,
    ) -> CheckResult {
        let Some(link) = self.links.get_mut(&conn) else { return Ok(()) };
        let to = link.ends[usize::from(1 - direction)];
        link.make_mut().channels[usize::from(direction)].discard_and_close();
        if link.is_finished() {
            self.links.remove(&conn);
        }
        self.handle_event(to, Event::Closed(conn), cache)
    }

    fn propose(&mut self, index: u8, cache: &TransitionCache) -> CheckResult {
        self.budget.proposals -= 1;
        let writes = &mut self.history.make_mut().write_outcomes;
        let number = writes.len() as u8;
        writes.push(WriteOutcome::Open);
        let submission = Submission {
            ticket: RequestId::new(number.into()),
            body: [number].as_slice().into(),
            deadline: Instant::from_micros(u64::MAX),
            grows: false,
        };
        self.handle_event(index, ReplicaEvent::Submit(vec![submission]), cache)
    }

    fn crash(&mut self, index: u8, flushed: u8, cache: &TransitionCache) -> CheckResult {
        self.budget.crashes -= 1;
        self.handle_input(index, &MachineInput::Crash(flushed), cache)?;
        self.votes_in_flight.retain(|(_, to), _| *to != index);
        self.pending_connects.retain(|(from, _)| *from != index);
        let conns: Vec<ConnId> = self
            .links
            .iter()
            .filter(|(_, link)| link.ends.contains(&index))
            .map(|(conn, _)| *conn)
            .collect();
        for conn in conns {
            self.close_conn_end(index, conn, ChannelState::Broken);
        }
        Ok(())
    }
}

/// Brings the nodes into the initial state of the search. For [`InitialState::Boot`], only starts
/// the nodes. For [`InitialState::Established`], takes steps until none is possible. Rotates
/// through the possible steps, because two nodes could otherwise answer each other's votes
/// endlessly while no other node runs.
pub(super) fn run_to_initial_state(
    mut world: World,
    initial_state: InitialState,
    cache: &TransitionCache,
) -> Result<World, Violation> {
    for iteration in 0.. {
        let steps = world.enabled_steps();
        let step = match initial_state {
            InitialState::Boot => steps.iter().find(|step| matches!(step, Step::Start(_))),
            InitialState::Established => steps.get(iteration % steps.len().max(1)),
        };
        let Some(step) = step.copied() else { break };
        world = catch_as_violation(|| world.successor(step, cache))?;
    }
    Ok(world)
}

/// True if this leader must proceed with a membership change, or is no longer a voter and must step
/// down.
fn has_pending_change(leader: &Node) -> bool {
    let ensemble = leader.ensemble();
    ensemble.latest().changes().running().is_some() || !ensemble.is_voter(leader.id())
}
