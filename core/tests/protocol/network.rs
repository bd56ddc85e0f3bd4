//! Nodes of one ensemble, on a network with configurable faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Epoch, Incarnation, Instant, NodeId, Now, Txid, Version,
    VersionRange, WallTime,
};
use zabkeeper_core::zab::{
    Action, Actions, Candidate, Config, Entry, EntryBody, EpochPromise, Event, HaltReason,
    Identity, JoinInfo, JournalState, LogBase, Member, Membership, Message, Node, NodeEvent, Note,
    PeerState, Position, Record, RecordedToken, RecoveredState, Rejection, ReplayStamp, Vote,
};

/// The default time from sending a packet to its delivery, in microseconds.
pub(crate) const LATENCY_MICROS: u64 = 100;
pub(crate) const MICROS_PER_SECOND: u64 = 1_000_000;

pub(crate) fn n(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn t(counter: u64) -> Txid {
    Txid::new(Epoch::new(1), counter).unwrap()
}

pub(crate) enum Packet {
    Vote(u32, Vote),
    Connected { conn: ConnId, from: u32, to: u32 },
    ConnectFailed { from: u32, to: u32 },
    ConnectRefused { from: u32, to: u32 },
    Message(ConnId, u32, Message),
    Closed(ConnId, u32),
    Persisted(u32, zabkeeper_core::types::WriteId),
    Denied { to: u32, by: u32 },
    Redirected { to: u32, members: Arc<Membership> },
}

/// How a connection attempt fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectFault {
    /// The other node does not answer, so the attempt times out.
    Timeout,
    /// The other node refuses the connection.
    Refusal,
}

/// Nodes of one ensemble, with disks that never lose a write.
pub(crate) struct TestNetwork {
    pub(crate) nodes: BTreeMap<u32, Node>,
    pub(crate) disks: BTreeMap<u32, JournalState>,
    /// The time that each disk write takes, in microseconds.
    pub(crate) flush_micros: u64,
    pub(crate) latency_micros: u64,
    pub(crate) now_micros: u64,
    pub(crate) packets: BTreeMap<(u64, u64), Packet>,
    pub(crate) packet_seq: u64,
    pub(crate) conns: BTreeMap<ConnId, (u32, u32)>,
    /// Pairs of nodes (from, to) that cannot connect. They can still exchange datagrams.
    pub(crate) blocked_tcp: BTreeMap<(u32, u32), ConnectFault>,
    /// Pairs of nodes (from, to) whose datagrams are lost.
    pub(crate) blocked_udp: BTreeSet<(u32, u32)>,
    /// Addresses at which no node listens, and how attempts to connect to them fail.
    pub(crate) dead_addresses: BTreeMap<String, ConnectFault>,
    pub(crate) sent_votes: Vec<(u32, Vote)>,
    pub(crate) connect_attempts: u64,
    pub(crate) notes: Vec<(u64, u32, Note)>,
    /// The nodes that have halted. Nodes outside of `nodes_allowed_to_halt` must not halt.
    pub(crate) halt_reasons: BTreeMap<u32, HaltReason>,
    pub(crate) nodes_allowed_to_halt: BTreeSet<u32>,
    /// The nodes that support only the protocol version of release 0.1.0.
    pub(crate) legacy_nodes: BTreeSet<u32>,
}

pub(crate) fn initial_history(voters: u32, counter: u64) -> (Arc<Membership>, Vec<Entry>) {
    let members = |is_formed: bool| -> BTreeMap<NodeId, Member> {
        let member = |id: u32| Member {
            incarnation: is_formed.then(|| Incarnation::new(u64::from(id))),
            life: is_formed
                .then(|| RecordedToken { at: t(1), life: BootToken::new(u64::from(id)) }),
            ..Member::initial(format!("host{id}:1"), format!("host{id}:2"))
        };
        (1..=voters).map(|id| (n(id), member(id))).collect()
    };
    let initial = Membership::initial(members(false));
    let formed =
        EntryBody::Membership(Arc::new(Membership::new(t(1), ClusterId::new(9), members(true))));
    let mut entries = vec![Entry::new(Position::ZERO, t(1), WallTime::default(), None, formed)];
    for counter in 2..=counter {
        let body = EntryBody::Command(b"x".as_slice().into());
        let after = entries.last().unwrap().position();
        entries.push(Entry::new(after, t(counter), WallTime::default(), None, body));
    }
    (Arc::new(initial), entries)
}

