//! Connections and messages that arrive at a machine.

use crate::model::codec;
use crate::model::event::WorldEvent;
use crate::model::net::pipe::{Packet, client_of};
use crate::violation::CheckResult;
use crate::world::World;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Event, Vote};

impl World {
    pub(crate) fn on_damaged_datagram(
        &mut self,
        to: NodeId,
        vote: &Vote,
        seed: u64,
        seq: u64,
    ) -> CheckResult {
        let Some(vote) = codec::damage_vote(vote, seed) else {
            self.trace.record_diagram(|diagram| diagram.on_message_lost(seq));
            return Ok(());
        };
        self.trace_arrival(to, seq);
        self.deliver(to, Event::Notified(vote))
    }

    /// Delivers an event unless the process for which it is meant has ended.
    pub(crate) fn deliver_if_running(
        &mut self,
        node: NodeId,
        boot: u64,
        event: Event,
    ) -> CheckResult {
        if self.is_running(node, boot) { self.deliver(node, event) } else { Ok(()) }
    }

    pub(crate) fn on_connect_attempt(
        &mut self,
        from: NodeId,
        boot: u64,
        to: NodeId,
        refused: bool,
        timeout: u64,
    ) -> CheckResult {
        if !self.is_running(from, boot) {
            return Ok(());
        }
        let is_cut = self.net.is_stream_cut(from, to) || self.net.is_stream_cut(to, from);
        let is_quiet = self.quiet_period.is_some();
        if !is_cut && self.host(to).process.is_none() {
            self.queue.push(self.now + 100, WorldEvent::ConnectRefused { from, boot, to });
            return Ok(());
        }
        if is_cut || refused && !is_quiet {
            let delay = if is_cut { timeout } else { 100 };
            self.queue.push(self.now + delay, WorldEvent::ConnectFailed { from, boot, to });
            return Ok(());
        }
        let to_boot = self.host(to).boot_count;
        let [_, conn] = self.net.open((from, boot), (to, to_boot), self.now, &mut self.queue);
        self.deliver(to, Event::Accepted(conn))
    }

    pub(crate) fn on_packet(&mut self, pipe: u64, end: usize) -> CheckResult {
        let Some((end, packet)) = self.net.take_packet(pipe, end, self.now, &mut self.queue) else {
            return Ok(());
        };
        if let Some(client) = client_of(end.node) {
            if self.zookeeper_clients.contains_key(&client) {
                return self.on_packet_to_zookeeper_client(client, &end, packet);
            }
            if self.user_clients.contains_key(&client) {
                return self.on_packet_to_user_client(client, &end, packet);
            }
            return self.on_packet_to_client(client, &end, packet);
        }
        if !self.is_running(end.node, end.boot) {
            if let Packet::Message(seq, _) = packet {
                self.trace.record_diagram(|diagram| diagram.on_message_lost(seq));
            }
            return Ok(());
        }
        if client_of(end.peer).is_some() {
            return self.on_client_packet(&end, packet);
        }
        let conn = end.conn;
        let event = match packet {
            Packet::Open => match self.net.peer(conn) {
                Some(to) => Event::Connected { conn, to },
                None => return Ok(()),
            },
            Packet::Message(seq, msg) => {
                self.trace_arrival(end.node, seq);
                Event::Received { conn, msg }
            }
            Packet::Request(_) | Packet::Reply(_) | Packet::Bytes(_) => return Ok(()),
            Packet::Fin => Event::Closed(conn),
        };
        self.deliver(end.node, event)
    }

    /// Informs a node that a part of a long message has arrived.
    pub(crate) fn on_partial_packet(&mut self, pipe: u64, end: usize) -> CheckResult {
        let Some((node, boot, conn)) = self.net.partial_packet_receiver(pipe, end) else {
            return Ok(());
        };
        if !self.is_running(node, boot) {
            return Ok(());
        }
        self.count_event("net: part of a message");
        self.deliver(node, Event::Heard(conn))
    }
}

impl World {
    /// Adds the arrival of a message to the run's diagram. If no process runs on the machine, the
    /// message is shown as lost.
    pub(crate) fn trace_arrival(&mut self, to: NodeId, seq: u64) {
        let now = self.now;
        let alive = self.host(to).process.is_some();
        self.trace.record_diagram(|diagram| {
            if alive { diagram.on_message_arrived(seq, now) } else { diagram.on_message_lost(seq) }
        });
    }
}
