//! Measures the CPU time of a replica: `cargo bench -p zabkeeper-core --bench replica`. Each
//! benchmark executes a batch of writes or reads, and handles the resulting events at all replicas.

use divan::{Bencher, black_box};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::api::{Command, Path, Query, Response};
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{
    ConnId, Incarnation, Instant, NodeId, Now, ReadLevel, ReplicaResult, RequestId, WallTime,
};
use zabkeeper_core::zab::{
    Action, Config, Event, Identity, Member, Membership, Message, RecoveredState, RoleStatus,
};

fn main() {
    divan::main();
}

/// An event in the queue, with the index of the replica that must handle it.
type QueuedEvent = (usize, Event);

/// Replicas whose network and disks have no delay.
struct Ensemble {
    replicas: Vec<Replica<Store>>,
    events: VecDeque<QueuedEvent>,
    /// A connection has a different id at each of its two replicas. Maps each id to the index of
    /// the other replica, and to the id that the other replica uses. The replica that opened the
    /// connection uses an even id.
    conns: BTreeMap<ConnId, (usize, ConnId)>,
    now_micros: u64,
    last_request_id: u64,
    replies: Vec<ReplicaResult<Response>>,
}

impl Ensemble {
    /// Starts `nodes` replicas, and waits until one of them leads and the others follow it. Returns
    /// the leader's index.
    fn new(nodes: u32) -> (Self, usize) {
        let member = |id: u32| {
            let addr = format!("n{id}");
            let member = Member::initial(addr.clone(), addr);
            (NodeId::new(id), member)
        };
        let membership = Membership::initial((1..=nodes).map(member).collect());
        let membership = Arc::new(membership);
        let mut ensemble = Self {
            replicas: Vec::new(),
            events: VecDeque::new(),
            conns: BTreeMap::new(),
            now_micros: 1,
            last_request_id: 0,
            replies: Vec::new(),
        };
        for id in 1..=nodes {
            let identity = Identity {
                list: membership.list_digest(),
                node: NodeId::new(id),
                incarnation: Incarnation::new(u64::from(id)),
            };
            let recovered = RecoveredState::fresh(identity, membership.clone());
            let config = Config::new(NodeId::new(id));
            let seed = u64::from(id);
            let restored =
                Replica::restore(config, recovered, Store::default(), seed, ensemble.clock());
            let (replica, out) = restored.expect("a fresh disk");
            ensemble.replicas.push(replica);
            ensemble.handle_outputs(id as usize - 1, out);
        }
        let leader = loop {
            ensemble.drain_events();
            let is_leader =
                |r: &Replica<Store>| r.status().role == RoleStatus::Leading { established: true };
            let is_serving = |r: &Replica<Store>| {
                matches!(r.status().role, RoleStatus::Following { serving: true, .. })
            };
            if ensemble.replicas.iter().all(|r| is_leader(r) || is_serving(r)) {
                break ensemble.replicas.iter().position(is_leader).expect("a leader");
            }
            ensemble.tick();
        };
        (ensemble, leader)
    }

    fn clock(&self) -> Now {
        Now { at: Instant::from_micros(self.now_micros), wall: WallTime::from_millis(1) }
    }

    /// Advances the clock to the next deadline, and queues a tick for each replica.
    fn tick(&mut self) {
        let deadlines = self.replicas.iter().filter_map(|replica| replica.deadline());
        let next = deadlines.min().expect("a timer");
        self.now_micros = self.now_micros.max(next.as_micros());
        for node in 0..self.replicas.len() {
            self.events.push_back((node, Event::Tick));
        }
    }

    fn drain_events(&mut self) {
        while let Some((node, event)) = self.events.pop_front() {
            self.step(node, event);
        }
    }

    fn step(&mut self, node: usize, event: Event) {
        let now = self.clock();
        let mut out = Outputs::new();
        self.replicas[node].handle(now, Input::Event(event), &mut out);
        self.handle_outputs(node, out);
    }

