//! The message port: connections between nodes, in both directions. Connection ids are never
//! reused, so that data of a closed connection cannot be attributed to a new one.

use super::codec::{self, PeerFrame};
use super::conn::{PeerConn, PeerStage};
use crate::event_log;
use crate::metrics::Counter;
use crate::net::{Conn, ReadStatus};
use crate::server::context::Context;
use crate::server::port_handler::PortHandler;
use crate::server::ports::Port;
use log::Level;
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use zabkeeper_core::types::{BootToken, ConnId, Instant, Micros, NodeId, Version};
use zabkeeper_core::zab::{BootTokens, CloseReason, Event, Member, Message, Probe};
use zabkeeper_proto::frame::MAX_PEER_BODY;
use zabkeeper_proto::probe;

/// Maximum number of nodes that have connected but not identified themselves. If there are more,
/// the address with the most of them loses its oldest connection.
const MAX_UNIDENTIFIED_PEERS: usize = 64;
/// Maximum size in bytes of FOLLOWER-INFO, the first message from a connecting node. It contains
/// the node's client address, and up to [`BootTokens::MAX_RECENT`] random numbers, one for each
/// recent start of the node.
const MAX_HANDSHAKE_BYTES: usize = BootTokens::MAX_RECENT * size_of::<BootToken>() + (4 << 10);
/// Maximum bytes read from one connection per loop iteration.
const READ_BUDGET_BYTES: usize = 256 << 10;

pub(crate) struct PeerHandler {
    conns: BTreeMap<ConnId, PeerConn>,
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

impl PortHandler for PeerHandler {
    fn accept(&mut self, cx: &mut Context, _: Port, stream: TcpStream, from: SocketAddr) {
        if let Some(oldest) = self.unidentified_conn_to_evict() {
            let text = "too many unknown peer connections; closed the oldest of the address that \
                        has the most of them";
            cx.telemetry.log_and_count(Counter::PeerTooMany, Level::Warn, cx.now, text);
            self.close_and_notify(cx, oldest);
        }
        let id = self.next_conn_id();
        let accepted = Conn::new(stream, from, Port::Messages.token(id), cx.registry())
            .map(|conn| PeerConn::new(conn, PeerStage::Unidentified, cx.now.at))
            .and_then(|peer| peer.set_socket_options().map(|()| peer));
        match accepted {
            Ok(peer) => {
                self.conns.insert(id, peer);
                cx.pending_events.push_back(Event::Accepted(id));
            }
            Err(error) => {
                let text = format!("cannot accept the peer connection of {from}: {error}");
                cx.telemetry.log_and_count(Counter::PeerBroken, Level::Warn, cx.now, &text);
            }
        }
    }

    fn on_ready(&mut self, _: &mut Context, id: ConnId, event: &PollEvent) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.conn.on_event(event);
            // A socket with new data is usually reported as writable, too. So check whether any
            // data waits to be written. Otherwise, the event loop would delay disk writes in favour
            // of messages that do not exist.
            if event.is_writable() && peer.backlog_bytes() > 0 {
                self.mark_dirty(id);
            }
        }
        if !self.readable_conns.contains(&id) {
            self.readable_conns.push_back(id);
        }
    }

    fn begin_iteration(&mut self, _: &mut Context) {
        self.reads_remaining = self.readable_conns.len();
    }

    /// Processes the next received message. If there is none, reads data from the next connection.
    fn read(&mut self, cx: &mut Context) -> bool {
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

    fn write(&mut self, cx: &mut Context) {
        let mut dirty_conns = mem::take(&mut self.dirty_conns);
        for id in dirty_conns.drain(..) {
            self.write_conn(cx, id);
        }
        // Keep the vector, to reuse its memory.
        self.dirty_conns = dirty_conns;
    }

    fn has_pending_work(&self, _: &Context) -> bool {
        self.has_pending_writes() || !self.readable_conns.is_empty()
    }

    /// Closes connections that were not established in time, and accepted connections on which no
    /// message arrived in time.
    fn sweep_timeouts(&mut self, cx: &mut Context) {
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
        self.conns.values().any(|peer| peer.stage != PeerStage::Open).then_some(next_regular)
    }
}

