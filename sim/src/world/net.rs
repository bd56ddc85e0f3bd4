//! Model of the network. Datagrams can be lost, duplicated, delayed, damaged and replayed.
//! Connections keep the order of their messages until they break.
//!
//! The random choices for the k-th message on a link, such as its delay, depend only on the seed,
//! the link and k.

use crate::faults::recorded_traffic::RecordedTraffic;
use crate::run::options::{NetOptions, SimOptions};
use crate::world::bandwidth::LinkSpeeds;
pub use crate::world::pipe::{Packet, PipeEnd, client_of, machine_of};
use crate::world::pipe::{Pipe, flow_control_bytes};
use crate::world::queue::EventQueue;
use crate::world::rng::{RngExt, RngStream, stream_rng};
use crate::world::{WorldEvent, size};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, NodeId, Rng, Version};
use zabkeeper_core::zab::{Message, Vote};

/// Kinds of traffic. Each kind has its own stream of random numbers.
#[derive(Clone, Copy, Debug)]
enum TrafficKind {
    Datagram,
    Connection,
    Connect,
    Client,
}

/// Probability, in parts per million, that a datagram is lost during a lossy quiet period.
const QUIET_PERIOD_LOSS_PPM: u32 = 250_000;

/// Maximum number of packets in transit in one direction of a connection. If a sender exceeds it,
/// the connection breaks, as in production.
const MAX_PACKETS_IN_FLIGHT: usize = 20_000;

/// Microseconds between two parts of a long message.
const PART_INTERVAL_MICROS: u64 = 50_000;

/// The simulated network, with its connections and random faults.
#[derive(Debug)]
pub struct Network {
    rng: Rng,
    options: NetOptions,
    /// True once random faults have ended.
    faults_ended: bool,
    stays_lossy: bool,
    matrix_width: usize,
    cut_counts: Vec<u32>,
    /// For each link, the number of cuts that block connections but not datagrams.
    stream_cut_counts: Vec<u32>,
    /// For each client, the node at the same site. Cuts of this node's links also affect the
    /// client.
    client_sites: BTreeMap<NodeId, NodeId>,
    /// Bandwidth of the links.
    pub link_speeds: LinkSpeeds,
    message_counts: BTreeMap<(u64, u32, u32), u64>,
    /// Recorded votes and `FollowerInfo` messages. Faults replay them or send forged copies.
    pub recorded: RecordedTraffic,
    pipes: BTreeMap<u64, Pipe>,
    by_conn: BTreeMap<ConnId, (u64, usize)>,
    /// Connections from attackers that pretend to be nodes.
    fake_peer_conns: BTreeSet<ConnId>,
    next_pipe_id: u64,
    /// Peak number of bytes in transit in one direction of a connection, since the last check.
    pub peak_bytes_in_flight: u64,
    /// Sequence number of the last message or datagram sent, counted from 1.
    pub last_seq: u64,
    /// Sequence numbers of the messages lost on connections, or `None` if they are not recorded.
    pub lost_seqs: Option<Vec<u64>>,
    /// Number of occurrences of each network fault.
    pub fault_counts: BTreeMap<&'static str, u64>,
    /// Second of virtual time in which a connection last broke, and the number of connections that
    /// broke in that second.
    breaks_this_second: (u64, u64),
}

impl Network {
    /// Creates a network for the number of nodes that the options specify.
    pub fn new(seed: u64, options: &SimOptions) -> Self {
        let matrix_width = options.nodes as usize + 1;
        Self {
            rng: stream_rng(seed, RngStream::Network),
            options: options.net.clone(),
            faults_ended: false,
            stays_lossy: false,
            matrix_width,
            cut_counts: vec![0; matrix_width * matrix_width],
            stream_cut_counts: vec![0; matrix_width * matrix_width],
            client_sites: BTreeMap::new(),
            link_speeds: LinkSpeeds::new(options),
            message_counts: BTreeMap::new(),
            recorded: RecordedTraffic::default(),
            pipes: BTreeMap::new(),
            by_conn: BTreeMap::new(),
            fake_peer_conns: BTreeSet::new(),
            next_pipe_id: 1,
            peak_bytes_in_flight: 0,
            last_seq: 0,
            lost_seqs: None,
            fault_counts: BTreeMap::new(),
            breaks_this_second: (0, 0),
        }
    }

