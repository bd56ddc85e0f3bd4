//! Faults that break connections.

use super::pipe::{Packet, Pipe, flow_control_bytes, record_lost};
use super::{Network, TrafficKind};
use crate::model::event::WorldEvent;
use crate::model::queue::EventQueue;
use zabkeeper_core::types::{ConnId, NodeId, Rng, RngExt};

impl Network {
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
        let Some((id, end)) = self.pipe_end_by_conn.get(&conn).copied() else { return };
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
            reader.bytes_in_flight = 0;
            reader.last_arrival_at = now;
            reader.arrival_scheduled = false;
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

    /// Number of connections that have broken in the second of virtual time that contains `now`.
    pub fn conn_breaks_in_second(&self, now: u64) -> u64 {
        if self.last_break_second == now / 1_000_000 { self.breaks_in_last_break_second } else { 0 }
    }

    pub(super) fn break_pipe(
        &mut self,
        id: u64,
        rng: &mut Rng,
        now: u64,
        queue: &mut EventQueue<WorldEvent>,
    ) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.broken = true;
        self.breaks_in_last_break_second = self.conn_breaks_in_second(now) + 1;
        self.last_break_second = now / 1_000_000;
        for end in 0..2 {
            self.drop_random_tail(id, end, rng);
            self.notify_break(id, end, rng, now, queue);
        }
    }

    pub(super) fn drop_random_tail(&mut self, id: u64, end: usize, rng: &mut Rng) {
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
        let mut at = now + self.random_delay_micros(rng, false);
        if self.fault_occurs(rng, self.options.half_open) {
            self.count_fault("half-open connections");
            if rng.chance(500_000) {
                return;
            }
            at += rng.log_uniform(1_000, 10_000_000);
        }
        self.enqueue(id, end, at, Packet::Fin, now, queue);
    }
}
