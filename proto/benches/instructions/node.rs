//! One node without I/O: a replica, the service for its clients, and the codecs around them.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::mem;
use std::net::Ipv4Addr;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientOutput, Input, Outputs, Replica};
use zabkeeper_core::types::{
    ConnId, Incarnation, Micros, NodeId, Now, RequestId, Version, slot_index,
};
use zabkeeper_core::zab::{
    Action, Config, Event, Identity, Membership, RecoveredState, SUPPORTED_VERSIONS, Status,
};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_proto::{ReplyEncoder, client, peer, record};
use zabkeeper_tree::api::{Query, Secret, VerifiedIdentity};
use zabkeeper_tree::service::{
    ClientFault, InboundRequest, Limits, NextRequest, NodeBacklog, Reply, Service,
    SocketReadResult, SocketWriteResult, Transport,
};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::{Codec, Decoded};

/// What a node sends to another node.
pub(crate) enum Packet {
    /// A vote or a new connection. These occur only during set-up, so they are not encoded.
    Event(Box<Event>),
    Frames {
        from: NodeId,
        bytes: Vec<u8>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientPort {
    Native,
    ZooKeeper,
}

pub(crate) struct Node {
    id: NodeId,
    replica: Replica<Store>,
    outputs: Outputs<Store>,
    service: Service,
    sockets: Vec<ClientSocket>,
    reply_encoder: ReplyEncoder,
    /// Events for the next iteration, such as completed disk writes.
    pending_events: Vec<Event>,
    peer_send_buffers: BTreeMap<NodeId, Vec<u8>>,
    encode_buffer: Vec<u8>,
    pub(crate) inbox: Vec<Packet>,
    pub(crate) outbox: Vec<(NodeId, Packet)>,
}

#[derive(Default)]
struct ClientSocket {
    /// Requests that the client has sent. The node has read `read_bytes` of them, and decoded
    /// `decoded_bytes`.
    requests: Vec<u8>,
    read_bytes: usize,
    decoded_bytes: usize,
    send_buffer: Vec<u8>,
    /// Replies that have arrived at the client.
    replies: Vec<u8>,
    is_closed_by_client: bool,
    /// `None` on the native port.
    zookeeper_codec: Option<Codec>,
}

impl ClientSocket {
    fn mark_decoded(&mut self, bytes: usize) {
        self.decoded_bytes += bytes;
        if self.decoded_bytes == self.requests.len() {
            self.requests.clear();
            self.read_bytes = 0;
            self.decoded_bytes = 0;
        }
    }
}

/// Two nodes have only one connection, so the id of the other node can identify it.
fn conn_to(peer: NodeId) -> ConnId {
    ConnId::new(peer.get().into())
}

fn peer_at(conn: ConnId) -> NodeId {
    NodeId::new(conn.get().try_into().expect("the id of a node"))
}

impl Node {
    pub(crate) fn start(id: NodeId, membership: &Arc<Membership>, now: Now) -> Self {
        let seed = u64::from(id.get());
        let identity = Identity {
            list: membership.list_digest(),
            node: id,
            incarnation: Incarnation::new(seed),
        };
        let recovered = RecoveredState::fresh(identity, membership.clone());
        let mut config = Config::new(id);
        // A checkpoint would charge the work for all earlier writes to whichever workload is
        // running.
        config.limits.checkpoint_bytes = Some(usize::MAX);
        config.limits.checkpoint_entries = usize::MAX;
        let (mut replica, outputs) =
            Replica::restore(config, recovered, Store::default(), seed, now).expect("a new node");
        replica.share_step_limits();
        let mut node = Self {
            id,
            replica,
            outputs,
            service: Service::new(Limits::default(), RequestId::default()),
            sockets: Vec::new(),
            reply_encoder: ReplyEncoder::default(),
            pending_events: Vec::new(),
            peer_send_buffers: BTreeMap::new(),
            encode_buffer: Vec::new(),
            inbox: Vec::new(),
            outbox: Vec::new(),
        };
        node.process_outputs();
        node
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.replica.node().is_serving()
    }

    pub(crate) fn has_work(&self, now: Now) -> bool {
        !self.inbox.is_empty()
            || !self.pending_events.is_empty()
            || self.is_tick_due(now)
            || self.service.has_work(NodeBacklog::default())
    }

    pub(crate) fn accept_client(&mut self, now: Now, port: ClientPort) -> ConnId {
        let (conn, has_slot) = self.service.on_opened(now.at, Ipv4Addr::LOCALHOST.into());
        assert!(has_slot, "too many clients");
        let mut socket = ClientSocket::default();
        if port == ClientPort::ZooKeeper {
            self.service.mark_zookeeper(conn);
            let password = Secret::new([1; Secret::BYTES]);
            let codec = Codec::new(Arc::default(), Ipv4Addr::LOCALHOST.into(), password);
            socket.zookeeper_codec = Some(codec);
        }
        match self.sockets.get_mut(slot_index(conn)) {
            Some(closed_socket) => *closed_socket = socket,
            None => self.sockets.push(socket),
        }
        conn
    }

    pub(crate) fn set_identity(&mut self, conn: ConnId, identity: VerifiedIdentity) {
        self.service.set_identity(conn, identity);
    }

    pub(crate) fn disconnect_client(&mut self, now: Now, conn: ConnId) {
        self.sockets[slot_index(conn)].is_closed_by_client = true;
        self.service.on_readable(now.at, conn);
    }

    pub(crate) fn receive_request(&mut self, now: Now, conn: ConnId, request: &[u8]) {
        self.sockets[slot_index(conn)].requests.extend_from_slice(request);
        self.service.on_readable(now.at, conn);
    }

    pub(crate) fn take_replies(&mut self, conn: ConnId) -> Vec<u8> {
        mem::take(&mut self.sockets[slot_index(conn)].replies)
    }

    /// Runs the steps of the server's event loop once, in the same order.
    pub(crate) fn run_iteration(&mut self, now: Now) {
        let events = mem::take(&mut self.pending_events);
        for packet in mem::take(&mut self.inbox) {
            match packet {
                Packet::Event(event) => self.handle(now, Input::Event(*event)),
                Packet::Frames { from, bytes } => self.receive_frames(now, from, &bytes),
            }
        }
        let (service, mut transport) = self.service_and_transport();
        service.read_requests(now.at, NodeBacklog::default(), &mut transport);
        for event in events {
            self.handle(now, Input::Event(event));
        }
        if self.is_tick_due(now) {
            self.handle(now, Input::Event(Event::Tick));
        }
        self.replica.keep_alive(now, self.service.take_keepalives());
        let requests = self.service.take_requests();
        if !requests.is_empty() {
            self.handle(now, Input::Requests(requests));
        }
        for (to, bytes) in mem::take(&mut self.peer_send_buffers) {
            self.outbox.push((to, Packet::Frames { from: self.id, bytes }));
        }
        let (service, mut transport) = self.service_and_transport();
        service.write_replies(now.at, &mut transport);
    }

    fn is_tick_due(&self, now: Now) -> bool {
        self.replica.deadline().is_some_and(|deadline| deadline <= now.at)
    }

    fn service_and_transport(&mut self) -> (&mut Service, MemoryTransport<'_>) {
        let Self { service, replica, sockets, reply_encoder, .. } = self;
        (service, MemoryTransport { replica, sockets, reply_encoder })
    }

    fn receive_frames(&mut self, now: Now, from: NodeId, mut bytes: &[u8]) {
        while let Some(frame) =
            frame::parse(bytes, Kind::Peer, frame::MAX_PEER_BODY).expect("a valid frame")
        {
            let msg = peer::decode(&frame, SUPPORTED_VERSIONS).expect("a valid message");
            self.handle(now, Input::Event(Event::Received { conn: conn_to(from), msg }));
            bytes = &bytes[frame.encoded_len()..];
        }
    }

    fn handle(&mut self, now: Now, input: Input<Query>) {
        self.replica.handle(now, input, &mut self.outputs);
        self.process_outputs();
    }

    fn process_outputs(&mut self) {
        let mut actions = mem::take(&mut self.outputs.actions);
        for action in actions.drain(..) {
            self.execute_action(action);
        }
        self.outputs.actions = actions;
        for output in self.outputs.news.drain(..) {
            match output {
                ClientOutput::Reply(request_id, result) => {
                    self.service.on_result(request_id, result.into());
                }
                ClientOutput::Applied(revision, effects) => {
                    self.service.on_applied(revision, &self.outputs.effects[effects]);
                }
                ClientOutput::Installed(revision) => self.service.on_snapshot_installed(revision),
            }
        }
        self.outputs.effects.clear();
    }

    fn execute_action(&mut self, action: Action) {
        match action {
            Action::Notify { to, vote } => self.send_event(to, Event::Notified(vote)),
            Action::Connect(to) => {
                self.send_event(to, Event::Accepted(conn_to(self.id)));
                self.pending_events.push(Event::Connected { conn: conn_to(to), to });
            }
            Action::Send { to, msg } => {
                self.encode_buffer.clear();
                peer::encode(&msg, Version::FIRST, &mut self.encode_buffer);
                for conn in to {
                    let send_buffer = self.peer_send_buffers.entry(peer_at(conn)).or_default();
                    send_buffer.extend_from_slice(&self.encode_buffer);
                }
            }
            Action::Persist { id, record } => {
                self.encode_buffer.clear();
                record::encode(&record, &mut self.encode_buffer);
                black_box(crc32c::crc32c(&self.encode_buffer));
                self.pending_events.push(Event::Persisted(id));
            }
            Action::Note(_) | Action::Speak { .. } | Action::KeepLog(_) => {}
            other => panic!("the benchmark does not model {other:?}"),
        }
    }

    fn send_event(&mut self, to: NodeId, event: Event) {
        self.outbox.push((to, Packet::Event(Box::new(event))));
    }
}

struct MemoryTransport<'a> {
    replica: &'a Replica<Store>,
    sockets: &'a mut [ClientSocket],
    reply_encoder: &'a mut ReplyEncoder,
}

impl Transport for MemoryTransport<'_> {
    fn read(&mut self, conn: ConnId, max_bytes: usize, _: usize) -> Option<SocketReadResult> {
        let socket = &mut self.sockets[slot_index(conn)];
        if socket.is_closed_by_client {
            return None;
        }
        let available = socket.requests.len() - socket.read_bytes;
        let bytes = available.min(max_bytes);
        socket.read_bytes += bytes;
        Some(SocketReadResult { bytes, has_more: bytes < available, is_eof: false })
    }