    /// Ends all random faults; ordinary delays remain. If `stays_lossy`, datagrams can still be
    /// lost, because the protocol must cope with ordinary packet loss.
    pub fn end_faults(&mut self, stays_lossy: bool) {
        self.faults_ended = true;
        self.stays_lossy = stays_lossy;
    }

    /// Time at which the links will have carried all bytes sent so far.
    pub fn busy_until(&self) -> u64 {
        let ends = self.pipes.values().flat_map(|pipe| &pipe.ends);
        ends.map(|end| end.busy_until).max().unwrap_or(0)
    }

    /// True if the link from one machine to the other is cut completely.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        match (self.site_of(from), self.site_of(to)) {
            (Some(from), Some(to)) => self.cut_counts[self.link_index(from, to)] > 0,
            _ => false,
        }
    }

    /// True if connections cannot carry data from one machine to the other.
    pub fn is_stream_cut(&self, from: NodeId, to: NodeId) -> bool {
        let sites = (self.site_of(from), self.site_of(to));
        let (Some(from), Some(to)) = sites else { return false };
        let link = self.link_index(from, to);
        self.cut_counts[link] > 0 || self.stream_cut_counts[link] > 0
    }

    /// Places a client at the site of a node. Cuts of this node's links also affect the client.
    /// Clients without a site are not affected by any cuts.
    pub fn place_client(&mut self, client: u32, node: NodeId) {
        self.client_sites.insert(machine_of(client), node);
    }

    /// Node whose links a machine uses: the machine's own node or, for a client, the node at its
    /// site.
    fn site_of(&self, machine: NodeId) -> Option<NodeId> {
        match client_of(machine) {
            None => Some(machine),
            Some(_) => self.client_sites.get(&machine).copied(),
        }
    }

    /// Adds a cut to one direction of a link. The link works again when all of its cuts are
    /// removed.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        let link = self.link_index(from, to);
        self.cut_counts[link] += 1;
    }

    /// Adds a cut that blocks connections in one direction. Messages on these connections are
    /// delayed, not lost.
    pub fn cut_streams(&mut self, from: NodeId, to: NodeId) {
        let link = self.link_index(from, to);
        self.stream_cut_counts[link] += 1;
    }

    /// Removes one cut of a link. After the last cut is removed, delayed messages are delivered.
    pub fn heal(&mut self, from: NodeId, to: NodeId, now: u64, queue: &mut EventQueue<WorldEvent>) {
        let link = self.link_index(from, to);
        self.cut_counts[link] = self.cut_counts[link].saturating_sub(1);
        self.resume_delivery(from, to, now, queue);
    }

    /// Removes one cut that blocks connections but not datagrams.
    pub fn heal_streams(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let link = self.link_index(from, to);
        self.stream_cut_counts[link] = self.stream_cut_counts[link].saturating_sub(1);
        self.resume_delivery(from, to, now, queue);
    }

    /// Removes all cuts of the link from `from` to `to`.
    pub fn heal_fully(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let link = self.link_index(from, to);
        (self.cut_counts[link], self.stream_cut_counts[link]) = (0, 0);
        self.resume_delivery(from, to, now, queue);
    }

    /// Sends a datagram. Returns false if it is lost.
    pub fn send_vote(
        &mut self,
        to: NodeId,
        vote: Vote,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) -> bool {
        self.last_seq += 1;
        let seq = self.last_seq;
        let from = vote.from;
        let mut rng = self.message_rng(TrafficKind::Datagram, from, to);
        let vote = Arc::new(vote);
        let (old_seq, old_vote) = self.recorded.record_vote(to, seq, &vote, &mut rng);
        if self.is_cut(from, to) {
            self.count_fault("datagrams cut off");
            return false;
        }
        let at = now + self.random_delay(&mut rng, true);
        if self.fault_occurs(&mut rng, self.options.replay) {
            self.count_fault("datagrams replayed");
            let replayed = WorldEvent::Datagram { to, vote: old_vote, seq: old_seq };
            queue.push(now + self.random_delay(&mut rng, true), replayed);
        }
        let lost = self.fault_occurs(&mut rng, self.options.lose);
        if lost || self.stays_lossy && rng.chance(QUIET_PERIOD_LOSS_PPM) {
            self.count_fault("datagrams lost");
            return false;
        }
        if self.fault_occurs(&mut rng, self.options.corrupt) {
            self.count_fault("datagrams damaged");
            queue.push(at, WorldEvent::DamagedDatagram { to, vote, seed: rng.next_u64(), seq });
            return true;
        }
        if self.fault_occurs(&mut rng, self.options.twice) {
            self.count_fault("datagrams doubled");
            let vote = vote.clone();
            queue.push(
                now + self.random_delay(&mut rng, true),
                WorldEvent::Datagram { to, vote, seq },
            );
        }
        queue.push(at, WorldEvent::Datagram { to, vote, seq });
        true
    }

    /// Returns the id of a new connection from an attacker, which is not one of the simulated
    /// machines. Messages that the node sends on this connection are lost.
    pub fn new_fake_peer_conn(&mut self) -> ConnId {
        let conn = ConnId::new(2 * self.next_pipe_id + 1);
        self.next_pipe_id += 1;
        self.fake_peer_conns.insert(conn);
        conn
    }

    /// True if an attacker opened the connection.
    pub fn is_fake_peer(&self, conn: ConnId) -> bool {
        self.fake_peer_conns.contains(&conn)
    }

    /// Starts a connection attempt and schedules its arrival at the other machine.
    pub fn connect(
        &mut self,
        from: NodeId,
        boot: u64,
        to: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let mut rng = self.message_rng(TrafficKind::Connect, from, to);
        let at = now + self.random_delay(&mut rng, false);
        let refused = self.fault_occurs(&mut rng, self.options.refuse);
        let timeout = rng.between(50_000, 1_000_000);
        queue.push(at, WorldEvent::ConnectAttempt { from, boot, to, refused, timeout });
    }

    /// Starts a client's connection attempt. Returns the time in microseconds until it reaches the
    /// node, and whether it is refused there.
    pub fn connect_client(&mut self, client: u32, to: NodeId) -> (u64, bool) {
        let mut rng = self.message_rng(TrafficKind::Connect, machine_of(client), to);
        let delay = self.random_delay(&mut rng, false);
        (delay, self.fault_occurs(&mut rng, self.options.refuse))
    }

    /// Opens a connection between two processes, each given by its node and its start number.
    /// Returns the connection id of the dialling process, followed by that of the accepting
    /// process.
    pub fn open(
        &mut self,
        (from, from_boot): (NodeId, u64),
        (to, to_boot): (NodeId, u64),
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) -> [ConnId; 2] {
        let pipe = self.next_pipe_id;
        let conns = [ConnId::new(2 * pipe), ConnId::new(2 * pipe + 1)];
        self.next_pipe_id += 1;
        let new_end = |node, boot, peer, conn| PipeEnd {
            node,
            boot,
            peer,
            conn,
            version: Version::FIRST,
            open: true,
            inbox: VecDeque::new(),
            bytes_in_flight: 0,
            arrival_scheduled: false,
            last_arrival_at: now,
            busy_until: now,
        };
        let ends = [new_end(from, from_boot, to, conns[0]), new_end(to, to_boot, from, conns[1])];
        self.pipes.insert(pipe, Pipe { ends, broken: false });
        for (index, conn) in conns.into_iter().enumerate() {
            self.by_conn.insert(conn, (pipe, index));
        }
        let mut rng = self.message_rng(TrafficKind::Connect, to, from);
        let delay = self.random_delay(&mut rng, false);
        self.enqueue(pipe, 0, now + delay, Packet::Open, now, queue);
        conns
    }

    /// Machine at the other end of a connection.
    pub fn peer(&self, conn: ConnId) -> Option<NodeId> {
        let (pipe, end) = self.by_conn.get(&conn)?;
        Some(self.pipes.get(pipe)?.ends[1 - end].node)
    }

    /// Process at the other end of a connection: its machine and its start number.
    pub fn peer_process(&self, conn: ConnId) -> Option<(NodeId, u64)> {
        let (pipe, end) = self.by_conn.get(&conn)?;
        let peer = &self.pipes.get(pipe)?.ends[1 - end];
        Some((peer.node, peer.boot))
    }

    /// Protocol version of the messages that a process sends on a connection.
    pub fn version_mut(&mut self, conn: ConnId) -> Option<&mut Version> {
        let (pipe, end) = self.by_conn.get(&conn)?;
        Some(&mut self.pipes.get_mut(pipe)?.ends[*end].version)
    }

    /// Sends a message on a connection. Returns false if it is lost.
    pub fn send(
        &mut self,
        conn: ConnId,
        msg: Message,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) -> bool {
        self.last_seq += 1;
        if let Message::FollowerInfo(info) = &msg {
            self.recorded.record_follower_info(info);
        }
        self.send_packet(conn, Packet::Message(self.last_seq, msg), now, queue)
    }

    /// Sends a packet of any kind on a connection. Returns false if it is lost.
    pub fn send_packet(
        &mut self,
        conn: ConnId,
        packet: Packet,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) -> bool {
        let Some((id, end)) = self.by_conn.get(&conn).copied() else { return false };
        let Some(pipe) = self.pipes.get(&id) else { return false };
        if !pipe.ends[end].open {
            return false;
        }
        let (from, to, broken) = (pipe.ends[end].node, pipe.ends[1 - end].node, pipe.broken);
        let full = pipe.ends[1 - end].inbox.len() >= MAX_PACKETS_IN_FLIGHT;
        let mut rng = self.message_rng(TrafficKind::Connection, from, to);
        if broken {
            // In half of the cases, a reset informs the sender that the connection is broken.
            if rng.chance(500_000) {
                let at = now + self.random_delay(&mut rng, false);
                self.enqueue(id, end, at, Packet::Fin, now, queue);
            }
            return false;
        }
        if full || self.fault_occurs(&mut rng, self.options.cut) {
            self.count_fault("connections cut");
            self.break_pipe(id, &mut rng, now, queue);
            return false;
        }
        let duration = self.link_speeds.send_micros(from, to, size::packet_bytes(&packet), now);
        if is_urgent(&packet) && duration > 0 && self.link_speeds.is_slow(from, to, now) {
            // An urgent message waits only for the bytes in the socket's buffer, and overtakes the
            // other queued messages.
            let buffer_time = self.link_speeds.send_micros(
                from,
                to,
                SOCKET_BUFFER_BYTES / self.link_speeds.scale(),
                now,
            );
            let wait_time =
                end_busy_until(self.pipes.get(&id), end).saturating_sub(now).min(buffer_time);
            let at = now + wait_time + duration + self.random_delay(&mut rng, false);
            self.enqueue_urgent(id, 1 - end, at, packet, queue);
            return true;
        }
        let busy = self.pipes.get_mut(&id).map(|pipe| &mut pipe.ends[end].busy_until);
        let starts_at = busy.as_deref().map_or(now, |busy| now.max(*busy));
        let ends_at = starts_at + duration;
        busy.into_iter().for_each(|busy| *busy = ends_at);
        let delay = self.random_delay(&mut rng, false);
        self.enqueue(id, 1 - end, ends_at + delay, packet, now, queue);
        // A long message arrives in parts.
        let mut part_at = starts_at + delay + PART_INTERVAL_MICROS;
        while part_at + PART_INTERVAL_MICROS < ends_at + delay {
            queue.push(part_at, WorldEvent::PartialPacket { pipe: id, end: 1 - end });
            part_at += PART_INTERVAL_MICROS;
        }
        true
    }

    /// Closes the connection at one end.
    pub fn close(&mut self, conn: ConnId, now: u64, queue: &mut EventQueue<WorldEvent>) {
        let Some((id, end)) = self.by_conn.get(&conn).copied() else { return };
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.ends[end].open = false;
        let (from, to) = (pipe.ends[end].node, pipe.ends[1 - end].node);
        let mut rng = self.message_rng(TrafficKind::Connection, from, to);
        if rng.chance(300_000) {
            // A reset discards data that the peer has not read yet.
            self.drop_random_tail(id, 1 - end, &mut rng);
        }
        let at = now + self.random_delay(&mut rng, false);
        self.enqueue(id, 1 - end, at, Packet::Fin, now, queue);
        self.remove_if_closed(id);
    }

    /// Breaks all connections of a process that has ended. The other side may notice the break late
    /// or never.
    pub fn break_process_conns(
        &mut self,
        node: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let ids: Vec<u64> = self.pipes.keys().copied().collect();
        for id in ids {
            for end in 0..2 {
                let pipe = &mut self.pipes.get_mut(&id).expect("listed just now");
                if pipe.ends[end].node != node || !pipe.ends[end].open {
                    continue;
                }
                pipe.ends[end].open = false;
                pipe.broken = true;
                let to = pipe.ends[1 - end].node;
                let mut rng = self.message_rng(TrafficKind::Connection, node, to);
                self.drop_random_tail(id, 1 - end, &mut rng);
                self.notify_break(id, 1 - end, &mut rng, now, queue);
            }
            self.remove_if_closed(id);
        }
    }

    /// Called while a machine reads data from its disk to send it over a connection. Breaks this
    /// connection with a probability of `chance` in a million. The machine learns of the break
    /// before the read completes.
    pub fn maybe_break_during_read(
        &mut self,
        conn: ConnId,
        chance: u32,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        if self.options.cut == 0 {
            return;
        }
        let Some((id, end)) = self.by_conn.get(&conn).copied() else { return };
        let Some(pipe) = self.pipes.get(&id).filter(|pipe| !pipe.broken) else { return };
        let mut rng =
            self.message_rng(TrafficKind::Connection, pipe.ends[end].node, pipe.ends[1 - end].node);
        if !self.fault_occurs(&mut rng, chance) {
            return;
        }
        self.count_fault("connections cut amid a read");
        self.break_pipe(id, &mut rng, now, queue);
        if let Some(pipe) = self.pipes.get_mut(&id) {
            let reader = &mut pipe.ends[end];
            let unread = reader.inbox.drain(..).map(|(_, packet)| packet);
            record_lost(&mut self.lost_seqs, unread);
            (reader.bytes_in_flight, reader.last_arrival_at, reader.arrival_scheduled) =
                (0, now, false);
            self.enqueue(id, end, now, Packet::Fin, now, queue);
        }
    }

    /// Breaks all connections between two machines.
    pub fn break_between(
        &mut self,
        a: NodeId,
        b: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let connects_both = |pipe: &Pipe| {
            let ends = (pipe.ends[0].node, pipe.ends[1].node);
            ends == (a, b) || ends == (b, a)
        };
        let matching = self.pipes.iter().filter(|(_, pipe)| connects_both(pipe) && !pipe.broken);
        let ids: Vec<u64> = matching.map(|(id, _)| *id).collect();
        for id in ids {
            let mut rng = self.message_rng(TrafficKind::Connection, a, b);
            self.break_pipe(id, &mut rng, now, queue);
        }
    }

    /// Delivers the next packet to one end of a connection, unless the link is cut.
    pub fn take_packet(
        &mut self,
        id: u64,
        end: usize,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) -> Option<(PipeEnd, Packet)> {
        let pipe = self.pipes.get(&id)?;
        let cut = self.is_stream_cut(pipe.ends[1 - end].node, pipe.ends[end].node);
        let receiver = &mut self.pipes.get_mut(&id)?.ends[end];
        // A message that overtakes others causes an additional arrival event. Such an event has no
        // effect if the first packet is not due yet, because that packet has its own event.
        if receiver.inbox.front().is_some_and(|(arrives_at, _)| *arrives_at > now) {
            return None;
        }
        receiver.arrival_scheduled = false;
        if cut {
            return None;
        }
        let (_, packet) = receiver.inbox.pop_front()?;
        receiver.bytes_in_flight -= flow_control_bytes(&packet);
        if let Some((arrives_at, _)) = receiver.inbox.front() {
            receiver.arrival_scheduled = true;
            queue.push((*arrives_at).max(now), WorldEvent::PacketArrival { pipe: id, end });
        }
        if !receiver.open {
            record_lost(&mut self.lost_seqs, [packet]);
            return None;
        }
        if matches!(packet, Packet::Fin) {
            receiver.open = false;
        }
        let end_copy = receiver.without_inbox();
        if matches!(packet, Packet::Fin) {
            self.remove_if_closed(id);
        }
        Some((end_copy, packet))
    }

    /// Returns the process that receives a part of a long message: its node, start number and
    /// connection id. Returns `None` if the connection is broken, closed or blocked.
    pub fn partial_receiver(&self, id: u64, end: usize) -> Option<(NodeId, u64, ConnId)> {
        let pipe = self.pipes.get(&id)?;
        let (from, receiver) = (&pipe.ends[1 - end], &pipe.ends[end]);
        let is_deliverable =
            receiver.open && !pipe.broken && !self.is_stream_cut(from.node, receiver.node);
        is_deliverable.then_some((receiver.node, receiver.boot, receiver.conn))
    }

    /// Delay of a message between a client and a node, or `None` if the connection breaks and the
    /// message is lost.
    pub fn client_delay(&mut self, client: u32, node: NodeId, to_node: bool) -> Option<u64> {
        let client = machine_of(client);
        let (from, to) = if to_node { (client, node) } else { (node, client) };
        let mut rng = self.message_rng(TrafficKind::Client, from, to);
        if self.fault_occurs(&mut rng, self.options.cut) {
            self.count_fault("client connections cut");
            return None;
        }
        Some(self.random_delay(&mut rng, false))
    }

    fn enqueue(
        &mut self,
        id: u64,
        end: usize,
        at: u64,
        packet: Packet,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let to = &mut pipe.ends[end];
        if !to.open {
            return;
        }
        let at = at.max(to.last_arrival_at);
        to.last_arrival_at = at;
        to.bytes_in_flight += flow_control_bytes(&packet);
        self.peak_bytes_in_flight = self.peak_bytes_in_flight.max(to.bytes_in_flight);
        to.inbox.push_back((at, packet));
        if !to.arrival_scheduled {
            to.arrival_scheduled = true;
            let arrives_at = to.inbox.front().map_or(at, |(arrives_at, _)| *arrives_at);
            queue.push(arrives_at.max(now), WorldEvent::PacketArrival { pipe: id, end });
        }
    }

    /// Queues a packet that may overtake others. It is delivered before all packets with a later
    /// arrival time, but never before the connection is open.
    fn enqueue_urgent(
        &mut self,
        id: u64,
        end: usize,
        at: u64,
        packet: Packet,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let Some(to) = self.pipes.get_mut(&id).map(|pipe| &mut pipe.ends[end]) else { return };
        if !to.open {
            return;
        }
        let open_index = to.inbox.iter().position(|(_, packet)| matches!(packet, Packet::Open));
        // Packets that may overtake others do not overtake each other.
        let last_urgent = to.inbox.iter().rposition(|(_, packet)| is_urgent(packet));
        let first = open_index.max(last_urgent).map_or(0, |index| index + 1);
        let before = first.checked_sub(1).and_then(|index| to.inbox.get(index));
        let at = before.map_or(at, |(arrives_at, _)| at.max(*arrives_at));
        let first_later = to.inbox.iter().skip(first).position(|(arrives_at, _)| *arrives_at > at);
        let index = first_later.map_or(to.inbox.len(), |index| first + index);
        to.last_arrival_at = to.last_arrival_at.max(at);
        to.bytes_in_flight += flow_control_bytes(&packet);
        to.inbox.insert(index, (at, packet));
        to.arrival_scheduled = true;
        queue.push(at, WorldEvent::PacketArrival { pipe: id, end });
        if index + 1 < to.inbox.len() {
            *self.fault_counts.entry("heartbeats that overtook").or_default() += 1;
        }
    }

    /// Number of connections that have broken in the second of virtual time that contains `now`.
    pub fn breaks_at(&self, now: u64) -> u64 {
        let (second, breaks) = self.breaks_this_second;
        if second == now / 1_000_000 { breaks } else { 0 }
    }

    fn break_pipe(&mut self, id: u64, rng: &mut Rng, now: u64, queue: &mut EventQueue<WorldEvent>) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.broken = true;
        self.breaks_this_second = (now / 1_000_000, self.breaks_at(now) + 1);
        for end in 0..2 {
            self.drop_random_tail(id, end, rng);
            self.notify_break(id, end, rng, now, queue);
        }
    }

    fn drop_random_tail(&mut self, id: u64, end: usize, rng: &mut Rng) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let end = &mut pipe.ends[end];
        let inbox = &mut end.inbox;
        let survivors = rng.between(0, inbox.len() as u64) as usize;
        // The kernel has already opened the connection, so `Packet::Open` is never lost.
        let survivors =
            survivors.max(usize::from(matches!(inbox.front(), Some((_, Packet::Open)))));
        let tail: Vec<Packet> = inbox.drain(survivors..).map(|(_, packet)| packet).collect();
        end.bytes_in_flight -= tail.iter().map(flow_control_bytes).sum::<u64>();
        record_lost(&mut self.lost_seqs, tail);
    }

    fn notify_break(
        &mut self,
        id: u64,
        end: usize,
        rng: &mut Rng,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let mut at = now + self.random_delay(rng, false);
        if self.fault_occurs(rng, self.options.half_open) {
            self.count_fault("half-open connections");
            if rng.chance(500_000) {
                return;
            }
            at += rng.log_uniform(1_000, 10_000_000);
        }
        self.enqueue(id, end, at, Packet::Fin, now, queue);
    }

    /// Removes a connection that both ends have closed.
    fn remove_if_closed(&mut self, id: u64) {
        if self.pipes.get(&id).is_some_and(|pipe| pipe.ends.iter().all(|end| !end.open))
            && let Some(pipe) = self.pipes.remove(&id)
        {
            for end in pipe.ends {
                record_lost(&mut self.lost_seqs, end.inbox.into_iter().map(|(_, packet)| packet));
                self.by_conn.remove(&end.conn);
            }
        }
    }

    /// Resumes the delivery of delayed messages, unless another cut still blocks the link.
    fn resume_delivery(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        if self.is_stream_cut(from, to) {
            return;
        }
        let site_of = |machine: NodeId| match client_of(machine) {
            None => Some(machine),
            Some(_) => self.client_sites.get(&machine).copied(),
        };
        for (id, pipe) in &mut self.pipes {
            for end in 0..2 {
                let (sender, receiver) = (pipe.ends[1 - end].node, pipe.ends[end].node);
                if site_of(receiver) != Some(to) || site_of(sender) != Some(from) {
                    continue;
                }
                let blocked = &mut pipe.ends[end];
                if let (false, Some((arrives_at, _))) =
                    (blocked.arrival_scheduled, blocked.inbox.front())
                {
                    blocked.arrival_scheduled = true;
                    queue
                        .push((*arrives_at).max(now), WorldEvent::PacketArrival { pipe: *id, end });
                }
            }
        }
    }

    fn message_rng(&mut self, kind: TrafficKind, from: NodeId, to: NodeId) -> Rng {
        let key = (kind as u64, from.get(), to.get());
        let counter = self.message_counts.entry(key).or_default();
        *counter += 1;
        let link = (u64::from(from.get()) << 32) | u64::from(to.get());
        self.rng.split(kind as u64).split(link).split(*counter)
    }

    fn fault_occurs(&self, rng: &mut Rng, ppm: u32) -> bool {
        rng.chance(ppm) && !self.faults_ended
    }

    fn random_delay(&self, rng: &mut Rng, is_datagram: bool) -> u64 {
        let options = &self.options;
        let ordinary = rng.between(options.latency_min, options.latency_max);
        if !self.fault_occurs(rng, options.slow) {
            return ordinary;
        }
        // Peers treat a connection as broken if its delay is very long. Slow messages on
        // connections are therefore delayed less than slow datagrams.
        let max_delay = if is_datagram { options.slow_max } else { options.slow_max / 5 };
        ordinary + rng.log_uniform(1_000, max_delay.max(1_001))
    }

    fn link_index(&self, from: NodeId, to: NodeId) -> usize {
        from.get() as usize * self.matrix_width + to.get() as usize
    }

    /// Counts a random fault.
    fn count_fault(&mut self, name: &'static str) {
        *self.fault_counts.entry(name).or_default() += 1;
    }
}

/// Number of bytes that a socket buffers. No message can overtake them.
const SOCKET_BUFFER_BYTES: u64 = 96 << 10;

/// True for urgent messages, which overtake long ones in production, too.
fn is_urgent(packet: &Packet) -> bool {
    matches!(packet, Packet::Message(_, msg) if msg.is_urgent())
}

/// Time at which the link will have carried all bytes sent from one end of a connection.
fn end_busy_until(pipe: Option<&Pipe>, end: usize) -> u64 {
    pipe.map_or(0, |pipe| pipe.ends[end].busy_until)
}

/// Adds the sequence numbers of lost messages to `lost`. Does nothing if `lost` is `None`.
fn record_lost(lost: &mut Option<Vec<u64>>, packets: impl IntoIterator<Item = Packet>) {
    if let Some(lost) = lost {
        lost.extend(packets.into_iter().filter_map(|packet| match packet {
            Packet::Message(seq, _) => Some(seq),
            Packet::Open | Packet::Request(_) | Packet::Reply(_) | Packet::Fin => None,
        }));
    }
}
