//! The message port: connections between nodes, in both directions. Connection ids are never
//! reused, so that data of a closed connection cannot be attributed to a new one.

use super::cx::Cx;
use super::peer::{Peer, Stage};
use super::ports::{Handler, Port};
use super::wire;
use crate::metrics::Counter;
use crate::net::{Conn, Drained};
use crate::notes;
use log::Level;
use mio::event::Event as Report;
use mio::net::TcpStream;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use zabkeeper_core::words::{ConnId, Instant, Life, Micros, NodeId, Version};
use zabkeeper_core::zab::{CloseReason, Event, Lives, Member, Message, Probe};
use zabkeeper_proto::frame::MAX_PEER_BODY;
use zabkeeper_proto::probe;

/// Maximum number of strangers, which are nodes that have connected but not identified themselves.
/// If there are more, the address with the most strangers loses its oldest connection.
const STRANGERS: usize = 64;
/// Maximum size in bytes of FOLLOWER-INFO, the first message from a connecting node. It contains
/// the node's client address, and up to [`Lives::KEPT`] random numbers, one for each recent start
/// of the node.
const GREETING: usize = Lives::KEPT * size_of::<Life>() + (4 << 10);
/// Maximum bytes read from one connection per turn.
const SHARE: usize = 256 << 10;

pub(super) struct Peers {
    conns: BTreeMap<ConnId, Peer>,
    last_id: u64,
    /// Maximum size, in bytes, of the messages that wait to be sent to one peer.
    buffer: usize,
    /// Time limit for connecting, and for the first message on an accepted connection.
    patience: Micros,
    /// Connections that may have unread data. In this turn, only the first `due` of them are read.
    ready: VecDeque<ConnId>,
    due: usize,
    reading: Option<Reading>,
    /// Connections with data to write.
    dirty: Vec<ConnId>,
    /// Reusable buffer for encoding.
    bytes: Vec<u8>,
}

/// A connection from which data was read, but whose messages are not all processed yet.
struct Reading {
    id: ConnId,
    drained: io::Result<Drained>,
    /// True if the read returned data, and the connection was already in [`Stage::Open`].
    heard: bool,
    /// True if the read completed a message.
    said: bool,
}

impl Handler for Peers {
    fn accept(&mut self, cx: &mut Cx, stream: TcpStream, from: SocketAddr) {
        if let Some(oldest) = self.surplus() {
            let text = "too many unknown peer connections; closed the oldest of the address that \
                        has the most of them";
            cx.report.complain(Counter::PeerTooMany, Level::Warn, cx.now, text);
            self.lose(cx, oldest);
        }
        let id = self.next_id();
        let accepted = Conn::new(stream, from, Port::Messages.token(id), cx.registry())
            .map(|conn| Peer::new(conn, Stage::Stranger, cx.now.at))
            .and_then(|peer| peer.tune().map(|()| peer));
        match accepted {
            Ok(peer) => {
                self.conns.insert(id, peer);
                cx.events.push_back(Event::Accepted(id));
            }
            Err(error) => {
                let text = format!("cannot accept the peer connection of {from}: {error}");
                cx.report.complain(Counter::PeerBroken, Level::Warn, cx.now, &text);
            }
        }
    }

