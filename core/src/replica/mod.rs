//! Combines a consensus node with its application. A runtime passes all events to a [`Replica`].

mod app;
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
    ConnId, Digest, End, Instant, Micros, Now, Payload, QueueMap, ReadLevel, RefuseReason,
    Revision, SessionId, Ticket,
};
use crate::zab::{
    Action, Actions, Body, Checkpoint, Config, Event, Knows, Node, Obstacle, Position, Recovered,
    RestoreError, Status, Submission, Upcall,
};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use incoming::Incoming;
use twins::Twins;

/// Number of commands that one call of [`App::prefetch`] announces.
const PREFETCH: usize = 32;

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
    /// entries. Until then, the application proposes and reports nothing, because its state is too
    /// old.
    caught_up: bool,
    /// The keepalives from this node's clients, and the connection on which all of them were last
    /// reported to a leader.
    signs: (A::Signs, Option<ConnId>),
    /// Commands in progress that clients may send more than once.
    twins: Twins<A::Name>,
    /// Writes that need not be logged because their answers are already known, together with these
    /// answers.
    known: Vec<(Ticket, Revision, A::Answer)>,
    /// Position and digest of the state whose checkpoint is being read.
    saving: Option<(Position, Digest)>,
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
            known: Vec::new(),
            saving: None,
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
                self.node.handle(now, event, &mut actions);
            }
            Input::Requests(requests) => self.request(now, requests, &mut actions),
        }
        self.run(now, ticks, actions, out);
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

    /// The time at which the replica needs the next [`Event::Tick`].
    ///
    /// The tick is due immediately if the last step has left work: parts of a checkpoint, reads, or
    /// committed entries.
    pub fn deadline(&self) -> Option<Instant> {
        match self.saving.is_some() || !self.readable.is_empty() || !self.calls.is_empty() {
            true => Some(Instant::default()),
            false => {
                let wants = self.reign.as_ref().and_then(|(_, at)| *at);
                self.node.deadline().into_iter().chain(wants).min()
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

    /// True if the next [`Event::Tick`] applies a command that may take long.
    ///
    /// The runtime should send all pending messages before that tick. Then the leader and its
    /// followers apply the command in parallel, not one after another.
    pub fn takes_long(&self) -> bool {
        self.calls.front().and_then(command_of).is_some_and(|command| self.app.is_long(command))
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

    /// Cancels requests, including those whose entries are committed but not applied yet. Returns
    /// the tickets that the caller must also cancel at the consensus node.
    fn forget(&mut self, mut tickets: Vec<Ticket>) -> Vec<Ticket> {
        tickets.retain(|ticket| !self.twins.forget(*ticket));
        for ticket in &tickets {
            self.queries.remove(*ticket);
        }
        if self.calls.is_empty() {
            return tickets;
        }
        let gone: BTreeSet<Ticket> = tickets.iter().copied().collect();
        self.calls.retain_mut(|call| match call {
            Upcall::Deliver { ticket, .. } => {
                ticket.take_if(|ticket| gone.contains(ticket));
                true
            }
            Upcall::Refuse { ticket, .. } | Upcall::Unknown(ticket) => !gone.contains(ticket),
            _ => true,
        });
        tickets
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

    /// Answers the request `ticket`, and all other requests that wait for the same write.
    fn tell(&mut self, ticket: Ticket, end: End<A::Answer>, out: &mut Outputs<A>) {
        if self.twins.is_empty() {
            return out.reply(ticket, end);
        }
        for ticket in self.twins.ended(ticket) {
            out.reply(ticket, end.clone());
        }
    }

    /// Answers all requests at this node that wait for the write `command`. Called after a copy of
    /// this write from another node was applied.
    fn wake(&mut self, command: &[u8], out: &mut Outputs<A>) {
        if !self.twins.is_empty()
            && let Some(name) = A::name(command)
            && let Some((revision, answer)) = self.app.recall(command, |_| true)
        {
            for ticket in self.twins.done(&name) {
                out.reply(ticket, End::Done { revision, answer: answer.clone() });
            }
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

    /// Makes the requested calls to the application, in order, until a limit is reached.
    ///
    /// `ticks` is true if the step handles an [`Event::Tick`]. Only such a step applies a command
    /// that may take long.
    fn run(&mut self, now: Now, ticks: bool, mut actions: Actions, out: &mut Outputs<A>) {
        for (ticket, revision, answer) in mem::take(&mut self.known) {
            out.reply(ticket, End::Done { revision, answer });
        }
        self.led = self.node.led().or(self.led);
        let (at, mut effort, mut bytes) = self.part;
        if ticks || !self.shares_limits || at != now.at {
            let limits = self.node.limits();
            self.room = limits.read_part.max(1);
            (effort, bytes) = (limits.apply_part.max(1), limits.window_bytes.max(1));
        }
        while self.room > 0
            && let Some(ticket) = self.readable.pop_front()
        {
            self.answer(ticket, out);
        }
        planted!(RaiseBeforeCommit => self.enter_proposed_level());
        let (mut has_read, mut prefetched) = (false, 0);
        self.take_calls(&mut actions);
        // A step reads at most one part of an outgoing snapshot.
        while !has_read
            && effort > 0
            && bytes > 0
            && (ticks || !self.takes_long())
            && let Some(call) = self.calls.pop_front()
        {
            if let Upcall::Deliver { body, .. } = &call {
                bytes = bytes.saturating_sub(body.size());
                if prefetched == 0 && !self.calls.is_empty() {
                    let next = [&call].into_iter().chain(&self.calls).take(PREFETCH);
                    self.app.prefetch(next.filter_map(command_of));
                    prefetched = PREFETCH;
                }
                prefetched = prefetched.saturating_sub(1);
                let answer = self.serve(call, &mut actions, out);
                assert!(answer.is_none(), "an entry was answered");
                effort = effort.saturating_sub(self.app.effort());
            } else {
                has_read = matches!(call, Upcall::ReadSnapshot { .. });
                if let Some(event) = self.serve(call, &mut actions, out) {
                    self.node.handle(now, event, &mut actions);
                    self.take_calls(&mut actions);
                }
            }
        }
        self.part = (now.at, effort, bytes);
        let delivers = |call: &Upcall| matches!(call, Upcall::Deliver { .. });
        self.caught_up |= self.node.is_serving() && !self.calls.iter().any(delivers);
        self.reign(now, &mut actions);
        if !self.node.has_report() {
            self.report(now);
        }
        // An arriving snapshot will replace the state, so the rest of the checkpoint must be read
        // first.
        let all = self.incoming.is_some();
        self.save(if all { usize::MAX } else { self.node.limits().checkpoint_part }, &mut actions);
        out.actions = actions.actions;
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
        if self.node.has_successor() {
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
        let leader = self.node.follows();
        if self.caught_up && leader.is_some() {
            let all = mem::replace(&mut self.signs.1, leader) != leader;
            if let Some(report) = self.app.report(&mut self.signs.0, now, all) {
                self.node.report(report);
            }
        }
    }

    /// Queues the new calls to the application behind the calls that earlier steps have postponed.
    fn take_calls(&mut self, actions: &mut Actions) {
        let calls = mem::take(&mut actions.upcalls);
        if self.calls.is_empty() {
            self.calls = calls.into();
        } else {
            self.calls.extend(calls);
        }
    }

    /// True if the state has reached its limit of elements or bytes. Writes in progress count
    /// towards the bytes.
    fn is_full(&self) -> bool {
        let bytes = self.app.bytes().saturating_add(self.node.waiting_bytes());
        let limits = self.node.limits();
        bytes >= limits.state_bytes || self.app.elements() >= limits.state_elements
    }

    /// Reads the next part of a checkpoint, if one is in progress, and passes it to the runtime.
    fn save(&mut self, max: usize, to: &mut Actions) {
        if self.node.is_halted() {
            // A halted node must not output any more actions.
            self.saving = None;
        }
        let Some((at, digest)) = self.saving else { return };
        let (changes, last) = self.app.read_changes(max);
        if !last {
            to.actions.push(Action::CheckpointPart { at: at.txid, changes });
            return;
        }
        self.saving = None;
        let stamp = (at, digest);
        let (at, digest) = planted!(StampCheckpointLate, stamp => self.late_stamp(at));
        to.actions.push(Action::Checkpoint(Checkpoint { at, digest, changes }));
    }

    /// Makes one call to the application. Returns the answer as an event, if the consensus node
    /// expects one.
    fn serve(&mut self, call: Upcall, to: &mut Actions, out: &mut Outputs<A>) -> Option<Event> {
        match call {
            Upcall::Deliver { at, body, ticket } => {
                self.applied = at;
                let command = match body {
                    Body::Command(command) => command,
                    Body::Membership(membership) => {
                        self.app.enter_level(membership.level());
                        return None;
                    }
                    Body::Lives(_) => return None,
                };
                let answer = self.app.apply(at.moment(), &command);
                let before = out.effects.len();
                out.effects.extend(self.app.effects());
                if out.effects.len() > before {
                    out.news.push(News::Applied(at.revision, before..out.effects.len()));
                }
                match ticket {
                    Some(ticket) => {
                        let revision = self.app.original().unwrap_or(at.revision);
                        self.tell(ticket, End::Done { revision, answer }, out);
                    }
                    None => self.wake(&command, out),
                }
            }
            Upcall::Readable(ticket) => {
                if self.room > 0 {
                    self.answer(ticket, out);
                } else if self.readable.len() < self.node.limits().pending_requests {
                    self.readable.push_back(ticket);
                } else if self.queries.remove(ticket).is_some() {
                    out.reply(ticket, End::Refused(RefuseReason::Busy));
                }
            }
            Upcall::Refuse { ticket, why } => {
                self.queries.remove(ticket);
                self.tell(ticket, End::Refused(why), out);
            }
            Upcall::Unknown(ticket) => self.tell(ticket, End::Unknown, out),
            Upcall::OpenSnapshot(conn) => {
                self.app.open_snapshot(conn);
                let (digest, bytes) = (self.app.digest(), self.app.bytes() as u64);
                return Some(Event::SnapshotOpened { conn, digest, bytes });
            }
            Upcall::ReadSnapshot { conn, max_bytes } => {
                let (items, last) = self.app.read_snapshot(conn, max_bytes);
                return Some(Event::SnapshotRead { conn, items, last });
            }
            Upcall::CloseSnapshot(conn) => self.app.close_snapshot(conn),
            Upcall::BeginInstall(head) => {
                self.save(usize::MAX, to);
                let app = planted!(SnapshotOverlays, A::empty() => self.app.clone());
                self.incoming = Some(Incoming { app, head, good: true });
            }
            Upcall::InstallItems { stage, items } => {
                let incoming = self.incoming.as_mut().filter(|incoming| incoming.good)?;
                incoming.take(&items);
                return (!incoming.good).then_some(Event::SnapshotVerified { stage, good: false });
            }
            Upcall::VerifyInstall(stage) => {
                return Some(Event::SnapshotVerified { stage, good: self.verify_incoming() });
            }
            Upcall::FinishInstall => {
                if let Some(incoming) = self.incoming.take() {
                    self.app = incoming.app;
                    self.app.enter_level(incoming.head.membership.level());
                    self.applied = incoming.head.at;
                    out.news.push(News::Installed(self.applied.revision));
                }
            }
            Upcall::AbortInstall => self.incoming = None,
            Upcall::Checkpoint(at) => {
                self.app.begin_changes();
                self.node.weigh(self.app.bytes());
                self.saving = Some((at, self.app.digest()));
            }
        }
        None
    }

    /// Answers a read, unless it was cancelled.
    fn answer(&mut self, ticket: Ticket, out: &mut Outputs<A>) {
        if let Some((query, asked)) = self.queries.remove(ticket) {
            self.fresh = self.fresh.into_iter().chain(asked).max_by_key(|it| (it.at, it.wall));
            let answer = self.app.query(&query);
            self.room = self.room.saturating_sub(A::weight(&answer));
            out.reply(ticket, End::Done { revision: self.applied.revision, answer });
        }
    }

    fn verify_incoming(&mut self) -> bool {
        self.incoming.as_mut().is_some_and(|incoming| {
            incoming.good
                && incoming.app.finish_load(incoming.head.at.revision).is_ok()
                && planted!(
                    SnapshotOverlays,
                    incoming.app.digest() == incoming.head.digest => true
                )
        })
    }
}

/// The command that a call applies, if any.
fn command_of(call: &Upcall) -> Option<&Payload> {
    match call {
        Upcall::Deliver { body: Body::Command(command), .. } => Some(command),
        _ => None,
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
