//! The message port: connections between nodes, in both directions. Connection ids are never
//! reused, so that data of a closed connection cannot be attributed to a new one.

use super::codec::{self, PeerFrame, SideRequest};
use super::conn::{PeerConn, PeerStage};
use super::send_queue::LongFrame;
use super::tls::PeerTls;
use super::unidentified::MAX_HANDSHAKE_BYTES;
use crate::engine::context::Context;
use crate::engine::port_handler::PortHandler;
use crate::engine::ports::Port;
use crate::engine::replica::AnyReplica;
use crate::engine::vote_auth::VoteAuthenticator;
use crate::event_log;
use crate::metrics::Counter;
use crate::net::ReadStatus;
use crate::tls::{self, DialError, Established};
use log::Level;
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId, Version};
use zabkeeper_core::zab::{CloseReason, Event, Message, Probe};
use zabkeeper_proto::fragments::MAX_UNFRAGMENTED_BYTES;
use zabkeeper_proto::frame::MAX_PEER_BODY;
use zabkeeper_proto::probe;

const MAX_RETAINED_BUFFER_BYTES: usize = 2 << 20;

/// Maximum bytes read from one connection per loop iteration.
const READ_BUDGET_BYTES: usize = 256 << 10;

pub(crate) struct PeerHandler {
    pub(super) conns: BTreeMap<ConnId, PeerConn>,
    last_conn_id: u64,
    /// Maximum size, in bytes, of the messages that wait to be sent to one peer.
    max_backlog_bytes: usize,
    /// Time limit for connecting, and for the first message on an accepted connection.
    handshake_timeout: Micros,
    /// Connections that may have unread data. In this loop iteration, only the first
    /// `reads_remaining` of them are read.
    readable_conns: VecDeque<ConnId>,
    reads_remaining: usize,
    current_read: Option<ReadProgress>,
    /// Connections with data to write.
    dirty_conns: Vec<ConnId>,
    /// Reusable buffer for encoding.
    encode_buffer: Vec<u8>,
    pub(super) tls: Option<PeerTls>,
    /// The connections that the handshake thread is opening, with their targets.
    pub(super) tls_dials: BTreeMap<ConnId, (NodeId, SocketAddr)>,
}

/// A connection from which data was read, but whose messages are not all processed yet.
struct ReadProgress {
    id: ConnId,
    read_result: io::Result<ReadStatus>,
    /// True if the read returned data, and the connection was already in [`PeerStage::Open`].
    has_received_data: bool,
    /// True if the read completed a message.
    has_completed_message: bool,
}

impl<R: AnyReplica> PortHandler<R> for PeerHandler {
    fn accept(&mut self, cx: &mut Context<R>, _: Port, stream: TcpStream, from: SocketAddr) {
        self.accept_plain_text(cx, stream, from);
    }

    fn accept_tls(&mut self, cx: &mut Context<R>, established: Established) {
        let id = self.next_conn_id();
        let from = established.addr;
        let accepted = PeerConn::with_tls(cx, id, established, PeerStage::Unidentified);
        self.add_accepted(cx, id, from, accepted);
        self.mark_readable(id);
    }

    fn on_dialed(
        &mut self,
        cx: &mut Context<R>,
        id: ConnId,
        result: Result<Established, DialError>,
    ) {
        self.finish_tls_dial(cx, id, result);
    }

    fn on_tls_check(&mut self, cx: &mut Context<R>) {
        self.enforce_tls(cx);
    }

