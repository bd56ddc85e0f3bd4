//! Model of the network. Datagrams can be lost, duplicated, delayed, damaged and replayed.
//! Connections keep the order of their messages until they break.
//!
//! The random choices for the k-th message on a link, such as its delay, depend only on the seed,
//! the link and k.

mod breaks;
mod connections;
pub mod pipe;
pub mod recorded_traffic;

use super::bandwidth::LinkSpeeds;
use super::event::WorldEvent;
use super::queue::EventQueue;
use crate::plan::options::{NetOptions, SimOptions};
use crate::rng::{RngStream, stream_rng};
use pipe::{Pipe, client_of, machine_of};
use recorded_traffic::RecordedTraffic;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, NodeId, Rng, RngExt};
use zabkeeper_core::zab::Vote;

/// Kinds of traffic. Each kind has its own stream of random numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum TrafficKind {
    Datagram,
    Connection,
    Connect,
    Client,
}

/// Probability, in parts per million, that a datagram is lost during a lossy quiet period.
const QUIET_PERIOD_LOSS_PPM: u32 = 250_000;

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
    /// Number of messages so far by kind, sender and receiver.
    message_counts: BTreeMap<(TrafficKind, NodeId, NodeId), u64>,
    /// Recorded votes and `FollowerInfo` messages. Faults replay them or send forged copies.
    pub recorded_traffic: RecordedTraffic,
    pipes: BTreeMap<u64, Pipe>,
    /// The pipe of each connection, and the index of its end.
    pipe_end_by_conn: BTreeMap<ConnId, (u64, usize)>,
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
    /// Second of virtual time in which a connection last broke.
    last_break_second: u64,
    breaks_in_last_break_second: u64,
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
            recorded_traffic: RecordedTraffic::default(),
            pipes: BTreeMap::new(),
            pipe_end_by_conn: BTreeMap::new(),
            fake_peer_conns: BTreeSet::new(),
            next_pipe_id: 1,
            peak_bytes_in_flight: 0,
            last_seq: 0,
            lost_seqs: None,
            fault_counts: BTreeMap::new(),
            last_break_second: 0,
            breaks_in_last_break_second: 0,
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

    /// Removes a client from its site, so that no cut affects it.
    pub(crate) fn unplace_client(&mut self, client: u32) {
        self.client_sites.remove(&machine_of(client));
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
        self.cut_counts[link] = 0;
        self.stream_cut_counts[link] = 0;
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
        let (old_seq, old_vote) = self.recorded_traffic.record_vote(to, seq, &vote, &mut rng);
        if self.is_cut(from, to) {
            self.count_fault("datagrams cut off");
            return false;
        }
        let at = now + self.random_delay_micros(&mut rng, true);
        if self.fault_occurs(&mut rng, self.options.replay) {
            self.count_fault("datagrams replayed");
            let replayed = WorldEvent::Datagram { to, vote: old_vote, seq: old_seq };
            queue.push(now + self.random_delay_micros(&mut rng, true), replayed);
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
                now + self.random_delay_micros(&mut rng, true),
                WorldEvent::Datagram { to, vote, seq },
            );
        }
        queue.push(at, WorldEvent::Datagram { to, vote, seq });
        true
    }

    /// Delay of a message between a client and a node, or `None` if the connection breaks and the
    /// message is lost.
    pub fn client_delay_micros(&mut self, client: u32, node: NodeId, to_node: bool) -> Option<u64> {
        let client = machine_of(client);
        let (from, to) = if to_node { (client, node) } else { (node, client) };
        let mut rng = self.message_rng(TrafficKind::Client, from, to);
        if self.fault_occurs(&mut rng, self.options.cut) {
            self.count_fault("client connections cut");
            return None;
        }
        Some(self.random_delay_micros(&mut rng, false))
    }

    fn message_rng(&mut self, kind: TrafficKind, from: NodeId, to: NodeId) -> Rng {
        let counter = self.message_counts.entry((kind, from, to)).or_default();
        *counter += 1;
        let link = (u64::from(from.get()) << 32) | u64::from(to.get());
        self.rng.split(kind as u64).split(link).split(*counter)
    }

    fn fault_occurs(&self, rng: &mut Rng, ppm: u32) -> bool {
        rng.chance(ppm) && !self.faults_ended
    }

    fn random_delay_micros(&self, rng: &mut Rng, is_datagram: bool) -> u64 {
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
