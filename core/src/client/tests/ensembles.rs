//! Tests of clients whose ensemble is set up again, and of nodes that do not belong to an ensemble
//! yet.

use super::ms;
use super::sessions::{World, done, path};
use crate::client::{
    Action, Caller, Client, Config, Event, Heard, NodeEnsemble, Position, SessionConfig,
    SessionState, Watcher,
};
use crate::store::{
    Answer, Attachment, Changes, Command, Op, Query, Reach, Secret, SessionCommand, SessionError,
    Then, Watch,
};
use crate::words::{
    ClusterId, ConnId, End, Micros, ReadLevel, RefuseReason, Revision, SessionId, Ticket,
};
use alloc::vec;
use alloc::vec::Vec;

const FIRST: NodeEnsemble = NodeEnsemble::Of(ClusterId::new(1));
const SECOND: NodeEnsemble = NodeEnsemble::Of(ClusterId::new(2));

fn submit(id: u64, op: Op) -> Event<Op, Answer> {
    Event::Submit { id: Ticket::new(id), op, deadline: ms(5_000) }
}

fn local_read() -> Op {
    let query = Query::Get { path: path("a") };
    Op::Read { query, level: ReadLevel::Local(Revision::ZERO) }
}

fn sent(out: &[Action<Op, Answer>]) -> Vec<&Op> {
    let sent = out.iter().filter_map(|action| match action {
        Action::Send { op, .. } => Some(op),
        _ => None,
    });
    sent.collect()
}

#[test]
fn a_client_forgets_the_revisions_of_a_replaced_ensemble() {
    let mut client = Client::new(Config::new(1), 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.connected_to(ms(0), ConnId::new(1), FIRST, &mut out);
    let end = done(60, Answer::Node(None));
    client.handle(ms(1), Event::Received { conn: ConnId::new(1), end }, &mut out);
    assert_eq!(client.seen(), Revision::new(60));
    client.handle(ms(2), Event::Closed(ConnId::new(1)), &mut out);
    out.clear();
    client.handle(ms(900), submit(2, local_read()), &mut out);
    let mut other = client.clone();
    let idle = NodeEnsemble::Idle(ClusterId::new(2));
    other.connected_to(ms(901), ConnId::new(2), idle, &mut out);
    assert_eq!(
        (other.seen(), sent(&out).len()),
        (Revision::new(60), 0),
        "a node that does not serve"
    );
    client.connected_to(ms(901), ConnId::new(2), SECOND, &mut out);
    assert_eq!(sent(&out), [&local_read()], "it waits for no revision of the first ensemble");
}

#[test]
fn a_command_for_a_session_does_not_reach_another_ensemble() {
    let by = Attachment { session: SessionId::new(5), since: Revision::new(5) };
    let end = Op::Write(Command::Session(SessionCommand::End(by)));
    let mut client = Caller::new(Config::new(1), None, 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, Op::Status), &mut out);
    client.connected_to(ms(0), ConnId::new(1), FIRST, &mut out);
    client.handle(ms(1), submit(2, end), &mut out);
    client.handle(ms(2), Event::Closed(ConnId::new(1)), &mut out);
    out.clear();
    client.handle(ms(900), Event::Tick, &mut out);
    client.connected_to(ms(901), ConnId::new(2), SECOND, &mut out);
    assert_eq!(sent(&out), [&Op::Status]);
    let ended = Action::Done { id: Ticket::new(2), end: End::Unknown };
    assert!(out.contains(&ended), "the first ensemble may have done it: {out:?}");
}

