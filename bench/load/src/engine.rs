//! The load generator: one thread that polls all connections.

use crate::conn::{Conn, ConnState, InFlightRequest};
use crate::driver::{ConnError, Driver, Op, RequestOutcome};
use crate::error::Error;
use crate::schedule::{PrecisionTimer, Schedule};
use crate::socket::{LoadTls, Socket};
use crate::stats::RequestStats;
use crate::workload::{EventProgress, OpMix, Phase, Workload};
use mio::{Events, Poll, Token};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::iter::repeat_n;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Pause in microseconds after a failed connection attempt, and after a request that was refused or
/// has an unknown result.
const RETRY_DELAY_MICROS: u64 = 5_000;
/// Maximum interval at which the engine checks for missing answers and for a requested stop, in
/// microseconds. The interval is shorter if the time limit for answers is short.
pub(crate) const MAX_CHECK_INTERVAL_MICROS: u64 = 100_000;
/// Maximum number of bytes per read.
const READ_CHUNK_BYTES: usize = 256 << 10;
/// The token of the timer. The token of a connection is its index.
const TIMER_TOKEN: Token = Token(usize::MAX);

/// The parameters of a workload.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct LoadPlan {
    /// The addresses of the nodes. The connections are distributed evenly among them.
    pub endpoints: Vec<SocketAddr>,
    pub connections: u32,
    /// Maximum number of unanswered requests on each connection.
    pub max_in_flight: u32,
    pub key_count: u32,
    pub mix: OpMix,
    /// Time after which an unanswered request is treated as lost. Its connection is then closed,
    /// and the next endpoint is tried.
    pub request_timeout: Duration,
    /// A flag that stops the load early when it is set to true.
    pub stop_flag: Arc<AtomicBool>,
}

/// The load generator. Times are in microseconds since its start.
#[derive(Debug)]
pub struct Engine<D: Driver> {
    poll: Poll,
    events: Events,
    timer: PrecisionTimer,
    pub(crate) plan: LoadPlan,
    tls: Option<LoadTls>,
    /// The driver that each new connection clones.
    driver: D,
    pub(crate) conns: Vec<Conn<D>>,
    pub(crate) workload: Workload,
    schedule: Schedule,
    /// One entry for each free slot: the index of its connection. An entry may be outdated: skip it
    /// if the connection is closed or has no free slot.
    free_slots: VecDeque<usize>,
    /// Like `free_slots`, but for slots that pause because their last request was refused or has an
    /// unknown result. Each entry also contains the time at which the pause ends.
    paused_slots: VecDeque<(u64, usize)>,
    /// Connections to reopen, each with the time at which to do so.
    pending_reconnects: VecDeque<(u64, usize)>,
    /// Connections with data to write.
    dirty_conns: Vec<usize>,
    scratch: Box<[u8]>,
    started_at: Instant,
    pub(crate) request_timeout_micros: u64,
    pub(crate) stats: RequestStats,
    broken_conn_count: u64,
    /// True while latencies are measured. Errors are always counted.
    pub(crate) is_measuring: bool,
    /// If this is set, the engine waits for the first acknowledgement of a write that was sent
    /// after this time.
    pub(crate) failure_at_micros: Option<u64>,
    /// Arrival time of the first acknowledgement of a write that was sent after
    /// `failure_at_micros`.
    pub(crate) recovered_at_micros: Option<u64>,
}

/// What the engine must know after it has read from a connection.
struct ReadSummary {
    result: Result<(), ConnError>,
    has_refusal: bool,
    has_session_ended: bool,
}

impl<D: Driver> Engine<D> {
    /// Creates a generator whose connections use `driver`.
    pub fn new(plan: LoadPlan, driver: D) -> Result<Self, Error> {
        Self::with_tls(plan, driver, None)
    }

    /// Like [`Engine::new`], but with `tls`, the connections are encrypted and authenticated.
    pub fn with_tls(plan: LoadPlan, driver: D, tls: Option<LoadTls>) -> Result<Self, Error> {
        let poll = Poll::new().map_err(Error::Poll)?;
        let timer = PrecisionTimer::new(poll.registry(), TIMER_TOKEN).map_err(Error::Poll)?;
        let mut engine = Self {
            poll,
            events: Events::with_capacity(1024),
            timer,
            conns: Vec::new(),
            tls,
            driver,
            workload: Workload::new(plan.key_count, plan.mix.clone()),
            schedule: Schedule::ClosedLoop,
            free_slots: VecDeque::new(),
            paused_slots: VecDeque::new(),
            pending_reconnects: VecDeque::new(),
            dirty_conns: Vec::new(),
            scratch: vec![0; READ_CHUNK_BYTES].into(),
            started_at: Instant::now(),
            request_timeout_micros: to_micros(plan.request_timeout),
            plan,
            stats: RequestStats::default(),
            broken_conn_count: 0,
            is_measuring: false,
            failure_at_micros: None,
            recovered_at_micros: None,
        };
        engine.add_conns(engine.plan.connections);
        Ok(engine)
    }

