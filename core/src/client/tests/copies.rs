//! Tests of how often the writes of a session are sent and logged.

use super::ms;
use super::sessions::path;
use crate::client::{Action, Config, Event, Session, SessionConfig};
use crate::replica::App;
use crate::store::{Answer, Command, Op, Parents, Secret, Step, Tree, Txn};
use crate::words::{End, Micros, Moment, Revision, Ticket, WallTime};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use core::mem;

/// A client with a session, its time in milliseconds, and its latest actions.
struct World {
    session: Session,
    now: u64,
    out: Vec<Action<Op, Answer>>,
    tree: Tree,
    /// Number of log entries.
    logged: u64,
}

impl World {
    fn new() -> Self {
        Self::with_timeout(3_600_000)
    }

    fn with_timeout(millis: u64) -> Self {
        let (timeout, secret) = (Micros::millis(millis), Secret::new([7; 16]));
        let config = SessionConfig { timeout, secret, resume: None };
        let session = Session::new(Config::new(3), config, 7, ms(0));
        Self { session, now: 0, out: Vec::new(), tree: Tree::empty(), logged: 0 }
    }

    fn handle(&mut self, event: Event<Op, Answer>) {
        self.session.handle(ms(self.now), event, &mut self.out);
    }

    /// Submits a transaction with this number of steps.
    fn write(&mut self, id: u64, steps: usize) {
        let step = |number| Step::Set {
            path: path(&format!("k{number}")),
            value: b"1".as_slice().into(),
            parents: Parents::Make,
        };
        let txn = Txn { then: (0..steps).map(step).collect(), ..Txn::default() };
        let (id, op) = (Ticket::new(id), Op::Write(Command::Transact(txn)));
        self.handle(Event::Submit { id, op, deadline: ms(self.now + 60_000) });
    }

    /// Answers all requests as a node does, until the client sends no more. Returns the number of
    /// successful writes.
    fn serve(&mut self) -> u64 {
        let mut done = 0;
        while !self.out.is_empty() {
            // The requests arrive together, so the node logs them before it applies any of them.
            let (mut under_way, mut requests) = (BTreeSet::new(), Vec::new());
            for action in mem::take(&mut self.out) {
                match action {
                    Action::Connect { conn, .. } => self.handle(Event::Connected(conn)),
                    Action::Send { conn, op: Op::Write(command), .. } => {
                        let command = command.encode();
                        let known = self.tree.recall(&command, |name| under_way.contains(name));
                        under_way.extend(Tree::name(&command).filter(|_| known.is_none()));
                        requests.push((conn, command, known));
                    }
                    Action::Done {
                        end: End::Done { answer: Answer::Transacted(it), .. }, ..
                    } => {
                        done += u64::from(it.steps.is_ok());
                    }
                    other => panic!("{other:?}"),
                }
            }
            for (conn, command, known) in requests {
                let (revision, answer) = known.unwrap_or_else(|| {
                    self.logged += 1;
                    let revision = Revision::new(self.logged);
                    let at = Moment { revision, time: WallTime::from_millis(1_800_000_000_000) };
                    (revision, self.tree.apply(at, &command))
                });
                self.handle(Event::Received { conn, end: End::Done { revision, answer } });
            }
        }
        done
    }

    /// Accepts connections, but answers nothing until the time `end`. Returns the times at which
    /// the client sends a request, in whole seconds.
    fn stay_silent(&mut self, end: u64) -> Vec<u64> {
        let mut sent = Vec::new();
        while self.now < end {
            for action in mem::take(&mut self.out) {
                match action {
                    Action::Connect { conn, .. } => self.handle(Event::Connected(conn)),
                    Action::Send { .. } => sent.push(self.now / 1000),
                    Action::Close(_) | Action::Done { .. } => {}
                }
            }
            if self.out.is_empty() {
                self.now = self.session.deadline().unwrap().as_micros().div_ceil(1000);
                self.handle(Event::Tick);
            }
        }
        sent
    }
}

#[test]
fn transactions_with_large_results_are_logged_about_once() {
    const WRITES: u64 = 400;
    let mut world = World::new();
    (1..=WRITES).for_each(|id| world.write(id, 200));
    assert_eq!(world.serve(), WRITES);
    // The client sends 128 writes before it learns how few results the session can store.
    assert!((WRITES + 100..WRITES + 160).contains(&world.logged), "{} entries", world.logged);
}

#[test]
fn the_timeout_of_a_write_doubles_with_each_copy() {
    let mut world = World::new();
    world.write(1, 1);
    world.serve();
    world.write(2, 1);
    assert_eq!(world.stay_silent(50_000), [0, 1, 3, 7, 15, 31]);
}

#[test]
fn a_slow_answer_makes_the_client_wait_longer_for_a_while() {
    let mut world = World::new();
    world.write(1, 1);
    world.serve();
    world.write(2, 1);
    world.now += 2_500;
    world.serve();
    world.write(3, 1);
    assert_eq!(world.stay_silent(11_000), [2, 10]);

    let mut world = World::new();
    world.write(1, 1);
    world.now += 400;
    world.serve();
    world.write(2, 1);
    assert_eq!(world.stay_silent(2_000), [0, 1], "an answer in time changes nothing");
}

#[test]
fn a_patient_client_still_leaves_a_hanging_node_in_time() {
    let mut world = World::with_timeout(9_000);
    world.write(1, 1);
    world.serve();
    world.write(2, 1);
    world.now += 2_500;
    world.serve();
    world.write(3, 1);
    let mut sent = world.stay_silent(7_000);
    sent.dedup();
    assert_eq!(sent.last(), Some(&6), "{sent:?}: after two thirds of the session's timeout");
}

#[test]
fn the_timeout_for_opening_a_session_doubles_with_each_copy() {
    let mut world = World::new();
    world.write(1, 1);
    assert_eq!(world.stay_silent(50_000), [0, 1, 3, 7, 15, 31]);
}