#[test]
fn a_node_without_an_ensemble_is_only_asked_about_itself() {
    let mut client = Client::new(Config::new(2), 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.handle(ms(0), submit(2, Op::Status), &mut out);
    client.connected_to(ms(0), ConnId::new(1), NodeEnsemble::Unformed, &mut out);
    assert_eq!(sent(&out), [&Op::Status]);
    out.clear();
    client.handle(ms(1), Event::Tick, &mut out);
    assert!(matches!(out[..], [Action::Connect { endpoint: 1, .. }]), "{out:?}");
    client.connected_to(ms(2), ConnId::new(2), NodeEnsemble::Unformed, &mut out);
    client.handle(ms(5_000), Event::Tick, &mut out);
    let end = End::Refused(RefuseReason::NoLeader);
    assert!(out.contains(&Action::Done { id: Ticket::new(1), end }), "{out:?}");
}

#[test]
fn a_probe_works_before_the_ensemble_has_formed() {
    let mut out = Vec::new();
    let mut client = Client::new(Config::new(1), 7, ms(0));
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.connected_to(ms(0), ConnId::new(1), NodeEnsemble::Unformed, &mut out);
    assert_eq!(sent(&out), [&local_read()]);
    // A client that has seen an ensemble does not read the empty state of a node that does not
    // belong to an ensemble yet.
    let mut client = Client::new(Config::new(1), 7, ms(0));
    client.handle(ms(0), submit(1, Op::Status), &mut out);
    client.connected_to(ms(0), ConnId::new(1), FIRST, &mut out);
    client.handle(ms(1), Event::Closed(ConnId::new(1)), &mut out);
    client.handle(ms(1), submit(2, local_read()), &mut out);
    out.clear();
    client.handle(ms(900), Event::Tick, &mut out);
    client.connected_to(ms(901), ConnId::new(2), NodeEnsemble::Unformed, &mut out);
    assert!(!sent(&out).contains(&&local_read()), "{out:?}");
}

#[test]
fn a_leaderless_node_at_the_only_endpoint_gets_half_of_the_time() {
    let wait_millis = |ensemble| {
        let mut client = Client::new(Config::new(1), 7, ms(0));
        let mut out = Vec::new();
        client.handle(ms(0), submit(1, local_read()), &mut out);
        client.connected_to(ms(0), ConnId::new(1), ensemble, &mut out);
        let Some(Action::Send { wait, .. }) = out.last() else { panic!("{out:?}") };
        wait.get() / 1000
    };
    assert_eq!(wait_millis(FIRST), 4_800);
    assert_eq!(wait_millis(NodeEnsemble::Idle(ClusterId::new(1))), 2_400);
}

#[test]
fn requests_that_are_expired_early_are_never_sent() {
    let session = SessionConfig {
        timeout: Micros::millis(10_000),
        secret: Secret::new([7; 16]),
        resume: None,
    };
    for session in [None, Some(session)] {
        let mut client = Caller::new(Config::new(1), session, 7, ms(0));
        let mut out = Vec::new();
        let write = Command::Set { path: path("a"), value: b"b".as_slice().into() };
        client.handle(ms(0), submit(1, Op::Write(write)), &mut out);
        client.handle(ms(0), submit(2, local_read()), &mut out);
        out.clear();
        client.expire_all(&mut out);
        for id in [1, 2].map(Ticket::new) {
            let end = End::Refused(RefuseReason::TimedOut);
            assert!(out.contains(&Action::Done { id, end }), "{out:?}");
        }
        assert_eq!(client.pending(), 0);
        client.connected_to(ms(1), ConnId::new(1), FIRST, &mut out);
        assert_eq!(sent(&out), [&Op::Status; 0]);
    }
}

#[test]
fn a_session_ends_with_its_ensemble() {
    let mut world = World::new();
    world.session.connected_to(ms(0), ConnId::new(9), FIRST, &mut world.out);
    assert!(matches!(world.session.state(), SessionState::Open(..)), "a stray connection");
    for (conn, ensemble) in [(2, FIRST), (3, SECOND)] {
        assert!(matches!(world.session.state(), SessionState::Open(..)));
        world.handle(Event::Closed(ConnId::new(conn - 1)));
        world.now += 1_000;
        world.write(conn, world.now + 100);
        world.session.connected_to(ms(world.now), ConnId::new(conn), ensemble, &mut world.out);
    }
    assert_eq!(world.session.state(), SessionState::Ended(SessionError::Gone));
    let end = done(0, Answer::Session(Err(SessionError::Gone)));
    let last = Action::Done { id: Ticket::new(3), end };
    assert!(world.out.contains(&last), "{:?}", world.out);
}

/// Resumes a watch from revision 60 of the first ensemble, at a node with the given ensemble and
/// revision 5. Returns the reports and the new position.
fn resumed(ensemble: NodeEnsemble) -> (Vec<Heard>, Option<Position>) {
    let watch = Watch { path: path("a"), reach: Reach::Node, values: true };
    let position = Position::new(Revision::new(60), Some(ClusterId::new(1)));
    let mut watcher = Watcher::resume(Config::new(1), watch, position, 7, ms(0));
    let (mut out, mut heard) = (Vec::new(), Vec::new());
    watcher.handle(ms(0), Event::Tick, &mut out, &mut heard);
    let conn = ConnId::new(1);
    watcher.connected_to(ms(0), conn, ensemble, &mut out, &mut heard);
    let set = Answer::Changes(Changes { told: vec![], then: Then::Live });
    for answer in [set, Answer::Node(None)] {
        let event = Event::Received { conn, end: done(5, answer) };
        watcher.handle(ms(1), event, &mut out, &mut heard);
    }
    (heard, watcher.position())
}

#[test]
fn a_watch_restarts_in_another_ensemble() {
    let (heard, position) = resumed(SECOND);
    assert_eq!(heard, [Heard::Lost(Revision::new(5)), Heard::State(vec![]), Heard::Whole]);
    assert_eq!(position, Some(Position::new(Revision::new(5), Some(ClusterId::new(2)))));
    let watch = Watch { path: path("a"), reach: Reach::Node, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, None, 7, ms(0));
    let (mut out, mut heard) = (Vec::new(), Vec::new());
    watcher.handle(ms(0), Event::Tick, &mut out, &mut heard);
    let idle = NodeEnsemble::Idle(ClusterId::new(1));
    watcher.connected_to(ms(0), ConnId::new(1), idle, &mut out, &mut heard);
    assert_eq!(watcher.ensemble(), Some(ClusterId::new(1)), "the node may serve the watch later");
    let (heard, position) = resumed(NodeEnsemble::Unformed);
    assert_eq!(heard, [], "such a node cannot tell of changes");
    assert_eq!(position, Some(Position::new(Revision::new(60), Some(ClusterId::new(1)))));
}