impl TestNetwork {
    /// Creates an ensemble. `entries` contains the number of log entries of each node. A node with
    /// 0 entries is down.
    pub(crate) fn new(entries: &[u64]) -> Self {
        Self::with_faults(entries, &[], &[])
    }

    /// Like [`TestNetwork::new`], but with faults in both directions. The pairs in `blocked_tcp`
    /// cannot connect, and the pairs in `partitions` can exchange neither messages nor datagrams.
    pub(crate) fn with_faults(
        entries: &[u64],
        blocked_tcp: &[(u32, u32, ConnectFault)],
        partitions: &[(u32, u32)],
    ) -> Self {
        let mut net = Self {
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            flush_micros: 0,
            latency_micros: LATENCY_MICROS,
            now_micros: 0,
            packets: BTreeMap::new(),
            packet_seq: 0,
            conns: BTreeMap::new(),
            blocked_tcp: BTreeMap::new(),
            blocked_udp: BTreeSet::new(),
            dead_addresses: BTreeMap::new(),
            sent_votes: Vec::new(),
            connect_attempts: 0,
            notes: Vec::new(),
            halt_reasons: BTreeMap::new(),
            nodes_allowed_to_halt: BTreeSet::new(),
            legacy_nodes: BTreeSet::new(),
        };
        for (a, b, fault) in blocked_tcp {
            net.blocked_tcp.extend([((*a, *b), *fault), ((*b, *a), *fault)]);
        }
        for (a, b) in partitions {
            net.blocked_tcp
                .extend([((*a, *b), ConnectFault::Timeout), ((*b, *a), ConnectFault::Timeout)]);
            net.blocked_udp.extend([(*a, *b), (*b, *a)]);
        }
        for (id, count) in (1..).zip(entries) {
            if *count > 0 {
                net.start_node(id, entries.len() as u32, *count, u64::from(id));
            }
        }
        net
    }

    pub(crate) fn start_node(&mut self, id: u32, voters: u32, count: u64, seed: u64) {
        let (membership, entries) = initial_history(voters, count);
        let identity = Identity {
            list: membership.list_digest(),
            node: n(id),
            incarnation: Incarnation::new(u64::from(id)),
        };
        let journal = self.disks.entry(id).or_insert_with(|| {
            let mut journal = JournalState::new(LogBase { at: Position::ZERO, membership });
            let promise = EpochPromise { epoch: Epoch::new(1), leader: n(1) };
            let append = Record::Append { entries, commit: t(1) };
            for record in [Record::Promise(promise), append, Record::Enter(Epoch::new(1))] {
                journal.apply(&record).unwrap();
            }
            journal
        });
        let boot_record = journal.boot_record(n(id), BootToken::new(seed));
        journal.apply(&boot_record).unwrap();
        let disk = journal.clone().into_recovered(identity, Position::ZERO);
        self.restore_node(Config::new(n(id)), disk, seed);
    }

    fn restore_node(&mut self, mut config: Config, disk: RecoveredState, seed: u64) {
        let id = config.node.get();
        let mut out = Actions::new();
        if self.legacy_nodes.contains(&id) {
            config.versions = VersionRange::new(Version::FIRST, Version::FIRST).unwrap();
        }
        let node = Node::restore(config, disk, seed, self.clock(), &mut out);
        self.nodes.insert(id, node.unwrap());
        self.execute_actions(id, out);
    }

    /// Starts or restarts a node that was added to a running ensemble. The first start creates a
    /// disk that lists the members in `known_members`.
    pub(crate) fn join(&mut self, id: u32, known_members: &Membership, seed: u64) {
        let membership = Arc::new(known_members.to_initial());
        let identity = Identity {
            list: membership.list_digest(),
            node: n(id),
            incarnation: known_members.members()[&n(id)].incarnation.unwrap(),
        };
        let blank = || JournalState::new(LogBase { at: Position::ZERO, membership });
        let journal = self.disks.entry(id).or_insert_with(blank);
        let boot_record = journal.boot_record(n(id), BootToken::new(seed));
        journal.apply(&boot_record).unwrap();
        let disk = journal.clone().into_recovered(identity, Position::ZERO);
        self.restore_node(
            Config { joined: JoinInfo::new(known_members), ..Config::new(n(id)) },
            disk,
            seed,
        );
    }

