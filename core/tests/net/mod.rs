//! Nodes of one ensemble, on a network with configurable faults.
#![allow(dead_code, reason = "no test program needs all of it")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::words::{
    ClusterId, ConnId, Epoch, Incarnation, Instant, Life, NodeId, Now, Txid, Version, Versions,
    WallTime,
};
use zabkeeper_core::zab::{
    Action, Actions, Base, Body, Candidate, Config, Entry, Event, HaltReason, Identity, Image,
    Joined, Member, Membership, Message, Node, Note, Position, Promise, Record, Recorded,
    Recovered, Rejection, Stamp, Stance, Vote,
};

/// Time from sending a packet to its delivery, in microseconds.
pub(crate) const LATENCY: u64 = 100;
pub(crate) const SECOND: u64 = 1_000_000;

pub(crate) fn n(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn t(counter: u64) -> Txid {
    Txid::new(Epoch::new(1), counter).unwrap()
}

pub(crate) enum Packet {
    Vote(u32, Vote),
    Opened { conn: ConnId, from: u32, to: u32 },
    Failed { from: u32, to: u32 },
    Refused { from: u32, to: u32 },
    Message(ConnId, u32, Message),
    Closed(ConnId, u32),
    Done(u32, zabkeeper_core::words::WriteId),
    Denied { to: u32, by: u32 },
    Redirected { to: u32, members: Arc<Membership> },
}

/// How a connection attempt fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The other node does not answer, so the attempt times out.
    Silence,
    /// The other node refuses the connection.
    Refusal,
}

/// Nodes of one ensemble, with disks that never lose a write.
pub(crate) struct Net {
    pub(crate) nodes: BTreeMap<u32, Node>,
    pub(crate) disks: BTreeMap<u32, Image>,
    /// The time that each disk write takes, in microseconds.
    pub(crate) flush_micros: u64,
    pub(crate) now: u64,
    pub(crate) packets: BTreeMap<(u64, u64), Packet>,
    pub(crate) sent: u64,
    pub(crate) conns: BTreeMap<ConnId, (u32, u32)>,
    /// Pairs of nodes (from, to) that cannot connect. They can still exchange datagrams.
    pub(crate) no_tcp: BTreeMap<(u32, u32), Fault>,
    /// Pairs of nodes (from, to) whose datagrams are lost.
    pub(crate) no_udp: BTreeSet<(u32, u32)>,
    /// Addresses at which no node listens, and how attempts to connect to them fail.
    pub(crate) unused: BTreeMap<String, Fault>,
    pub(crate) votes: Vec<(u32, Vote)>,
    pub(crate) dials: u64,
    pub(crate) notes: Vec<(u64, u32, Note)>,
    /// The nodes that have halted. Nodes outside of `may_halt` must not halt.
    pub(crate) halted: BTreeMap<u32, HaltReason>,
    pub(crate) may_halt: BTreeSet<u32>,
    /// The nodes that support only the protocol version of release 0.1.0.
    pub(crate) old: BTreeSet<u32>,
}

pub(crate) fn history(voters: u32, counter: u64) -> (Arc<Membership>, Vec<Entry>) {
    let members = |known: bool| -> BTreeMap<NodeId, Member> {
        let member = |id: u32| Member {
            incarnation: known.then(|| Incarnation::new(u64::from(id))),
            life: known.then(|| Recorded { at: t(1), life: Life::new(u64::from(id)) }),
            ..Member::initial(format!("host{id}:1"), format!("host{id}:2"))
        };
        (1..=voters).map(|id| (n(id), member(id))).collect()
    };
    let initial = Membership::initial(members(false));
    let formed =
        Body::Membership(Arc::new(Membership::new(t(1), ClusterId::new(9), members(true))));
    let mut entries = vec![Entry::new(Position::ZERO, t(1), WallTime::default(), None, formed)];
    for counter in 2..=counter {
        let body = Body::Command(b"x".as_slice().into());
        let after = entries.last().unwrap().position();
        entries.push(Entry::new(after, t(counter), WallTime::default(), None, body));
    }
    (Arc::new(initial), entries)
}

