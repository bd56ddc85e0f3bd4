//! Checks how a replica handles requests: it does a limited amount of work in each step, and cleans
//! up after cancelled requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::{App, ClientRequest, Input, News, Outputs, Replica, Request};
use zabkeeper_core::store::{Answer, Command, Path, Query, Secret, SessionCommand, Tree};
use zabkeeper_core::words::{
    End, Epoch, Incarnation, Instant, Micros, NodeId, Now, ReadLevel, RefuseReason, Revision,
    SessionId, Ticket, Txid, Version,
};
use zabkeeper_core::zab::{
    Action, Body, Config, Entry, Event, Identity, Limits, Member, Membership, Position, Recovered,
    RestoreError,
};

/// A single node, whose disk completes writes immediately.
struct Alone {
    replica: Replica<Tree>,
    out: Outputs<Tree>,
    tickets: u64,
    now: Now,
}

fn fresh_disk() -> Recovered {
    let node = NodeId::new(1);
    let member = Member::initial("host1:5001", "host1:5002");
    let membership = Arc::new(Membership::initial(BTreeMap::from([(node, member)])));
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
    Recovered::fresh(identity, membership)
}

impl Alone {
    fn start() -> Self {
        Self::limited(Limits::default())
    }

    fn limited(limits: Limits) -> Self {
        let now = Now::default();
        let config = Config { limits, ..Config::new(NodeId::new(1)) };
        let (replica, out) = Replica::restore(config, fresh_disk(), Tree::empty(), 1, now).unwrap();
        let mut alone = Self { replica, out, tickets: 0, now };
        alone.settle();
        alone
    }

    /// Handles an input and the completion of the resulting disk writes. Returns the replies.
    fn give(&mut self, input: Input<Query>) -> Vec<(Ticket, End<Answer>)> {
        self.now.at = self.now.at.after(Micros::new(1));
        self.replica.handle(self.now, input, &mut self.out);
        self.settle()
    }

    fn settle(&mut self) -> Vec<(Ticket, End<Answer>)> {
        let mut done = VecDeque::new();
        loop {
            for action in std::mem::take(&mut self.out.actions) {
                if let Action::Persist { id, .. } = action {
                    done.push_back(id);
                }
            }
            let Some(id) = done.pop_front() else {
                return self.out.news.drain(..).filter_map(News::into_reply).collect();
            };
            let input = Input::Event(Event::Persisted(id));
            self.replica.handle(self.now, input, &mut self.out);
        }
    }

    fn ask(&mut self, requests: impl IntoIterator<Item = Request<Query>>) -> Input<Query> {
        let request = |request| {
            self.tickets += 1;
            let ticket = Ticket::new(self.tickets);
            ClientRequest { ticket, deadline: Instant::from_micros(1_000_000), request }
        };
        Input::Requests(requests.into_iter().map(request).collect())
    }

