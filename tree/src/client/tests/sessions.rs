//! Tests of clients with a session.

use super::ms;
use crate::api::{
    Attachment, Command, ExpectedState, KeyValue, Op, Path, Query, Refusal, RequestResult,
    Response, Secret, SessionCommand, SessionError, SessionInfo, Stat, Step, StepResult, Txn,
    TxnResult, Watch, WatchReport, WatchScope, WatchStatus,
};
use crate::client::{
    Action, AnyClient, Client, Config, Event, Session, SessionConfig, SessionState,
};
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::types::{
    ConnId, Instant, Micros, ReadLevel, RequestId, Revision, SessionId, WallTime,
};

pub(super) fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

/// A client with an open session, the time in milliseconds, and the client's latest actions.
pub(super) struct SessionHarness {
    pub(super) session: Session,
    pub(super) now_ms: u64,
    pub(super) out: Vec<Action<Op, Response>>,
}

impl SessionHarness {
    pub(super) fn new() -> Self {
        let config = SessionConfig {
            timeout: Micros::millis(600_000),
            secret: Secret::new([7; 16]),
            resume: None,
        };
        let session = Session::new(Config::new(1), config, 7, ms(0));
        let mut harness = Self { session, now_ms: 0, out: Vec::new() };
        harness.submit_write(1, 100);
        let conn = ConnId::new(1);
        harness.handle(Event::Connected(conn));
        harness.handle(Event::Received { conn, result: session_opened_reply() });
        harness.handle(Event::Received {
            conn,
            result: done_result(6, Response::Written(Ok(Stat::default()))),
        });
        assert_eq!(harness.session.pending_count(), 0);
        harness.out.clear();
        harness
    }

    pub(super) fn handle(&mut self, event: Event<Op, Response>) {
        self.session.handle(ms(self.now_ms), event, &mut self.out);
    }

    pub(super) fn submit_write(&mut self, id: u64, deadline_ms: u64) {
        let command = Command::Set { path: path("a"), value: b"1".as_slice().into() };
        let id = RequestId::new(id);
        let op = Op::Write(command);
        self.handle(Event::Submit { id, op, deadline: ms(deadline_ms) });
    }

    fn sent_command(action: &Action<Op, Response>) -> Option<&Command> {
        match action {
            Action::Send { op: Op::Write(command), .. } => Some(command),
            _ => None,
        }
    }

    /// Refuses every request until the caller gets a result. Returns the time in milliseconds, and
    /// the result.
    fn refuse_until_write_completes(&mut self) -> (u64, RequestResult<Response>) {
        loop {
            let mut actions = core::mem::take(&mut self.out);
            actions.reverse();
            while let Some(action) = actions.pop() {
                match action {
                    Action::Connect { conn, .. } => self.handle(Event::Connected(conn)),
                    Action::Send { conn, .. } => {
                        let result = RequestResult::Refused(Refusal::NoLeader);
                        self.handle(Event::Received { conn, result });
                    }
                    Action::Done { result, .. } => return (self.now_ms, result),
                    Action::Close(_) => {}
                }
                actions.extend(self.out.drain(..).rev());
            }
            let deadline_ms = self.session.deadline().map_or(0, Instant::as_micros).div_ceil(1000);
            self.now_ms = deadline_ms.max(self.now_ms + 1);
            self.handle(Event::Tick);
        }
    }
}

/// The answer to a command that opens a session.
fn session_opened_reply() -> RequestResult<Response> {
    let info = SessionInfo {
        attachment: Attachment { session: SessionId::new(5), since: Revision::new(5) },
        opened_at: WallTime::default(),
        timeout: 600_000,
        last: 0,
        keys: 0,
    };
    done_result(5, Response::Session(Ok(info)))
}

pub(super) fn done_result(revision: u64, response: Response) -> RequestResult<Response> {
    RequestResult::Done { revision: Revision::new(revision), response }
}

#[test]
fn a_refused_write_is_retried_until_its_deadline() {
    for deadline_ms in [10_000, 300_000] {
        let mut harness = SessionHarness::new();
        harness.submit_write(2, deadline_ms);
        assert_eq!(
            harness.refuse_until_write_completes(),
            (deadline_ms, RequestResult::Refused(Refusal::NoLeader))
        );
    }
}

#[test]
fn a_session_continues_after_unrelated_errors() {
    let mut harness = SessionHarness::new();
    harness.now_ms = 300_000;
    harness.handle(Event::Tick);
    // A keepalive can be repeated, so the client sends it on the idle connection.
    let conn = ConnId::new(1);
    assert_matches!(harness.out[..], [Action::Send { .. }], "{:?}", harness.out);
    let result = done_result(7, Response::Session(Err(SessionError::Answered)));
    harness.handle(Event::Received { conn, result });
    assert_matches!(harness.session.state(), SessionState::Open(..));
}