    fn on_ready(&mut self, _: &mut Context<R>, id: ConnId, event: &PollEvent) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.conn.on_event(event);
            // A socket with new data is usually reported as writable, too. So check whether any
            // data waits to be written. Otherwise, the event loop would delay disk writes in favour
            // of messages that do not exist.
            if event.is_writable() && peer.backlog_bytes() > 0 {
                self.mark_dirty(id);
            }
        }
        self.mark_readable(id);
    }

    fn begin_iteration(&mut self, _: &mut Context<R>) {
        self.reads_remaining = self.readable_conns.len();
    }

    /// Processes the next received message. If there is none, reads data from the next connection.
    fn read(&mut self, cx: &mut Context<R>) -> bool {
        if let Some(mut current_read) = self.current_read.take() {
            if self.process_next_message(cx, &mut current_read) {
                self.current_read = Some(current_read);
            }
            return true;
        }
        if self.reads_remaining == 0 {
            return false;
        }
        self.reads_remaining -= 1;
        if let Some(id) = self.readable_conns.pop_front()
            && self.poll_connect(cx, id)
            && let Some(peer) = self.conns.get_mut(&id)
        {
            let before = peer.conn.unread().len();
            let read_result = peer.conn.read(READ_BUDGET_BYTES);
            let received = peer.conn.unread().len() - before;
            cx.telemetry.metrics().add(Counter::PeerBytesReceived, received as u64);
            let has_received_data = received > 0 && peer.stage == PeerStage::Open;
            self.current_read = Some(ReadProgress {
                id,
                read_result,
                has_received_data,
                has_completed_message: false,
            });
        }
        true
    }

    fn write(&mut self, cx: &mut Context<R>) {
        let mut dirty_conns = mem::take(&mut self.dirty_conns);
        for id in dirty_conns.drain(..) {
            self.write_conn(cx, id);
        }
        // Keep the vector, to reuse its memory.
        self.dirty_conns = dirty_conns;
    }

    fn has_pending_work(&self, _: &Context<R>) -> bool {
        self.has_pending_writes() || !self.readable_conns.is_empty()
    }

    /// Closes connections that were not established in time, and accepted connections on which no
    /// message arrived in time.
    fn sweep_timeouts(&mut self, cx: &mut Context<R>) {
        self.enforce_tls(cx);
        let overdue = self
            .conns
            .iter()
            .filter(|(_, peer)| peer.is_handshake_overdue(cx.now.at, self.handshake_timeout));
        let overdue_ids: Vec<ConnId> = overdue.map(|(id, _)| *id).collect();
        for id in overdue_ids {
            let Some(peer) = self.conns.get(&id) else { continue };
            let addr = peer.conn.peer();
            let text = match peer.stage {
                PeerStage::Connecting(to) => format!("{to} at {addr} does not answer"),
                _ => format!("closed the peer connection of {addr}: it sent nothing"),
            };
            cx.telemetry.log_and_count(Counter::PeerSilent, Level::Warn, cx.now, &text);
            self.close_and_notify(cx, id);
        }
    }

    fn next_sweep_at(&self, next_regular: Instant) -> Option<Instant> {
        let has_deadline =
            |peer: &PeerConn| peer.stage != PeerStage::Open || peer.replace_at.is_some();
        self.conns.values().any(has_deadline).then_some(next_regular)
    }
}

impl PeerHandler {
    pub(crate) fn new(
        max_backlog_bytes: usize,
        handshake_timeout: Micros,
        authenticator: Option<Arc<VoteAuthenticator>>,
    ) -> Self {
        Self {
            conns: BTreeMap::new(),
            last_conn_id: 0,
            max_backlog_bytes,
            handshake_timeout,
            readable_conns: VecDeque::new(),
            reads_remaining: 0,
            current_read: None,
            dirty_conns: Vec::new(),
            encode_buffer: Vec::new(),
            tls: authenticator.map(PeerTls::new),
            tls_dials: BTreeMap::new(),
        }
    }

