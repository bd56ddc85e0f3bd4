//! Connections of the simulated network. They keep the order of their messages until they break.

use super::pipe::{
    Packet, Pipe, PipeEnd, client_of, flow_control_bytes, machine_of, packet_bytes, record_lost,
};
use super::{Network, TrafficKind};
use crate::model::event::WorldEvent;
use crate::model::queue::EventQueue;
use std::collections::VecDeque;
use zabkeeper_core::types::{ConnId, NodeId, RngExt, Version};
use zabkeeper_core::zab::Message;

/// Maximum number of packets in transit in one direction of a connection. If a sender exceeds it,
/// the connection breaks, as in production.
const MAX_PACKETS_IN_FLIGHT: usize = 20_000;

/// Microseconds between two parts of a long message.
const PART_INTERVAL_MICROS: u64 = 50_000;

/// Number of bytes that a socket buffers. No message can overtake them.
const SOCKET_BUFFER_BYTES: u64 = 96 << 10;

impl Network {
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
        let at = now + self.random_delay_micros(&mut rng, false);
        let refused = self.fault_occurs(&mut rng, self.options.refuse);
        let timeout = rng.between(50_000, 1_000_000);
        queue.push(
            at,
            WorldEvent::ConnectAttempt { from, boot, to, refused, timeout_micros: timeout },
        );
    }

    /// Starts a client's connection attempt. Returns the time in microseconds until it reaches the
    /// node, and whether it is refused there.
    pub fn connect_client(&mut self, client: u32, to: NodeId) -> (u64, bool) {
        let mut rng = self.message_rng(TrafficKind::Connect, machine_of(client), to);
        let delay = self.random_delay_micros(&mut rng, false);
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
            self.pipe_end_by_conn.insert(conn, (pipe, index));
        }
        let mut rng = self.message_rng(TrafficKind::Connect, to, from);
        let delay = self.random_delay_micros(&mut rng, false);
        self.enqueue(pipe, 0, now + delay, Packet::Open, now, queue);
        conns
    }

    /// Machine at the other end of a connection.
    pub fn peer(&self, conn: ConnId) -> Option<NodeId> {
        let (pipe, end) = self.pipe_end_by_conn.get(&conn)?;
        Some(self.pipes.get(pipe)?.ends[1 - end].node)
    }

    /// Process at the other end of a connection: its machine and its start number.
    pub fn peer_process(&self, conn: ConnId) -> Option<(NodeId, u64)> {
        let (pipe, end) = self.pipe_end_by_conn.get(&conn)?;
        let peer = &self.pipes.get(pipe)?.ends[1 - end];
        Some((peer.node, peer.boot))
    }

    /// Protocol version of the messages that a process sends on a connection.
    pub fn version_mut(&mut self, conn: ConnId) -> Option<&mut Version> {
        let (pipe, end) = self.pipe_end_by_conn.get(&conn)?;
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
            self.recorded_traffic.record_follower_info(info);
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
        let Some((id, end)) = self.pipe_end_by_conn.get(&conn).copied() else { return false };
        let Some(pipe) = self.pipes.get(&id) else { return false };
        if !pipe.ends[end].open {
            return false;
        }
        let from = pipe.ends[end].node;
        let to = pipe.ends[1 - end].node;
        let broken = pipe.broken;
        let busy_until = pipe.ends[end].busy_until;
        let is_full = pipe.ends[1 - end].inbox.len() >= MAX_PACKETS_IN_FLIGHT;
        let mut rng = self.message_rng(TrafficKind::Connection, from, to);
        if broken {
            // In half of the cases, a reset informs the sender that the connection is broken.
            if rng.chance(500_000) {
                let at = now + self.random_delay_micros(&mut rng, false);
                self.enqueue(id, end, at, Packet::Fin, now, queue);
            }
            return false;
        }
        if is_full || self.fault_occurs(&mut rng, self.options.cut) {
            self.count_fault("connections cut");
            self.break_pipe(id, &mut rng, now, queue);
            return false;
        }
        let duration = self.link_speeds.send_micros(from, to, packet_bytes(&packet), now);
        if is_urgent(&packet) && duration > 0 && self.link_speeds.is_slow(from, to, now) {
            // An urgent message waits only for the bytes in the socket's buffer, and overtakes the
            // other queued messages.
            let buffer_time = self.link_speeds.send_micros(
                from,
                to,
                SOCKET_BUFFER_BYTES / self.link_speeds.byte_scale(),
                now,
            );
            let wait_time = busy_until.saturating_sub(now).min(buffer_time);
            let at = now + wait_time + duration + self.random_delay_micros(&mut rng, false);
            self.enqueue_urgent(id, 1 - end, at, packet, queue);
            return true;
        }
        let Some(pipe) = self.pipes.get_mut(&id) else { return false };
        let starts_at = now.max(pipe.ends[end].busy_until);
        let ends_at = starts_at + duration;
        pipe.ends[end].busy_until = ends_at;
        let delay = self.random_delay_micros(&mut rng, false);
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
        let Some((id, end)) = self.pipe_end_by_conn.get(&conn).copied() else { return };
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.ends[end].open = false;
        let from = pipe.ends[end].node;
        let to = pipe.ends[1 - end].node;
        let mut rng = self.message_rng(TrafficKind::Connection, from, to);
        if rng.chance(300_000) {
            // A reset discards data that the peer has not read yet.
            self.drop_random_tail(id, 1 - end, &mut rng);
        }
        let at = now + self.random_delay_micros(&mut rng, false);
        self.enqueue(id, 1 - end, at, Packet::Fin, now, queue);
        self.remove_if_closed(id);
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
    pub fn partial_packet_receiver(&self, id: u64, end: usize) -> Option<(NodeId, u64, ConnId)> {
        let pipe = self.pipes.get(&id)?;
        let from = &pipe.ends[1 - end];
        let receiver = &pipe.ends[end];
        let is_deliverable =
            receiver.open && !pipe.broken && !self.is_stream_cut(from.node, receiver.node);
        is_deliverable.then_some((receiver.node, receiver.boot, receiver.conn))
    }

    pub(super) fn enqueue(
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

    /// Removes a connection that both ends have closed.
    pub(super) fn remove_if_closed(&mut self, id: u64) {
        if self.pipes.get(&id).is_some_and(|pipe| pipe.ends.iter().all(|end| !end.open))
            && let Some(pipe) = self.pipes.remove(&id)
        {
            for end in pipe.ends {
                record_lost(&mut self.lost_seqs, end.inbox.into_iter().map(|(_, packet)| packet));
                self.pipe_end_by_conn.remove(&end.conn);
            }
        }
    }

    /// Resumes the delivery of delayed messages, unless another cut still blocks the link.
    pub(super) fn resume_delivery(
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
                let sender = pipe.ends[1 - end].node;
                let receiver = pipe.ends[end].node;
                if site_of(receiver) != Some(to) || site_of(sender) != Some(from) {
                    continue;
                }
                let blocked = &mut pipe.ends[end];
                if !blocked.arrival_scheduled
                    && let Some((arrives_at, _)) = blocked.inbox.front()
                {
                    blocked.arrival_scheduled = true;
                    queue
                        .push((*arrives_at).max(now), WorldEvent::PacketArrival { pipe: *id, end });
                }
            }
        }
    }
}

/// True for urgent messages, which overtake long ones in production, too.
fn is_urgent(packet: &Packet) -> bool {
    matches!(packet, Packet::Message(_, msg) if msg.is_urgent())
}