    /// Handles an input and all steps that follow. Returns the replies of each step.
    fn steps(&mut self, input: Input<Query>) -> Vec<Vec<Answer>> {
        let answers = |replies: Vec<(Ticket, End<Answer>)>| {
            let answer = |(_, reply)| match reply {
                End::Done { answer, .. } => answer,
                other => panic!("{other:?} is no answer to a read"),
            };
            replies.into_iter().map(answer).collect()
        };
        let mut steps = vec![answers(self.give(input))];
        while self.replica.deadline() == Some(Instant::default()) {
            steps.push(answers(self.give(Input::Event(Event::Tick))));
        }
        steps
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn read(query: Query, level: ReadLevel) -> Request<Query> {
    Request::Read { query, level }
}

const LEVELS: [ReadLevel; 2] = [ReadLevel::Linearizable, ReadLevel::Local(Revision::ZERO)];

#[test]
fn a_step_makes_one_large_or_a_thousand_small_answers() {
    let mut alone = Alone::start();
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let writes = alone.ask((0..1_500).map(|n| Request::Write(set(n).encode())));
    assert_eq!(alone.give(writes).len(), 1_500);

    let list = |limit| {
        let path = path("dir");
        Query::List { path, recursive: false, after: None, limit, values: false }
    };
    for level in LEVELS {
        let input = alone.ask((0..4).map(|_| read(list(10_000), level)));
        let counts: Vec<_> = alone.steps(input).iter().map(Vec::len).collect();
        assert_eq!(counts, [1, 1, 1, 1]);
        let input = alone.ask((0..100).map(|_| read(list(24), level)));
        let counts: Vec<_> = alone.steps(input).iter().map(Vec::len).collect();
        assert_eq!(counts, [40, 40, 20]);
        let get = |n| Query::Get { path: path(&format!("dir/{n}")) };
        let input = alone.ask((0..1_500).map(|n| read(get(n), level)));
        let steps = alone.steps(input);
        assert_eq!(steps.iter().map(Vec::len).collect::<Vec<_>>(), [1_000, 500]);
        assert!(steps.iter().flatten().all(|answer| matches!(answer, Answer::Node(Some(_)))));
    }
}

#[test]
fn a_cancelled_read_is_not_answered() {
    let mut alone = Alone::start();
    let get = Query::Get { path: path("dir") };
    for level in LEVELS {
        let first = alone.tickets + 1;
        let input = alone.ask((0..1_002).map(|_| read(get.clone(), level)));
        assert_eq!(alone.give(input).len(), 1_000);
        let forgotten = vec![Ticket::new(first + 1_000)];
        let replies = alone.give(Input::Event(Event::Forget(forgotten)));
        let answered: Vec<_> = replies.into_iter().map(|(ticket, _)| ticket).collect();
        assert_eq!(answered, [Ticket::new(first + 1_001)]);
    }
}

#[test]
fn no_more_reads_wait_for_room_than_requests_may_wait() {
    let limits = Limits { read_part: 2, pending_requests: 5, ..Limits::default() };
    for level in LEVELS {
        let mut alone = Alone::limited(limits.clone());
        let get = Query::Get { path: path("dir") };
        // Each input contains five reads, but the node answers fewer than five per step.
        let mut busy = 0;
        for _ in 0..4 {
            let input = alone.ask((0..5).map(|_| read(get.clone(), level)));
            let replies = alone.give(input);
            assert!(alone.replica.put_off() <= 5);
            let refused = End::Refused(RefuseReason::Busy);
            busy += replies.iter().filter(|(_, reply)| *reply == refused).count();
        }
        assert!(busy > 0);
        // All reads that were accepted are answered.
        let mut answered = 0;
        while alone.replica.put_off() > 0 {
            answered += alone.give(Input::Event(Event::Tick)).len();
        }
        assert_eq!(answered, 5);
    }
}

#[test]
fn a_step_without_room_answers_one_read_all_the_same() {
    let mut alone = Alone::limited(Limits { read_part: 0, ..Limits::default() });
    let get = Query::Get { path: path("dir") };
    let input = alone.ask((0..3).map(|_| read(get.clone(), ReadLevel::Local(Revision::ZERO))));
    let counts: Vec<_> = alone.steps(input).iter().map(Vec::len).collect();
    assert_eq!(counts, [1, 1, 1]);
}

#[test]
fn a_step_applies_a_limited_number_of_entries() {
    let mut alone = Alone::limited(Limits { apply_part: 10, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let input = alone.ask((0..40).map(|n| Request::Write(set(n).encode())));
    let first = alone.tickets - 39;
    // The cost of a write depends on the number of changed keys, here two: the written key and its
    // parent. So a step reaches its cost limit of 10 after a few writes.
    let mut answered: Vec<(Ticket, End<Answer>)> = alone.give(input);
    let mut steps = 1;
    // This read must see all writes that were committed before it arrived.
    let get = Query::Get { path: path("dir/39") };
    let asked = alone.ask([read(get, ReadLevel::Linearizable)]);
    answered.extend(alone.give(asked));
    while alone.replica.is_applying() {
        assert_eq!(alone.replica.deadline(), Some(Instant::default()));
        let status = alone.replica.status();
        assert!(status.applied <= status.committed);
        assert_eq!(status.digest, alone.replica.app().digest());
        let replies = alone.give(Input::Event(Event::Tick));
        assert!(replies.len() <= 10, "{} in one step", replies.len());
        answered.extend(replies);
        steps += 1;
    }
    assert!(steps >= 8, "{steps} steps");
    let tickets: Vec<u64> = answered.iter().map(|(ticket, _)| ticket.get()).collect();
    assert_eq!(tickets, (first..=first + 40).collect::<Vec<_>>(), "in their order");
    let Some((_, End::Done { answer, .. })) = answered.last() else { panic!("a read") };
    assert!(matches!(answer, Answer::Node(Some(_))));
}

#[test]
fn a_step_applies_no_more_bytes_than_a_window_has() {
    let mut alone = Alone::limited(Limits { window_bytes: 10_000, ..Limits::default() });
    let value = |n: u8| Command::Set { path: path("key"), value: [n; 1_000].as_slice().into() };
    let input = alone.ask((0..40).map(|n| Request::Write(value(n).encode())));
    let mut steps = vec![alone.give(input).len()];
    while alone.replica.is_applying() {
        steps.push(alone.give(Input::Event(Event::Tick)).len());
    }
    // Each entry is slightly larger than 1,000 bytes. So a step reaches its limit of 10,000 bytes
    // with the tenth entry, and ends.
    assert_eq!(steps, [10, 10, 10, 10]);
}

#[test]
fn a_cancelled_write_is_not_answered() {
    let mut alone = Alone::limited(Limits { apply_part: 4, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let input = alone.ask((0..10).map(|n| Request::Write(set(n).encode())));
    let answered = alone.give(input).len();
    assert!(alone.replica.is_applying());
    let last = Ticket::new(alone.tickets);
    alone.give(Input::Event(Event::Forget(vec![last])));
    let mut rest = Vec::new();
    while alone.replica.is_applying() {
        rest.extend(alone.give(Input::Event(Event::Tick)));
    }
    assert!(rest.iter().all(|(ticket, _)| *ticket != last), "{rest:?}");
    assert_eq!(alone.replica.app().len(), 12, "it was done all the same");
    assert!(answered < 10);
}

fn open_session() -> Request<Query> {
    let secret = Secret::new([7; Secret::BYTES]);
    let open = SessionCommand::Open { secret, timeout: 60_000, keeps: true };
    Request::Write(Command::Session(open).encode())
}

fn session_ids(alone: &Alone) -> Vec<SessionId> {
    match alone.replica.app().query(&Query::Sessions { after: None, limit: 100 }) {
        Answer::Sessions { sessions, .. } => {
            sessions.iter().map(|info| info.attachment.session).collect()
        }
        other => panic!("{other:?} is no list of sessions"),
    }
}

/// Cancels the last request, and returns all replies that follow.
fn cancel_last(alone: &mut Alone) -> Vec<(Ticket, End<Answer>)> {
    let last = Ticket::new(alone.tickets);
    let mut replies = alone.give(Input::Event(Event::Forget(vec![last])));
    while alone.replica.is_applying() {
        replies.extend(alone.give(Input::Event(Event::Tick)));
    }
    replies
}

#[test]
fn a_session_ends_if_its_client_leaves_before_the_commit() {
    let mut alone = Alone::start();
    let before = alone.replica.node().applied().revision.get();
    let input = alone.ask([open_session(), open_session()]);
    alone.replica.handle(alone.now, input, &mut alone.out);
    let replies = cancel_last(&mut alone);
    let [(_, End::Done { answer: Answer::Session(Ok(info)), .. })] = replies.as_slice() else {
        panic!("only the first client waits, but the replies are {replies:?}");
    };
    assert_eq!(session_ids(&alone), [info.attachment.session]);
    let entries = alone.replica.node().applied().revision.get() - before;
    assert_eq!(entries, 3, "two sessions were opened, and one was ended");
}

#[test]
fn a_session_ends_if_its_client_leaves_before_it_is_applied() {
    let mut alone = Alone::limited(Limits { apply_part: 1, ..Limits::default() });
    let input = alone.ask((0..10).map(|_| open_session()));
    let mut replies = alone.give(input);
    assert!(replies.len() < 9);
    replies.extend(cancel_last(&mut alone));
    assert_eq!((replies.len(), session_ids(&alone).len()), (9, 9));
}

#[test]
fn a_session_stays_if_its_client_leaves_after_the_answer() {
    let mut alone = Alone::start();
    let input = alone.ask([open_session()]);
    assert_eq!(alone.give(input).len(), 1);
    assert_eq!(cancel_last(&mut alone), []);
    assert_eq!(session_ids(&alone).len(), 1);
}

#[test]
fn a_session_that_is_not_proposed_yet_is_never_opened() {
    let mut alone = Alone::start();
    let before = alone.replica.node().applied().revision.get();
    // The leader holds the second request back until the disk has stored the first.
    for _ in 0..2 {
        let input = alone.ask([open_session()]);
        alone.replica.handle(alone.now, input, &mut alone.out);
    }
    let forget = Input::Event(Event::Forget(vec![Ticket::new(alone.tickets)]));
    assert_eq!(alone.give(forget).len(), 1);
    assert_eq!(alone.replica.node().applied().revision.get() - before, 1);
}

#[test]
fn one_command_that_deletes_much_is_a_step_of_its_own() {
    let mut alone = Alone::limited(Limits { apply_part: 30, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    for n in 0..100 {
        let input = alone.ask([Request::Write(set(n).encode())]);
        assert_eq!(alone.give(input).len(), 1);
    }
    let delete = Command::Delete { path: path("dir"), recursive: true };
    let input = alone.ask([delete.encode(), set(1).encode()].map(Request::Write));
    assert_eq!(alone.give(input).len(), 0, "what was said before leaves first");
    assert_eq!(alone.give(Input::Event(Event::Tick)).len(), 1);
    assert_eq!(alone.give(Input::Event(Event::Tick)).len(), 1);
}

#[test]
fn unknown_commands_are_refused_before_they_are_logged() {
    let mut alone = Alone::start();
    let last = alone.replica.status().last;
    let input = alone.ask([Request::Write([2, 1].as_slice().into())]);
    let refused = alone.give(input);
    assert!(matches!(refused[..], [(_, End::Refused(RefuseReason::Unsupported))]), "{refused:?}");
    assert_eq!(alone.replica.status().last, last);
}

#[test]
fn a_log_with_a_command_of_a_newer_release_starts_no_node() {
    let (txid, now) = (Txid::first(Epoch::new(1)), Now::default());
    let newer = Body::Command([2, 1].as_slice().into());
    let newer = Entry::new(Position::ZERO, txid, now.wall, None, newer);
    let disk = Recovered { entries: vec![newer], ..fresh_disk() };
    let started = Replica::restore(Config::new(NodeId::new(1)), disk, Tree::empty(), 2, now);
    assert_eq!(started.err(), Some(RestoreError::Unsupported(txid)));
}

#[test]
fn data_of_a_newer_feature_level_starts_no_node() {
    let (config, mut disk) = (Config::new(NodeId::new(1)), fresh_disk());
    let newer = Version::new(config.versions.newest().get() + 1);
    disk.base.membership = Arc::new(Membership::clone(&disk.base.membership).with_level(newer));
    let started = Replica::restore(config, disk, Tree::empty(), 2, Now::default());
    assert_eq!(started.err(), Some(RestoreError::Unsupported(Txid::ZERO)));
}

#[test]
fn a_full_state_refuses_growth_before_it_is_logged() {
    let mut alone = Alone::limited(Limits { state_bytes: 4 << 10, ..Limits::default() });
    let set = |n, bytes: usize| {
        let value = vec![1; bytes].into();
        Request::Write(Command::Set { path: path(&format!("{n}")), value }.encode())
    };
    let refused = |replies: &[(Ticket, End<Answer>)]| {
        matches!(replies, [(_, End::Refused(RefuseReason::NoSpace))])
    };
    let mut stored = 0;
    loop {
        let input = alone.ask([set(stored, 512)]);
        if refused(&alone.give(input)) {
            break;
        }
        stored += 1;
    }
    assert!((4..8).contains(&stored), "{stored} values of 512 bytes in 4096");
    let last = alone.replica.status().last;
    let input = alone.ask([set(stored, 1)]);
    assert!(refused(&alone.give(input)));
    assert_eq!(alone.replica.status().last, last);
    let input = alone.ask([set(0, 512)]);
    assert!(!refused(&alone.give(input)), "a value of the same size takes no more room");
    let delete = Command::Delete { path: path("0"), recursive: false };
    let input = alone.ask([Request::Write(delete.encode())]);
    assert!(!refused(&alone.give(input)));
    let input = alone.ask([set(0, 512)]);
    assert!(!refused(&alone.give(input)));
}