impl PeerHandler {
    pub(crate) fn new(max_backlog_bytes: usize, handshake_timeout: Micros) -> Self {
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
        }
    }

    /// True if there is data to write to any connection.
    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.dirty_conns.is_empty()
    }

    /// Starts to connect to a member. The node receives the result as an event.
    pub(crate) fn connect(&mut self, cx: &mut Context, to: NodeId) {
        let Some(addr) = cx.resolve_member(to, Member::message_addr) else {
            cx.pending_events.push_back(Event::ConnectFailed(to));
            return;
        };
        let id = self.next_conn_id();
        match Conn::dial(addr, Port::Messages.token(id), cx.registry()) {
            Ok(conn) => {
                self.conns.insert(id, PeerConn::new(conn, PeerStage::Connecting(to), cx.now.at));
            }
            Err(error) => {
                log::debug!("{}: cannot connect to {to} at {addr}: {error}", cx.shared.node);
                cx.pending_events.push_back(match error.kind() {
                    ErrorKind::ConnectionRefused => Event::ConnectRefused(to),
                    _ => Event::ConnectFailed(to),
                });
            }
        }
    }

    /// Queues a message for several connections. Closes connections whose backlog would become too
    /// large.
    pub(crate) fn send(&mut self, cx: &mut Context, to: &[ConnId], msg: &Message) {
        let mut bytes = mem::take(&mut self.encode_buffer);
        let is_urgent = msg.is_urgent();
        let mut encoded_version = None;
        for id in to {
            let Some(peer) = self.conns.get_mut(id) else { continue };
            // Encode once for all peers with the same version.
            if encoded_version != Some(peer.version) {
                bytes.clear();
                zabkeeper_proto::peer::encode(msg, peer.version, &mut bytes);
                encoded_version = Some(peer.version);
            }
            if peer.backlog_bytes() + bytes.len() <= self.max_backlog_bytes {
                peer.enqueue(&bytes, is_urgent);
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
        self.encode_buffer = bytes;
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
                && let Some(probe) = codec::decode_probe(peer.conn.unread(), MAX_HANDSHAKE_BYTES)
            {
                self.reply_to_probe(cx, id, &probe);
                return false;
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
                    peer.stage = PeerStage::Open;
                    current_read.has_completed_message = true;
                    cx.telemetry.metrics().increment(Counter::PeerReceived);
                    cx.pending_events.push_back(Event::Received { conn: id, msg });
                    return true;
                }
                Err(error) => {
                    let from = peer.conn.peer();
                    let text = format!("closed the connection {id} of the peer at {from}: {error}");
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
    fn close_and_notify(&mut self, cx: &mut Context, id: ConnId) {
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

    fn next_conn_id(&mut self) -> ConnId {
        self.last_conn_id += 1;
        ConnId::new(self.last_conn_id)
    }

    /// The unidentified connection to close before another one is accepted. `None` if no connection
    /// needs to be closed.
    fn unidentified_conn_to_evict(&self) -> Option<ConnId> {
        let unidentified =
            self.conns.iter().filter(|(_, peer)| peer.stage == PeerStage::Unidentified);
        choose_conn_to_evict(unidentified.map(|(id, peer)| (*id, peer.conn.peer().ip())))
    }
}

/// If there are too many unidentified connections, returns the oldest one of the address with the
/// most such connections.
fn choose_conn_to_evict(unidentified: impl Iterator<Item = (ConnId, IpAddr)>) -> Option<ConnId> {
    let mut by_address: BTreeMap<IpAddr, Vec<ConnId>> = BTreeMap::new();
    for (id, addr) in unidentified {
        by_address.entry(addr).or_default().push(id);
    }
    let total: usize = by_address.values().map(Vec::len).sum();
    if total < MAX_UNIDENTIFIED_PEERS {
        return None;
    }
    // Ids are assigned in ascending order, so the first connection is the oldest.
    let largest_group = by_address.into_values().max_by_key(Vec::len)?;
    largest_group.first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, MemberListDigest, Txid};
    use zabkeeper_core::zab::{FollowerInfo, RecordedToken, SUPPORTED_VERSIONS};
    use zabkeeper_proto::fragments::Reassembler;

    #[test]
    fn largest_follower_info_fits_handshake_limit() {
        let (max_epoch, boot_token) = (Epoch::new(u64::MAX), BootToken::new(u64::MAX));
        let txid = Txid::new(max_epoch, u64::MAX).unwrap();
        let info = FollowerInfo {
            node: NodeId::new(u32::MAX),
            cluster: Some(ClusterId::new(u64::MAX)),
            list: MemberListDigest::new(u64::MAX),
            incarnation: Incarnation::new(u64::MAX),
            lives: BootTokens {
                recorded: Some(RecordedToken { at: txid, life: boot_token }),
                drawn: vec![boot_token; BootTokens::MAX_RECENT],
            },
            accepted: max_epoch,
            membership: txid,
            versions: SUPPORTED_VERSIONS,
            // Use the longest possible host name, which has 253 bytes.
            client_addr: format!("{}:65535", "h".repeat(253)),
        };
        let (handshake, mut bytes) = (Message::FollowerInfo(info), Vec::new());
        zabkeeper_proto::peer::encode(&handshake, Version::FIRST, &mut bytes);
        let read = codec::decode_frame(&bytes, MAX_HANDSHAKE_BYTES, &mut Reassembler::default());
        assert_eq!(
            read.ok().flatten(),
            Some(PeerFrame { message: Some(handshake), encoded_len: bytes.len() })
        );
    }

    #[test]
    fn eviction_picks_address_with_most_unidentified_connections() {
        let (member, flood) = (IpAddr::from([10, 0, 0, 2]), IpAddr::from([10, 0, 0, 9]));
        // The oldest connection comes from a member that has not identified itself yet. All later
        // ones come from the address `flood`.
        let mut unidentified = vec![(ConnId::new(1), member)];
        for id in 2..=MAX_UNIDENTIFIED_PEERS as u64 {
            assert_eq!(
                choose_conn_to_evict(unidentified.iter().copied()),
                None,
                "before {id} there are not too many"
            );
            unidentified.push((ConnId::new(id), flood));
        }
        assert_eq!(choose_conn_to_evict(unidentified.iter().copied()), Some(ConnId::new(2)));
        unidentified.remove(1);
        assert_eq!(choose_conn_to_evict(unidentified.into_iter()), None);
    }
}