    fn reported(&mut self, _: &mut Cx, id: ConnId, event: &Report) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.conn.reported(event);
            // A socket with new data is usually reported as writable, too. So check whether any
            // data waits to be written. Otherwise, the event loop would delay disk writes in favour
            // of messages that do not exist.
            if event.is_writable() && peer.backlog() > 0 {
                self.touch(id);
            }
        }
        if !self.ready.contains(&id) {
            self.ready.push_back(id);
        }
    }

    fn begin(&mut self, _: &mut Cx) {
        self.due = self.ready.len();
    }

    /// Processes the next received message. If there is none, reads data from the next connection.
    fn read(&mut self, cx: &mut Cx) -> bool {
        if let Some(mut reading) = self.reading.take() {
            if self.take_message(cx, &mut reading) {
                self.reading = Some(reading);
            }
            return true;
        }
        if self.due == 0 {
            return false;
        }
        self.due -= 1;
        if let Some(id) = self.ready.pop_front()
            && self.finish_dial(cx, id)
            && let Some(peer) = self.conns.get_mut(&id)
        {
            let before = peer.conn.unread().len();
            let drained = peer.conn.read(SHARE);
            let came = peer.conn.unread().len() - before;
            cx.report.metrics().add(Counter::PeerBytesReceived, came as u64);
            let heard = came > 0 && peer.stage == Stage::Open;
            self.reading = Some(Reading { id, drained, heard, said: false });
        }
        true
    }

    fn write(&mut self, cx: &mut Cx) {
        let mut dirty = mem::take(&mut self.dirty);
        for id in dirty.drain(..) {
            self.write_one(cx, id);
        }
        // Keep the vector, to reuse its memory.
        self.dirty = dirty;
    }

    fn is_busy(&self, _: &Cx) -> bool {
        self.is_dirty() || !self.ready.is_empty()
    }

    /// Closes connections that were not established in time, and accepted connections on which no
    /// message arrived in time.
    fn sweep(&mut self, cx: &mut Cx) {
        let overdue = |(id, peer): (&ConnId, &Peer)| {
            peer.is_overdue(cx.now.at, self.patience).then_some((*id, peer.conn.peer(), peer.stage))
        };
        for (id, addr, stage) in self.conns.iter().filter_map(overdue).collect::<Vec<_>>() {
            let text = match stage {
                Stage::Dialling(to) => format!("{to} at {addr} does not answer"),
                _ => format!("closed the peer connection of {addr}: it sent nothing"),
            };
            cx.report.complain(Counter::PeerSilent, Level::Warn, cx.now, &text);
            self.lose(cx, id);
        }
    }

    fn next_sweep(&self, soon: Instant) -> Option<Instant> {
        self.conns.values().any(|peer| peer.stage != Stage::Open).then_some(soon)
    }
}

impl Peers {
    pub(super) fn new(buffer: usize, patience: Micros) -> Self {
        Self {
            conns: BTreeMap::new(),
            last_id: 0,
            buffer,
            patience,
            ready: VecDeque::new(),
            due: 0,
            reading: None,
            dirty: Vec::new(),
            bytes: Vec::new(),
        }
    }

    /// True if there is data to write to any connection.
    pub(super) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Starts to connect to a member. The node receives the result as an event.
    pub(super) fn dial(&mut self, cx: &mut Cx, to: NodeId) {
        let Some(addr) = cx.resolve(to, Member::message) else {
            return cx.events.push_back(Event::ConnectFailed(to));
        };
        let id = self.next_id();
        match Conn::dial(addr, Port::Messages.token(id), cx.registry()) {
            Ok(conn) => {
                self.conns.insert(id, Peer::new(conn, Stage::Dialling(to), cx.now.at));
            }
            Err(error) => {
                log::debug!("{}: cannot connect to {to} at {addr}: {error}", cx.shared.node);
                cx.events.push_back(match error.kind() {
                    ErrorKind::ConnectionRefused => Event::ConnectRefused(to),
                    _ => Event::ConnectFailed(to),
                });
            }
        }
    }

    /// Queues a message for several connections. Closes connections whose backlog would become too
    /// large.
    pub(super) fn send(&mut self, cx: &mut Cx, to: &[ConnId], msg: &Message) {
        let mut bytes = mem::take(&mut self.bytes);
        let overtakes = msg.is_urgent();
        let mut encoded = None;
        for id in to {
            let Some(peer) = self.conns.get_mut(id) else { continue };
            // Encode once for all peers with the same version.
            if encoded != Some(peer.version) {
                bytes.clear();
                wire::put_message(msg, peer.version, &mut bytes);
                encoded = Some(peer.version);
            }
            if peer.backlog() + bytes.len() <= self.buffer {
                peer.put(&bytes, overtakes);
                cx.report.metrics().tally(Counter::PeerSent);
                self.touch(*id);
                continue;
            }
            let text = format!(
                "disconnected the peer at {}: it is too slow to receive the {} queued bytes",
                peer.conn.peer(),
                peer.backlog()
            );
            cx.report.complain(Counter::PeerTooSlow, Level::Warn, cx.now, &text);
            self.remove(cx, *id);
            cx.events.push_back(Event::Closed(*id));
        }
        self.bytes = bytes;
    }