#[test]
fn unanswered_attempt_makes_write_outcome_unknown() {
    let mut harness = SessionHarness::new();
    harness.submit_write(2, 5_000);
    assert_matches!(harness.out[..], [Action::Send { .. }], "{:?}", harness.out);
    harness.out.clear();
    harness.handle(Event::Closed(ConnId::new(1)));
    assert_eq!(harness.refuse_until_write_completes(), (5_000, RequestResult::Unknown));
}

/// Sends a request to end a session, answers it with `make_result`, and returns the session's new
/// state.
fn state_after_end_request(
    make_result: impl FnOnce(SessionInfo) -> RequestResult<Response>,
) -> SessionState {
    let mut harness = SessionHarness::new();
    let SessionState::Open(info, lease_end) = harness.session.state() else { panic!("it is open") };
    assert_eq!(lease_end, ms(540_000), "a tenth less than the timeout");
    harness.session.end(ms(0), RequestId::new(2), ms(5_000), &mut harness.out);
    assert_eq!(harness.session.state(), SessionState::Open(info, ms(0)), "it may end at any time");
    assert_matches!(harness.out[..], [Action::Send { .. }], "{:?}", harness.out);
    harness.out.clear();
    let result = make_result(info);
    harness.handle(Event::Received { conn: ConnId::new(1), result: result.clone() });
    if !matches!(result, RequestResult::Refused(_)) {
        assert_eq!(harness.out, [Action::Done { id: RequestId::new(2), result }]);
    }
    harness.now_ms = 5_000;
    harness.handle(Event::Tick);
    assert_eq!(harness.session.pending_count(), 0);
    harness.session.state()
}

#[test]
fn a_write_tries_other_nodes_if_one_has_no_space() {
    let no_space: RequestResult<Response> = RequestResult::Refused(Refusal::NoSpace);
    let mut client = Client::new(Config::new(3), 7, ms(0));
    let mut out = Vec::new();
    let command = Command::Set { path: path("a"), value: b"1".as_slice().into() };
    for id in [1, 2, 3].map(RequestId::new) {
        let op = Op::Write(command.clone());
        client.handle(ms(0), Event::Submit { id, op, deadline: ms(9_000) }, &mut out);
    }
    let mut tried_endpoints = Vec::new();
    let mut finished_count = 0;
    for now in 0..9_000 {
        for action in core::mem::take(&mut out) {
            match action {
                Action::Connect { conn, endpoint } => {
                    tried_endpoints.push(endpoint);
                    client.handle(ms(now), Event::Connected(conn), &mut out);
                }
                Action::Send { conn, .. } => {
                    client.handle(
                        ms(now),
                        Event::Received { conn, result: no_space.clone() },
                        &mut out,
                    );
                }
                Action::Done { result, .. } => {
                    assert_eq!((result, &tried_endpoints[..]), (no_space.clone(), &[0, 1, 2][..]));
                    finished_count += 1;
                }
                Action::Close(_) => {}
            }
        }
        client.handle(ms(now), Event::Tick, &mut out);
    }
    assert_eq!(finished_count, 3);
}

#[test]
fn session_state_follows_result_of_end_request() {
    let gone = SessionState::Ended(SessionError::Gone);
    assert_eq!(state_after_end_request(|info| done_result(9, Response::Session(Ok(info)))), gone);
    assert_eq!(
        state_after_end_request(|_| done_result(9, Response::Session(Err(SessionError::Gone)))),
        gone
    );
    let moved =
        state_after_end_request(|_| done_result(9, Response::Session(Err(SessionError::Moved))));
    assert_eq!(moved, SessionState::Ended(SessionError::Moved));
    let refused = state_after_end_request(|_| RequestResult::Refused(Refusal::Busy));
    assert_matches!(refused, SessionState::Open(_, lease_end) if lease_end == ms(540_000));
}

#[test]
fn session_is_not_reused_after_unanswered_end_request() {
    let mut harness = SessionHarness::new();
    harness.session.end(ms(0), RequestId::new(2), ms(5_000), &mut harness.out);
    harness.handle(Event::Closed(ConnId::new(1)));
    assert_eq!(harness.refuse_until_write_completes(), (5_000, RequestResult::Unknown));
    assert_eq!(harness.session.state(), SessionState::Ended(SessionError::Gone));
    let id = RequestId::new(3);
    harness.session.end(ms(5_000), id, ms(9_000), &mut harness.out);
    assert_eq!(
        harness.out.last(),
        Some(&Action::Done { id, result: RequestResult::Unknown }),
        "it may exist"
    );
}

