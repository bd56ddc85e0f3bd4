//! The event loop: one thread that owns the node and all sockets. It only blocks while it waits for
//! events.
//!
//! Each iteration has these steps:
//!
//! 1. Wait until a socket is ready, another thread wakes the loop, or the core's deadline has come.
//! 2. Process a limited amount of data from each peer. Submit the resulting disk writes, unless
//!    messages to peers must be sent first.
//! 3. If clients have sent requests, first run the core's timers that are due.
//! 4. Read from clients, for a limited time.
//! 5. Process the storage's reports, and run the timers that are due.
//! 6. Pass all requests of the iteration to the core in one batch.
//! 7. Write to each peer once, submit the remaining disk writes, then write to clients for a
//!    limited time.
//!
//! Reading and writing are limited, and the core's actions only fill buffers and queues. So each
//! iteration is short, regardless of how much clients send.
//!
//! Each port in the table [`PORT_SPECS`] has a handler. The handlers and the disk share a
//! [`AppContext`]. The [`Frontend`] has the handler for clients.

use super::disk::DiskQueue;
use super::election::handler::ElectionHandler;
use super::exit_reason::{ExitReason, describe_halt_for_zoo_cfg};
use super::frontend::{AppContext, Frontend};
use super::handle::EngineRequest;
use super::job_thread::JobThread;
use super::listeners::{AcceptResult, Listeners};
use super::monitoring::loop_timing::LoopPhase;
use super::node_tls::{self, TlsWatcher};
use super::peer::handler::PeerHandler;
use super::port_handler::PortHandler;
use super::ports::{self, PORT_SPECS, Port};
use super::shutdown::{ClientActivity, ClientDrain, ShutdownStage, enqueue_final_checkpoint};
use crate::event_log::halt_level;
use crate::metrics::Counter;
use crate::net::PortClass;
use crate::storage::{StorageCommand, trim_heap};
use crate::tls::Handshakes;
use mio::Events;
use std::io::{self, ErrorKind};
use std::mem;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, Input, Outputs, Replica};
use zabkeeper_core::types::{Instant, Micros, RefuseReason, ReplicaResult};
use zabkeeper_core::zab::{Action, Event, HaltReason};

/// Capacity that the buffer of changes keeps between steps. A single command can make 100,000.
const MAX_IDLE_EFFECT_CAPACITY: usize = 16 << 10;

/// Interval at which connections are checked for missed deadlines.
const CONNECTION_SWEEP_INTERVAL: Micros = Micros::millis(100);
/// A longer delay of a sweep shows that the node has not looked at its sockets.
const MAX_ORDINARY_SWEEP_DELAY: Micros = Micros::millis(20);
/// Maximum number of attempts to send the last replies to clients. Each attempt takes a few
/// milliseconds at most.
const MAX_FINAL_WRITE_ATTEMPTS: usize = 200;

pub(super) struct PortHandlers<F> {
    pub(super) election: ElectionHandler,
    pub(super) peers: PeerHandler,
    pub(super) clients: F,
}

impl<F> PortHandlers<F> {
    fn for_port<A: Application + 'static>(&mut self, port: Port) -> &mut dyn PortHandler<Replica<A>>
    where
        F: Frontend<A>,
    {
        match port {
            Port::Election => &mut self.election,
            Port::Messages => &mut self.peers,
            Port::Requests | Port::Frontend(_) => self.clients.ports(),
        }
    }
}

/// The event loop, with all data that its thread owns.
pub(super) struct EventLoop<A: Application, F> {
    clock: Clock,
    cx: AppContext<A>,
    listeners: Listeners,
    handlers: PortHandlers<F>,
    disk: DiskQueue,
    jobs: Option<JobThread>,
    outputs: Outputs<A>,
    inbox: Receiver<EngineRequest>,
    tls_watcher: TlsWatcher,
    next_sweep_at: Option<Instant>,
    /// True from the loading of a state until the node has applied the log that follows it.
    is_trim_pending: bool,
    shutdown: ShutdownStage,
    exit_reason: Option<ExitReason>,
}

