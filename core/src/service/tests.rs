//! Tests of the service with connections in memory. There are no sockets, no replica, and no clock.

use super::*;
use crate::replica::Request;
use crate::store::{
    Changes, Command, Effect, Found, Op, Page, Path, Reach, Stat, Then, Told, Watch,
};
use crate::words::{Micros, ReadLevel, RefuseReason};
use alloc::collections::BTreeMap;
use alloc::vec;
use core::net::Ipv4Addr;

mod deadlines;
mod fairness;
mod memory;
mod transactions;
mod watches;

const IDLE: Load = Load { disk: 0, waiting: 0, put_off: 0, cut_off: false };
const BEHIND: Load = Load { disk: 65 << 20, ..IDLE };

fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1000)
}

fn addr(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, last))
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn set() -> Op {
    Op::Write(Command::Set { path: path("a"), value: b"x".as_slice().into() })
}

fn get() -> Op {
    Op::Read { query: Query::Get { path: path("a") }, level: ReadLevel::Linearizable }
}

fn list_at(level: ReadLevel) -> Op {
    let (path, after) = (path("a"), None);
    let query = Query::List { path, recursive: false, after, limit: 10, values: true };
    Op::Read { query, level }
}

fn list() -> Op {
    list_at(ReadLevel::Local(Revision::ZERO))
}

fn done(answer: Answer) -> End<Answer> {
    End::Done { revision: Revision::ZERO, answer }
}

fn written() -> End<Answer> {
    done(Answer::Written(Ok(Stat::default())))
}

/// A reply that contains a value of `bytes` bytes.
fn value(bytes: usize) -> End<Answer> {
    let found =
        Found { path: path("a"), value: Some(vec![0; bytes].into()), stat: Stat::default() };
    done(Answer::Node(Some(found)))
}

/// A reply that contains a page with a single value of `bytes` bytes.
fn page(bytes: usize) -> End<Answer> {
    let value = Some(vec![0; bytes].into());
    let node = Found { path: path("a/b"), value, stat: Stat::default() };
    done(Answer::List(Some(Page { nodes: vec![node], more: false })))
}

/// A client, with the data in transit in both directions.
#[derive(Debug, Default)]
struct Client {
    /// Requests that the client has sent, but the transport has not read.
    sent: VecDeque<Asked>,
    /// Requests that the transport has read, but the service has not taken.
    read: VecDeque<Asked>,
    /// Size in bytes of the incomplete request that follows the complete requests.
    partial: usize,
    /// Number of bytes of the incomplete request that the transport has read.
    partial_read: usize,
    ended: bool,
    /// Number of bytes that the client's socket accepts in each write. `None` means no limit.
    accepts: Option<usize>,
    backlog: usize,
    replies: Vec<(u64, End<Answer>, bool)>,
}

/// A transport in memory, with all clients.
#[derive(Debug, Default)]
struct Net {
    clients: BTreeMap<ConnId, Client>,
    closed: Vec<(ConnId, Option<Fault>)>,
    /// Largest total size of all buffers so far, in bytes.
    most: usize,
    /// True if a turn has time for only one connection of each queue.
    is_slow: bool,
    /// Size of every page in bytes. `None` stands for full pages.
    page_bytes: Option<usize>,
}

impl Net {
    fn memory_of(client: &Client) -> usize {
        let requests: usize = client.read.iter().map(|asked| asked.bytes).sum();
        requests + client.partial_read + client.backlog
    }
}

impl Transport for Net {
    fn read(&mut self, conn: ConnId, max: usize, _: usize) -> Option<Arrived> {
        let client = self.clients.get_mut(&conn)?;
        let mut bytes = 0;
        while bytes < max
            && let Some(asked) = client.sent.pop_front()
        {
            bytes += asked.bytes;
            client.read.push_back(asked);
        }
        if client.sent.is_empty() {
            let rest = (client.partial - client.partial_read).min(max.saturating_sub(bytes));
            client.partial_read += rest;
            bytes += rest;
        }
        let more = !client.sent.is_empty() || client.partial_read < client.partial;
        Some(Arrived { bytes, more, ended: client.ended })
    }

