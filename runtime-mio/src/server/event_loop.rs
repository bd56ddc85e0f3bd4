//! The event loop: one thread that owns the node and all sockets. It only blocks while it waits for
//! events.
//!
//! Each turn has these steps:
//!
//! 1. Wait until a socket is ready, another thread wakes the loop, or the core's deadline has come.
//! 2. Process a limited amount of data from each peer. Submit the resulting disk writes, unless
//!    messages to peers must be sent first.
//! 3. If clients have sent requests, first run the core's timers that are due.
//! 4. Read from clients, for a limited time.
//! 5. Process the storage's reports, and run the timers that are due.
//! 6. Pass all requests of the turn to the core in one batch.
//! 7. Write to each peer once, submit the remaining disk writes, then write to clients for a
//!    limited time.
//!
//! Reading and writing are limited, and the core's actions only fill buffers and queues. So each
//! turn is short, regardless of how much clients send.
//!
//! Each port has a handler in the table [`PORTS`]. The handlers and the disk share a [`Cx`].

use super::copies::Copies;
use super::cx::Cx;
use super::disk::Disk;
use super::ports::{self, Handler, Handlers, PORTS, Rank, Row};
use super::sockets::{Accepted, Listeners};
use super::turn::Phase;
use super::{Call, ExitReason};
use crate::metrics::Counter;
use crate::storage::StorageCommand;
use mio::Events;
use std::io::{self, ErrorKind};
use std::mem;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::{Input, News, Outputs};
use zabkeeper_core::service::Load;
use zabkeeper_core::store::Tree;
use zabkeeper_core::words::{End, Instant, Micros, RefuseReason};
use zabkeeper_core::zab::{Action, Event, HaltReason};

/// Interval at which connections are checked for missed deadlines.
const SWEEP: Micros = Micros::millis(100);
/// Maximum time for which a stopping server waits for pending answers.
const DRAIN: Micros = Micros::millis(1_000);
/// A stopping server refuses new requests. It closes its connections once no request has arrived
/// for this duration. If it closed them earlier, clients could not know whether their last requests
/// were executed.
const LINGER: Micros = Micros::millis(50);
/// Maximum number of attempts to send the last answers to clients. Each attempt takes a few
/// milliseconds at most.
const LAST_WRITES: usize = 200;

/// The event loop, with all data that its thread owns.
pub(super) struct EventLoop {
    clock: Clock,
    pub(super) cx: Cx,
    listeners: Listeners,
    pub(super) handlers: Handlers,
    disk: Disk,
    outputs: Outputs<Tree>,
    calls: Receiver<Call>,
    copies: Copies,
    sweep_at: Option<Instant>,
    /// True once a stop was requested.
    stopping: bool,
    /// The time at which a stopping server stops waiting for its clients.
    stop_by: Option<Instant>,
    /// The time at which a stopping server may end if no further request arrives, and the number of
    /// requests that had arrived when this time was set.
    quiet_at: (Instant, u64),
    exit: Option<ExitReason>,
}

impl EventLoop {
    /// Creates the event loop. `outputs` contains the node's first actions, which [`Self::run`]
    /// executes.
    pub(super) fn new(
        clock: Clock,
        cx: Cx,
        (listeners, handlers): (Listeners, Handlers),
        disk: Disk,
        outputs: Outputs<Tree>,
        calls: Receiver<Call>,
    ) -> Self {
        Self {
            clock,
            cx,
            listeners,
            handlers,
            disk,
            outputs,
            calls,
            copies: Copies::default(),
            sweep_at: None,
            stopping: false,
            stop_by: None,
            quiet_at: (Instant::default(), 0),
            exit: None,
        }
    }

    /// Runs until the node stops, and returns the reason.
    pub(super) fn run(mut self) -> ExitReason {
        let mut events = Events::with_capacity(1024);
        self.look();
        self.execute();
        self.settle();
        self.look();
        let reason = loop {
            if let Some(reason) = self.exit.take() {
                break reason;
            }
            if let Err(error) = self.turn(&mut events) {
                self.exit = Some(ExitReason::Failed(format!("cannot wait: {error}")));
            }
        };
        self.send_last_answers();
        let Self { cx, listeners, handlers, disk, calls, .. } = self;
        // Close the connections first, because the storage threads may take minutes to finish on a
        // slow disk.
        drop((listeners, handlers, calls));
        if matches!(reason, ExitReason::Halted(HaltReason::StateStoreStalled)) {
            // The storage thread hangs, so do not wait for it.
            return reason;
        }
        match (reason, disk.stop(&cx)) {
            (ExitReason::Stopped, Some(failure)) => ExitReason::StorageFailed(failure),
            (reason, _) => reason,
        }
    }

