//! Tests that a leader receives a keepalive before it confirms it, even if the keepalive has waited
//! at a follower that was joining the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::types::{
    ConnId, Incarnation, Instant, NodeId, Now, ReadLevel, ReplicaResult, RequestId, WallTime,
};
use zabkeeper_core::zab::{Action, Config, Event, Identity, Member, Membership, RecoveredState};
use zabkeeper_tree::api::{Command, Query, Response, Secret, SessionCommand};
use zabkeeper_tree::store::Store;

const MICROS_PER_MILLI: u64 = 1_000;
const LATENCY_MICROS: u64 = 5 * MICROS_PER_MILLI;
const SESSION_TIMEOUT_MS: u64 = 2_000;

/// Three replicas with instant disks and a network without losses.
#[derive(Default)]
struct TestNetwork {
    replicas: Vec<Replica<Store>>,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    conns: BTreeMap<ConnId, (usize, usize)>,
    /// No new connection opens before this time.
    connects_blocked_until_micros: u64,
    now_micros: u64,
    next_id: u64,
    replies: Vec<ReplicaResult<Response>>,
}

impl TestNetwork {
    fn new() -> Self {
        let member =
            |id: u32| (NodeId::new(id), Member::initial(format!("e{id}"), format!("m{id}")));
        let members = Arc::new(Membership::initial((1..=3).map(member).collect()));
        let mut net = Self::default();
        for id in 1..=3_u32 {
            let node = NodeId::new(id);
            let incarnation = Incarnation::new(id.into());
            let identity = Identity { list: members.list_digest(), node, incarnation };
            let disk = RecoveredState::fresh(identity, members.clone());
            let (replica, out) =
                Replica::restore(Config::new(node), disk, Store::default(), id.into(), net.clock())
                    .unwrap();
            net.replicas.push(replica);
            net.execute_outputs(id as usize - 1, out);
        }
        net.run_until(2_000 * MICROS_PER_MILLI);
        net
    }

    fn clock(&self) -> Now {
        Now {
            at: Instant::from_micros(self.now_micros),
            wall: WallTime::from_millis(1 + self.now_micros / MICROS_PER_MILLI),
        }
    }

    fn schedule(&mut self, at: u64, node: usize, event: Event) {
        self.next_id += 1;
        self.events.insert((at, self.next_id), (node, event));
    }

    fn handle(&mut self, node: usize, input: Input<Query>) {
        let now = self.clock();
        let mut out = Outputs::new();
        self.replicas[node].handle(now, input, &mut out);
        self.execute_outputs(node, out);
    }

    fn request(&mut self, node: usize, request: Request<Query>) {
        self.next_id += 1;
        let request_id = RequestId::new(self.next_id);
        let deadline = Instant::from_micros(self.now_micros + 5_000 * MICROS_PER_MILLI);
        self.handle(
            node,
            Input::Requests(vec![ClientRequest { ticket: request_id, deadline, request }]),
        );
    }

    fn execute_outputs(&mut self, node: usize, out: Outputs<Store>) {
        let delivery_at = self.now_micros + LATENCY_MICROS;
        let peer = |ends: (usize, usize)| if ends.0 == node { ends.1 } else { ends.0 };
        for action in out.actions {
            match action {
                Action::Notify { to, vote } => {
                    self.schedule(delivery_at, to.get() as usize - 1, Event::Notified(vote))
                }
                Action::Connect(to) => {
                    let conn = ConnId::new(self.next_id + 1);
                    let at = delivery_at.max(self.connects_blocked_until_micros);
                    self.conns.insert(conn, (node, to.get() as usize - 1));
                    self.schedule(at, to.get() as usize - 1, Event::Accepted(conn));
                    self.schedule(at, node, Event::Connected { conn, to });
                }
                Action::Send { to, msg } => {
                    for conn in to {
                        if let Some(ends) = self.conns.get(&conn).copied() {
                            self.schedule(
                                delivery_at,
                                peer(ends),
                                Event::Received { conn, msg: msg.clone() },
                            );
                        }
                    }
                }
                Action::Close { conn, .. } => {
                    if let Some(ends) = self.conns.remove(&conn) {
                        self.schedule(delivery_at, peer(ends), Event::Closed(conn));
                    }
                }
                Action::Persist { id, .. } => {
                    self.schedule(self.now_micros, node, Event::Persisted(id))
                }
                _ => {}
            }
        }
        self.replies.extend(
            out.news.into_iter().filter_map(ClientOutput::into_reply).map(|(_, result)| result),
        );
    }

    fn run_until(&mut self, until: u64) {
        loop {
            let timer = |(node, replica): (usize, &Replica<Store>)| {
                Some((replica.deadline()?.as_micros(), node))
            };
            let (tick, node) = self.replicas.iter().enumerate().filter_map(timer).min().unwrap();
            let packet = self.events.keys().next().map_or(u64::MAX, |(at, _)| *at);
            self.now_micros = self.now_micros.max(tick.min(packet).min(until));
            if tick.min(packet) > until {
                return;
            }
            let (node, event) = if packet <= tick {
                self.events.pop_first().unwrap().1
            } else {
                (node, Event::Tick)
            };
            self.handle(node, Input::Event(event));
        }
    }
}

/// The follower's connection breaks, and opens again `offset` after the session was opened. Returns
/// true if a keepalive was confirmed although the session ended within the following 300 ms.
fn is_lease_broken(offset: u64) -> bool {
    let mut net = TestNetwork::new();
    let leader = net.replicas.iter().position(|it| it.node().is_established()).unwrap();
    let follower = (leader + 1) % 3;
    let opened_at = net.now_micros;
    let open = SessionCommand::Open {
        secret: Secret::new([1; 16]),
        timeout: SESSION_TIMEOUT_MS,
        stores_results: true,
    };
    net.request(follower, Request::Write(Command::Session(open).encode()));
    net.run_until(opened_at + 2_500 * MICROS_PER_MILLI);
    let Some(ReplicaResult::Done { answer: Response::Session(Ok(info)), .. }) = net.replies.pop()
    else {
        panic!("the session was not opened")
    };

    net.connects_blocked_until_micros = opened_at + offset;
    let (conn, _) = net.conns.iter().find(|(_, ends)| **ends == (follower, leader)).unwrap();
    let conn = *conn;
    net.conns.remove(&conn);
    net.schedule(net.now_micros, follower, Event::Closed(conn));
    net.schedule(net.now_micros, leader, Event::Closed(conn));
    net.run_until(opened_at + offset);

    let requested_at = net.now_micros;
    net.request(
        follower,
        Request::Read { query: Query::Session(info.attachment), level: ReadLevel::Linearizable },
    );
    net.run_until(requested_at + 300 * MICROS_PER_MILLI);
    let confirmed = matches!(
        net.replies.pop(),
        Some(ReplicaResult::Done { answer: Response::Session(Ok(_)), .. })
    );
    confirmed && net.replicas[leader].app().session_count() == 0
}

#[test]
fn a_confirmed_keepalive_keeps_the_session_for_its_timeout() {
    let broken: Vec<u64> =
        (4_700..5_200).step_by(3).filter(|ms| is_lease_broken(ms * MICROS_PER_MILLI)).collect();
    assert!(
        broken.is_empty(),
        "confirmed, and ended within 300 ms, if the follower returns after {broken:?} ms"
    );
}