#[test]
fn a_session_that_is_being_opened_is_ended_once_it_is_open() {
    let config = SessionConfig {
        timeout: Micros::millis(9_000),
        secret: Secret::new([7; 16]),
        resume: None,
    };
    let mut session = Session::new(Config::new(1), config, 7, ms(0));
    let mut out = Vec::new();
    session.end(ms(0), RequestId::new(1), ms(900), &mut out);
    let gone = done_result(0, Response::Session(Err(SessionError::Gone)));
    assert_eq!(out, [Action::Done { id: RequestId::new(1), result: gone }], "there is none");
    out.clear();
    let mut harness = SessionHarness { session, now_ms: 0, out };
    harness.submit_write(2, 900);
    harness.handle(Event::Connected(ConnId::new(1)));
    harness.session.end(ms(0), RequestId::new(3), ms(900), &mut harness.out);
    assert_eq!(harness.session.pending_count(), 2);
    harness.out.clear();
    harness.handle(Event::Received { conn: ConnId::new(1), result: session_opened_reply() });
    let sent: Vec<_> = harness.out.iter().filter_map(SessionHarness::sent_command).collect();
    assert_matches!(
        sent[..],
        [Command::Sequenced(..), Command::Session(SessionCommand::End(_))],
        "{sent:?}"
    );
}

#[test]
fn an_idle_client_soon_reconnects_and_pauses_between_failed_attempts() {
    let mut harness = SessionHarness::new();
    harness.handle(Event::Closed(ConnId::new(1)));
    let mut attempts = Vec::new();
    while harness.now_ms < 30_000 {
        let deadline_ms = harness.session.deadline().unwrap().as_micros().div_ceil(1000);
        assert!(deadline_ms > harness.now_ms, "a busy loop at {deadline_ms} ms");
        harness.now_ms = deadline_ms;
        harness.handle(Event::Tick);
        while let Some(action) = harness.out.pop() {
            if let Action::Connect { conn, .. } = action {
                attempts.push(deadline_ms);
                harness.handle(Event::ConnectFailed(conn));
            }
        }
    }
    assert!(attempts.first().is_some_and(|first| *first <= 1_000), "{attempts:?}");
    assert!(attempts.len() < 150, "{attempts:?}");
}

#[test]
fn a_write_is_not_sent_again_after_its_result_was_reported() {
    let mut harness = SessionHarness::new();
    harness.submit_write(2, 500);
    harness.handle(Event::Closed(ConnId::new(1)));
    assert_eq!(harness.refuse_until_write_completes(), (500, RequestResult::Unknown));
    let mut actions = core::mem::take(&mut harness.out);
    while let Some(action) = actions.pop() {
        if let Action::Connect { conn, .. } = action {
            harness.handle(Event::Connected(conn));
        }
        if let Some(Command::Sequenced(_, command)) = SessionHarness::sent_command(&action) {
            assert_eq!(**command, Command::Txn(Txn::default()));
        }
        actions.append(&mut harness.out);
    }
}

#[test]
fn expired_unsent_writes_are_dropped() {
    let mut harness = SessionHarness::new();
    harness.handle(Event::Closed(ConnId::new(1)));
    for id in 2..10_000 {
        harness.now_ms += 10;
        harness.submit_write(id, harness.now_ms + 100);
        assert!(!harness.out.iter().any(|action| matches!(action, Action::Send { .. })));
        harness.out.clear();
        assert!(
            harness.session.stored_write_count() < 300,
            "{}",
            harness.session.stored_write_count()
        );
    }
}

#[test]
fn watch_events_are_not_mistaken_for_replies() {
    let watch = Watch { path: path("a"), scope: WatchScope::Node, values: true };
    let queries = [Query::Watch { watch, after: None }, Query::Get { path: path("b") }];
    let mut client = AnyClient::new(Config::new(1), None, 7, ms(0));
    let mut out = Vec::new();
    for (id, query) in (1..).zip(queries) {
        let op = Op::Read { query, level: ReadLevel::Linearizable };
        let event = Event::Submit { id: RequestId::new(id), op, deadline: ms(9_000) };
        client.handle(ms(0), event, &mut out);
    }
    let first = ConnId::new(1);
    let second = ConnId::new(2);
    client.handle(ms(1), Event::Connected(first), &mut out);
    out.clear();
    let report = done_result(
        5,
        Response::Changes(WatchReport { changes: vec![], status: WatchStatus::Live }),
    );
    for _ in 0..3 {
        client.handle(ms(2), Event::Received { conn: first, result: report.clone() }, &mut out);
    }
    let watch_done = Action::Done { id: RequestId::new(1), result: report };
    let connect = Action::Connect { conn: second, endpoint: 0 };
    assert_eq!(out, [watch_done, Action::Close(first), connect]);
    client.handle(ms(3), Event::Connected(second), &mut out);
    let result = done_result(6, Response::KeyValue(None));
    client.handle(ms(4), Event::Received { conn: second, result: result.clone() }, &mut out);
    assert_eq!(out.last(), Some(&Action::Done { id: RequestId::new(2), result }));
}

