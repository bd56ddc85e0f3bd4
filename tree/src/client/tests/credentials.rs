//! Tokens, and nodes that refuse a client's credentials.

use super::sessions::{SessionHarness, done_result, path};
use super::{ms, run_script};
use crate::api::{
    AccessResponse, Authentication, Op, Refusal, RequestResult, Response, Secret, Token, Watch,
    WatchScope,
};
use crate::client::{
    Action, ClientConnection, Config, Event, ReplyAction, Session, SessionConfig,
    USERS_UNSUPPORTED_MESSAGE, Watcher,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Micros, SessionId};

#[test]
fn connection_opens_only_after_the_token_is_accepted() {
    let token = Token::new([1; 32]);
    let (mut connection, ops) = ClientConnection::start_handshake_with_token(7, token);
    assert_eq!(ops, [Op::Authenticate(Some(token)), Op::Status]);
    let from_old_node = connection.clone().on_reply(7, RequestResult::Invalid("no op".into()));
    assert_eq!(from_old_node, Some(ReplyAction::Refused(Refusal::Unsupported)));
    let refusal = Refusal::AuthenticationRequired;
    let refused = connection.clone().on_reply(7, RequestResult::Refused(refusal));
    assert_eq!(refused, Some(ReplyAction::Refused(refusal)));

    let accepted = AccessResponse::Authenticated(Authentication::default());
    connection.on_reply(7, done_result(1, Response::Access(Box::new(accepted))));
    assert!(!connection.is_open());
    assert_eq!(connection.on_reply(7, RequestResult::Unknown), Some(ReplyAction::Open));
}

#[test]
fn refused_credentials_end_requests_after_one_round_of_endpoints() {
    run_script(
        3,
        "0 write t1 9000 : connect c1 e0
         1 handshake c1 plain : connect c2 e1
         2 failed c2 : connect c3 e2
         3 handshake c3 full : t1 refused TlsRequired",
    );
    run_script(
        1,
        &format!(
            "0 read t1 9000 : connect c1 e0
             1 handshake c1 old : t1 invalid: {USERS_UNSUPPORTED_MESSAGE}"
        ),
    );
}

#[test]
fn another_node_may_accept_the_credentials() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         1 handshake c1 revoked : connect c2 e1
         2 connected c2 : send c2 t1
         3 done c2 1 : t1 done 1",
    );
}

#[test]
fn deadline_during_the_round_reports_the_refusal() {
    run_script(
        2,
        "0 write t1 100 : connect c1 e0
         1 handshake c1 revoked : connect c2 e1
         100 tick : t1 refused AuthenticationRequired",
    );
}

#[test]
fn denied_permission_is_not_tried_elsewhere() {
    run_script(
        3,
        "0 write t1 9000 : connect c1 e0
         1 handshake c1 denied : t1 refused PermissionDenied
         2 write t2 9000 : connect c2 e1
         3 connected c2 : send c2 t2
         4 denied c2 : t2 refused PermissionDenied",
    );
}

#[test]
fn revoked_token_is_confirmed_by_a_new_connection() {
    run_script(
        1,
        "0 write t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         2 revoked c1 : close c1
         * tick : connect c2 e0
         99 handshake c2 revoked : t1 refused AuthenticationRequired",
    );
}

/// Refuses every handshake and request for ten seconds. Returns the number of refusals, and the
/// results for the caller.
fn refuse_everything(
    harness: &mut SessionHarness,
    reason: Refusal,
) -> (usize, Vec<RequestResult<Response>>) {
    let (mut refusal_count, mut results) = (0, Vec::new());
    let mut actions = VecDeque::new();
    while harness.now_ms < 10_000 && refusal_count < 1_000 {
        actions.extend(harness.out.drain(..));
        match actions.pop_front() {
            Some(Action::Connect { conn, .. }) => {
                refusal_count += 1;
                let now = ms(harness.now_ms);
                harness.session.on_handshake_refused(now, conn, reason, &mut harness.out);
            }
            Some(Action::Send { conn, .. }) => {
                refusal_count += 1;
                harness.handle(Event::Received { conn, result: RequestResult::Refused(reason) });
            }
            Some(Action::Done { result, .. }) => results.push(result),
            Some(Action::Close(_)) => {}
            None => {
                harness.now_ms += 1;
                harness.handle(Event::Tick);
            }
        }
    }
    (refusal_count, results)
}

#[test]
fn open_session_reports_a_denial_and_pauses_between_attempts() {
    for reason in [Refusal::PermissionDenied, Refusal::AuthenticationRequired] {
        let mut harness = SessionHarness::new();
        harness.submit_write(2, 60_000);
        let (refusal_count, results) = refuse_everything(&mut harness, reason);
        assert_eq!(results, [RequestResult::Refused(reason)]);
        assert!(refusal_count < 60, "{refusal_count} attempts");
    }
}

#[test]
fn session_that_cannot_open_ends_its_writes_before_their_deadlines() {
    let unsupported = RequestResult::Invalid(USERS_UNSUPPORTED_MESSAGE.into());
    let plain = RequestResult::Refused(Refusal::TlsRequired);
    for (reason, expected, resume) in [
        (Refusal::Unsupported, unsupported, None),
        (Refusal::TlsRequired, plain, Some(SessionId::new(5))),
    ] {
        let config =
            SessionConfig { timeout: Micros::millis(9_000), secret: Secret::new([7; 16]), resume };
        let session = Session::new(Config::new(1), config, 7, ms(0));
        let mut harness = SessionHarness { session, now_ms: 0, out: Vec::new() };
        harness.submit_write(1, 60_000);
        let (refusal_count, results) = refuse_everything(&mut harness, reason);
        assert_eq!(results, [expected]);
        assert!(refusal_count < if resume.is_some() { 60 } else { 2 }, "{refusal_count} attempts");
    }
}

#[test]
fn watch_reports_refused_credentials_and_pauses() {
    let watch = Watch { path: path("a"), scope: WatchScope::Node, values: false };
    let mut watcher = Watcher::new(Config::new(1), watch, None, 7, ms(0));
    let (mut out, mut events) = (Vec::new(), Vec::new());
    watcher.handle(ms(0), Event::Tick, &mut out, &mut events);
    let reason = Refusal::AuthenticationRequired;
    watcher.on_handshake_refused(ms(1), ConnId::new(1), reason, &mut out, &mut events);
    assert_eq!(watcher.last_refusal(), Some(&RequestResult::Refused(reason)));
    assert_eq!(out.len(), 1, "only the first attempt to connect");
    assert!(watcher.deadline() > ms(1));
}
