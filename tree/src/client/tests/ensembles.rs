//! Tests of clients whose ensemble is set up again, and of nodes that do not belong to an ensemble
//! yet.

use super::ms;
use super::sessions::{SessionHarness, done_result, path};
use crate::api::{
    Attachment, Command, Op, Query, Refusal, RequestResult, Response, Secret, SessionCommand,
    SessionError, Watch, WatchReport, WatchScope, WatchStatus,
};
use crate::client::{
    Action, AnyClient, Client, Config, Event, NodeEnsemble, Position, SessionConfig, SessionState,
    WatchEvent, Watcher,
};
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::types::{ClusterId, ConnId, Micros, ReadLevel, RequestId, Revision, SessionId};

const FIRST_ENSEMBLE: NodeEnsemble = NodeEnsemble::Serving(ClusterId::new(1));
const SECOND_ENSEMBLE: NodeEnsemble = NodeEnsemble::Serving(ClusterId::new(2));

fn submit(id: u64, op: Op) -> Event<Op, Response> {
    Event::Submit { id: RequestId::new(id), op, deadline: ms(5_000) }
}

fn local_read() -> Op {
    let query = Query::Get { path: path("a") };
    Op::Read { query, level: ReadLevel::Local(Revision::ZERO) }
}

fn sent_ops(out: &[Action<Op, Response>]) -> Vec<&Op> {
    let sent_ops = out.iter().filter_map(|action| match action {
        Action::Send { op, .. } => Some(op),
        _ => None,
    });
    sent_ops.collect()
}

#[test]
fn a_client_forgets_the_revisions_of_a_replaced_ensemble() {
    let mut client = Client::new(Config::new(1), 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.on_connected(ms(0), ConnId::new(1), FIRST_ENSEMBLE, &mut out);
    let result = done_result(60, Response::KeyValue(None));
    client.handle(ms(1), Event::Received { conn: ConnId::new(1), result }, &mut out);
    assert_eq!(client.last_seen_revision(), Revision::new(60));
    client.handle(ms(2), Event::Closed(ConnId::new(1)), &mut out);
    out.clear();
    client.handle(ms(900), submit(2, local_read()), &mut out);
    let mut other = client.clone();
    let idle = NodeEnsemble::Idle(ClusterId::new(2));
    other.on_connected(ms(901), ConnId::new(2), idle, &mut out);
    assert_eq!(
        (other.last_seen_revision(), sent_ops(&out).len()),
        (Revision::new(60), 0),
        "a node that does not serve"
    );
    client.on_connected(ms(901), ConnId::new(2), SECOND_ENSEMBLE, &mut out);
    assert_eq!(sent_ops(&out), [&local_read()], "it waits for no revision of the first ensemble");
}

#[test]
fn a_command_for_a_session_does_not_reach_another_ensemble() {
    let attachment = Attachment { session: SessionId::new(5), since: Revision::new(5) };
    let end_session = Op::Write(Command::Session(SessionCommand::End(attachment)));
    let mut client = AnyClient::new(Config::new(1), None, 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, Op::Status), &mut out);
    client.on_connected(ms(0), ConnId::new(1), FIRST_ENSEMBLE, &mut out);
    client.handle(ms(1), submit(2, end_session), &mut out);
    client.handle(ms(2), Event::Closed(ConnId::new(1)), &mut out);
    out.clear();
    client.handle(ms(900), Event::Tick, &mut out);
    client.on_connected(ms(901), ConnId::new(2), SECOND_ENSEMBLE, &mut out);
    assert_eq!(sent_ops(&out), [&Op::Status]);
    let ended = Action::Done { id: RequestId::new(2), result: RequestResult::Unknown };
    assert!(out.contains(&ended), "the first ensemble may have done it: {out:?}");
}

#[test]
fn unformed_node_receives_only_status_requests() {
    let mut client = Client::new(Config::new(2), 7, ms(0));
    let mut out = Vec::new();
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.handle(ms(0), submit(2, Op::Status), &mut out);
    client.on_connected(ms(0), ConnId::new(1), NodeEnsemble::Unformed, &mut out);
    assert_eq!(sent_ops(&out), [&Op::Status]);
    out.clear();
    client.handle(ms(1), Event::Tick, &mut out);
    assert_matches!(out[..], [Action::Connect { endpoint: 1, .. }], "{out:?}");
    client.on_connected(ms(2), ConnId::new(2), NodeEnsemble::Unformed, &mut out);
    client.handle(ms(5_000), Event::Tick, &mut out);
    let result = RequestResult::Refused(Refusal::NoLeader);
    assert!(out.contains(&Action::Done { id: RequestId::new(1), result }), "{out:?}");
}

#[test]
fn liveness_read_works_before_ensemble_has_formed() {
    let mut out = Vec::new();
    let mut client = Client::new(Config::new(1), 7, ms(0));
    client.handle(ms(0), submit(1, local_read()), &mut out);
    client.on_connected(ms(0), ConnId::new(1), NodeEnsemble::Unformed, &mut out);
    assert_eq!(sent_ops(&out), [&local_read()]);
    // A client that has seen an ensemble does not read the empty state of a node that does not
    // belong to an ensemble yet.
    let mut client = Client::new(Config::new(1), 7, ms(0));
    client.handle(ms(0), submit(1, Op::Status), &mut out);
    client.on_connected(ms(0), ConnId::new(1), FIRST_ENSEMBLE, &mut out);
    client.handle(ms(1), Event::Closed(ConnId::new(1)), &mut out);
    client.handle(ms(1), submit(2, local_read()), &mut out);
    out.clear();
    client.handle(ms(900), Event::Tick, &mut out);
    client.on_connected(ms(901), ConnId::new(2), NodeEnsemble::Unformed, &mut out);
    assert!(!sent_ops(&out).contains(&&local_read()), "{out:?}");
}