impl Net {
    /// Creates an ensemble. `entries` contains the number of log entries of each node. A node with
    /// 0 entries is down.
    pub(crate) fn new(entries: &[u64]) -> Self {
        Self::with_faults(entries, &[], &[])
    }

    /// Like [`Net::new`], but with faults in both directions. The pairs in `no_tcp` cannot connect,
    /// and the pairs in `cut` can exchange neither messages nor datagrams.
    pub(crate) fn with_faults(
        entries: &[u64],
        no_tcp: &[(u32, u32, Fault)],
        cut: &[(u32, u32)],
    ) -> Self {
        let mut net = Self {
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            flush_micros: 0,
            now: 0,
            packets: BTreeMap::new(),
            sent: 0,
            conns: BTreeMap::new(),
            no_tcp: BTreeMap::new(),
            no_udp: BTreeSet::new(),
            unused: BTreeMap::new(),
            votes: Vec::new(),
            dials: 0,
            notes: Vec::new(),
            halted: BTreeMap::new(),
            may_halt: BTreeSet::new(),
            old: BTreeSet::new(),
        };
        for (a, b, fault) in no_tcp {
            net.no_tcp.extend([((*a, *b), *fault), ((*b, *a), *fault)]);
        }
        for (a, b) in cut {
            net.no_tcp.extend([((*a, *b), Fault::Silence), ((*b, *a), Fault::Silence)]);
            net.no_udp.extend([(*a, *b), (*b, *a)]);
        }
        for (id, count) in (1..).zip(entries) {
            if *count > 0 {
                net.start(id, entries.len() as u32, *count, u64::from(id));
            }
        }
        net
    }

    pub(crate) fn start(&mut self, id: u32, voters: u32, count: u64, seed: u64) {
        let (membership, entries) = history(voters, count);
        let identity = Identity {
            list: membership.list_digest(),
            node: n(id),
            incarnation: Incarnation::new(u64::from(id)),
        };
        let image = self.disks.entry(id).or_insert_with(|| {
            let mut image = Image::new(Base { at: Position::ZERO, membership });
            let promise = Promise { epoch: Epoch::new(1), leader: n(1) };
            let append = Record::Append { entries, commit: t(1) };
            for record in [Record::Promise(promise), append, Record::Enter(Epoch::new(1))] {
                image.apply(&record).unwrap();
            }
            image
        });
        let begin = image.begin(n(id), Life::new(seed));
        image.apply(&begin).unwrap();
        let disk = image.clone().recover(identity, Position::ZERO);
        self.run(Config::new(n(id)), disk, seed);
    }

    fn run(&mut self, mut config: Config, disk: Recovered, seed: u64) {
        let (id, mut out) = (config.node.get(), Actions::new());
        if self.old.contains(&id) {
            config.versions = Versions::new(Version::FIRST, Version::FIRST).unwrap();
        }
        let node = Node::restore(config, disk, seed, self.clock(), &mut out);
        self.nodes.insert(id, node.unwrap());
        self.perform(id, out);
    }

    /// Starts or restarts a node that was added to a running ensemble. The first start creates a
    /// disk that lists the members in `known`.
    pub(crate) fn join(&mut self, id: u32, known: &Membership, seed: u64) {
        let membership = Arc::new(known.to_join());
        let identity = Identity {
            list: membership.list_digest(),
            node: n(id),
            incarnation: known.members()[&n(id)].incarnation.unwrap(),
        };
        let blank = || Image::new(Base { at: Position::ZERO, membership });
        let image = self.disks.entry(id).or_insert_with(blank);
        let begin = image.begin(n(id), Life::new(seed));
        image.apply(&begin).unwrap();
        let disk = image.clone().recover(identity, Position::ZERO);
        self.run(Config { joined: Joined::new(known), ..Config::new(n(id)) }, disk, seed);
    }