    fn next_request(&mut self, conn: ConnId) -> Received {
        let Some(client) = self.clients.get_mut(&conn) else { return Received::Invalid };
        match client.read.pop_front() {
            Some(asked) => Received::Request(asked),
            None if client.partial_read > 0 => Received::Partial(client.partial),
            None => Received::Partial(0),
        }
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let Some(client) = self.clients.get_mut(&conn) else { return 0 };
        client.backlog += conn::weight(reply.end);
        client.replies.push((reply.id, reply.end.clone(), reply.is_event));
        client.backlog
    }

    fn write(&mut self, conn: ConnId) -> Option<Sent> {
        let client = self.clients.get_mut(&conn)?;
        let bytes = client.accepts.unwrap_or(usize::MAX).min(client.backlog);
        client.backlog -= bytes;
        Some(Sent { bytes, left: client.backlog })
    }

    fn memory(&mut self, conn: ConnId, _: bool) -> usize {
        self.most = self.most.max(self.clients.values().map(Self::memory_of).sum());
        self.clients.get(&conn).map_or(0, Self::memory_of)
    }

    fn close(&mut self, conn: ConnId, why: Option<Fault>) {
        self.clients.remove(&conn);
        self.closed.push((conn, why));
    }

    fn status(&mut self) -> crate::zab::Status {
        unreachable!("nobody asks for the status")
    }

    fn page_bytes(&mut self, _: &Query) -> usize {
        self.page_bytes.unwrap_or(usize::MAX)
    }

    /// The name of a deleted key is the number of keys below it.
    fn implied_keys(&mut self, command: &Command, enough: usize) -> usize {
        match command {
            Command::Delete { path, .. } => enough.min(path.as_str().parse().unwrap()),
            _ => 0,
        }
    }

    fn is_late(&mut self) -> bool {
        self.is_slow
    }
}

/// A service with its clients.
struct Bench {
    service: Service,
    net: Net,
    now: u64,
    load: Load,
}

impl Bench {
    fn new(change: impl FnOnce(&mut Limits)) -> Self {
        let mut limits = Limits::default();
        change(&mut limits);
        let mut bench = Self {
            service: Service::new(limits, Ticket::new(0)),
            net: Net::default(),
            now: 0,
            load: IDLE,
        };
        // The first call of `write` schedules the next heartbeat to watches, which is due in two
        // seconds.
        bench.service.write(at(0), &mut bench.net);
        bench
    }

    fn open(&mut self) -> ConnId {
        let (conn, _) = self.service.opened(at(self.now), addr(1));
        self.net.clients.insert(conn, Client::default());
        conn
    }

    fn client(&mut self, conn: ConnId) -> &mut Client {
        self.net.clients.get_mut(&conn).unwrap()
    }

    fn say(&mut self, conn: ConnId, id: u64, op: Op) {
        let asked = Asked { id, wait: Micros::millis(5_000), bytes: 100, op: Ok(op) };
        self.client(conn).sent.push_back(asked);
        self.service.readable(at(self.now), conn);
    }

    /// Sends the first part of a request of `bytes` bytes.
    fn begin(&mut self, conn: ConnId, bytes: usize) {
        self.client(conn).partial = bytes;
        self.service.readable(at(self.now), conn);
    }

    /// Completes the request that [`Bench::begin`] has started.
    fn complete(&mut self, conn: ConnId, op: Op) {
        let client = self.client(conn);
        let bytes = mem::take(&mut client.partial);
        client.partial_read = 0;
        let asked = Asked { id: 1, wait: Micros::millis(5_000), bytes, op: Ok(op) };
        client.read.push_back(asked);
        self.service.readable(at(self.now), conn);
    }

    /// Reads requests as in one turn of the event loop. Returns the requests for the replica.
    fn read(&mut self) -> Vec<ClientRequest<Query>> {
        self.service.read(at(self.now), self.load, &mut self.net);
        self.service.check();
        self.service.take_requests()
    }