#[test]
fn a_session_keeps_a_connection_that_transfers_a_large_reply() {
    let mut harness = SessionHarness::new();
    let op = Op::Read { query: Query::Get { path: path("a") }, level: ReadLevel::Linearizable };
    harness.handle(Event::Submit { id: RequestId::new(2), op, deadline: ms(9_000) });
    let close = Action::Close(ConnId::new(1));
    harness.session.on_transfer_progress(ms(900), ConnId::new(1));
    harness.now_ms = 1_899;
    harness.handle(Event::Tick);
    assert!(!harness.out.contains(&close), "{:?}", harness.out);
    harness.now_ms = 1_900;
    harness.handle(Event::Tick);
    assert!(harness.out.contains(&close), "{:?}", harness.out);
}

#[test]
fn a_client_renews_its_lease_before_a_large_write() {
    let mut harness = SessionHarness::new();
    let command = Command::Set { path: path("a"), value: vec![0; 100_000].into() };
    let id = RequestId::new(2);
    let op = Op::Write(command);
    let deadline = ms(900_000);
    harness.handle(Event::Submit { id, op, deadline });
    let is_keepalive = |op: &Op| matches!(op, Op::Read { query: Query::Session(_), .. });
    let sent = harness.out.iter().filter_map(|action| match action {
        Action::Send { op, .. } => Some(is_keepalive(op)),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [true, false], "{:?}", harness.out);
    // The keepalive is answered. When the next keepalive is due, the write is still being
    // transferred, so this keepalive must wait behind the write.
    let SessionState::Open(info, _) = harness.session.state() else { panic!("it is open") };
    let result = done_result(7, Response::Session(Ok(info)));
    harness.handle(Event::Received { conn: ConnId::new(1), result });
    harness.now_ms = 200_000;
    harness.session.on_transfer_progress(ms(199_999), ConnId::new(1));
    harness.handle(Event::Tick);
    harness.out.clear();
    // The connection breaks during the transfer. On the new connection, the client sends the
    // keepalive before the write.
    harness.handle(Event::Closed(ConnId::new(1)));
    let deadline_ms = harness.session.deadline().unwrap().as_micros().div_ceil(1000);
    harness.now_ms = deadline_ms;
    harness.handle(Event::Tick);
    harness.out.clear();
    harness.handle(Event::Connected(ConnId::new(2)));
    let sent = harness.out.iter().filter_map(|action| match action {
        Action::Send { op, .. } => Some(is_keepalive(op)),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [true, false], "{:?}", harness.out);
}

#[test]
fn failed_cas_returns_current_value_despite_lost_response() {
    let mut harness = SessionHarness::new();
    let conn = ConnId::new(1);
    let key = KeyValue { path: path("a"), value: None, stat: Stat::default() };
    let response = |checks_passed, value: Option<&[u8]>| {
        let key_value = KeyValue { value: value.map(Into::into), ..key.clone() };
        let steps = Ok(vec![StepResult::Read(Some(key_value))]);
        Response::Txn(TxnResult { checks_passed, steps })
    };
    let change = Step::Delete { path: path("a"), recursive: false };
    let txn = Txn::compare_or_get(path("a"), ExpectedState::Absent, change);
    let op = Op::Write(Command::Txn(txn));
    harness.handle(Event::Submit { id: RequestId::new(2), op, deadline: ms(1_000) });
    // The ensemble repeats a stored answer, which has no values.
    harness.handle(Event::Received { conn, result: done_result(7, response(false, None)) });
    assert!(!harness.out.iter().any(|it| matches!(it, Action::Done { .. })), "{:?}", harness.out);
    harness.handle(Event::Received { conn, result: done_result(9, response(false, Some(b"1"))) });
    let result = done_result(9, response(false, Some(b"1")));
    assert_eq!(harness.out.last(), Some(&Action::Done { id: RequestId::new(2), result }));
    assert_eq!(harness.session.pending_count(), 0);
}

#[test]
fn client_closes_connection_of_ended_session() {
    let mut harness = SessionHarness::new();
    let conn = ConnId::new(1);
    harness.submit_write(2, 1_000);
    let gone = Response::Session(Err(SessionError::Gone));
    harness.handle(Event::Received { conn, result: done_result(7, gone) });
    let query = Query::Get { path: path("a") };
    let op = Op::Read { query, level: ReadLevel::Linearizable };
    harness.handle(Event::Submit { id: RequestId::new(3), op, deadline: ms(1_000) });
    assert!(harness.out.contains(&Action::Close(conn)), "{:?}", harness.out);
    assert_matches!(harness.out.last(), Some(Action::Connect { .. }), "{:?}", harness.out);
}