    pub(crate) fn crash(&mut self, id: u32) {
        self.nodes.remove(&id);
        let peers = self.conns.iter().filter(|(_, (a, b))| *a == id || *b == id);
        let peers: Vec<_> =
            peers.map(|(conn, (a, b))| (*conn, if *a == id { *b } else { *a })).collect();
        for (conn, other) in peers {
            self.conns.remove(&conn);
            self.send(self.latency_micros, Packet::Closed(conn, other));
        }
    }

    /// Like [`TestNetwork::crash`], but also drops the events that the process was still waiting
    /// for, so that the node can restart at once.
    pub(crate) fn kill(&mut self, id: u32) {
        self.crash(id);
        self.packets.retain(|_, packet| match packet {
            Packet::Persisted(node, _) | Packet::Connected { from: node, .. } => *node != id,
            _ => true,
        });
    }

    pub(crate) fn clock(&self) -> Now {
        Now { at: Instant::from_micros(self.now_micros), wall: WallTime::default() }
    }

    pub(crate) fn send(&mut self, delay: u64, packet: Packet) {
        self.packet_seq += 1;
        self.packets.insert((self.now_micros + delay, self.packet_seq), packet);
    }

    pub(crate) fn execute_actions(&mut self, id: u32, out: Actions) {
        for action in out.actions {
            match action {
                Action::Notify { to, vote } => {
                    self.sent_votes.push((to.get(), vote.clone()));
                    if !self.blocked_udp.contains(&(id, to.get())) && self.datagram_reaches(id, to)
                    {
                        self.send(self.latency_micros, Packet::Vote(to.get(), vote));
                    }
                }
                Action::NotifyRejected { to, .. } if self.blocked_udp.contains(&(id, to.get())) => {
                }
                Action::NotifyRejected { to, why: Rejection::Redirect { .. } }
                    if !self.datagram_reaches(id, to) => {}
                Action::NotifyRejected { to, why: Rejection::Redirect { members } } => {
                    self.send(self.latency_micros, Packet::Redirected { to: to.get(), members });
                }
                Action::NotifyRejected { to, .. } => {
                    self.send(self.latency_micros, Packet::Denied { to: to.get(), by: id });
                }
                Action::Connect(to) => self.dial(id, to.get()),
                Action::Send { to, msg } => {
                    for conn in to {
                        if let Some((a, b)) = self.conns.get(&conn) {
                            let other = if *a == id { *b } else { *a };
                            self.send(
                                self.latency_micros,
                                Packet::Message(conn, other, msg.clone()),
                            );
                        }
                    }
                }
                Action::Close { conn, .. } => {
                    if let Some((a, b)) = self.conns.get(&conn) {
                        let other = if *a == id { *b } else { *a };
                        self.send(self.latency_micros, Packet::Closed(conn, other));
                    }
                }
                Action::Persist { id: write, record } => {
                    let disk = self.disks.get_mut(&id).unwrap();
                    disk.apply(&record).expect("records follow each other");
                    self.send(self.flush_micros, Packet::Persisted(id, write));
                }
                Action::Note(note) => self.notes.push((self.now_micros, id, note)),
                Action::Halt(reason) if self.nodes_allowed_to_halt.contains(&id) => {
                    self.halt_reasons.insert(id, reason);
                    return self.crash(id);
                }
                Action::Halt(reason) => panic!("n{id} halts: {reason}"),
                _ => {}
            }
        }
    }

    fn datagram_reaches(&self, from: u32, to: NodeId) -> bool {
        let addresses = self.nodes[&from].ensemble().election_addresses(to);
        addresses.into_iter().any(|address| !self.dead_addresses.contains_key(address))
    }

    pub(crate) fn dial(&mut self, from: u32, to: u32) {
        self.connect_attempts += 1;
        let member = self.nodes[&from].ensemble().member(n(to));
        let address_fault =
            member.and_then(|member| self.dead_addresses.get(member.message_addr()));
        match address_fault.or(self.blocked_tcp.get(&(from, to))) {
            Some(ConnectFault::Timeout) => {
                self.send(3 * MICROS_PER_SECOND, Packet::ConnectFailed { from, to })
            }
            Some(ConnectFault::Refusal) => {
                self.send(2 * self.latency_micros, Packet::ConnectRefused { from, to })
            }
            None => {
                let conn = ConnId::new(self.connect_attempts);
                self.send(2 * self.latency_micros, Packet::Connected { conn, from, to });
            }
        }
    }