    /// Reads until no connection is queued for reading.
    fn read_all(&mut self) -> Vec<ClientRequest<Query>> {
        let mut all = self.read();
        while !self.service.reading.is_empty() {
            all.extend(self.read());
        }
        all
    }

    fn answer(&mut self, request: &ClientRequest<Query>, end: End<Answer>) {
        self.service.answered(request.ticket, end);
    }

    /// Writes to the clients until nothing more can be sent. Returns the connections and the ids of
    /// the replies and events.
    fn write(&mut self) -> Vec<(ConnId, u64)> {
        while self.queued() > 0 || self.service.topics.is_busy() {
            let before = self.queued();
            self.service.write(at(self.now), &mut self.net);
            if self.queued() >= before && !self.service.topics.is_busy() {
                break;
            }
        }
        self.service.check();
        let clients = self.net.clients.iter_mut();
        let replies = clients.flat_map(|(conn, client)| {
            client.replies.drain(..).map(|(id, ..)| (*conn, id)).collect::<Vec<_>>()
        });
        replies.collect()
    }

    /// Number of connections that are queued for writing.
    fn queued(&self) -> usize {
        self.service.writing.len() + self.service.lagging.len()
    }

    fn pass(&mut self, millis: u64) -> Vec<(ConnId, Option<Fault>)> {
        self.now += millis;
        self.service.sweep(at(self.now), &mut self.net);
        if self.queued() > 0 {
            // The service closes the connection of a slow client only after it has tried to write
            // to the client.
            self.service.write(at(self.now), &mut self.net);
            self.service.sweep(at(self.now), &mut self.net);
        }
        self.service.check();
        mem::take(&mut self.net.closed)
    }
}

fn is_page_request(request: &ClientRequest<Query>) -> bool {
    matches!(request.request, Request::Read { query: Query::List { .. }, .. })
}

#[test]
fn replies_are_sent_in_the_order_of_the_requests() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    for (id, op) in [(7, get()), (8, set()), (9, get())] {
        bench.say(conn, id, op);
    }
    let asked = bench.read();
    assert_eq!(asked.len(), 3);
    assert_eq!(bench.service.asker(asked[1].ticket), Some((Some(conn), 8)));
    bench.answer(&asked[1], written());
    assert_eq!(bench.write(), []);
    bench.answer(&asked[0], done(Answer::Node(None)));
    assert_eq!(bench.write(), [(conn, 7), (conn, 8)]);
    bench.answer(&asked[2], End::Refused(RefuseReason::NoLeader));
    assert_eq!(bench.write(), [(conn, 9)]);
    // A second answer to the same request is dropped.
    bench.answer(&asked[2], End::Unknown);
    assert_eq!(bench.write(), []);
    assert!(bench.service.is_settled() && !bench.service.is_busy(IDLE));
}

#[test]
fn requests_of_a_closed_connection_are_cancelled() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    for (id, op) in [(1, get()), (2, list()), (3, list())] {
        bench.say(conn, id, op);
    }
    let asked = bench.read_all();
    assert_eq!(asked.len(), 2, "the second listing waits for the first one");
    bench.service.closed(conn);
    let next = bench.open();
    assert_eq!(place_of(next), place_of(conn));
    assert_eq!(bench.service.take_forgotten().len(), 2);
    bench.say(next, 1, get());
    bench.read();
    bench.answer(&asked[0], done(Answer::Node(None)));
    assert_eq!(bench.write(), []);
    bench.service.closed(next);
    bench.service.check();
    assert_eq!((bench.service.used(), bench.service.is_empty()), (0, true));
}