    /// Sets the protocol version for messages to this peer.
    pub(super) fn speak(&mut self, id: ConnId, version: Version) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.version = version;
        }
    }

    /// Closes a connection at the request of the node.
    pub(super) fn close(&mut self, cx: &Cx, id: ConnId, why: &CloseReason) {
        let Some(mut peer) = self.remove(cx, id) else { return };
        log::debug!("{}: closing {id}: {}", cx.shared.node, notes::close_reason(why));
        // Try to send the final message, which may say why the connection is closed. The message is
        // lost if the socket does not accept it now.
        let _ = peer.write();
    }

    /// Processes the next message in the data that was read. Returns false after the last message.
    fn take_message(&mut self, cx: &mut Cx, reading: &mut Reading) -> bool {
        let id = reading.id;
        loop {
            // Stop if the connection is closed. The node may have closed it because of an earlier
            // message.
            let Some(peer) = self.conns.get_mut(&id) else { return false };
            if peer.stage == Stage::Stranger
                && let Some(probe) = wire::probe(peer.conn.unread(), GREETING)
            {
                self.answer_probe(cx, id, &probe);
                return false;
            }
            // A node that has not identified itself yet may only send a short message, so that it
            // cannot occupy much memory.
            let limit = if peer.stage == Stage::Stranger { GREETING } else { MAX_PEER_BODY };
            match wire::peer_message(peer.conn.unread(), limit, &mut peer.assembly) {
                Ok(None) => break,
                Ok(Some((msg, size))) => {
                    peer.conn.consume(size);
                    let Some(msg) = msg else { continue };
                    peer.stage = Stage::Open;
                    reading.said = true;
                    cx.report.metrics().tally(Counter::PeerReceived);
                    cx.events.push_back(Event::Received { conn: id, msg });
                    return true;
                }
                Err(error) => {
                    let from = peer.conn.peer();
                    let text = format!("closed the connection {id} of the peer at {from}: {error}");
                    cx.report.complain(error.counter_peer(), Level::Warn, cx.now, &text);
                    self.lose(cx, id);
                    return false;
                }
            }
        }
        self.end_share(cx, reading);
        false
    }

    fn answer_probe(&mut self, cx: &mut Cx, id: ConnId, probe: &Probe) {
        if let Some(peer) = self.conns.get_mut(&id) {
            let mut reply = Vec::new();
            probe::encode_reply(&probe.reply(&cx.replica.status()), &mut reply);
            peer.put(&reply, false);
            // The socket's buffer is empty, so it takes the whole reply.
            let _ = peer.write();
        }
        self.lose(cx, id);
    }

    /// Finishes a read once all messages in its data have been processed.
    fn end_share(&mut self, cx: &mut Cx, reading: &Reading) {
        let id = reading.id;
        if reading.heard && !reading.said {
            cx.events.push_back(Event::Heard(id));
        }
        match &reading.drained {
            Ok(Drained::Dry) => {}
            Ok(Drained::More) => self.ready.push_back(id),
            Ok(Drained::Ended) => {
                if self.conns.get(&id).is_some_and(|peer| !peer.conn.unread().is_empty()) {
                    cx.report.metrics().tally(Counter::PeerTruncated);
                }
                log::debug!("{}: {id} was closed by the peer", cx.shared.node);
                self.lose(cx, id);
            }
            Err(error) => {
                log::debug!("{}: {id} broke: {error}", cx.shared.node);
                self.lose(cx, id);
            }
        }
    }

    /// Checks whether an attempt to connect has ended. True if the connection can be used.
    fn finish_dial(&mut self, cx: &mut Cx, id: ConnId) -> bool {
        let Some(peer) = self.conns.get_mut(&id) else { return false };
        let Stage::Dialling(to) = peer.stage else { return true };
        match peer.conn.connected().and_then(|done| done.map(|()| peer.tune()).transpose()) {
            Ok(Some(())) => {
                peer.stage = Stage::Open;
                cx.events.push_back(Event::Connected { conn: id, to });
                true
            }
            Ok(None) => false,
            Err(error) => {
                log::debug!("{}: cannot connect to {to}: {error}", cx.shared.node);
                if error.kind() == ErrorKind::ConnectionRefused {
                    self.remove(cx, id);
                    cx.events.push_back(Event::ConnectRefused(to));
                } else {
                    self.lose(cx, id);
                }
                false
            }
        }
    }

    fn write_one(&mut self, cx: &mut Cx, id: ConnId) {
        if let Some(peer) = self.conns.get_mut(&id) {
            peer.dirty = false;
        }
        // Before a connection is established, nothing can be written. So check first whether the
        // attempt to connect has ended.
        if !self.finish_dial(cx, id) {
            return;
        }
        let Some(peer) = self.conns.get_mut(&id) else { return };
        let before = peer.conn.taken();
        let written = peer.write();
        cx.report.metrics().add(Counter::PeerBytesSent, peer.conn.taken() - before);
        if let Err(error) = written {
            log::debug!("{}: {id} broke: {error}", cx.shared.node);
            self.lose(cx, id);
        }
    }

    /// Marks a connection for writing at the end of the turn.
    fn touch(&mut self, id: ConnId) {
        if let Some(peer) = self.conns.get_mut(&id)
            && !mem::replace(&mut peer.dirty, true)
        {
            self.dirty.push(id);
        }
    }

    /// Removes a lost connection, and reports the loss to the node.
    fn lose(&mut self, cx: &mut Cx, id: ConnId) {
        let Some(peer) = self.remove(cx, id) else { return };
        cx.events.push_back(match peer.stage {
            Stage::Dialling(to) => Event::ConnectFailed(to),
            Stage::Stranger | Stage::Open => Event::Closed(id),
        });
    }

    /// Removes a connection. Its socket is closed when it is dropped.
    fn remove(&mut self, cx: &Cx, id: ConnId) -> Option<Peer> {
        let mut peer = self.conns.remove(&id)?;
        peer.conn.deregister(cx.registry());
        Some(peer)
    }

    fn next_id(&mut self) -> ConnId {
        self.last_id += 1;
        ConnId::new(self.last_id)
    }

    /// The unidentified connection to close before another one is accepted. `None` if no connection
    /// needs to be closed.
    fn surplus(&self) -> Option<ConnId> {
        let strangers = self.conns.iter().filter(|(_, peer)| peer.stage == Stage::Stranger);
        surplus(strangers.map(|(id, peer)| (*id, peer.conn.peer().ip())))
    }
}

