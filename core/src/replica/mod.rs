//! Combines a consensus node with its application. A runtime passes all events to a [`Replica`].

mod app;
mod calls;
mod cancel;
mod copy;
mod incoming;
mod inputs;
mod outputs;
#[cfg(feature = "mutants")]
mod planted;
mod twins;

pub use app::{App, LoadError};
pub use inputs::{ClientRequest, Input, Request};
pub use outputs::{News, Outputs};

use crate::words::{
    ConnId, Digest, Instant, Micros, NodeId, Now, QueueMap, ReadLevel, RefuseReason, Revision,
    SessionId, Ticket, Txid,
};
use crate::zab::{
    Actions, Config, Event, Knows, Message, Node, Obstacle, Position, ProbeResult, Recovered,
    RestoreError, Status, Submission, Upcall,
};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use incoming::Incoming;
use twins::Twins;

/// Limits the reports of keepalives in one step, in case an application always has another one.
const MAX_REPORTS_PER_STEP: usize = 256;

/// A consensus node together with its application.
#[derive(Clone, Debug)]
pub struct Replica<A: App> {
    node: Node,
    app: A,
    /// The position of the last entry that the application has applied. Later committed entries may
    /// wait in `calls`.
    applied: Position,
    /// Reads that are not answered yet. A read that needs a quorum is stored with its arrival time.
    queries: QueueMap<Ticket, (A::Query, Option<Now>)>,
    /// The arrival time of the latest linearizable read that was answered. The state contains every
    /// write that was acknowledged before this time.
    fresh: Option<Now>,
    /// The last time at which this node heard from its leader, or was an established leader itself.
    led: Option<Instant>,
    /// Calls to the application that were postponed, because earlier steps had reached their
    /// limits.
    ///
    /// The calls must be made in order, since each call refers to the state that the earlier ones
    /// produce.
    calls: VecDeque<Upcall>,
    /// Reads that can be answered, but were postponed because earlier steps had reached their
    /// limit.
    readable: VecDeque<Ticket>,
    /// Total cost of the reads that can still be answered before the limit is reached.
    room: usize,
    /// Time of the last event, and the total cost and size of the commands that can still be
    /// applied before the limits are reached. See [`Replica::share_limits`].
    part: (Instant, usize, usize),
    /// True if inputs with the same timestamp share the limits. See [`Replica::share_limits`].
    shares_limits: bool,
    /// The application state that is being built from an arriving snapshot.
    incoming: Option<Incoming<A>>,
    /// Data that the application keeps while this node leads, and the time by which [`App::reign`]
    /// must be called again.
    reign: Option<(A::Reign, Option<Instant>)>,
    /// True once this node serves clients, and the application has applied the backlog of committed
    /// entries. Until then, the application proposes nothing and starts no timers, because its
    /// state is too old.
    caught_up: bool,
    /// The keepalives from this node's clients, and the connection on which all of them were last
    /// reported to a leader.
    signs: (A::Signs, Option<ConnId>),
    /// Commands in progress that clients may send more than once.
    twins: Twins<A::Name>,
    /// Cancelled writes that must be undone once they are applied. See [`App::needs_answer`].
    orphans: BTreeSet<Ticket>,
    /// Writes that need not be logged because their answers are already known, together with these
    /// answers.
    known: Vec<(Ticket, Revision, A::Answer)>,
    /// Position and digest of the state whose checkpoint is being read.
    saving: Option<(Position, Digest)>,
    /// True while the runtime wants no further parts of the checkpoint.
    saving_paused: bool,
}