    /// Starts to open further connections.
    pub(crate) fn add_conns(&mut self, count: u32) {
        for _ in 0..count {
            let index = self.conns.len();
            let endpoint_index = index % self.plan.endpoints.len().max(1);
            self.conns.push(Conn::new(
                endpoint_index,
                self.plan.max_in_flight,
                self.driver.clone(),
            ));
            self.dial(index);
        }
    }

    /// Number of connections that could not be opened, that a server closed, or that timed out.
    pub fn broken_conn_count(&self) -> u64 {
        self.broken_conn_count
    }

    /// Microseconds since the start of the generator.
    pub(crate) fn now_micros(&self) -> u64 {
        to_micros(self.started_at.elapsed())
    }

    pub(crate) fn connection_count(&self) -> u32 {
        u32::try_from(self.conns.len()).unwrap_or(u32::MAX)
    }

    /// True if a stop was requested.
    pub fn is_stopped(&self) -> bool {
        self.plan.stop_flag.load(Ordering::Relaxed)
    }

    /// Starts to send random requests. With a rate, sends this number of requests per second,
    /// regardless of the answers. Without a rate, sends the next request after each answer.
    pub fn start(&mut self, rate: Option<u32>) {
        self.workload.phase = Phase::Random;
        self.schedule =
            rate.map_or(Schedule::ClosedLoop, |rate| Schedule::open_loop(self.now_micros(), rate));
    }

    /// Number of requests of an open loop that were due before `now`, but were not sent.
    pub(crate) fn overdue_request_count(&self, now: u64) -> u64 {
        self.schedule.overdue_request_count(now)
    }

