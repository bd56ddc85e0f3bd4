//! Client of a real ensemble. It runs the production client over ordinary sockets. One thread runs
//! the client, and each connection has a thread that reads replies.

use crate::history::{History, RequestKind, WorkloadRequest};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;
use zabkeeper_core::types::{ConnId, Instant, Micros, RequestId, Rng, RngExt};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_tree::api::{Op, RequestResult, Response};
use zabkeeper_tree::client::{
    Action, Client, ClientConnection, Config, Event, HANDSHAKE_TIMEOUT, ReplyAction,
};

/// Number of keys that are used at the same time. Clients regularly switch to new keys, so that the
/// history of each key is short enough for the linearizability search.
const ACTIVE_KEY_COUNT: u64 = 4;
/// Interval at which clients switch to new keys, in microseconds.
const KEY_ROTATION_MICROS: u64 = 3_000_000;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

type ClientEvent = Event<Op, Response>;

/// Event that a thread reports when it opens a connection or reads from it.
enum SocketEvent {
    Connected(ConnId, TcpStream),
    ConnectFailed(ConnId),
    Reply(ConnId, u64, RequestResult<Response>),
    DecodeError(ConnId, String),
    Closed(ConnId),
}

/// Client of a real ensemble.
pub(crate) struct WorkloadClient<'a> {
    client_index: usize,
    history: &'a History,
    rng: Rng,
    endpoints: Vec<SocketAddr>,
    state_machine: Client<Op>,
    conns: BTreeMap<ConnId, Conn>,
    event_sender: Sender<SocketEvent>,
    event_receiver: Receiver<SocketEvent>,
    /// Maximum number of requests in progress.
    max_in_flight: usize,
    /// Maximum pause between two requests in microseconds.
    max_pause_micros: u64,
}

struct Conn {
    stream: TcpStream,
    protocol: ClientConnection,
}

/// Id of the first request on each connection.
const HANDSHAKE_ID: u64 = u64::MAX;

impl<'a> WorkloadClient<'a> {
    /// Creates a client that can connect to these addresses.
    pub(crate) fn new(
        client_index: usize,
        history: &'a History,
        endpoints: &[SocketAddr],
        rng: &Rng,
    ) -> Self {
        let mut rng = rng.split(client_index as u64);
        let mut endpoints = endpoints.to_vec();
        rng.shuffle(&mut endpoints);
        let (event_sender, event_receiver) = channel();
        Self {
            client_index,
            history,
            state_machine: Client::new(
                Config::new(endpoints.len()),
                rng.next_u64(),
                Instant::default(),
            ),
            endpoints,
            conns: BTreeMap::new(),
            event_sender,
            event_receiver,
            max_in_flight: rng.between(1, 4) as usize,
            max_pause_micros: rng.log_uniform(500, 30_000),
            rng,
        }
    }

    /// Sends random requests until `should_stop` returns true, then waits until all requests have
    /// ended.
    pub(crate) fn run(&mut self, should_stop: impl Fn() -> bool) {
        let mut next_request_at = 0;
        loop {
            let is_stopped = should_stop();
            if is_stopped && self.state_machine.pending_count() == 0 {
                return;
            }
            let now = self.history.now_micros();
            let can_submit = !is_stopped && self.state_machine.pending_count() < self.max_in_flight;
            if can_submit && next_request_at <= now {
                self.submit_random(now);
                next_request_at = now + self.rng.between(0, self.max_pause_micros);
            }
            self.poll_once(if can_submit { next_request_at.saturating_sub(now) } else { 50_000 });
        }
    }

    /// Reads these keys one after another. Call this at the end of the run, so that the history
    /// shows whether writes were lost.
    pub(crate) fn read_keys(&mut self, keys: &[u32], timeout_micros: u64) {
        for key in keys {
            self.submit(RequestKind::Get, *key, 0, timeout_micros);
            while self.state_machine.pending_count() > 0 {
                self.poll_once(50_000);
            }
        }
    }