    pub(crate) fn crash(&mut self, id: u32) {
        self.nodes.remove(&id);
        let ends = self.conns.iter().filter(|(_, (a, b))| *a == id || *b == id);
        let ends: Vec<_> =
            ends.map(|(conn, (a, b))| (*conn, if *a == id { *b } else { *a })).collect();
        for (conn, other) in ends {
            self.conns.remove(&conn);
            self.send(LATENCY, Packet::Closed(conn, other));
        }
    }

    /// Like [`Net::crash`], but also drops the events that the process was still waiting for, so
    /// that the node can restart at once.
    pub(crate) fn kill(&mut self, id: u32) {
        self.crash(id);
        self.packets.retain(|_, packet| match packet {
            Packet::Done(of, _) | Packet::Opened { from: of, .. } => *of != id,
            _ => true,
        });
    }

    pub(crate) fn clock(&self) -> Now {
        Now { at: Instant::from_micros(self.now), wall: WallTime::default() }
    }

    pub(crate) fn send(&mut self, delay: u64, packet: Packet) {
        self.sent += 1;
        self.packets.insert((self.now + delay, self.sent), packet);
    }

    pub(crate) fn perform(&mut self, id: u32, out: Actions) {
        for action in out.actions {
            match action {
                Action::Notify { to, vote } => {
                    self.votes.push((to.get(), vote.clone()));
                    if !self.no_udp.contains(&(id, to.get())) && self.datagram_finds(id, to) {
                        self.send(LATENCY, Packet::Vote(to.get(), vote));
                    }
                }
                Action::NotifyRejected { to, why: Rejection::Redirect { .. } }
                    if !self.datagram_finds(id, to) => {}
                Action::NotifyRejected { to, why: Rejection::Redirect { members } } => {
                    self.send(LATENCY, Packet::Redirected { to: to.get(), members });
                }
                Action::NotifyRejected { to, .. } => {
                    self.send(LATENCY, Packet::Denied { to: to.get(), by: id });
                }
                Action::Connect(to) => self.dial(id, to.get()),
                Action::Send { to, msg } => {
                    for conn in to {
                        if let Some((a, b)) = self.conns.get(&conn) {
                            let other = if *a == id { *b } else { *a };
                            self.send(LATENCY, Packet::Message(conn, other, msg.clone()));
                        }
                    }
                }
                Action::Close { conn, .. } => {
                    if let Some((a, b)) = self.conns.get(&conn) {
                        let other = if *a == id { *b } else { *a };
                        self.send(LATENCY, Packet::Closed(conn, other));
                    }
                }
                Action::Persist { id: write, record } => {
                    let disk = self.disks.get_mut(&id).unwrap();
                    disk.apply(&record).expect("records follow each other");
                    self.send(self.flush_micros, Packet::Done(id, write));
                }
                Action::Note(note) => self.notes.push((self.now, id, note)),
                Action::Halt(why) if self.may_halt.contains(&id) => {
                    self.halted.insert(id, why);
                    return self.crash(id);
                }
                Action::Halt(why) => panic!("n{id} halts: {why}"),
                _ => {}
            }
        }
    }

    fn datagram_finds(&self, from: u32, to: NodeId) -> bool {
        let addresses = self.nodes[&from].ensemble().election_addresses(to);
        addresses.into_iter().any(|address| !self.unused.contains_key(address))
    }

    pub(crate) fn dial(&mut self, from: u32, to: u32) {
        self.dials += 1;
        let member = self.nodes[&from].ensemble().member(n(to));
        let unused = member.and_then(|member| self.unused.get(member.message()));
        match unused.or(self.no_tcp.get(&(from, to))) {
            Some(Fault::Silence) => self.send(3 * SECOND, Packet::Failed { from, to }),
            Some(Fault::Refusal) => self.send(2 * LATENCY, Packet::Refused { from, to }),
            None => {
                let conn = ConnId::new(self.dials);
                self.send(2 * LATENCY, Packet::Opened { conn, from, to });
            }
        }
    }