    /// Runs the load for this time.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Error> {
        self.run_until(self.now_micros() + to_micros(duration))
    }

    /// Sends and receives until the given time. Returns earlier if a batch of requests is
    /// complete, if the acknowledgement that `measure_write_outage` waits for arrives, or if a stop is
    /// requested.
    pub(crate) fn run_until(&mut self, deadline: u64) -> Result<(), Error> {
        let mut next_check_at = 0;
        loop {
            let now = self.now_micros();
            if now >= next_check_at {
                next_check_at =
                    now + MAX_CHECK_INTERVAL_MICROS.min(self.request_timeout_micros / 10);
                self.close_timed_out_conns(now);
            }
            self.queue_due_requests(now);
            self.flush()?;
            let has_recovered =
                self.failure_at_micros.is_some() && self.recovered_at_micros.is_some();
            let is_batch_done = self.workload.remaining_in_batch() == Some(0);
            if now >= deadline || has_recovered || is_batch_done || self.is_stopped() {
                return Ok(());
            }
            self.wait_for_events(now, deadline.min(next_check_at)).map_err(Error::Poll)?;
            let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
            for event in &events {
                match event.token() {
                    TIMER_TOKEN => self.timer.clear_expiration(),
                    Token(index) => self.on_conn_event(index)?,
                }
            }
            self.events = events;
        }
    }

    /// Waits until a socket has an event, or until a request or a reconnection is due. Returns at
    /// `deadline` at the latest.
    fn wait_for_events(&mut self, now: u64, deadline: u64) -> io::Result<()> {
        let mut wake_at = deadline;
        for (due_at, _) in
            [self.paused_slots.front(), self.pending_reconnects.front()].into_iter().flatten()
        {
            wake_at = wake_at.min(*due_at);
        }
        if matches!(self.workload.phase, Phase::Random)
            && !self.free_slots.is_empty()
            && let Some(scheduled_at) = self.schedule.next_due_micros()
        {
            wake_at = wake_at.min(scheduled_at);
            self.timer.arm(scheduled_at.saturating_sub(now))?;
        }
        let timeout = Duration::from_micros(wake_at.saturating_sub(now));
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Encodes all requests that are due, as long as there are free slots.
    fn queue_due_requests(&mut self, now: u64) {
        while let Some((_, index)) = self.pending_reconnects.pop_front_if(|(at, _)| *at <= now) {
            self.dial(index);
        }
        while let Some((_, index)) = self.paused_slots.pop_front_if(|(at, _)| *at <= now) {
            self.free_slots.push_back(index);
        }
        let conn_count = self.connection_count();
        while let Some(&index) = self.free_slots.front() {
            let Some(conn) = self.conns.get_mut(index).filter(|conn| conn.has_free_slot()) else {
                self.free_slots.pop_front();
                continue;
            };
            if !conn.has_send_window() {
                conn.blocked_slot_count += 1;
                self.free_slots.pop_front();
                continue;
            }
            let scheduled_at = match self.workload.phase {
                Phase::Random => self.schedule.take_due(now),
                Phase::Batch { .. } | Phase::Idle => Some(now),
            };
            let Some(scheduled_at) = scheduled_at else {
                return;
            };
            let Some((op, key)) = self.workload.next_request(now, conn_count) else {
                return;
            };
            self.free_slots.pop_front();
            conn.queue_request(InFlightRequest {
                op,
                key_index: key,
                scheduled_at_micros: scheduled_at,
                sent_at_micros: now,
            });
            self.mark_dirty(index);
        }
    }

    /// Adds a connection to the list of connections with data to write.
    fn mark_dirty(&mut self, index: usize) {
        if let Some(conn) = self.conns.get_mut(index)
            && !conn.needs_flush
        {
            conn.needs_flush = true;
            self.dirty_conns.push(index);
        }
    }

    /// Writes all encoded data, with one write per connection.
    fn flush(&mut self) -> Result<(), Error> {
        while let Some(index) = self.dirty_conns.pop() {
            if let Some(conn) = self.conns.get_mut(index) {
                conn.needs_flush = false;
                if let Err(error) = conn.flush() {
                    self.on_conn_error(index, error.into())?;
                }
            }
        }
        Ok(())
    }

    /// Handles an event of a connection.
    fn on_conn_event(&mut self, index: usize) -> Result<(), Error> {
        let Some(conn) = self.conns.get_mut(index) else {
            return Ok(());
        };
        let state_before = conn.state;
        if state_before == ConnState::Connecting {
            match conn.finish_connect() {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) => return self.on_conn_error(index, error),
            }
        }
        let flush_result = conn.flush().map_err(ConnError::from);
        let received = self.receive(index);
        let Some(conn) = self.conns.get_mut(index) else {
            return Ok(());
        };
        if received.has_session_ended {
            conn.reset();
            if matches!(self.workload.phase, Phase::Random) {
                self.dial(index);
            }
            return Ok(());
        }
        if let Err(error) = flush_result.and(received.result) {
            return self.on_conn_error(index, error);
        }
        if received.has_refusal
            && conn.waiting_since_micros().is_none()
            && self.plan.endpoints.len() > 1
        {
            self.switch_endpoint(index);
            return Ok(());
        }
        if state_before != ConnState::Open && conn.state == ConnState::Open {
            let max_in_flight = usize::try_from(self.plan.max_in_flight).unwrap_or(usize::MAX);
            self.free_slots.extend(repeat_n(index, max_in_flight));
        }
        if conn.blocked_slot_count > 0 && conn.has_send_window() {
            self.free_slots.extend(repeat_n(index, std::mem::take(&mut conn.blocked_slot_count)));
        }
        if conn.has_outgoing_data() {
            self.mark_dirty(index);
        }
        Ok(())
    }

    /// Reads from a connection, and records the results of its replies and watch events.
    fn receive(&mut self, index: usize) -> ReadSummary {
        let now = self.now_micros();
        let mut summary =
            ReadSummary { result: Ok(()), has_refusal: false, has_session_ended: false };
        let Some(conn) = self.conns.get_mut(index) else {
            return summary;
        };
        summary.result = conn.read(&mut self.scratch, |request, outcome| {
            summary.has_refusal |= outcome == RequestOutcome::Refused;
            summary.has_session_ended |= request.op == Op::CloseSession;
            match outcome {
                RequestOutcome::Refused | RequestOutcome::Unknown => {
                    self.paused_slots.push_back((now + RETRY_DELAY_MICROS, index))
                }
                _ => self.free_slots.push_back(index),
            }
            if outcome == RequestOutcome::Success {
                if self.is_measuring && request.op != Op::WatchedWrite {
                    let latency = now.saturating_sub(request.scheduled_at_micros);
                    self.stats.record_success(request.op, latency);
                }
                if !request.op.is_read()
                    && self.failure_at_micros.is_some_and(|at| request.sent_at_micros > at)
                {
                    self.recovered_at_micros.get_or_insert(now);
                }
            }
            self.stats.errors.record(outcome);
            self.workload.record_outcome(request.op, request.key_index, outcome);
        });
        for _ in 0..std::mem::take(&mut conn.new_event_count) {
            match self.workload.record_event() {
                EventProgress::Complete { sent_at_micros } if self.is_measuring => {
                    self.stats.record_success(Op::WatchedWrite, now.saturating_sub(sent_at_micros));
                }
                EventProgress::Complete { .. } | EventProgress::Incomplete => {}
                EventProgress::Unexpected => self.stats.errors.record(RequestOutcome::Invalid),
            }
        }
        summary
    }

    /// Handles a broken connection: counts its unanswered requests as lost, closes it, and connects
    /// to the next endpoint. Returns an error if the server has sent an invalid answer.
    fn on_conn_error(&mut self, index: usize, error: ConnError) -> Result<(), Error> {
        match error {
            ConnError::ProtocolViolation(reason) => return Err(Error::ProtocolViolation(reason)),
            ConnError::SetupRejected(reason) => return Err(Error::SetupRejected(reason)),
            ConnError::Closed => self.broken_conn_count += 1,
        }
        let Some(conn) = self.conns.get_mut(index) else {
            return Ok(());
        };
        let was_open = conn.state == ConnState::Open;
        conn.close(|request| {
            self.stats.errors.record(RequestOutcome::Lost);
            self.workload.record_outcome(request.op, request.key_index, RequestOutcome::Lost);
        });
        conn.endpoint_index = (conn.endpoint_index + 1) % self.plan.endpoints.len().max(1);
        if was_open {
            self.dial(index);
        } else {
            self.pending_reconnects.push_back((self.now_micros() + RETRY_DELAY_MICROS, index));
        }
        Ok(())
    }

    /// Moves a connection to the next endpoint because the node refuses requests. Real clients do
    /// the same.
    fn switch_endpoint(&mut self, index: usize) {
        let reconnect_at = self.now_micros() + RETRY_DELAY_MICROS;
        if let Some(conn) = self.conns.get_mut(index) {
            conn.close(|_| {});
            conn.endpoint_index = (conn.endpoint_index + 1) % self.plan.endpoints.len().max(1);
            self.pending_reconnects.push_back((reconnect_at, index));
        }
    }

    /// Closes connections whose server has exceeded the time limit for an answer.
    fn close_timed_out_conns(&mut self, now: u64) {
        for index in 0..self.conns.len() {
            let waiting_since = self.conns.get(index).and_then(Conn::waiting_since_micros);
            if waiting_since.is_some_and(|waiting_since| {
                now.saturating_sub(waiting_since) > self.request_timeout_micros
            }) {
                // Ignore the result: `on_conn_error` returns an error only for invalid answers.
                let _ = self.on_conn_error(index, ConnError::Closed);
            }
        }
    }

    fn dial(&mut self, index: usize) {
        let now = self.now_micros();
        let Some(conn) = self.conns.get_mut(index) else {
            return;
        };
        let Some(addr) = self.plan.endpoints.get(conn.endpoint_index) else {
            return;
        };
        let registry = self.poll.registry();
        let opened = match &self.tls {
            None => Socket::dial(*addr, Token(index), registry),
            Some(LoadTls { connector, endpoint_names }) => {
                let name = endpoint_names.get(conn.endpoint_index).map_or("", String::as_str);
                connector.dial(name, *addr, Token(index), registry).map(Socket::from_dialed)
            }
        };
        match opened {
            Ok(stream) => conn.open(stream, self.driver.clone(), now),
            Err(_) => {
                conn.endpoint_index = (conn.endpoint_index + 1) % self.plan.endpoints.len().max(1);
                self.pending_reconnects.push_back((now + RETRY_DELAY_MICROS, index));
            }
        }
    }
}

impl<D: Driver> Drop for Engine<D> {
    fn drop(&mut self) {
        let now = self.now_micros();
        for conn in &mut self.conns {
            conn.request_session_end(now);
        }
    }
}

pub(crate) fn to_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX / 2)
}