    fn handle_outputs(&mut self, node: usize, out: Outputs<Store>) {
        for action in out.actions {
            match action {
                Action::Notify { to, vote } => {
                    self.events.push_back((to.get() as usize - 1, Event::Notified(vote)));
                }
                Action::Connect(to) => self.connect(node, to),
                Action::Send { to, msg } => self.send(to, &msg),
                Action::Close { conn, .. } => {
                    if let Some((peer, peer_conn)) = self.conns.remove(&conn) {
                        self.conns.remove(&peer_conn);
                        self.events.push_back((peer, Event::Closed(peer_conn)));
                    }
                }
                Action::Persist { id, .. } => self.events.push_back((node, Event::Persisted(id))),
                Action::Checkpoint(checkpoint) => {
                    let at = checkpoint.at.txid;
                    self.events.push_back((node, Event::Checkpointed(at)));
                }
                _ => {}
            }
        }
        self.replies.extend(
            out.news.into_iter().filter_map(ClientOutput::into_reply).map(|(_, reply)| reply),
        );
    }

    fn connect(&mut self, from: usize, to: NodeId) {
        let peer = to.get() as usize - 1;
        let conn = ConnId::new(2 * self.now_micros + self.conns.len() as u64 * 2);
        let peer_conn = ConnId::new(conn.get() + 1);
        self.now_micros += 1;
        self.conns.insert(conn, (peer, peer_conn));
        self.conns.insert(peer_conn, (from, conn));
        self.events.push_back((peer, Event::Accepted(peer_conn)));
        self.events.push_back((from, Event::Connected { conn, to }));
    }

    fn send(&mut self, to: Vec<ConnId>, msg: &Message) {
        for conn in to {
            if let Some((peer, peer_conn)) = self.conns.get(&conn) {
                let event = Event::Received { conn: *peer_conn, msg: msg.clone() };
                self.events.push_back((*peer, event));
            }
        }
    }

    /// Sends requests to a replica, and returns the replies.
    fn send_requests(
        &mut self,
        node: usize,
        requests: &[Request<Query>],
    ) -> Vec<ReplicaResult<Response>> {
        let deadline = Instant::from_micros(u64::MAX);
        let requests = requests.iter().map(|request| {
            self.last_request_id += 1;
            ClientRequest {
                ticket: RequestId::new(self.last_request_id),
                deadline,
                request: request.clone(),
            }
        });
        let requests = requests.collect();
        let now = self.clock();
        let mut out = Outputs::new();
        self.replicas[node].handle(now, Input::Requests(requests), &mut out);
        self.handle_outputs(node, out);
        self.drain_events();
        std::mem::take(&mut self.replies)
    }
}

fn write_requests(count: usize) -> Vec<Request<Query>> {
    let value: &[u8] = &[7; 256];
    let write = |key| {
        let path = Path::parse(&format!("bench/k{key:08}")).expect("a path");
        Request::Write(Command::Set { path, value: value.into() }.encode())
    };
    (0..count).map(write).collect()
}

fn measure(bencher: Bencher<'_, '_>, nodes: u32, requests: &[Request<Query>]) {
    let (mut ensemble, leader) = Ensemble::new(nodes);
    assert_eq!(ensemble.send_requests(leader, &write_requests(1)).len(), 1);
    bencher.counter(divan::counter::ItemsCount::new(requests.len())).bench_local(|| {
        let replies = ensemble.send_requests(leader, requests);
        assert_eq!(replies.len(), requests.len());
        black_box(replies)
    });
}

/// Measures all events of a batch of writes: request, proposal, flushes, acknowledgements, commit,
/// application and reply.
#[divan::bench(args = [1, 64])]
fn writes_through_three_replicas(bencher: Bencher<'_, '_>, count: usize) {
    measure(bencher, 3, &write_requests(count));
}

/// Like [`writes_through_three_replicas`], but with a single replica, which is a quorum by itself.
#[divan::bench(args = [1, 64])]
fn writes_through_one_replica(bencher: Bencher<'_, '_>, count: usize) {
    measure(bencher, 1, &write_requests(count));
}

/// Measures a batch of reads, including the round of heartbeats that confirms that the leader still
/// leads.
#[divan::bench(args = [1, 64])]
fn linearizable_reads(bencher: Bencher<'_, '_>, count: usize) {
    let path = Path::parse("bench/k00000000").expect("a path");
    let read = Request::Read { query: Query::Get { path }, level: ReadLevel::Linearizable };
    measure(bencher, 3, &vec![read; count]);
}