    pub(crate) fn handle_event(&mut self, id: u32, event: impl Into<NodeEvent>) {
        let now = self.clock();
        if let Some(node) = self.nodes.get_mut(&id) {
            let mut out = Actions::new();
            node.handle(now, event, &mut out);
            node.assert_invariants();
            self.execute_actions(id, out);
        }
    }

    pub(crate) fn deliver(&mut self, packet: Packet) {
        match packet {
            Packet::Vote(to, vote) => self.handle_event(to, Event::Notified(vote)),
            Packet::Connected { from, to, .. } if !self.nodes.contains_key(&to) => {
                self.handle_event(from, Event::ConnectRefused(n(to)));
            }
            Packet::Connected { conn, from, to } => {
                self.conns.insert(conn, (from, to));
                self.handle_event(to, Event::Accepted(conn));
                self.handle_event(from, Event::Connected { conn, to: n(to) });
            }
            Packet::ConnectFailed { from, to } => {
                self.handle_event(from, Event::ConnectFailed(n(to)))
            }
            Packet::ConnectRefused { from, to } => {
                self.handle_event(from, Event::ConnectRefused(n(to)))
            }
            Packet::Message(conn, to, msg) => {
                if self.conns.contains_key(&conn) {
                    self.handle_event(to, Event::Received { conn, msg });
                }
            }
            Packet::Closed(conn, to) => {
                self.conns.remove(&conn);
                self.handle_event(to, Event::Closed(conn));
            }
            Packet::Redirected { to, members } => self.handle_event(to, Event::Redirected(members)),
            Packet::Denied { to, by } => self.handle_event(to, Event::Denied(n(by))),
            Packet::Persisted(id, write) => self.handle_event(id, Event::Persisted(write)),
        }
    }

    /// Executes the next event. If there is none up to the time `until`, advances the clock to that
    /// time and returns false.
    pub(crate) fn step(&mut self, until: u64) -> bool {
        let packet = self.packets.keys().next().map(|(at, _)| *at);
        let deadline_of = |node: &Node| node.deadline().map(Instant::as_micros);
        let tick = self.nodes.values().filter_map(deadline_of).min();
        let next = packet.into_iter().chain(tick).min().filter(|at| *at <= until);
        let Some(at) = next else {
            self.now_micros = until;
            return false;
        };
        self.now_micros = self.now_micros.max(at);
        if packet == Some(at) {
            let (_, packet) = self.packets.pop_first().unwrap();
            self.deliver(packet);
        } else {
            let ids: Vec<u32> = self.nodes.keys().copied().collect();
            ids.into_iter().for_each(|id| self.handle_event(id, Event::Tick));
        }
        true
    }

    pub(crate) fn advance(&mut self, micros: u64) {
        let until = self.now_micros + micros;
        while self.step(until) {}
    }

    pub(crate) fn leader(&self) -> Option<u32> {
        self.nodes.iter().find(|(_, node)| node.is_established()).map(|(id, _)| *id)
    }

    /// Waits for a leader, and panics if there is none after `seconds`. Returns the leader and the
    /// elapsed time in milliseconds.
    pub(crate) fn await_leader(&mut self, seconds: u64) -> (u32, u64) {
        let started_at = self.now_micros;
        let until = self.now_micros + seconds * MICROS_PER_SECOND;
        while self.leader().is_none() {
            assert!(self.step(until), "no leader after {seconds} s: {:?}", self.recent_notes());
        }
        (self.leader().unwrap(), (self.now_micros - started_at) / 1000)
    }

    pub(crate) fn recent_notes(&self) -> &[(u64, u32, Note)] {
        &self.notes[self.notes.len().saturating_sub(12)..]
    }

    /// Forges a vote in which `from` votes for itself, based on the last vote that `from` sent to
    /// `to`. The forged vote claims that `from` has log entries up to `counter`.
    pub(crate) fn forge_vote(&self, from: u32, to: u32, counter: u64) -> Vote {
        let mut newest_first = self.sent_votes.iter().rev();
        let (_, vote) =
            newest_first.find(|(receiver, vote)| *receiver == to && vote.from == n(from)).unwrap();
        let claim = Candidate { epoch: Epoch::new(1), txid: t(counter), node: n(from) };
        let stamp = ReplayStamp { seq: vote.stamp.seq + 1, ..vote.stamp };
        Vote { candidate: claim, own: claim, stance: PeerState::Looking, stamp, ..vote.clone() }
    }
}