    fn submit_random(&mut self, now: u64) {
        let kinds = [
            RequestKind::Set,
            RequestKind::Add,
            RequestKind::Delete,
            RequestKind::Get,
            RequestKind::LocalGet,
        ];
        let kind = kinds[self.rng.weighted_index(&[30, 15, 15, 35, 5])];
        let key_index =
            now / KEY_ROTATION_MICROS * ACTIVE_KEY_COUNT + self.rng.below(ACTIVE_KEY_COUNT);
        let key = 1 + (key_index % u64::from(self.history.key_count())) as u32;
        let size = if self.rng.chance(100_000) { self.rng.log_uniform(1, 64 << 10) } else { 0 };
        let timeout_micros = self.rng.log_uniform(300_000, 4_000_000);
        self.submit(kind, key, size as u32, timeout_micros);
    }

    fn submit(&mut self, kind: RequestKind, key: u32, value_bytes: u32, timeout_micros: u64) {
        let client = self.client_index as u32;
        let request = WorkloadRequest { client, kind, key, value_bytes, timeout_micros };
        let (id, op) = self.history.record_request(request);
        let deadline = self.now().after(Micros::new(timeout_micros));
        self.on_client_event(Event::Submit { id: RequestId::new(id as u64), op, deadline });
    }

    /// Waits at most `max_wait_micros` microseconds for events, and handles them.
    fn poll_once(&mut self, max_wait_micros: u64) {
        let timer = self.state_machine.deadline().map(|at| at.since(self.now()).get());
        let timeout = Duration::from_micros(timer.unwrap_or(max_wait_micros).min(max_wait_micros));
        match self.event_receiver.recv_timeout(timeout) {
            Ok(event) => self.on_socket_event(event),
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        while let Ok(event) = self.event_receiver.try_recv() {
            self.on_socket_event(event);
        }
        self.on_client_event(Event::Tick);
    }

    fn on_socket_event(&mut self, event: SocketEvent) {
        match event {
            SocketEvent::Connected(conn, stream) => {
                let (protocol, op) = ClientConnection::start_handshake(HANDSHAKE_ID);

                self.conns.entry(conn).or_insert(Conn { stream, protocol }).write_request(
                    HANDSHAKE_ID,
                    op,
                    HANDSHAKE_TIMEOUT,
                );
            }
            SocketEvent::ConnectFailed(conn) => self.on_client_event(Event::ConnectFailed(conn)),
            SocketEvent::Reply(conn, id, result) => {
                let Some(conn_state) = self.conns.get_mut(&conn) else { return };
                if let RequestResult::Invalid(reason) = &result {
                    self.history
                        .record_violation(format!("a node calls request {id} invalid: {reason}"));
                }
                match conn_state.protocol.on_reply(id, result) {
                    Some(ReplyAction::Open) => self.on_client_event(Event::Connected(conn)),
                    Some(ReplyAction::Deliver(result)) => {
                        self.on_client_event(Event::Received { conn, result })
                    }
                    Some(ReplyAction::Refused(_)) => self.on_conn_lost(conn),
                    None => {
                        self.history
                            .record_violation(format!("a node answers request {id} out of turn"));
                        self.on_conn_lost(conn);
                    }
                }
            }
            SocketEvent::DecodeError(conn, reason) => {
                self.history
                    .record_violation(format!("what a node answers cannot be read: {reason}"));
                self.on_conn_lost(conn);
            }
            SocketEvent::Closed(conn) => self.on_conn_lost(conn),
        }
    }

    fn on_conn_lost(&mut self, conn: ConnId) {
        let Some(Conn { stream, protocol }) = self.conns.remove(&conn) else { return };
        let _ = stream.shutdown(Shutdown::Both);
        self.on_client_event(if protocol.is_open() {
            Event::Closed(conn)
        } else {
            Event::ConnectFailed(conn)
        });
    }

    fn on_client_event(&mut self, event: ClientEvent) {
        let now = self.now();
        let mut actions = Vec::new();
        self.state_machine.handle(now, event, &mut actions);
        for action in actions {
            match action {
                Action::Connect { conn, endpoint } => {
                    let addr = self.endpoints[endpoint];
                    let event_sender = self.event_sender.clone();
                    thread::spawn(move || connect_and_read(conn, addr, &event_sender));
                }
                Action::Send { conn, id, op, timeout } => self.send(conn, id, op, timeout),
                Action::Close(conn) => {
                    if let Some(conn) = self.conns.remove(&conn) {
                        let _ = conn.stream.shutdown(Shutdown::Both);
                    }
                }
                Action::Done { id, result } => {
                    self.history.record_result(id.get() as usize, result)
                }
            }
        }
    }

    fn send(&mut self, conn: ConnId, id: RequestId, op: Op, timeout: Micros) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.protocol.register_request(id.get(), &op);
            conn.write_request(id.get(), op, timeout);
        }
    }

    fn now(&self) -> Instant {
        Instant::from_micros(self.history.now_micros())
    }
}

