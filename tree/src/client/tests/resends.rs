//! Tests of how often the writes of a session are sent and logged.

use super::ms;
use super::sessions::path;
use crate::api::{Command, Op, ParentPolicy, RequestResult, Response, Secret, Step, Txn};
use crate::client::{Action, Config, Event, Session, SessionConfig};
use crate::store::Store;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{EntryMeta, Micros, RequestId, Revision, WallTime};

/// A client with a session, its time in milliseconds, and its latest actions.
struct SessionHarness {
    session: Session,
    now_ms: u64,
    out: Vec<Action<Op, Response>>,
    tree: Store,
    /// Number of log entries.
    log_entry_count: u64,
}

impl SessionHarness {
    fn new() -> Self {
        Self::with_timeout(3_600_000)
    }

    fn with_timeout(millis: u64) -> Self {
        let timeout = Micros::millis(millis);
        let secret = Secret::new([7; 16]);
        let config = SessionConfig { timeout, secret, resume: None };
        let session = Session::new(Config::new(3), config, 7, ms(0));
        Self { session, now_ms: 0, out: Vec::new(), tree: Store::empty(), log_entry_count: 0 }
    }

    fn handle(&mut self, event: Event<Op, Response>) {
        self.session.handle(ms(self.now_ms), event, &mut self.out);
    }

    /// Submits a transaction with this number of steps.
    fn submit_write(&mut self, id: u64, steps: usize) {
        let step = |number| Step::Set {
            path: path(&format!("k{number}")),
            value: b"1".as_slice().into(),
            parents: ParentPolicy::Make,
        };
        let txn = Txn { then: (0..steps).map(step).collect(), ..Txn::default() };
        let id = RequestId::new(id);
        let op = Op::Write(Command::Txn(txn));
        self.handle(Event::Submit { id, op, deadline: ms(self.now_ms + 60_000) });
    }

    /// Answers all requests as a node does, until the client sends no more. Returns the number of
    /// successful writes.
    fn reply_to_all_requests(&mut self) -> u64 {
        let mut succeeded = 0;
        while !self.out.is_empty() {
            // The requests arrive together, so the node logs them before it applies any of them.
            let mut in_flight = BTreeSet::new();
            let mut requests = Vec::new();
            for action in mem::take(&mut self.out) {
                match action {
                    Action::Connect { conn, .. } => self.handle(Event::Connected(conn)),
                    Action::Send { conn, op: Op::Write(command), .. } => {
                        let command = command.encode();
                        let stored_result =
                            self.tree.known_response(&command, |name| in_flight.contains(name));
                        in_flight.extend(
                            Store::command_id(&command).filter(|_| stored_result.is_none()),
                        );
                        requests.push((conn, command, stored_result));
                    }
                    Action::Done {
                        result: RequestResult::Done { response: Response::Txn(txn_result), .. },
                        ..
                    } => {
                        succeeded += u64::from(txn_result.steps.is_ok());
                    }
                    other => panic!("{other:?}"),
                }
            }
            for (conn, command, stored_result) in requests {
                let (revision, response) = stored_result.unwrap_or_else(|| {
                    self.log_entry_count += 1;
                    let revision = Revision::new(self.log_entry_count);
                    let meta =
                        EntryMeta { revision, time: WallTime::from_millis(1_800_000_000_000) };
                    (revision, self.tree.apply(meta, &command))
                });
                self.handle(Event::Received {
                    conn,
                    result: RequestResult::Done { revision, response },
                });
            }
        }
        succeeded
    }

    /// Accepts connections, but answers nothing until the time `end_ms`. Returns the times at which
    /// the client sends a request, in whole seconds.
    fn send_times_without_replies(&mut self, end_ms: u64) -> Vec<u64> {
        let mut send_times = Vec::new();
        while self.now_ms < end_ms {
            for action in mem::take(&mut self.out) {
                match action {
                    Action::Connect { conn, .. } => self.handle(Event::Connected(conn)),
                    Action::Send { .. } => send_times.push(self.now_ms / 1000),
                    Action::Close(_) | Action::Done { .. } => {}
                }
            }
            if self.out.is_empty() {
                self.now_ms = self.session.deadline().unwrap().as_micros().div_ceil(1000);
                self.handle(Event::Tick);
            }
        }
        send_times
    }
}

#[test]
fn transactions_with_large_results_are_logged_about_once() {
    const WRITE_COUNT: u64 = 400;
    let mut harness = SessionHarness::new();
    (1..=WRITE_COUNT).for_each(|id| harness.submit_write(id, 200));
    assert_eq!(harness.reply_to_all_requests(), WRITE_COUNT);
    // The client sends 128 writes before it learns how few results the session can store.
    assert!(
        (WRITE_COUNT + 100..WRITE_COUNT + 160).contains(&harness.log_entry_count),
        "{} entries",
        harness.log_entry_count
    );
}

#[test]
fn write_timeout_doubles_with_each_resend() {
    let mut harness = SessionHarness::new();
    harness.submit_write(1, 1);
    harness.reply_to_all_requests();
    harness.submit_write(2, 1);
    assert_eq!(harness.send_times_without_replies(50_000), [0, 1, 3, 7, 15, 31]);
}

#[test]
fn slow_reply_temporarily_extends_write_timeout() {
    let mut harness = SessionHarness::new();
    harness.submit_write(1, 1);
    harness.reply_to_all_requests();
    harness.submit_write(2, 1);
    harness.now_ms += 2_500;
    harness.reply_to_all_requests();
    harness.submit_write(3, 1);
    assert_eq!(harness.send_times_without_replies(11_000), [2, 10]);

    let mut harness = SessionHarness::new();
    harness.submit_write(1, 1);
    harness.now_ms += 400;
    harness.reply_to_all_requests();
    harness.submit_write(2, 1);
    assert_eq!(
        harness.send_times_without_replies(2_000),
        [0, 1],
        "an answer in time changes nothing"
    );
}

#[test]
fn extended_timeout_ends_before_session_expires() {
    let mut harness = SessionHarness::with_timeout(9_000);
    harness.submit_write(1, 1);
    harness.reply_to_all_requests();
    harness.submit_write(2, 1);
    harness.now_ms += 2_500;
    harness.reply_to_all_requests();
    harness.submit_write(3, 1);
    let mut send_times = harness.send_times_without_replies(7_000);
    send_times.dedup();
    assert_eq!(
        send_times.last(),
        Some(&6),
        "{send_times:?}: after two thirds of the session's timeout"
    );
}

#[test]
fn session_open_timeout_doubles_with_each_resend() {
    let mut harness = SessionHarness::new();
    harness.submit_write(1, 1);
    assert_eq!(harness.send_times_without_replies(50_000), [0, 1, 3, 7, 15, 31]);
}