impl<A: Application + 'static, F: Frontend<A>> EventLoop<A, F> {
    /// Creates the event loop. `outputs` contains the node's first actions, which [`Self::run`]
    /// executes.
    pub(super) fn new(
        clock: Clock,
        cx: AppContext<A>,
        listeners: Listeners,
        handlers: PortHandlers<F>,
        disk: DiskQueue,
        outputs: Outputs<A>,
        inbox: Receiver<EngineRequest>,
    ) -> Self {
        Self {
            clock,
            cx,
            listeners,
            handlers,
            disk,
            jobs: None,
            outputs,
            inbox,
            tls_watcher: TlsWatcher::default(),
            next_sweep_at: None,
            is_trim_pending: true,
            shutdown: ShutdownStage::NotRequested,
            exit_reason: None,
        }
    }

    /// Without a thread, the replica runs the application's jobs itself.
    pub(super) fn with_job_thread(mut self, jobs: Option<JobThread>) -> Self {
        if jobs.is_some() {
            self.cx.replica.delegate_jobs();
            self.cx.replica.allow_lending();
        }
        Self { jobs, ..self }
    }

    /// Runs until the node stops, and returns the reason.
    pub(super) fn run(mut self) -> ExitReason {
        let mut events = Events::with_capacity(1024);
        self.refresh_clock();
        self.process_outputs();
        self.drain_events();
        self.check_tls();
        self.refresh_clock();
        let reason = loop {
            if let Some(reason) = self.exit_reason.take() {
                break reason;
            }
            if let Err(error) = self.run_iteration(&mut events) {
                self.exit_reason = Some(ExitReason::Failed(format!("cannot wait: {error}")));
            }
        };
        self.flush_final_replies();
        let Self { mut cx, listeners, handlers, mut disk, inbox, jobs, .. } = self;
        // Close the connections first, because the storage threads may take minutes to finish on a
        // slow disk.
        drop((listeners, handlers, inbox, cx.handshakes.take()));
        if matches!(reason, ExitReason::Halted(HaltReason::StateStoreStalled)) {
            // The storage thread hangs, so do not wait for it.
            return reason;
        }
        if F::RUNS_USER_CODE && matches!(reason, ExitReason::Stopped) {
            disk.submit_pending(&cx);
            drop(jobs);
            enqueue_final_checkpoint(&mut cx, &mut disk);
        }
        match (reason, disk.stop(&cx)) {
            (ExitReason::Stopped, Some(failure)) => ExitReason::StorageFailed(failure),
            (reason, _) => reason,
        }
    }

    fn run_iteration(&mut self, events: &mut Events) -> io::Result<()> {
        self.wait_for_events(events)?;
        self.refresh_clock();
        self.cx.telemetry.begin_iteration(self.cx.now);
        if self.dispatch_events(events) {
            self.cx.name_cache.process_results(self.cx.now.at);
            self.check_tls();
            self.handlers.clients.process_inbox(&mut self.cx);
            self.process_inbox();
            if F::RUNS_USER_CODE && self.jobs.as_ref().is_some_and(JobThread::take_ended) {
                self.handle_event(Event::Tick);
                // The calls that have waited for the state come before the next job can borrow it.
                self.handlers.clients.process_inbox(&mut self.cx);
                self.submit_requests();
            }
        }
        if self.cx.handshakes.is_some() {
            self.process_handshakes();
        }
        self.read_ports(PortClass::Nodes);
        // Submit disk writes now only if no messages to peers are waiting. Such messages are sent
        // first, so that the other nodes can begin their own disk writes.
        if !self.handlers.peers.has_pending_writes() {
            self.disk.submit_pending(&self.cx);
        }
        if self.handlers.clients.has_unread_requests() {
            self.maybe_tick();
            if self.handlers.clients.has_large_read_backlog() {
                self.write_ports(PortClass::Nodes);
            }
        }
        self.end_phase(LoopPhase::Peers);
        self.read_ports(PortClass::Clients);
        self.drain_events();
        // Update the time, because reading from clients may have taken long, and new proposals
        // contain the time of day.
        self.refresh_clock();
        self.cx.telemetry.end_phase(LoopPhase::Clients, self.cx.now);
        self.process_completions();
        self.maybe_tick();
        self.submit_requests();
        self.handlers.clients.publish(&mut self.cx);
        self.end_phase(LoopPhase::Core);
        self.write_ports(PortClass::Nodes);
        // Write to peers before submitting to the disk. Otherwise, the storage thread may take the
        // processor immediately, and delay the messages to peers.
        self.disk.submit_pending(&self.cx);
        self.write_ports(PortClass::Clients);
        self.sweep_slow_connections_if_due();
        self.handlers.clients.end_iteration(&mut self.cx);
        self.maybe_trim_heap();
        self.continue_shutdown();
        self.end_phase(LoopPhase::Write);
        self.cx.telemetry.end_iteration(self.cx.now, F::RUNS_USER_CODE);
        Ok(())
    }

    /// Ends a phase of the iteration. Updates the time and the backlog for the next phase.
    fn end_phase(&mut self, phase: LoopPhase) {
        self.cx.now.at = self.clock.monotonic();
        self.cx.disk_queue_bytes = self.disk.queued_bytes();
        self.cx.telemetry.end_phase(phase, self.cx.now);
    }

    /// Updates the time and the backlog that the handlers see.
    fn refresh_clock(&mut self) {
        self.cx.now = self.clock.now();
        self.cx.disk_queue_bytes = self.disk.queued_bytes();
    }

    /// Waits until there is something to do.
    fn wait_for_events(&mut self, events: &mut Events) -> io::Result<()> {
        let Self { cx, handlers, .. } = self;
        cx.replica.pause_checkpoints(self.disk.has_checkpoint_backlog());
        let is_busy =
            PORT_SPECS.iter().any(|spec| handlers.for_port(spec.port).has_pending_work(cx));
        let timeout = if is_busy
            || self.listeners.has_pending_accepts()
            || self.disk.has_pending_commands()
            || self.cx.handshakes.as_ref().is_some_and(Handshakes::has_outcomes)
        {
            Some(Duration::ZERO)
        } else {
            let shutdown_at = self.shutdown.next_check_at();
            let next =
                Instant::earliest([self.cx.replica.deadline(), self.next_sweep_at, shutdown_at]);
            // The end of the last iteration has updated the time. Round up to milliseconds, the
            // precision of poll timeouts, so that a wait never ends too early.
            next.map(|at| Duration::from_millis(at.since(self.cx.now.at).get().div_ceil(1000)))
        };
        match self.cx.poll.poll(events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            other => other,
        }
    }

    /// Passes the events of sockets to their handlers. Returns true if another thread has woken the
    /// loop.
    fn dispatch_events(&mut self, events: &Events) -> bool {
        let mut is_woken = false;
        for event in events {
            match ports::decode_token(event.token()) {
                None => is_woken = true,
                Some((port, ports::LISTENER_CONN_ID)) if port != Port::Election => {
                    self.listeners.mark_ready(port)
                }
                Some((port, conn)) => {
                    self.handlers.for_port(port).on_ready(&mut self.cx, conn, event)
                }
            }
        }
        is_woken
    }

    /// Accepts connections and processes input, either on all ports for nodes or on all ports for
    /// clients.
    fn read_ports(&mut self, class: PortClass) {
        for spec in PORT_SPECS.iter().filter(|spec| spec.class == class) {
            if self.listeners.has_pending_accepts() {
                self.accept_connections(spec.port);
            }
            self.handlers.for_port(spec.port).begin_iteration(&mut self.cx);
            while self.handlers.for_port(spec.port).read(&mut self.cx) {
                self.drain_events();
            }
        }
        if class == PortClass::Clients && self.listeners.has_pending_accepts() {
            self.cx.frontend_ports.iter().for_each(|port| self.accept_connections(port));
        }
    }

    #[cold]
    fn accept_connections(&mut self, port: Port) {
        let spec = port.spec();
        for _ in 0..spec.max_accepts_per_iteration {
            let is_accepting = self.handlers.clients.is_accepting(port);
            match self.listeners.accept(&mut self.cx, port, is_accepting) {
                AcceptResult::Connection(stream, from) => {
                    if let Some(handshakes) = &self.cx.handshakes
                        && let Some(tls) = self.cx.port_tls(port)
                    {
                        handshakes.accept(tls, stream, from);
                        continue;
                    }
                    self.handlers.for_port(port).accept(&mut self.cx, port, stream, from);
                    self.drain_events();
                }
                AcceptResult::Nothing => return,
                AcceptResult::NoDescriptor => {
                    if spec.class == PortClass::Nodes
                        && self.handlers.clients.evict_client(&mut self.cx)
                    {
                        self.listeners.mark_ready(port);
                    }
                    return;
                }
            }
        }
    }

    /// Passes on the connections that the handshake thread returns, as many as a port would accept.
    fn process_handshakes(&mut self) {
        for spec in &PORT_SPECS {
            for _ in 0..spec.max_accepts_per_iteration {
                if !node_tls::deliver_outcome(&mut self.cx, spec, self.handlers.for_port(spec.port))
                {
                    break;
                }
                self.drain_events();
            }
        }
        self.listeners.resume_after_handshakes(&self.cx);
    }

    fn check_tls(&mut self) {
        if self.tls_watcher.is_check_due(&self.cx) {
            for spec in &PORT_SPECS {
                self.handlers.for_port(spec.port).on_tls_check(&mut self.cx);
                self.drain_events();
            }
        }
    }

    fn write_ports(&mut self, class: PortClass) {
        for spec in PORT_SPECS.iter().filter(|spec| spec.class == class) {
            self.handlers.for_port(spec.port).write(&mut self.cx);
            self.drain_events();
        }
    }

    /// If a check is due, closes connections that are too slow. Then schedules the next check.
    fn sweep_slow_connections_if_due(&mut self) {
        let now = self.cx.now.at;
        if let Some(due_at) = self.next_sweep_at.take_if(|at| *at <= now) {
            self.listeners.resume();
            for spec in &PORT_SPECS {
                if now.since(due_at) > MAX_ORDINARY_SWEEP_DELAY {
                    self.handlers.for_port(spec.port).postpone_deadlines(now, now.since(due_at));
                }
                self.handlers.for_port(spec.port).sweep_timeouts(&mut self.cx);
                self.drain_events();
            }
        }
        let next_regular = now.after(CONNECTION_SWEEP_INTERVAL);
        if self.next_sweep_at.is_some_and(|at| at <= next_regular) {
            return;
        }
        if self.listeners.is_paused() {
            self.next_sweep_at = Some(next_regular);
        }
        for spec in &PORT_SPECS {
            let wanted_at = self.handlers.for_port(spec.port).next_sweep_at(next_regular);
            self.next_sweep_at = Instant::earliest([self.next_sweep_at, wanted_at]);
        }
    }

    /// Returns the memory that the node has needed only to load its state and to catch up.
    fn maybe_trim_heap(&mut self) {
        let replica = &self.cx.replica;
        if self.is_trim_pending && replica.node().is_serving() && !replica.is_applying() {
            self.is_trim_pending = false;
            trim_heap();
        }
    }

    /// Runs the node's timers if one is due.
    fn maybe_tick(&mut self) {
        if self.cx.replica.deadline().is_some_and(|at| at <= self.cx.now.at) {
            if self.cx.replica.is_next_apply_slow() {
                self.write_ports(PortClass::Nodes);
            }
            self.handle_event(Event::Tick);
        }
    }

    /// Passes the requests of this iteration to the node.
    fn submit_requests(&mut self) {
        if self.cx.replica.app().is_state_lent() {
            return;
        }
        self.handlers.clients.report_keepalives(&mut self.cx);
        let cancelled = self.handlers.clients.take_cancelled_requests();
        if !cancelled.is_empty() {
            self.handle_event(Event::Forget(cancelled));
        }
        let requests = self.handlers.clients.take_requests();
        if self.exit_reason.is_some() {
            // The node has halted, so refuse these requests: they are certainly not executed.
            for request in requests {
                let refused = ReplicaResult::Refused(RefuseReason::Stopping);
                let output = ClientOutput::Reply(request.ticket, refused);
                self.handlers.clients.on_output(&self.cx.replica, output, &[]);
            }
        } else if !requests.is_empty() {
            self.cx.replica.handle(self.cx.now, Input::Requests(requests), &mut self.outputs);
            self.process_outputs();
            self.drain_events();
        }
    }

    fn handle_event(&mut self, event: Event) {
        self.cx.pending_events.push_back(event);
        self.drain_events();
    }

    /// Passes events to the node and executes its actions, until no events are left.
    #[inline]
    fn drain_events(&mut self) {
        while let Some(event) = self.cx.pending_events.pop_front() {
            if self.exit_reason.is_some() {
                return;
            }
            self.cx.replica.handle(self.cx.now, Input::Event(event), &mut self.outputs);
            self.process_outputs();
        }
    }

    /// Executes the node's actions. Then passes replies and applied changes to the clients.
    fn process_outputs(&mut self) {
        let mut actions = mem::take(&mut self.outputs.actions);
        for action in actions.drain(..) {
            self.execute_action(action);
            // Once the node has halted, skip its remaining actions, because no further messages may
            // be sent. Clients still get their replies.
            if self.exit_reason.is_some() {
                break;
            }
        }
        self.outputs.actions = actions;
        self.cx.telemetry.count_entries(self.cx.replica.node(), self.cx.replica.applied_revision());
        let Outputs { news: client_outputs, effects, .. } = &mut self.outputs;
        for output in client_outputs.drain(..) {
            if matches!(output, ClientOutput::Installed(_)) {
                // Returning the old state's memory takes long, so do it before the node serves.
                trim_heap();
                self.is_trim_pending = true;
            }
            self.handlers.clients.on_output(&self.cx.replica, output, effects);
        }
        effects.clear();
        effects.shrink_to(MAX_IDLE_EFFECT_CAPACITY);
        // A job may borrow the state, so the reads above must come first.
        while let Some(jobs) = &self.jobs
            && let Some(job) = self.cx.replica.take_job()
        {
            jobs.submit(job);
        }
    }

    fn execute_action(&mut self, action: Action) {
        let Self { cx, handlers: PortHandlers { election, peers, .. }, disk, .. } = self;
        match action {
            Action::Notify { to, vote } => election.send_vote(cx, to, vote),
            Action::NotifyRejected { to, why } => election.send_rejection(cx, to, &why),
            Action::Connect(to) => peers.connect(cx, to),
            Action::Send { to, msg } => peers.send(cx, &to, &msg),
            Action::Speak { conn, version } => peers.set_version(conn, version),
            Action::Close { conn, why } => peers.close(cx, conn, &why),
            Action::Persist { id, record } => disk.enqueue(StorageCommand::Persist { id, record }),
            Action::KeepLog(retention) => disk.enqueue(StorageCommand::KeepLog(retention)),
            Action::ReadLog { conn, after, upto, max_bytes } => {
                disk.enqueue(StorageCommand::ReadLog { conn, after, upto, max_bytes });
            }
            Action::StageOpen(stage) => disk.enqueue(StorageCommand::StageOpen(stage)),
            Action::Stage { stage, items } => disk.enqueue(StorageCommand::Stage { stage, items }),
            Action::Seal { stage, at, digest } => {
                disk.enqueue(StorageCommand::Seal { stage, at, digest });
            }
            Action::StageDrop(stage) => disk.enqueue(StorageCommand::StageDrop(stage)),
            Action::CheckpointPart { at, changes } => {
                disk.enqueue(StorageCommand::CheckpointPart { at, changes });
                cx.replica.pause_checkpoints(disk.has_checkpoint_backlog());
            }
            Action::Checkpoint(checkpoint) => disk.enqueue(StorageCommand::Checkpoint(checkpoint)),
            Action::Note(note) => cx.log_note(&note),
            Action::Halt(reason) => {
                let text = if cx.shared.peer_policy.follows_zoo_cfg() {
                    describe_halt_for_zoo_cfg(&reason)
                } else {
                    reason.to_string()
                };
                log::log!(halt_level(&reason), "{} halts: {text}", cx.shared.node);
                self.exit_reason.get_or_insert(ExitReason::Halted(reason));
            }
        }
    }

    fn process_completions(&mut self) {
        self.cx.diagnostics.slow_flush_millis = self.disk.slow_flush_millis();
        if self.disk.take_journal_progress() {
            self.cx.replica.on_journal_progress(self.cx.now.at);
        }
        for completion in self.disk.take_completions(&self.cx) {
            match completion {
                Ok(event) => self.handle_event(event),
                Err(failure) => {
                    log::error!("{}: {failure}", self.cx.shared.node);
                    self.handle_event(Event::StorageFailed);
                    self.exit_reason = Some(ExitReason::StorageFailed(failure));
                    return;
                }
            }
        }
    }

    fn process_inbox(&mut self) {
        while let Ok(request) = self.inbox.try_recv() {
            match request {
                EngineRequest::Status(reply_sender) => {
                    let _ = reply_sender.try_send(self.cx.status());
                }
                EngineRequest::ProbeResults(results) => {
                    self.cx.replica.handle_probes(self.cx.now, &results, &mut self.outputs);
                    self.process_outputs();
                    self.drain_events();
                }
                EngineRequest::RequireTxid(txid) => self.cx.replica.require_txid(txid),
                EngineRequest::Located(members) => self.cx.replica.report_located(members),
                EngineRequest::Redirect(members) => self.handle_event(Event::Redirected(members)),
                EngineRequest::Stop => self.begin_shutdown(),
            }
        }
    }

    /// Sends the replies that are left when the loop ends, as far as the sockets accept them.
    fn flush_final_replies(&mut self) {
        let clients = &mut self.handlers.clients;
        clients.publish(&mut self.cx);
        for _ in 0..MAX_FINAL_WRITE_ATTEMPTS {
            if clients.is_drained() {
                return;
            }
            clients.ports().write(&mut self.cx);
        }
    }

    fn begin_shutdown(&mut self) {
        if matches!(self.shutdown, ShutdownStage::NotRequested) {
            self.shutdown = ShutdownStage::TransferringLeadership;
            self.handle_event(Event::TransferLeadership(None));
        }
    }

    /// Ends the loop after a stop request, once no replies are pending or the time is up.
    fn continue_shutdown(&mut self) {
        if matches!(self.shutdown, ShutdownStage::TransferringLeadership)
            && !self.cx.replica.node().is_transferring()
        {
            self.shutdown = ShutdownStage::Draining(ClientDrain::begin(self.cx.now.at));
            self.handlers.clients.begin_shutdown();
        }
        let ShutdownStage::Draining(drain) = &mut self.shutdown else { return };
        let activity = ClientActivity {
            request_count: self.cx.telemetry.metrics().count(Counter::ClientRequests),
            has_pending_replies: !self.handlers.clients.is_drained(),
            has_connections: self.handlers.clients.has_connections(),
        };
        if drain.poll_finished(self.cx.now.at, &activity) && self.exit_reason.is_none() {
            self.exit_reason = Some(ExitReason::Stopped);
        }
    }
}
