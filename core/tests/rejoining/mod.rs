//! Tests that a leader receives a keepalive before it confirms it, even if the keepalive has waited
//! at a follower that was joining the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientRequest, Input, News, Outputs, Replica, Request};
use zabkeeper_core::store::{Answer, Command, Query, Secret, SessionCommand, Tree};
use zabkeeper_core::words::{
    ConnId, End, Incarnation, Instant, NodeId, Now, ReadLevel, Ticket, WallTime,
};
use zabkeeper_core::zab::{Action, Config, Event, Identity, Member, Membership, Recovered};

const MS: u64 = 1_000;
const LATENCY: u64 = 5 * MS;
const TIMEOUT_MS: u64 = 2_000;

/// Three replicas with instant disks and a network without losses.
#[derive(Default)]
struct Net {
    replicas: Vec<Replica<Tree>>,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    conns: BTreeMap<ConnId, (usize, usize)>,
    /// No new connection opens before this time.
    opens_at: u64,
    now: u64,
    next_id: u64,
    replies: Vec<End<Answer>>,
}

impl Net {
    fn new() -> Self {
        let member =
            |id: u32| (NodeId::new(id), Member::initial(format!("e{id}"), format!("m{id}")));
        let members = Arc::new(Membership::initial((1..=3).map(member).collect()));
        let mut net = Self::default();
        for id in 1..=3_u32 {
            let (node, incarnation) = (NodeId::new(id), Incarnation::new(id.into()));
            let identity = Identity { list: members.list_digest(), node, incarnation };
            let disk = Recovered::fresh(identity, members.clone());
            let (replica, out) =
                Replica::restore(Config::new(node), disk, Tree::default(), id.into(), net.clock())
                    .unwrap();
            net.replicas.push(replica);
            net.execute(id as usize - 1, out);
        }
        net.run(2_000 * MS);
        net
    }

    fn clock(&self) -> Now {
        Now { at: Instant::from_micros(self.now), wall: WallTime::from_millis(1 + self.now / MS) }
    }

    fn schedule(&mut self, at: u64, node: usize, event: Event) {
        self.next_id += 1;
        self.events.insert((at, self.next_id), (node, event));
    }

    fn handle(&mut self, node: usize, input: Input<Query>) {
        let (now, mut out) = (self.clock(), Outputs::new());
        self.replicas[node].handle(now, input, &mut out);
        self.execute(node, out);
    }

    fn request(&mut self, node: usize, request: Request<Query>) {
        self.next_id += 1;
        let (ticket, deadline) =
            (Ticket::new(self.next_id), Instant::from_micros(self.now + 5_000 * MS));
        self.handle(node, Input::Requests(vec![ClientRequest { ticket, deadline, request }]));
    }

    fn execute(&mut self, node: usize, out: Outputs<Tree>) {
        let soon = self.now + LATENCY;
        let peer = |ends: (usize, usize)| if ends.0 == node { ends.1 } else { ends.0 };
        for action in out.actions {
            match action {
                Action::Notify { to, vote } => {
                    self.schedule(soon, to.get() as usize - 1, Event::Notified(vote))
                }
                Action::Connect(to) => {
                    let (conn, at) = (ConnId::new(self.next_id + 1), soon.max(self.opens_at));
                    self.conns.insert(conn, (node, to.get() as usize - 1));
                    self.schedule(at, to.get() as usize - 1, Event::Accepted(conn));
                    self.schedule(at, node, Event::Connected { conn, to });
                }
                Action::Send { to, msg } => {
                    for conn in to {
                        if let Some(ends) = self.conns.get(&conn).copied() {
                            self.schedule(
                                soon,
                                peer(ends),
                                Event::Received { conn, msg: msg.clone() },
                            );
                        }
                    }
                }
                Action::Close { conn, .. } => {
                    if let Some(ends) = self.conns.remove(&conn) {
                        self.schedule(soon, peer(ends), Event::Closed(conn));
                    }
                }
                Action::Persist { id, .. } => self.schedule(self.now, node, Event::Persisted(id)),
                _ => {}
            }
        }
        self.replies.extend(out.news.into_iter().filter_map(News::into_reply).map(|(_, end)| end));
    }

    fn run(&mut self, until: u64) {
        loop {
            let timer = |(node, replica): (usize, &Replica<Tree>)| {
                Some((replica.deadline()?.as_micros(), node))
            };
            let (tick, node) = self.replicas.iter().enumerate().filter_map(timer).min().unwrap();
            let packet = self.events.keys().next().map_or(u64::MAX, |(at, _)| *at);
            self.now = self.now.max(tick.min(packet).min(until));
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
    let mut net = Net::new();
    let leader = net.replicas.iter().position(|it| it.node().is_established()).unwrap();
    let (follower, opened) = ((leader + 1) % 3, net.now);
    let open =
        SessionCommand::Open { secret: Secret::new([1; 16]), timeout: TIMEOUT_MS, keeps: true };
    net.request(follower, Request::Write(Command::Session(open).encode()));
    net.run(opened + 2_500 * MS);
    let Some(End::Done { answer: Answer::Session(Ok(info)), .. }) = net.replies.pop() else {
        panic!("the session was not opened")
    };

    net.opens_at = opened + offset;
    let (conn, _) = net.conns.iter().find(|(_, ends)| **ends == (follower, leader)).unwrap();
    let conn = *conn;
    net.conns.remove(&conn);
    net.schedule(net.now, follower, Event::Closed(conn));
    net.schedule(net.now, leader, Event::Closed(conn));
    net.run(opened + offset);

    let requested = net.now;
    net.request(
        follower,
        Request::Read { query: Query::Session(info.attachment), level: ReadLevel::Linearizable },
    );
    net.run(requested + 300 * MS);
    let confirmed =
        matches!(net.replies.pop(), Some(End::Done { answer: Answer::Session(Ok(_)), .. }));
    confirmed && net.replicas[leader].app().sessions() == 0
}

#[test]
fn a_confirmed_keepalive_keeps_the_session_for_its_timeout() {
    let broken: Vec<u64> =
        (4_700..5_200).step_by(3).filter(|ms| is_lease_broken(ms * MS)).collect();
    assert!(
        broken.is_empty(),
        "confirmed, and ended within 300 ms, if the follower returns after {broken:?} ms"
    );
}