    fn next_request(&mut self, conn: ConnId) -> NextRequest {
        let socket = &mut self.sockets[slot_index(conn)];
        let unread = &socket.requests[socket.decoded_bytes..socket.read_bytes];
        if let Some(codec) = &mut socket.zookeeper_codec {
            return match codec.decode(unread).expect("a valid packet") {
                Decoded::Partial { min_bytes } => NextRequest::Partial(min_bytes),
                Decoded::Request { request, consumed_bytes, .. } => {
                    socket.mark_decoded(consumed_bytes);
                    NextRequest::Request(request)
                }
            };
        }
        let parsed = frame::parse(unread, Kind::Request, frame::MAX_REQUEST_BODY);
        let Some(frame) = parsed.expect("a valid frame") else {
            return NextRequest::Partial(if unread.is_empty() { 0 } else { unread.len() + 1 });
        };
        let request = client::decode_request(&frame).expect("a valid request");
        let bytes = frame.encoded_len();
        socket.mark_decoded(bytes);
        let timeout = Micros::millis(request.timeout_ms.into());
        NextRequest::Request(InboundRequest { id: request.id, timeout, bytes, op: Ok(request.op) })
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let ClientSocket { send_buffer, zookeeper_codec, .. } = &mut self.sockets[slot_index(conn)];
        match zookeeper_codec {
            Some(codec) => codec.encode(reply, send_buffer),
            None => self.reply_encoder.encode_result(reply.id, reply.result, send_buffer),
        }
        send_buffer.len()
    }

    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult> {
        let socket = &mut self.sockets[slot_index(conn)];
        let bytes = socket.send_buffer.len();
        socket.replies.append(&mut socket.send_buffer);
        Some(SocketWriteResult { bytes, unsent: 0 })
    }

    fn buffer_bytes(&mut self, conn: ConnId, _trim: bool) -> usize {
        let socket = &self.sockets[slot_index(conn)];
        socket.requests.len() + socket.send_buffer.len()
    }

    fn close(&mut self, conn: ConnId, fault: Option<ClientFault>) {
        let is_expected = self.sockets[slot_index(conn)].is_closed_by_client;
        assert!(is_expected, "the service closed the client connection {conn}: {fault:?}");
    }

    fn status(&mut self) -> Status {
        self.replica.status()
    }

    fn replica(&self) -> Option<&Replica<Store>> {
        Some(self.replica)
    }

    fn is_out_of_time(&mut self) -> bool {
        false
    }
}