    fn turn(&mut self, events: &mut Events) -> io::Result<()> {
        self.wait(events)?;
        self.look();
        self.cx.report.begin_turn(self.cx.now);
        if self.dispatch(events) {
            self.cx.names.take_answers(self.cx.now.at);
            self.take_calls();
        }
        self.read(Rank::Nodes);
        // Submit disk writes now only if no messages to peers are waiting. Such messages are sent
        // first, so that the other nodes can begin their own disk writes.
        if !self.handlers.peers.is_dirty() {
            self.disk.hand_over(&self.cx);
        }
        if self.handlers.clients.unread() > 0 {
            self.tick();
            if self.handlers.clients.is_crowded() {
                self.write(Rank::Nodes);
            }
        }
        self.end(Phase::Peers);
        self.read(Rank::Clients);
        self.settle();
        // Update the time, because reading from clients may have taken long, and new proposals
        // contain the time of day.
        self.look();
        self.cx.report.mark(Phase::Clients, self.cx.now);
        self.take_completions();
        self.tick();
        self.submit();
        self.end(Phase::Core);
        self.write(Rank::Nodes);
        // Write to peers before submitting to the disk. Otherwise, the storage thread may take the
        // processor immediately, and delay the messages to peers.
        self.disk.hand_over(&self.cx);
        self.write(Rank::Clients);
        self.sweep();
        self.handlers.clients.tell_callers();
        self.wind_up();
        self.end(Phase::Write);
        self.cx.report.end_turn(self.cx.now);
        Ok(())
    }

    /// Ends a phase of the turn. Updates the time and the backlog (`load`) for the next phase.
    fn end(&mut self, phase: Phase) {
        self.cx.now.at = self.clock.at();
        self.cx.load = self.load();
        self.cx.report.mark(phase, self.cx.now);
    }

    /// Updates the time and the backlog (`load`) that the handlers see.
    fn look(&mut self) {
        self.cx.now = self.clock.now();
        self.cx.load = self.load();
    }

    fn load(&self) -> Load {
        Load {
            disk: self.disk.queued_bytes(),
            waiting: self.cx.replica.node().waiting_bytes(),
            put_off: self.cx.replica.put_off(),
            cut_off: !self.cx.replica.node().is_serving(),
        }
    }

    /// Waits until there is something to do.
    fn wait(&mut self, events: &mut Events) -> io::Result<()> {
        let Self { cx, handlers, .. } = self;
        cx.replica.pause_checkpoints(self.disk.has_checkpoint_backlog());
        let busy = PORTS.iter().any(|row| (row.handler)(handlers).is_busy(cx));
        let timeout = if busy || self.listeners.is_busy() || self.disk.is_busy() {
            Some(Duration::ZERO)
        } else {
            let quiet_at = self.stop_by.map(|by| by.min(self.quiet_at.0));
            let next = Instant::earliest([self.cx.replica.deadline(), self.sweep_at, quiet_at]);
            // The end of the last turn has updated the time. Round up to milliseconds, the
            // precision of poll timeouts, so that a wait never ends too early.
            next.map(|at| Duration::from_millis(at.since(self.cx.now.at).get().div_ceil(1000)))
        };
        match self.cx.poll.poll(events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            other => other,
        }
    }

    // Methods that handle the ports.

    /// Passes the events of sockets to their handlers. Returns true if another thread has woken the
    /// loop.
    fn dispatch(&mut self, events: &Events) -> bool {
        let mut is_woken = false;
        for event in events {
            match ports::owner(event.token()) {
                None => is_woken = true,
                Some((row, ports::ITSELF)) if row.accepts > 0 => self.listeners.wake(row.port),
                Some((row, conn)) => {
                    (row.handler)(&mut self.handlers).reported(&mut self.cx, conn, event);
                }
            }
        }
        is_woken
    }

    /// Accepts connections and processes input, either on all ports for nodes or on all ports for
    /// clients.
    fn read(&mut self, rank: Rank) {
        for row in PORTS.iter().filter(|row| row.rank == rank) {
            if self.listeners.is_busy() {
                self.accept(row);
            }
            (row.handler)(&mut self.handlers).begin(&mut self.cx);
            while (row.handler)(&mut self.handlers).read(&mut self.cx) {
                self.settle();
            }
        }
    }