impl<A: App> Replica<A> {
    /// Starts a replica from its disk. `app` is the application's state at `disk.applied`. `seed`
    /// must differ at each start.
    pub fn restore(
        config: Config,
        disk: Recovered,
        mut app: A,
        seed: u64,
        now: Now,
    ) -> Result<(Self, Outputs<A>), RestoreError> {
        let mut actions = Actions::new();
        let applied = disk.applied;
        app.enter_level(disk.applied_level());
        let config = Config { knows: Knows(A::knows), ..config };
        let node = Node::restore(config, disk, seed, now, &mut actions)?;
        let mut replica = Self {
            node,
            app,
            applied,
            queries: QueueMap::new(),
            fresh: None,
            led: None,
            calls: VecDeque::new(),
            readable: VecDeque::new(),
            room: 0,
            part: (Instant::default(), 0, 0),
            shares_limits: false,
            incoming: None,
            reign: None,
            caught_up: false,
            signs: Default::default(),
            twins: Twins::new(),
            orphans: BTreeSet::new(),
            known: Vec::new(),
            saving: None,
            saving_paused: false,
        };
        let mut out = Outputs::new();
        replica.run(now, true, actions, &mut out);
        Ok((replica, out))
    }

    /// Handles one input, and appends the resulting actions and answers to `out`.
    pub fn handle(&mut self, now: Now, input: Input<A::Query>, out: &mut Outputs<A>) {
        let mut actions = self.begin(out);
        let ticks = matches!(input, Input::Event(Event::Tick));
        self.node.state_full(self.is_full());
        match input {
            Input::Event(event) => {
                let event = match event {
                    Event::Forget(tickets) => Event::Forget(self.forget(tickets)),
                    event => event,
                };
                // UP-TO-DATE makes the node pass the waiting requests to the leader, which must
                // receive their keepalives first.
                if let Event::Received { conn, msg: Message::UpToDate { .. } } = &event
                    && self.node.is_leader_conn(*conn)
                {
                    planted!(ReportAfterRequests, self.queue_reports(now, *conn) => ());
                }
                self.node.handle(now, event, &mut actions);
            }
            Input::Requests(requests) => self.request(now, requests, &mut actions),
        }
        self.run(now, ticks, actions, out);
    }

    /// Passes the replies to one round of probes to the node: see [`Node::handle_probes`].
    pub fn handle_probes(&mut self, now: Now, results: &[ProbeResult], out: &mut Outputs<A>) {
        let mut actions = self.begin(out);
        self.node.handle_probes(now, results, &mut actions);
        self.run(now, false, actions, out);
    }

    /// Records a keepalive for each session in `sessions`. The replica reports the keepalives to
    /// the leader when it handles its next input.
    pub fn keep_alive(&mut self, now: Now, sessions: impl IntoIterator<Item = SessionId>) {
        let signs = &mut self.signs.0;
        sessions.into_iter().for_each(|session| self.app.keep_alive(signs, now, session));
    }

    /// Reuses the allocations of the last step for the next one.
    fn begin(&mut self, out: &mut Outputs<A>) -> Actions {
        let upcalls = match self.calls.is_empty() {
            true => mem::take(&mut self.calls).into(),
            false => Vec::new(),
        };
        Actions { actions: mem::take(&mut out.actions), upcalls, ..Actions::new() }
    }

    /// Makes all inputs with the same timestamp share the limits on answered reads and applied
    /// commands. By default, each input has its own limits.
    ///
    /// Call this method if the runtime passes many inputs before it performs the resulting actions.
    /// The shared limits prevent a long delay of these actions.
    ///
    /// An [`Event::Tick`] renews the limits, and continues the work that was postponed. So the
    /// runtime must pass it at [`Replica::deadline`].
    pub fn share_limits(&mut self) {
        self.shares_limits = true;
    }

    /// Reports the members that can reach each other at the addresses in the membership `version`.
    /// Each report replaces the previous one.
    ///
    /// After the first report, a leader changes the voters only if the last report is about the
    /// committed membership, and contains all new voters and a quorum of the future voters.
    pub fn report_reachable(&mut self, version: Txid, nodes: impl IntoIterator<Item = NodeId>) {
        self.node.report_reachable(version, nodes);
    }

    /// Pauses or continues the reading of checkpoints.
    ///
    /// The replica can read a checkpoint much faster than a disk can write it. To save memory, a
    /// runtime can pause the reading while earlier parts wait for the disk. When it ends the pause,
    /// [`Replica::deadline`] may change.
    pub fn pause_checkpoints(&mut self, paused: bool) {
        self.saving_paused = paused;
    }