    /// True if there is data to write to any connection.
    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.dirty_conns.is_empty()
    }

    /// Queues a message for several connections. Closes connections whose backlog would become too
    /// large.
    pub(crate) fn send(&mut self, cx: &mut Context, to: &[ConnId], msg: &Message) {
        let mut bytes = mem::take(&mut self.encode_buffer);
        let is_urgent = msg.is_urgent();
        let mut encoded_version = None;
        let mut frame_len = 0;
        let mut long_frame = None;
        for id in to {
            let Some(peer) = self.conns.get_mut(id) else { continue };
            // Encode once for all peers with the same version.
            if encoded_version != Some(peer.version) {
                bytes.clear();
                zabkeeper_proto::peer::encode(msg, peer.version, &mut bytes);
                encoded_version = Some(peer.version);
                frame_len = bytes.len();
                let needs_fragments = frame_len > MAX_UNFRAGMENTED_BYTES && !is_urgent;
                long_frame = needs_fragments.then(|| LongFrame::new(mem::take(&mut bytes)));
            }
            if peer.backlog_bytes() + frame_len <= self.max_backlog_bytes {
                match &long_frame {
                    Some(frame) => peer.enqueue_long(frame),
                    None => peer.enqueue(&bytes, is_urgent),
                }
                cx.telemetry.metrics().increment(Counter::PeerSent);
                self.mark_dirty(*id);
                continue;
            }
            let text = format!(
                "disconnected the peer at {}: it is too slow to receive the {} queued bytes",
                peer.conn.peer(),
                peer.backlog_bytes()
            );
            cx.telemetry.log_and_count(Counter::PeerTooSlow, Level::Warn, cx.now, &text);
            self.remove(cx, *id);
            cx.pending_events.push_back(Event::Closed(*id));
        }
        if bytes.len() <= MAX_RETAINED_BUFFER_BYTES {
            self.encode_buffer = bytes;
        }
    }

    /// Sets the protocol version for messages to this peer.
    pub(crate) fn set_version(&mut self, id: ConnId, version: Version) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.version = version;
        }
    }

    /// Closes a connection at the request of the node.
    pub(crate) fn close(&mut self, cx: &Context, id: ConnId, reason: &CloseReason) {
        let Some(mut peer) = self.remove(cx, id) else { return };
        log::debug!(
            "{}: closing {id}: {}",
            cx.shared.node,
            event_log::describe_close_reason(reason)
        );
        // Try to send the final message, which may say why the connection is closed. The message is
        // lost if the socket does not accept it now.
        let _ = peer.write();
    }

    /// Processes the next message in the data that was read. Returns false after the last message.
    fn process_next_message(&mut self, cx: &mut Context, current_read: &mut ReadProgress) -> bool {
        let id = current_read.id;
        loop {
            // Stop if the connection is closed. The node may have closed it because of an earlier
            // message.
            let Some(peer) = self.conns.get_mut(&id) else { return false };
            if peer.stage == PeerStage::Unidentified
                && let Some(request) =
                    codec::decode_side_request(peer.conn.unread(), MAX_HANDSHAKE_BYTES)
            {
                match request {
                    SideRequest::Probe(probe) => self.reply_to_probe(cx, id, &probe),
                    SideRequest::KeyExchange { sender, encoded_len } => {
                        peer.conn.consume(encoded_len);
                        self.exchange_key(cx, id, sender);
                    }
                }
                continue;
            }
            // A node that has not identified itself yet may only send a short message, so that it
            // cannot occupy much memory.
            let limit = if peer.stage == PeerStage::Unidentified {
                MAX_HANDSHAKE_BYTES
            } else {
                MAX_PEER_BODY
            };
            match codec::decode_frame(peer.conn.unread(), limit, &mut peer.reassembler) {
                Ok(None) => break,
                Ok(Some(PeerFrame { message, encoded_len })) => {
                    peer.conn.consume(encoded_len);
                    let Some(msg) = message else { continue };
                    if let (PeerStage::Unidentified, Message::FollowerInfo(info)) =
                        (peer.stage, &msg)
                    {
                        peer.node = Some(info.node);
                    }
                    peer.stage = PeerStage::Open;
                    current_read.has_completed_message = true;
                    cx.telemetry.metrics().increment(Counter::PeerReceived);
                    cx.pending_events.push_back(Event::Received { conn: id, msg });
                    return true;
                }
                Err(error) => {
                    let from = peer.conn.peer();
                    let reason = match tls::is_client_hello(peer.conn.unread()) {
                        Some(true) if cx.tls.is_some() => tls::LATE_CLIENT_HELLO.to_owned(),
                        Some(true) => tls::UNEXPECTED_CLIENT_HELLO.to_owned(),
                        _ => error.to_string(),
                    };
                    let text =
                        format!("closed the connection {id} of the peer at {from}: {reason}");
                    cx.telemetry.log_and_count(error.peer_counter(), Level::Warn, cx.now, &text);
                    self.close_and_notify(cx, id);
                    return false;
                }
            }
        }
        self.finish_read(cx, current_read);
        false
    }

    fn reply_to_probe(&mut self, cx: &mut Context, id: ConnId, probe: &Probe) {
        if let Some(peer) = self.conns.get_mut(&id) {
            let mut reply = Vec::new();
            probe::encode_reply(&probe.reply(&cx.replica.status()), &mut reply);
            peer.enqueue(&reply, false);
            // The socket's buffer is empty, so it takes the whole reply.
            let _ = peer.write();
        }
        self.close_and_notify(cx, id);
    }

    fn exchange_key(&mut self, cx: &mut Context, id: ConnId, sender: NodeId) {
        let Some(peer) = self.conns.get_mut(&id) else { return };
        match self.tls.as_ref().map(|tls| tls.on_key_exchange(peer, sender, cx.shared.node)) {
            Some(Ok(false)) => self.mark_dirty(id),
            // After an error, the other node reports the failure, and tries again.
            Some(Ok(true) | Err(_)) | None => self.close_and_notify(cx, id),
        }
    }

    pub(super) fn mark_readable(&mut self, id: ConnId) {
        if !self.readable_conns.contains(&id) {
            self.readable_conns.push_back(id);
        }
    }

    /// Finishes a read once all messages in its data have been processed.
    fn finish_read(&mut self, cx: &mut Context, current_read: &ReadProgress) {
        let id = current_read.id;
        if current_read.has_received_data && !current_read.has_completed_message {
            cx.pending_events.push_back(Event::Heard(id));
        }
        match &current_read.read_result {
            Ok(ReadStatus::Drained) => {}
            Ok(ReadStatus::MaybeMore) => self.readable_conns.push_back(id),
            Ok(ReadStatus::Eof) => {
                if self.conns.get(&id).is_some_and(|peer| !peer.conn.unread().is_empty()) {
                    cx.telemetry.metrics().increment(Counter::PeerTruncated);
                }
                log::debug!("{}: {id} was closed by the peer", cx.shared.node);
                self.close_and_notify(cx, id);
            }
            Err(error) => {
                log::debug!("{}: {id} broke: {error}", cx.shared.node);
                self.close_and_notify(cx, id);
            }
        }
    }

    /// Checks whether an attempt to connect has ended. True if the connection can be used.
    fn poll_connect(&mut self, cx: &mut Context, id: ConnId) -> bool {
        let Some(peer) = self.conns.get_mut(&id) else { return false };
        let PeerStage::Connecting(to) = peer.stage else { return true };
        match peer.try_finish_connect() {
            Ok(true) => {
                peer.stage = PeerStage::Open;
                cx.pending_events.push_back(Event::Connected { conn: id, to });
                true
            }
            Ok(false) => false,
            Err(error) => {
                log::debug!("{}: cannot connect to {to}: {error}", cx.shared.node);
                if error.kind() == ErrorKind::ConnectionRefused {
                    self.remove(cx, id);
                    cx.pending_events.push_back(Event::ConnectRefused(to));
                } else {
                    self.close_and_notify(cx, id);
                }
                false
            }
        }
    }

    fn write_conn(&mut self, cx: &mut Context, id: ConnId) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.is_dirty = false;
        }
        // Before a connection is established, nothing can be written. So check first whether the
        // attempt to connect has ended.
        if !self.poll_connect(cx, id) {
            return;
        }
        let Some(peer) = self.conns.get_mut(&id) else { return };
        let before = peer.conn.total_written();
        let written = peer.write();
        cx.telemetry.metrics().add(Counter::PeerBytesSent, peer.conn.total_written() - before);
        if let Err(error) = written {
            log::debug!("{}: {id} broke: {error}", cx.shared.node);
            self.close_and_notify(cx, id);
        }
    }

    /// Marks a connection for writing at the end of the loop iteration.
    fn mark_dirty(&mut self, id: ConnId) {
        if let Some(peer) = self.conns.get_mut(&id)
            && !peer.is_dirty
        {
            peer.is_dirty = true;
            self.dirty_conns.push(id);
        }
    }

    /// Removes a lost connection, and reports the loss to the node.
    pub(super) fn close_and_notify(&mut self, cx: &mut Context, id: ConnId) {
        let Some(peer) = self.remove(cx, id) else { return };
        cx.pending_events.push_back(match peer.stage {
            PeerStage::Connecting(to) => Event::ConnectFailed(to),
            PeerStage::Unidentified | PeerStage::Open => Event::Closed(id),
        });
    }

    /// Removes a connection. Its socket is closed when it is dropped.
    fn remove(&mut self, cx: &Context, id: ConnId) -> Option<PeerConn> {
        let mut peer = self.conns.remove(&id)?;
        peer.conn.deregister(cx.registry());
        Some(peer)
    }

    pub(super) fn next_conn_id(&mut self) -> ConnId {
        self.last_conn_id += 1;
        ConnId::new(self.last_conn_id)
    }
}