#[test]
fn each_client_gets_a_share_of_a_turn() {
    let mut bench = Bench::new(|limits| limits.batch = 6);
    let conns = [bench.open(), bench.open()];
    for conn in conns {
        (0..9).for_each(|id| bench.say(conn, id, get()));
    }
    assert_eq!(bench.read().len(), 6);
    assert!(bench.service.is_busy(IDLE));
    bench.load = Load { put_off: 6, ..IDLE };
    assert_eq!(bench.read().len(), 0, "the replica has postponed enough reads");
    bench.load = IDLE;
    assert_eq!(bench.read().len(), 6);
}

#[test]
fn each_client_gets_a_share_of_the_replies() {
    let mut bench = Bench::new(|limits| limits.batch = 6);
    let conns = [bench.open(), bench.open()];
    (0..9).for_each(|id| bench.say(conns[0], id, get()));
    bench.say(conns[1], 9, get());
    for request in bench.read_all() {
        bench.answer(&request, done(Answer::Node(None)));
    }
    bench.service.write(at(0), &mut bench.net);
    let sent = conns.map(|conn| bench.client(conn).replies.len());
    assert_eq!(sent, [3, 1], "the second client does not wait for all replies of the first one");
    assert_eq!(bench.write().len(), 10);
}

#[test]
fn a_large_request_uses_up_more_of_a_turn() {
    let mut bench = Bench::new(|limits| limits.batch = 100);
    let conns: Vec<ConnId> = (0..4).map(|_| bench.open()).collect();
    for conn in &conns {
        for id in 0..2 {
            let asked = Asked { id, wait: Micros::millis(5_000), bytes: 40_000, op: Ok(set()) };
            bench.client(*conn).sent.push_back(asked);
        }
        bench.service.readable(at(0), *conn);
    }
    assert_eq!(bench.read().len(), 2);
    assert_eq!(bench.read_all().len(), 6);
}

#[test]
fn a_client_with_too_many_requests_is_read_again_after_replies() {
    let mut bench = Bench::new(|limits| limits.requests = 2);
    let conn = bench.open();
    (1..5).for_each(|id| bench.say(conn, id, get()));
    let asked = bench.read_all();
    assert_eq!(asked.len(), 2);
    asked.iter().for_each(|request| bench.answer(request, done(Answer::Node(None))));
    bench.write();
    assert_eq!(bench.read_all().len(), 2);
}

#[test]
fn writes_wait_for_the_disk_while_others_read() {
    let mut bench = Bench::new(|_| ());
    let (writer, reader) = (bench.open(), bench.open());
    bench.say(writer, 1, set());
    bench.say(reader, 1, get());
    bench.load = BEHIND;
    assert_eq!(bench.read().len(), 1);
    assert!(!bench.service.is_busy(BEHIND) && bench.service.is_busy(IDLE));
    bench.load = IDLE;
    let first = bench.read();
    assert_eq!(first.len(), 1);
    // A write that cannot start in time is refused, so that the client knows that the write had no
    // effect.
    bench.say(writer, 2, set());
    bench.load = BEHIND;
    bench.read();
    bench.pass(4_999);
    assert_eq!(bench.read_all(), []);
    bench.pass(1);
    assert_eq!(bench.read_all(), []);
    bench.answer(&first[0], written());
    assert_eq!(bench.write(), [(writer, 1), (writer, 2)]);
}

#[test]
fn listings_without_a_leader_are_refused_together() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    (1..5).for_each(|id| bench.say(conn, id, list_at(ReadLevel::Linearizable)));
    bench.load = Load { cut_off: true, ..IDLE };
    let asked = bench.read_all();
    assert!(asked.len() == 1 && !is_page_request(&asked[0]), "it first asks for the state");
    bench.answer(&asked[0], End::Refused(RefuseReason::NoLeader));
    assert_eq!(bench.read_all(), []);
    assert_eq!(bench.write(), [1, 2, 3, 4].map(|id| (conn, id)));
}