    /// The time at which the replica needs the next [`Event::Tick`].
    ///
    /// The tick is due immediately if the last step has left work: parts of a checkpoint, reads, or
    /// committed entries.
    pub fn deadline(&self) -> Option<Instant> {
        let saves = self.saving.is_some() && !self.saving_paused;
        match saves || !self.readable.is_empty() || !self.calls.is_empty() {
            true => Some(Instant::default()),
            false => {
                let wants = self.reign.as_ref().and_then(|(_, at)| *at);
                Instant::earliest([self.node.deadline(), wants])
            }
        }
    }

    /// Status of the node and its application.
    pub fn status(&self) -> Status {
        let mut status = self.node.status();
        for obstacle in &mut status.obstacles {
            if let Obstacle::Installing { bytes, total: total @ None, .. } = obstacle {
                *total = self.incoming.as_ref().and_then(|incoming| incoming.total(*bytes));
            }
        }
        let (applied, revision) = (self.applied.txid, self.applied.revision);
        let led = self.led.map(|at| self.node.latest().since(at));
        Status { digest: self.app.digest(), applied, revision, led, ..status }
    }

    /// The consensus node, for inspection.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The application's state, for inspection.
    pub fn app(&self) -> &A {
        &self.app
    }

    /// True if committed entries are waiting to be applied, because they exceeded the limits of
    /// earlier steps.
    pub fn is_applying(&self) -> bool {
        !self.calls.is_empty()
    }

    /// Number of reads that are postponed to a later step, because earlier steps had reached their
    /// limit.
    pub fn put_off(&self) -> usize {
        self.readable.len()
    }

    /// Panics if the state violates an invariant.
    pub fn check(&self) {
        self.node.check();
        for (id, _) in self.node.snapshot_reads() {
            let reads =
                |call: &Upcall| matches!(call, Upcall::ReadSnapshot { conn, .. } if *conn == id);
            assert!(self.calls.iter().any(reads), "a part of the state was lost, for {id}");
        }
    }

    /// True if a write need not be logged, because its answer is already known, or because another
    /// copy of it is being processed.
    fn is_known(&mut self, ticket: Ticket, body: &[u8]) -> bool {
        let Some(name) = A::name(body) else { return false };
        match self.app.recall(body, |before| self.twins.has(before)) {
            Some((revision, answer)) => {
                self.known.push((ticket, revision, answer));
                true
            }
            None => self.twins.join(name, ticket),
        }
    }

    /// Passes requests to the consensus node, grouped by kind.
    fn request(&mut self, now: Now, requests: Vec<ClientRequest<A::Query>>, actions: &mut Actions) {
        let (mut writes, mut reads, mut waits) = (Vec::new(), Vec::new(), Vec::new());
        let (full, led) = (self.node.is_full(), self.node.is_serving());
        let disk_full = planted!(OverwriteOnFullDisk, self.node.is_disk_full() => false);
        for request in &requests {
            self.app.notice(&mut self.signs.0, now, &request.request);
        }
        // The leader must know that these clients are alive before it answers their requests. So
        // the node first queues a new report of keepalives, even if an earlier report is still
        // queued. Local reads do not involve the leader, so their keepalives can wait for the next
        // report.
        let is_local = |request: &ClientRequest<A::Query>| {
            matches!(&request.request, Request::Read { level: ReadLevel::Local(_), .. })
        };
        if !self.node.has_report() || !requests.iter().all(is_local) {
            self.report(now);
        }
        for ClientRequest { ticket, deadline, request } in requests {
            match request {
                Request::Write(body) if self.is_known(ticket, &body) => {}
                Request::Write(body)
                    if full && self.app.grows(&body)
                        || disk_full && self.app.brings_data(&body) =>
                {
                    actions.call(Upcall::Refuse { ticket, why: RefuseReason::NoSpace });
                }
                Request::Write(body) => {
                    // Without a leader, the write must wait. Mark it if it makes the state grow:
                    // once there is a leader, the node refuses such writes if space is short.
                    let grows = !led && self.app.grows(&body);
                    writes.push(Submission { ticket, body, deadline, grows });
                }
                Request::Read { query, level } => {
                    let own = match level {
                        ReadLevel::Linearizable => None,
                        ReadLevel::Local(seen) => Some(seen),
                        ReadLevel::Recent { within, seen } => {
                            let fresh = self.fresh.is_some_and(|at| is_within(at, now, within));
                            fresh.then_some(seen)
                        }
                    };
                    let asked = own.is_none().then_some(now);
                    planted!(FreshByItself: asked = Some(now));
                    self.queries.insert(ticket, (query, asked));
                    match own {
                        None => reads.push((ticket, deadline)),
                        Some(seen) => waits.push((ticket, deadline, seen)),
                    }
                }
            }
        }
        if !writes.is_empty() {
            self.node.handle(now, Event::Submit(writes), actions);
        }
        if !reads.is_empty() {
            self.node.handle(now, Event::Read(reads), actions);
        }
        if !waits.is_empty() {
            self.node.handle(now, Event::Await(waits), actions);
        }
    }