    pub(crate) fn event(&mut self, id: u32, event: Event) {
        let now = self.clock();
        if let Some(node) = self.nodes.get_mut(&id) {
            let mut out = Actions::new();
            node.handle(now, event, &mut out);
            node.check();
            self.perform(id, out);
        }
    }

    pub(crate) fn deliver(&mut self, packet: Packet) {
        match packet {
            Packet::Vote(to, vote) => self.event(to, Event::Notified(vote)),
            Packet::Opened { from, to, .. } if !self.nodes.contains_key(&to) => {
                self.event(from, Event::ConnectRefused(n(to)));
            }
            Packet::Opened { conn, from, to } => {
                self.conns.insert(conn, (from, to));
                self.event(to, Event::Accepted(conn));
                self.event(from, Event::Connected { conn, to: n(to) });
            }
            Packet::Failed { from, to } => self.event(from, Event::ConnectFailed(n(to))),
            Packet::Refused { from, to } => self.event(from, Event::ConnectRefused(n(to))),
            Packet::Message(conn, to, msg) => {
                if self.conns.contains_key(&conn) {
                    self.event(to, Event::Received { conn, msg });
                }
            }
            Packet::Closed(conn, to) => {
                self.conns.remove(&conn);
                self.event(to, Event::Closed(conn));
            }
            Packet::Redirected { to, members } => self.event(to, Event::Redirected(members)),
            Packet::Denied { to, by } => self.event(to, Event::Denied(n(by))),
            Packet::Done(id, write) => self.event(id, Event::Persisted(write)),
        }
    }

    /// Executes the next event. If there is none up to the time `until`, advances the clock to that
    /// time and returns false.
    pub(crate) fn step(&mut self, until: u64) -> bool {
        let packet = self.packets.keys().next().map(|(at, _)| *at);
        let due = |node: &Node| node.deadline().map(Instant::as_micros);
        let tick = self.nodes.values().filter_map(due).min();
        let next = packet.into_iter().chain(tick).min().filter(|at| *at <= until);
        let Some(at) = next else {
            self.now = until;
            return false;
        };
        self.now = self.now.max(at);
        if packet == Some(at) {
            let (_, packet) = self.packets.pop_first().unwrap();
            self.deliver(packet);
        } else {
            let ids: Vec<u32> = self.nodes.keys().copied().collect();
            ids.into_iter().for_each(|id| self.event(id, Event::Tick));
        }
        true
    }

    pub(crate) fn pass(&mut self, micros: u64) {
        let until = self.now + micros;
        while self.step(until) {}
    }

    pub(crate) fn leader(&self) -> Option<u32> {
        self.nodes.iter().find(|(_, node)| node.is_established()).map(|(id, _)| *id)
    }

    /// Waits for a leader, and panics if there is none after `seconds`. Returns the leader and the
    /// elapsed time in milliseconds.
    pub(crate) fn elects(&mut self, seconds: u64) -> (u32, u64) {
        let (began, until) = (self.now, self.now + seconds * SECOND);
        while self.leader().is_none() {
            assert!(self.step(until), "no leader after {seconds} s: {:?}", self.tail());
        }
        (self.leader().unwrap(), (self.now - began) / 1000)
    }

    pub(crate) fn tail(&self) -> &[(u64, u32, Note)] {
        &self.notes[self.notes.len().saturating_sub(12)..]
    }

    /// Forges a vote in which `from` votes for itself, based on the last vote that `from` sent to
    /// `to`. The forged vote claims that `from` has log entries up to `counter`.
    pub(crate) fn forged(&self, from: u32, to: u32, counter: u64) -> Vote {
        let mut all = self.votes.iter().rev();
        let (_, vote) = all.find(|(at, vote)| *at == to && vote.from == n(from)).unwrap();
        let claim = Candidate { epoch: Epoch::new(1), txid: t(counter), node: n(from) };
        let stamp = Stamp { seq: vote.stamp.seq + 1, ..vote.stamp };
        Vote { candidate: claim, own: claim, stance: Stance::Looking, stamp, ..vote.clone() }
    }
}