impl Conn {
    fn write_request(&mut self, id: u64, op: Op, timeout: Micros) {
        let mut bytes = Vec::new();
        let timeout_ms = (timeout.get() / 1000) as u32;
        encode_request(&ClientRequest { id, timeout_ms, op }, &mut bytes);
        // If writing fails, shut down the connection, so that the reading thread reports the
        // failure.
        if self.stream.write_all(&bytes).is_err() {
            let _ = self.stream.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for WorkloadClient<'_> {
    fn drop(&mut self) {
        for conn in self.conns.values() {
            let _ = conn.stream.shutdown(Shutdown::Both);
        }
    }
}

/// Opens a connection, and reads replies until the connection ends.
fn connect_and_read(conn: ConnId, addr: SocketAddr, event_sender: &Sender<SocketEvent>) {
    let open = || {
        let stream = TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(Duration::from_secs(1)))?;
        Ok::<_, std::io::Error>((stream.try_clone()?, stream))
    };
    let Ok((read_half, write_half)) = open() else {
        let _ = event_sender.send(SocketEvent::ConnectFailed(conn));
        return;
    };
    let _ = event_sender.send(SocketEvent::Connected(conn, write_half));
    let final_event = match read_replies(conn, read_half, event_sender) {
        Ok(()) => SocketEvent::Closed(conn),
        Err(reason) => SocketEvent::DecodeError(conn, reason),
    };
    let _ = event_sender.send(final_event);
}

fn read_replies(
    conn: ConnId,
    mut stream: TcpStream,
    event_sender: &Sender<SocketEvent>,
) -> Result<(), String> {
    let mut bytes = Vec::new();
    let mut chunk = vec![0; 64 << 10];
    loop {
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return Ok(()),
            Ok(len) => bytes.extend_from_slice(&chunk[..len]),
        }
        while let Some(frame) = frame::parse(&bytes, Kind::Reply, frame::MAX_REPLY_BODY)
            .map_err(|error| error.to_string())?
        {
            let reply = decode_reply(&frame).map_err(|error| error.to_string())?;
            let consumed = frame.encoded_len();
            bytes.drain(..consumed);
            let _ = event_sender.send(SocketEvent::Reply(conn, reply.id, reply.result));
        }
    }
}

/// Requests the status of a node directly, without a proxy.
pub(crate) fn fetch_status(
    addr: SocketAddr,
    timeout: Duration,
) -> Option<zabkeeper_core::zab::Status> {
    let mut stream = TcpStream::connect_timeout(&addr, timeout).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    let timeout_ms = timeout.as_millis() as u32;
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms, op: Op::Status }, &mut bytes);
    stream.write_all(&bytes).ok()?;
    bytes.clear();
    let mut chunk = [0; 4096];
    loop {
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return None,
            Ok(len) => bytes.extend_from_slice(&chunk[..len]),
        }
        let parsed = frame::parse(&bytes, Kind::Reply, frame::MAX_REPLY_BODY).ok()?;
        if let Some(frame) = parsed {
            let result = decode_reply(&frame).ok()?.result;
            let RequestResult::Done { response: Response::Status(status), .. } = result else {
                return None;
            };
            return Some(*status);
        }
    }
}