#[test]
fn a_listing_is_made_once_the_node_has_reached_its_state() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    bench.say(conn, 1, list_at(ReadLevel::Linearizable));
    bench.say(conn, 2, get());
    let asked = bench.read_all();
    assert_eq!(asked.len(), 1, "the next request waits behind it");
    let answer = Answer::Sessions { sessions: Vec::new(), more: false };
    bench.answer(&asked[0], End::Done { revision: Revision::new(7), answer });
    let asked = bench.read_all();
    let Request::Read { level, .. } = &asked[0].request else { unreachable!() };
    assert_eq!((asked.len(), *level), (2, ReadLevel::Local(Revision::new(7))));
}

#[test]
fn clients_without_a_slot_only_get_the_status() {
    let mut bench = Bench::new(|limits| (limits.clients, limits.controls) = (1, 1));
    bench.open();
    let late = bench.open();
    bench.say(late, 1, get());
    assert_eq!(bench.read(), []);
    bench.service.write(at(0), &mut bench.net);
    assert_eq!(bench.client(late).replies[0].1, End::Refused(RefuseReason::Full));
    let later = bench.open();
    bench.read();
    assert_eq!(bench.net.closed, [(late, Some(Fault::Surplus))]);
    assert_eq!(bench.pass(6_000)[1..], [(later, Some(Fault::Idle))]);
}

#[test]
fn a_client_without_a_slot_gets_the_next_free_one() {
    let mut bench = Bench::new(|limits| limits.clients = 1);
    let first = bench.open();
    let late = bench.open();
    bench.service.closed(first);
    bench.say(late, 1, get());
    assert_eq!(bench.read().len(), 1);
    assert_eq!(bench.pass(6_000), []);
}

#[test]
fn requests_of_this_process_are_answered_separately() {
    let mut bench = Bench::new(|_| ());
    let asked = |id, op| Asked { id, wait: Micros::millis(10), bytes: 0, op: Ok(op) };
    let status = || unreachable!("nobody asks for the status");
    bench.service.call(at(0), asked(5, get()), status);
    let request = bench.service.take_requests().remove(0);
    assert_eq!(request.deadline, at(10));
    bench.answer(&request, done(Answer::Node(None)));
    assert_eq!(bench.service.next_own(), Some((5, done(Answer::Node(None)))));
    bench.service.call(at(0), asked(6, get()), status);
    let request = bench.service.take_requests().remove(0);
    bench.service.abandon(request.ticket);
    assert_eq!(bench.service.take_forgotten(), [request.ticket]);
    bench.service.stop();
    bench.service.call(at(0), asked(7, get()), status);
    assert_eq!(bench.service.next_own(), Some((7, End::Refused(RefuseReason::Stopping))));
}

#[test]
fn refusals_are_sent_in_order_too() {
    let mut bench = Bench::new(|limits| limits.value = 3);
    let conn = bench.open();
    bench.say(conn, 1, get());
    let large = Command::Set { path: path("a"), value: b"four".as_slice().into() };
    bench.say(conn, 2, Op::Write(large));
    let invalid = Err(End::Invalid("no".into()).into());
    let asked = Asked { id: 3, wait: Micros::new(0), bytes: 9, op: invalid };
    bench.client(conn).sent.push_back(asked);
    let asked = bench.read();
    assert_eq!((asked.len(), bench.write()), (1, vec![]));
    bench.answer(&asked[0], done(Answer::Node(None)));
    assert_eq!(bench.write(), [(conn, 1), (conn, 2), (conn, 3)]);
}

#[test]
fn a_client_that_has_closed_its_side_gets_all_its_replies() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    bench.say(conn, 1, get());
    bench.client(conn).ended = true;
    let asked = bench.read();
    assert_eq!((bench.write(), bench.net.closed.len()), (vec![], 0));
    bench.answer(&asked[0], done(Answer::Node(None)));
    bench.service.write(at(0), &mut bench.net);
    assert_eq!(bench.net.closed, [(conn, None)]);
}

#[test]
fn a_connection_that_ends_amid_a_request_is_closed() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    bench.begin(conn, 50);
    bench.client(conn).partial_read = 0;
    bench.client(conn).ended = true;
    bench.read_all();
    assert_eq!(bench.net.closed, [(conn, None)]);
}
