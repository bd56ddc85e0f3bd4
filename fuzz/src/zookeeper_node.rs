//! An ensemble of one node without I/O, and one connection to its ZooKeeper port. The clock stands
//! still while the node serves, so that no session expires.

use std::collections::BTreeMap;
use std::mem;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use zabkeeper_core::replica::{ClientOutput, Input, Outputs, Replica};
use zabkeeper_core::types::{ConnId, Incarnation, Instant, NodeId, Now, RequestId, WallTime};
use zabkeeper_core::zab::{
    Action, Config, Event, Identity, Member, Membership, RecoveredState, Status,
};
use zabkeeper_tree::api::{Query, Secret, ZOOKEEPER_FEATURE_LEVEL, ZkWatchCounts};
use zabkeeper_tree::service::{
    ClientFault, Limits, NextRequest, NodeBacklog, Reply, Service, SocketReadResult,
    SocketWriteResult, Transport, ZkNodeState,
};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::{Codec, CodecConfig, Decoded, Opcode, ProtocolError, SaslUsers};

const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A node that needs more iterations for one input is considered to be in an endless loop.
const MAX_ITERATIONS: usize = 10_000;

/// What has happened on the connection.
#[derive(Default, Debug)]
pub(crate) struct Transcript {
    /// The xid and the opcode of each request after the first.
    pub(crate) requests: Vec<(i32, Option<Opcode>)>,
    pub(crate) output: Vec<u8>,
    /// Where each event begins in `output`.
    pub(crate) event_offsets: Vec<usize>,
    pub(crate) protocol_error: Option<ProtocolError>,
    pub(crate) fault: Option<ClientFault>,
}

pub(crate) struct ZooKeeperNode {
    service: Service,
    conn: ConnId,
    transport: MemoryTransport,
    /// Completed disk writes, for the next iteration.
    pending_events: Vec<Event>,
    now: Now,
}

/// Owns the replica, because the service asks its transport for the node's state.
struct MemoryTransport {
    replica: Replica<Store>,
    codec: Codec,
    unread: Vec<u8>,
    receive_buffer: Vec<u8>,
    send_buffer: Vec<u8>,
    transcript: Transcript,
}

/// With credentials, the node has the SASL user `a` with the password `1`, and the client has a
/// certificate. The nonce is always the same, so that the corpus can contain a valid proof.
fn new_codec(has_credentials: bool) -> Codec {
    let mut config = CodecConfig::default();
    if has_credentials {
        config.sasl_users = Some(SaslUsers::parse(b"a:1").expect("a valid user").into());
        config.accepts_x509 = true;
    }
    let mut codec = Codec::new(Arc::new(config), CLIENT_IP, Secret::new([7; Secret::BYTES]));
    if has_credentials {
        codec.set_certificate_subject("CN=a".to_owned());
    }
    codec
}

impl ZooKeeperNode {
    pub(crate) fn start(has_credentials: bool) -> Self {
        let id = NodeId::new(1);
        let members = BTreeMap::from([(id, Member::initial("e".to_owned(), "m".to_owned()))]);
        let membership = Arc::new(Membership::initial(members).with_level(ZOOKEEPER_FEATURE_LEVEL));
        let identity =
            Identity { list: membership.list_digest(), node: id, incarnation: Incarnation::new(1) };
        let recovered = RecoveredState::fresh(identity, membership);
        let now = Now { at: Instant::from_micros(1), wall: WallTime::from_millis(1) };
        let (replica, outputs) =
            Replica::restore(Config::new(id), recovered, Store::default(), 7, now)
                .expect("a fresh disk is in order");
        let mut service = Service::new(Limits::default(), RequestId::default());
        let (conn, _) = service.on_opened(now.at, CLIENT_IP);
        service.mark_zookeeper(conn);
        let transport = MemoryTransport {
            replica,
            codec: new_codec(has_credentials),
            unread: Vec::new(),
            receive_buffer: Vec::new(),
            send_buffer: Vec::new(),
            transcript: Transcript::default(),
        };
        let mut node = Self { service, conn, transport, pending_events: Vec::new(), now };
        node.process_outputs(outputs);
        node.wait_for_election();
        node
    }