    #[cold]
    fn accept(&mut self, row: &Row) {
        for _ in 0..row.accepts {
            match self.listeners.accept(&mut self.cx, row.port) {
                Accepted::Conn(stream, from) => {
                    (row.handler)(&mut self.handlers).accept(&mut self.cx, stream, from);
                    self.settle();
                }
                Accepted::Nobody => return,
                Accepted::NoDescriptor => {
                    if row.rank == Rank::Nodes && self.handlers.clients.shed(&mut self.cx) {
                        self.listeners.wake(row.port);
                    }
                    return;
                }
            }
        }
    }

    fn write(&mut self, rank: Rank) {
        for row in PORTS.iter().filter(|row| row.rank == rank) {
            (row.handler)(&mut self.handlers).write(&mut self.cx);
            self.settle();
        }
    }

    /// If a check is due, closes connections that are too slow. Then schedules the next check.
    fn sweep(&mut self) {
        let now = self.cx.now.at;
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.sweep_at = None;
            self.listeners.resume();
            for row in &PORTS {
                (row.handler)(&mut self.handlers).sweep(&mut self.cx);
                self.settle();
            }
        }
        let soon = now.after(SWEEP);
        if self.sweep_at.is_some_and(|at| at <= soon) {
            return;
        }
        let paused = self.listeners.is_paused().then_some(soon);
        let next = PORTS.iter().map(|row| (row.handler)(&mut self.handlers).next_sweep(soon));
        self.sweep_at = next.chain([paused, self.sweep_at]).flatten().min();
    }

    // Methods that pass input to the node and execute its actions.

    /// Runs the node's timers if one is due.
    fn tick(&mut self) {
        if self.cx.replica.deadline().is_some_and(|at| at <= self.cx.now.at) {
            if self.cx.replica.takes_long() {
                self.write(Rank::Nodes);
            }
            self.step(Event::Tick);
        }
    }

    /// Passes the requests of this turn to the node.
    fn submit(&mut self) {
        self.cx.replica.keep_alive(self.cx.now, self.handlers.clients.take_signs());
        let forgotten = self.handlers.clients.take_forgotten();
        if !forgotten.is_empty() {
            self.step(Event::Forget(forgotten));
        }
        let requests = self.handlers.clients.take_requests();
        if self.exit.is_some() {
            // The node has halted, so refuse these requests: they are certainly not executed.
            for request in requests {
                let refused = End::Refused(RefuseReason::Stopping);
                self.handlers.clients.answered(request.ticket, refused);
            }
        } else if !requests.is_empty() {
            self.cx.replica.handle(self.cx.now, Input::Requests(requests), &mut self.outputs);
            self.execute();
            self.settle();
        }
        self.handlers.clients.tell_callers();
    }

    fn step(&mut self, event: Event) {
        self.cx.events.push_back(event);
        self.settle();
    }

    /// Passes events to the node and executes its actions, until no events are left.
    #[inline]
    fn settle(&mut self) {
        while let Some(event) = self.cx.events.pop_front() {
            if self.exit.is_some() {
                return;
            }
            self.cx.replica.handle(self.cx.now, Input::Event(event), &mut self.outputs);
            self.execute();
        }
    }

    /// Executes the node's actions. Then passes replies and applied changes to the clients.
    fn execute(&mut self) {
        let mut actions = mem::take(&mut self.outputs.actions);
        for action in actions.drain(..) {
            self.act(action);
            // Once the node has halted, skip its remaining actions, because no further messages may
            // be sent. Clients still get their answers.
            if self.exit.is_some() {
                break;
            }
        }
        self.outputs.actions = actions;
        let Outputs { news, effects, .. } = &mut self.outputs;
        let clients = &mut self.handlers.clients;
        for news in news.drain(..) {
            match news {
                News::Reply(ticket, end) => clients.answered(ticket, end),
                News::Applied(revision, did) => clients.applied(revision, &effects[did]),
                News::Installed(revision) => {
                    clients.installed(revision);
                    self.copies.replaced();
                }
            }
        }
        effects.clear();
    }

    fn act(&mut self, action: Action) {
        let Self { cx, handlers: Handlers { votes, peers, .. }, disk, .. } = self;
        match action {
            Action::Notify { to, vote } => votes.send(cx, to, vote),
            Action::NotifyRejected { to, why } => votes.reject(cx, to, &why),
            Action::Connect(to) => peers.dial(cx, to),
            Action::Send { to, msg } => peers.send(cx, &to, &msg),
            Action::Speak { conn, version } => peers.speak(conn, version),
            Action::Close { conn, why } => peers.close(cx, conn, &why),
            Action::Persist { id, record } => disk.store(StorageCommand::Persist { id, record }),
            Action::KeepLog(keep) => disk.store(StorageCommand::KeepLog(keep)),
            Action::ReadLog { conn, after, upto, max_bytes } => {
                disk.store(StorageCommand::ReadLog { conn, after, upto, max_bytes });
            }
            Action::StageOpen(stage) => disk.store(StorageCommand::StageOpen(stage)),
            Action::Stage { stage, items } => disk.store(StorageCommand::Stage { stage, items }),
            Action::Seal { stage, at, digest } => {
                disk.store(StorageCommand::Seal { stage, at, digest });
            }
            Action::StageDrop(stage) => disk.store(StorageCommand::StageDrop(stage)),
            Action::CheckpointPart { at, changes } => {
                disk.store(StorageCommand::CheckpointPart { at, changes });
                cx.replica.pause_checkpoints(disk.has_checkpoint_backlog());
            }
            Action::Checkpoint(checkpoint) => disk.store(StorageCommand::Checkpoint(checkpoint)),
            Action::Note(note) => cx.note(&note),
            Action::Halt(reason) => {
                log::log!(crate::notes::halt_level(&reason), "{} halts: {reason}", cx.shared.node);
                self.exit.get_or_insert(ExitReason::Halted(reason));
            }
        }
    }

    // Methods that handle completed disk writes, calls from other threads, and the end of the loop.

    fn take_completions(&mut self) {
        for completed in self.disk.completed(&self.cx) {
            match completed {
                Ok(event) => self.step(event),
                Err(failure) => {
                    log::error!("{}: {failure}", self.cx.shared.node);
                    self.step(Event::StorageFailed);
                    self.exit = Some(ExitReason::StorageFailed(failure));
                    return;
                }
            }
        }
    }

    fn take_calls(&mut self) {
        while let Ok(call) = self.calls.try_recv() {
            match call {
                Call::Status(answer) => drop(answer.try_send(self.cx.status())),
                Call::Copy(call) => self.copies.call(&mut self.cx.replica, call),
                Call::Observe(answer) => drop(answer.try_send(self.observe())),
                Call::Probed(results) => {
                    self.cx.replica.handle_probes(self.cx.now, &results, &mut self.outputs);
                    self.execute();
                    self.settle();
                }
                Call::Stop if self.stopping => {}
                Call::Stop => {
                    self.stopping = true;
                    self.step(Event::TransferLeadership(None));
                }
                Call::Request { op, wait, answer } => {
                    if let Some(answer) = answer.taken() {
                        self.handlers.clients.call(&self.cx, op, wait, answer);
                    }
                }
            }
        }
    }

    /// Sends the answers that are left when the loop ends, as far as the sockets accept them.
    fn send_last_answers(&mut self) {
        let clients = &mut self.handlers.clients;
        clients.tell_callers();
        for _ in 0..LAST_WRITES {
            if clients.is_settled() {
                return;
            }
            clients.write(&mut self.cx);
        }
    }

    /// Ends the loop after a stop request, once no answers are pending or the time is up. A leader
    /// first transfers its leadership, so that its clients need not wait for an election.
    fn wind_up(&mut self) {
        if self.stopping && self.stop_by.is_none() && !self.cx.replica.node().is_transferring() {
            self.stop_by = Some(self.cx.now.at.after(DRAIN));
            self.handlers.clients.stop();
        }
        let Some(by) = self.stop_by else { return };
        let (clients, now) = (&self.handlers.clients, self.cx.now.at);
        let requests = self.cx.report.metrics().count(Counter::ClientRequests);
        if requests != self.quiet_at.1 || !clients.is_settled() {
            self.quiet_at = (now.after(LINGER), requests);
        }
        let is_quiet = clients.is_settled() && (clients.is_deserted() || self.quiet_at.0 <= now);
        if is_quiet || by <= now {
            self.exit.get_or_insert(ExitReason::Stopped);
        }
    }
}