/// If there are too many unidentified connections, returns the oldest one of the address with the
/// most such connections.
fn surplus(strangers: impl Iterator<Item = (ConnId, IpAddr)>) -> Option<ConnId> {
    let mut by_address: BTreeMap<IpAddr, Vec<ConnId>> = BTreeMap::new();
    for (id, addr) in strangers {
        by_address.entry(addr).or_default().push(id);
    }
    let all: usize = by_address.values().map(Vec::len).sum();
    // Ids are assigned in ascending order, so the first connection is the oldest.
    let most = by_address.into_values().max_by_key(Vec::len)?;
    most.first().copied().filter(|_| all >= STRANGERS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::words::{ClusterId, Epoch, Incarnation, ListDigest, Txid};
    use zabkeeper_core::zab::{FollowerInfo, Recorded, VERSIONS};
    use zabkeeper_proto::pieces::Assembly;

    #[test]
    fn the_largest_greeting_is_accepted() {
        let (most, life) = (Epoch::new(u64::MAX), Life::new(u64::MAX));
        let txid = Txid::new(most, u64::MAX).unwrap();
        let info = FollowerInfo {
            node: NodeId::new(u32::MAX),
            cluster: Some(ClusterId::new(u64::MAX)),
            list: ListDigest::new(u64::MAX),
            incarnation: Incarnation::new(u64::MAX),
            lives: Lives {
                recorded: Some(Recorded { at: txid, life }),
                drawn: vec![life; Lives::KEPT],
            },
            accepted: most,
            membership: txid,
            versions: VERSIONS,
            // Use the longest possible host name, which has 253 bytes.
            client_addr: format!("{}:65535", "h".repeat(253)),
        };
        let (greeting, mut bytes) = (Message::FollowerInfo(info), Vec::new());
        wire::put_message(&greeting, Version::FIRST, &mut bytes);
        let read = wire::peer_message(&bytes, GREETING, &mut Assembly::default());
        assert_eq!(read.ok().flatten(), Some((Some(greeting), bytes.len())));
    }

    #[test]
    fn surplus_unidentified_connections_are_closed_fairly() {
        let (member, flood) = (IpAddr::from([10, 0, 0, 2]), IpAddr::from([10, 0, 0, 9]));
        // The oldest connection comes from a member that has not identified itself yet. All later
        // ones come from the address `flood`.
        let mut strangers = vec![(ConnId::new(1), member)];
        for id in 2..=STRANGERS as u64 {
            assert_eq!(
                surplus(strangers.iter().copied()),
                None,
                "before {id} there are not too many"
            );
            strangers.push((ConnId::new(id), flood));
        }
        assert_eq!(surplus(strangers.iter().copied()), Some(ConnId::new(2)));
        strangers.remove(1);
        assert_eq!(surplus(strangers.into_iter()), None);
    }
}