    /// Receives bytes from the client, and runs until nothing is left to do.
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.transport.unread.extend_from_slice(bytes);
        self.service.on_readable(self.now.at, self.conn);
        self.run_until_idle();
    }

    /// Closes the connection, and checks that it leaves nothing behind.
    pub(crate) fn disconnect(mut self) -> Transcript {
        self.service.on_closed(self.conn);
        self.run_until_idle();
        assert_eq!(self.service.zookeeper_watch_counts(), ZkWatchCounts::default());
        assert_eq!(self.service.used_bytes(), 0);
        self.transport.replica.check_invariants();
        self.transport.transcript
    }

    fn wait_for_election(&mut self) {
        for _ in 0..MAX_ITERATIONS {
            self.run_until_idle();
            if ZkNodeState::of(&self.transport.replica).is_some() {
                return;
            }
            self.now.at = self.transport.replica.deadline().expect("the election has a timer");
        }
        panic!("the node does not elect itself");
    }

    fn run_until_idle(&mut self) {
        for _ in 0..MAX_ITERATIONS {
            let has_work = self.service.has_work(NodeBacklog::default());
            if !has_work && self.pending_events.is_empty() && !self.is_tick_due() {
                return;
            }
            self.run_iteration();
        }
        panic!("the node does not become idle");
    }

    /// Runs the steps of the server's event loop once.
    fn run_iteration(&mut self) {
        self.service.read_requests(self.now.at, NodeBacklog::default(), &mut self.transport);
        for event in mem::take(&mut self.pending_events) {
            self.handle(Input::Event(event));
        }
        if self.is_tick_due() {
            self.handle(Input::Event(Event::Tick));
        }
        self.transport.replica.keep_alive(self.now, self.service.take_keepalives());
        let cancelled = self.service.take_cancelled();
        self.handle(Input::Event(Event::Forget(cancelled)));
        let requests = self.service.take_requests();
        self.handle(Input::Requests(requests));
        self.service.write_replies(self.now.at, &mut self.transport);
    }

    fn is_tick_due(&self) -> bool {
        self.transport.replica.deadline().is_some_and(|deadline| deadline <= self.now.at)
    }

    fn handle(&mut self, input: Input<Query>) {
        let mut outputs = Outputs::new();
        self.transport.replica.handle(self.now, input, &mut outputs);
        self.process_outputs(outputs);
    }

    fn process_outputs(&mut self, outputs: Outputs<Store>) {
        for action in outputs.actions {
            match action {
                Action::Persist { id, .. } => self.pending_events.push(Event::Persisted(id)),
                Action::Halt(reason) => panic!("the node has halted: {reason:?}"),
                _ => {}
            }
        }
        for output in outputs.news {
            match output {
                ClientOutput::Reply(id, result) => self.service.on_result(id, result.into()),
                ClientOutput::Applied(revision, effects) => {
                    self.service.on_applied(revision, &outputs.effects[effects]);
                }
                ClientOutput::Installed(revision) => self.service.on_snapshot_installed(revision),
            }
        }
    }
}

impl Transport for MemoryTransport {
    fn read(&mut self, _: ConnId, max_bytes: usize, _: usize) -> Option<SocketReadResult> {
        let bytes = self.unread.len().min(max_bytes);
        self.receive_buffer.extend(self.unread.drain(..bytes));
        Some(SocketReadResult { bytes, has_more: !self.unread.is_empty(), is_eof: false })
    }

    fn next_request(&mut self, _: ConnId) -> NextRequest {
        let is_first = self.codec.stats().received == 0;
        match self.codec.decode(&self.receive_buffer) {
            Ok(Decoded::Request { request, consumed_bytes, opcode }) => {
                if !is_first {
                    let xid = self.receive_buffer[4..8].try_into().expect("four bytes");
                    self.transcript.requests.push((i32::from_be_bytes(xid), opcode));
                }
                self.receive_buffer.drain(..consumed_bytes);
                NextRequest::Request(request)
            }
            Ok(Decoded::Partial { min_bytes }) => NextRequest::Partial(min_bytes),
            Err(error) => {
                self.transcript.protocol_error = Some(error);
                NextRequest::Invalid
            }
        }
    }

    fn reply(&mut self, _: ConnId, reply: Reply<'_>) -> usize {
        if reply.is_event {
            self.transcript
                .event_offsets
                .push(self.transcript.output.len() + self.send_buffer.len());
        }
        self.codec.encode(reply, &mut self.send_buffer);
        self.send_buffer.len()
    }

    fn write(&mut self, _: ConnId) -> Option<SocketWriteResult> {
        let bytes = self.send_buffer.len();
        self.transcript.output.append(&mut self.send_buffer);
        Some(SocketWriteResult { bytes, unsent: 0 })
    }

    fn buffer_bytes(&mut self, _: ConnId, _should_trim: bool) -> usize {
        self.receive_buffer.len() + self.send_buffer.len()
    }

    fn close(&mut self, _: ConnId, fault: Option<ClientFault>) {
        self.transcript.fault = fault;
    }

    fn status(&mut self) -> Status {
        self.replica.status()
    }

    fn replica(&self) -> Option<&Replica<Store>> {
        Some(&self.replica)
    }

    fn is_out_of_time(&mut self) -> bool {
        false
    }
}