#[test]
fn leaderless_node_at_only_endpoint_gets_half_the_timeout() {
    let wait_millis = |ensemble| {
        let mut client = Client::new(Config::new(1), 7, ms(0));
        let mut out = Vec::new();
        client.handle(ms(0), submit(1, local_read()), &mut out);
        client.on_connected(ms(0), ConnId::new(1), ensemble, &mut out);
        let Some(Action::Send { timeout: wait, .. }) = out.last() else { panic!("{out:?}") };
        wait.get() / 1000
    };
    assert_eq!(wait_millis(FIRST_ENSEMBLE), 4_800);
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
        let mut client = AnyClient::new(Config::new(1), session, 7, ms(0));
        let mut out = Vec::new();
        let write = Command::Set { path: path("a"), value: b"b".as_slice().into() };
        client.handle(ms(0), submit(1, Op::Write(write)), &mut out);
        client.handle(ms(0), submit(2, local_read()), &mut out);
        out.clear();
        client.expire_all(&mut out);
        for id in [1, 2].map(RequestId::new) {
            let result = RequestResult::Refused(Refusal::TimedOut);
            assert!(out.contains(&Action::Done { id, result }), "{out:?}");
        }
        assert_eq!(client.pending_count(), 0);
        client.on_connected(ms(1), ConnId::new(1), FIRST_ENSEMBLE, &mut out);
        assert_eq!(sent_ops(&out), [&Op::Status; 0]);
    }
}

#[test]
fn a_session_ends_with_its_ensemble() {
    let mut harness = SessionHarness::new();
    harness.session.on_connected(ms(0), ConnId::new(9), FIRST_ENSEMBLE, &mut harness.out);
    assert_matches!(harness.session.state(), SessionState::Open(..), "a stray connection");
    for (conn, ensemble) in [(2, FIRST_ENSEMBLE), (3, SECOND_ENSEMBLE)] {
        assert_matches!(harness.session.state(), SessionState::Open(..));
        harness.handle(Event::Closed(ConnId::new(conn - 1)));
        harness.now_ms += 1_000;
        harness.submit_write(conn, harness.now_ms + 100);
        harness.session.on_connected(
            ms(harness.now_ms),
            ConnId::new(conn),
            ensemble,
            &mut harness.out,
        );
    }
    assert_eq!(harness.session.state(), SessionState::Ended(SessionError::Gone));
    let result = done_result(0, Response::Session(Err(SessionError::Gone)));
    let last = Action::Done { id: RequestId::new(3), result };
    assert!(harness.out.contains(&last), "{:?}", harness.out);
}

/// Resumes a watch from revision 60 of the first ensemble, at a node with the given ensemble and
/// revision 5. Returns the reports and the new position.
fn resume_watch(ensemble: NodeEnsemble) -> (Vec<WatchEvent>, Option<Position>) {
    let watch = Watch { path: path("a"), scope: WatchScope::Node, values: true };
    let position = Position::new(Revision::new(60), Some(ClusterId::new(1)));
    let mut watcher = Watcher::resume(Config::new(1), watch, position, 7, ms(0));
    let mut out = Vec::new();
    let mut events = Vec::new();
    watcher.handle(ms(0), Event::Tick, &mut out, &mut events);
    let conn = ConnId::new(1);
    watcher.on_connected(ms(0), conn, ensemble, &mut out, &mut events);
    let watch_reply = Response::Changes(WatchReport { changes: vec![], status: WatchStatus::Live });
    for response in [watch_reply, Response::KeyValue(None)] {
        let event = Event::Received { conn, result: done_result(5, response) };
        watcher.handle(ms(1), event, &mut out, &mut events);
    }
    (events, watcher.position())
}

#[test]
fn a_watch_restarts_in_another_ensemble() {
    let (events, position) = resume_watch(SECOND_ENSEMBLE);
    assert_eq!(
        events,
        [WatchEvent::Lost(Revision::new(5)), WatchEvent::State(vec![]), WatchEvent::Whole]
    );
    assert_eq!(position, Some(Position::new(Revision::new(5), Some(ClusterId::new(2)))));
    let watch = Watch { path: path("a"), scope: WatchScope::Node, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, None, 7, ms(0));
    let mut out = Vec::new();
    let mut events = Vec::new();
    watcher.handle(ms(0), Event::Tick, &mut out, &mut events);
    let idle = NodeEnsemble::Idle(ClusterId::new(1));
    watcher.on_connected(ms(0), ConnId::new(1), idle, &mut out, &mut events);
    assert_eq!(watcher.ensemble(), Some(ClusterId::new(1)), "the node may serve the watch later");
    let (events, position) = resume_watch(NodeEnsemble::Unformed);
    assert_eq!(events, [], "such a node cannot report changes");
    assert_eq!(position, Some(Position::new(Revision::new(60), Some(ClusterId::new(1)))));
}