    /// Lets the application propose commands of its own while this node leads.
    fn reign(&mut self, now: Now, actions: &mut Actions) {
        if !self.node.is_established() {
            self.reign = None;
            return;
        }
        if !self.caught_up {
            return;
        }
        let (reign, at) = self.reign.get_or_insert_default();
        for report in mem::take(&mut actions.reports) {
            self.app.hear(reign, now, &report);
        }
        if !self.node.accepts_commands() {
            // While the node transfers its leadership, it does not propose commands.
            *at = None;
            return;
        }
        let hearing = self.node.hearing();
        let (commands, next) = self.app.reign(reign, &mut self.signs.0, now, hearing);
        *at = next;
        if !commands.is_empty() {
            let delays_reads = commands.iter().any(|command| self.app.delays_reads(command));
            self.node.handle(now, Event::Propose(commands), actions);
            if delays_reads {
                self.node.delay_reads();
            }
            self.take_calls(actions);
        }
    }

    /// Reports the keepalives from this node's clients to the leader, while this node follows.
    fn report(&mut self, now: Now) {
        let Some(leader) = self.node.follows() else { return };
        if self.caught_up {
            self.app.update_timers(&mut self.signs.0, now);
        }
        self.queue_reports(now, leader);
    }

    /// Queues all keepalives that the leader at the other end of `leader` has not received.
    fn queue_reports(&mut self, now: Now, leader: ConnId) {
        for _ in 0..MAX_REPORTS_PER_STEP {
            let all = self.signs.1.replace(leader) != Some(leader);
            let Some(report) = self.app.report(&mut self.signs.0, now, all) else { return };
            self.node.report(report);
        }
    }

    /// True if the state has reached its limit of elements or bytes. Writes in progress count
    /// towards the bytes.
    fn is_full(&self) -> bool {
        let bytes = self.app.bytes().saturating_add(self.node.waiting_bytes());
        let limits = self.node.limits();
        bytes >= limits.state_bytes || self.app.elements() >= limits.state_elements
    }
}

/// True if both clocks show that at most `span` has passed since `since`. One clock is not enough:
/// the monotonic clock stops while a virtual machine is paused, and the wall clock may be set back.
fn is_within(since: Now, now: Now, span: Micros) -> bool {
    let wall = now.wall.as_millis().checked_sub(since.wall.as_millis());
    let by_wall = wall.is_some_and(|millis| Micros::millis(millis) <= span);
    now.at <= since.at.after(span) && planted!(TrustOneClock, by_wall => true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::words::WallTime;

    #[test]
    fn time_has_passed_if_either_clock_shows_it() {
        let now = |at: u64, wall| Now {
            at: Instant::from_micros(at * 1000),
            wall: WallTime::from_millis(wall),
        };
        let span = Micros::millis(10);
        assert!(is_within(now(5, 100), now(15, 110), span));
        assert!(!is_within(now(5, 100), now(16, 110), span), "the monotonic clock went on");
        assert!(!is_within(now(5, 100), now(6, 111), span), "the monotonic clock stood still");
        assert!(!is_within(now(5, 100), now(6, 99), span), "the wall clock was set back");
    }
}
