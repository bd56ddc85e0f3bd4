//! Tests of a client whose session has no user when access is turned on.

use super::sessions::{SessionHarness, done_result};
use crate::api::{
    Command, Op, Refusal, RequestResult, Response, Secret, SessionCommand, SessionError, Stat,
};
use crate::client::{Action, Config, Event, Session, SessionConfig, SessionState};
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::types::{ConnId, Instant, Micros, RequestId};

const CONN: ConnId = ConnId::new(1);
const DENIED: Response = Response::Session(Err(SessionError::Denied));

impl SessionHarness {
    /// Passes a response to the client. Returns the requests that it sends in return.
    fn respond(&mut self, response: Response) -> Vec<Op> {
        self.out.clear();
        self.handle(Event::Received { conn: CONN, result: done_result(9, response) });
        let sent_op = |action: &Action<Op, Response>| match action {
            Action::Send { op, .. } => Some(op.clone()),
            _ => None,
        };
        self.out.iter().filter_map(sent_op).collect()
    }

    fn results(&self) -> Vec<RequestResult<Response>> {
        let result = |action: &Action<Op, Response>| match action {
            Action::Done { result, .. } => Some(result.clone()),
            _ => None,
        };
        self.out.iter().filter_map(result).collect()
    }

    /// Denies the oldest request, and expects a claim. Returns the response that confirms it.
    fn deny_and_expect_claim(&mut self) -> Response {
        let sent = self.respond(DENIED);
        let SessionState::Open(info, _) = self.session.state() else {
            panic!("the session is lost")
        };
        let claim =
            SessionCommand::Claim { attachment: info.attachment, secret: Secret::new([7; 16]) };
        assert_eq!(sent, [Op::Write(Command::Session(claim))]);
        assert_eq!(self.results(), []);
        Response::Session(Ok(info))
    }
}

#[test]
fn denied_writes_are_repeated_in_order_after_one_claim() {
    let mut harness = SessionHarness::new();
    harness.submit_write(2, 5_000);
    harness.submit_write(3, 5_000);
    let claimed = harness.deny_and_expect_claim();
    assert_eq!(harness.respond(DENIED), []);
    let sequence = |op: &Op| match op {
        Op::Write(Command::Sequenced(seq, _)) => seq.sequence,
        other => panic!("{other:?}"),
    };
    assert_eq!(harness.respond(claimed).iter().map(sequence).collect::<Vec<_>>(), [2, 3]);
    let written = Response::Written(Ok(Stat::default()));
    harness.respond(written.clone());
    assert_eq!(harness.results(), [done_result(9, written)]);
}

#[test]
fn only_the_keepalive_after_a_claim_renews_the_lease() {
    let mut harness = SessionHarness::new();
    let state = harness.session.state();
    harness.now_ms = 200_000;
    harness.handle(Event::Tick);
    let claimed = harness.deny_and_expect_claim();
    assert_matches!(harness.respond(claimed.clone())[..], [Op::Read { .. }]);
    assert_eq!(harness.session.state(), state);
    harness.respond(claimed);
    assert_ne!(harness.session.state(), state);
}

#[test]
fn a_denied_end_is_repeated_after_a_claim() {
    let mut harness = SessionHarness::new();
    let deadline = Instant::from_micros(5_000_000);
    harness.session.end(Instant::default(), RequestId::new(2), deadline, &mut harness.out);
    let claimed = harness.deny_and_expect_claim();
    let sent = harness.respond(claimed);
    assert_matches!(sent[..], [Op::Write(Command::Session(SessionCommand::End(_)))]);
}

#[test]
fn a_denied_claim_ends_the_session() {
    let mut harness = SessionHarness::new();
    harness.submit_write(2, 5_000);
    harness.deny_and_expect_claim();
    assert_eq!(harness.respond(DENIED), []);
    assert_eq!(harness.session.state(), SessionState::Ended(SessionError::Denied));
    assert_eq!(harness.session.pending_count(), 0);
}

#[test]
fn a_write_fails_at_once_if_the_client_may_not_open_a_session() {
    let timeout = Micros::millis(10_000);
    let config = SessionConfig { timeout, secret: Secret::new([7; 16]), resume: None };
    let session = Session::new(Config::new(1), config, 7, Instant::default());
    let mut harness = SessionHarness { session, now_ms: 0, out: Vec::new() };
    harness.submit_write(1, 5_000);
    harness.handle(Event::Connected(CONN));
    harness.respond(Response::PermissionDenied);
    assert_eq!(harness.results(), [RequestResult::Refused(Refusal::PermissionDenied)]);
    assert_eq!(harness.session.stored_write_count(), 0, "nothing makes the client try again");
}
