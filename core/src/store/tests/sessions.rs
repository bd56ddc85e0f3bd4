//! Tests of sessions, ephemeral keys, numbered commands, and the timeouts that a leader enforces.

use super::naive::entry;
use super::{changes, items, path};
use crate::replica::{App, Request};
use crate::store::{
    Answer, Attachment, Command, CommandError, DELETE_NODES, KEPT_BYTES, Lasts, Number, Owner,
    Parents, Query, Secret, SessionCommand, SessionError, SessionInfo, Signs, Transacted, Tree,
    Txn,
};
use crate::store::{Failed, Step};
use crate::words::{Instant, Micros, Moment, Now, ReadLevel, Revision, SessionId, WallTime};
use crate::zab::Hearing;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use proptest::prelude::*;

const SECRET: Secret = Secret::new([7; 16]);

/// A tree, and the number of entries applied to it.
#[derive(Clone)]
pub(super) struct World {
    pub(super) tree: Tree,
    pub(super) applied: u64,
}

impl World {
    pub(super) fn new() -> Self {
        Self { tree: Tree::empty(), applied: 0 }
    }

    pub(super) fn apply(&mut self, command: &Command) -> Answer {
        self.applied += 1;
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(command));
        self.tree.change(entry(self.applied), &bytes)
    }

    fn session(&mut self, command: SessionCommand) -> Result<SessionInfo, SessionError> {
        match self.apply(&Command::Session(command)) {
            Answer::Session(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn open(&mut self) -> Attachment {
        let open = SessionCommand::Open { secret: SECRET, timeout: 2_000, keeps: true };
        self.session(open).unwrap().attachment
    }

    pub(super) fn send(&mut self, by: Attachment, sequence: u64, command: Command) -> Answer {
        let number = Number { by, sequence, awaits: sequence };
        self.apply(&Command::Numbered(number, Box::new(command)))
    }

    fn keys(&self) -> Vec<String> {
        let all = self.tree.list(&path(""), true, None, 100, false).unwrap();
        all.nodes.iter().map(|found| found.path.to_string()).collect()
    }
}

pub(super) fn add(text: &str, lasts: Lasts) -> Step {
    Step::Add { path: path(text), value: b"v".as_slice().into(), parents: Parents::Make, lasts }
}

pub(super) fn next(above: &str, prefix: &str) -> Step {
    let (parents, lasts) = (Parents::Make, Lasts::Always);
    let value = b"".as_slice().into();
    Step::Next { above: path(above), prefix: prefix.into(), value, parents, lasts }
}

pub(super) fn txn(steps: Vec<Step>) -> Command {
    Command::Transact(Txn { then: steps, ..Txn::default() })
}

pub(super) fn failed(index: u32, why: CommandError) -> Answer {
    Answer::Transacted(Transacted { held: true, steps: Err(Failed { index, why }) })
}

fn set(text: &str, value: &str) -> Command {
    super::set(text, value)
}

#[test]
fn a_repeated_command_is_executed_once() {
    let mut world = World::new();
    let by = world.open();
    let first = world.send(by, 1, set("a", "1"));
    let digest = world.tree.digest();
    assert_eq!(world.send(by, 1, set("a", "1")), first);
    assert_eq!(world.tree.original(), Some(entry(2).revision), "as it was when it was done");
    assert_eq!(world.tree.digest(), digest);
    assert_eq!(world.tree.get(&path("a")).unwrap().stat.version, 0);
    assert!(matches!(world.send(by, 2, set("a", "2")), Answer::Written(Ok(_))));
    assert_eq!(world.tree.original(), None);
    // The second command has confirmed the result of the first command, so the tree has deleted
    // that result.
    assert_eq!(world.send(by, 1, set("a", "1")), Answer::Session(Err(SessionError::Answered)));
}

#[test]
fn a_command_waits_for_those_before_it() {
    let mut world = World::new();
    let by = world.open();
    let digest = world.tree.digest();
    assert_eq!(world.send(by, 2, set("a", "2")), Answer::Session(Err(SessionError::Gap)));
    assert_eq!(world.tree.digest(), digest);
}

#[test]
fn a_command_that_comes_too_early_needs_not_be_logged() {
    let mut world = World::new();
    let by = world.open();
    world.send(by, 1, set("a", "1"));
    let early = |sequence, awaits, under_way: u64| {
        let number = Number { by, sequence, awaits };
        let command = Command::Numbered(number, Box::new(set("a", "2"))).encode();
        world.tree.recall(&command, |name| *name == (by, under_way)).map(|(_, said)| said)
    };
    assert_eq!(early(2, 1, 0), None, "the one before it is done");
    assert_eq!(early(3, 2, 0), Some(Answer::Session(Err(SessionError::Gap))));
    assert_eq!(early(3, 2, 2), None, "the one before it is under way");
    assert_eq!(early(9, 9, 0), None, "the client has the answer to the one before it: we are late");
}

#[test]
fn only_the_last_process_that_attached_has_the_session() {
    let mut world = World::new();
    let old = world.open();
    let session = old.session;
    let attach = |secret| SessionCommand::Attach {
        session,
        secret,
        timeout: 5_000,
        upto: Revision::new(u64::MAX),
    };
    assert_eq!(world.session(attach(Secret::new([8; 16]))), Err(SessionError::Denied));
    assert!(matches!(world.send(old, 1, set("a", "1")), Answer::Written(Ok(_))));
    let info = world.session(attach(SECRET)).unwrap();
    assert_eq!((info.attachment.session, info.timeout, info.last), (session, 5_000, 1));
    assert_eq!(world.send(old, 2, set("a", "2")), Answer::Session(Err(SessionError::Moved)));
    // The client that has lost the session cannot end it.
    assert_eq!(world.session(SessionCommand::End(old)), Err(SessionError::Moved));
    assert!(matches!(world.send(info.attachment, 2, set("a", "2")), Answer::Written(Ok(_))));
    world.session(SessionCommand::End(info.attachment)).unwrap();
    assert_eq!(world.session(attach(SECRET)), Err(SessionError::Gone));
}

#[test]
fn a_late_copy_of_an_attachment_has_no_effect() {
    let mut world = World::new();
    let session = world.open().session;
    let attach = |upto| SessionCommand::Attach { session, secret: SECRET, timeout: 2_000, upto };
    let first = attach(Revision::new(1));
    let by = world.session(first).unwrap().attachment;
    assert_eq!(world.session(first), Err(SessionError::Moved));
    assert!(matches!(world.send(by, 1, set("a", "1")), Answer::Written(Ok(_))));
    assert!(world.session(attach(by.since)).is_ok());
}

#[test]
fn answers_are_kept_until_received_or_up_to_a_limit() {
    let mut world = World::new();
    let by = world.open();
    let mut sequence = 0;
    let mut send = |world: &mut World, awaits| {
        let number = Number { by, sequence: sequence + 1, awaits };
        let answer = world.apply(&Command::Numbered(number, Box::new(set("a", "1"))));
        sequence += u64::from(matches!(answer, Answer::Written(Ok(_))));
        (answer, sequence)
    };
    let (refused, done) = loop {
        let (answer, sequence) = send(&mut world, 1);
        if let Answer::Session(Err(why)) = answer {
            break (why, sequence);
        }
    };
    assert_eq!(refused, SessionError::Full);
    assert!((400..KEPT_BYTES).contains(&done), "{done} answers are kept");
    assert_eq!(world.tree.get(&path("a")).unwrap().stat.version, done - 1);
    assert!(matches!(send(&mut world, done).0, Answer::Written(Ok(_))));
}

#[test]
fn a_transaction_whose_answer_cannot_be_kept_is_not_done() {
    let mut world = World::new();
    let by = world.open();
    let steps = |count| (0..count).map(|n| add(&n.to_string(), Lasts::Always)).collect();
    assert_eq!(world.send(by, 1, txn(steps(20_000))), failed(19_999, CommandError::TooLarge));
    assert_eq!(world.keys(), [""; 0]);
    assert!(
        matches!(world.send(by, 2, txn(steps(1_000))), Answer::Transacted(it) if it.steps.is_ok())
    );
}

#[test]
fn the_end_of_a_session_is_the_end_of_its_keys_in_one_entry() {
    let mut world = World::new();
    let before = world.tree.digest();
    assert_eq!(
        world.apply(&txn(alloc::vec![add("a", Lasts::Session)])),
        failed(0, CommandError::NoSession)
    );
    let by = world.open();
    let mine = alloc::vec![add("a/1", Lasts::Session), add("b", Lasts::Session)];
    world.send(by, 1, txn(mine));
    let stat = world.tree.get(&path("a/1")).unwrap().stat;
    assert_eq!(stat.owner, Owner::Session(by.session));
    // Setting the value of an ephemeral key does not change its owner.
    world.apply(&set("b", "other"));
    assert_eq!(world.tree.get(&path("b")).unwrap().stat.owner, Owner::Session(by.session));
    assert_eq!(world.tree.len(), 4, "sessions are no nodes");
    let info = world.session(SessionCommand::End(by)).unwrap();
    assert_eq!((info.keys, info.last), (2, 1));
    let gone: Vec<_> = world.tree.effects().map(|effect| effect.path()).collect();
    assert_eq!(gone, [path("a/1"), path("b")]);
    assert_eq!(world.keys(), ["/a"]);
    world.apply(&Command::Delete { path: path("a"), recursive: false });
    let root = world.tree.get(&path("")).unwrap().stat;
    assert_eq!(root.children_version, 4);
    assert_ne!(world.tree.digest(), before);
    assert_eq!(items(&mut world.tree).len(), 1, "nothing is left of the session");
}

#[test]
fn a_session_has_a_limited_number_of_keys() {
    let mut world = World::new();
    let by = world.open();
    let most = u64::from(DELETE_NODES);
    for (index, first) in (0..most).step_by(1_000).enumerate() {
        let keys = first..most.min(first + 1_000);
        let steps = keys.map(|n| add(&n.to_string(), Lasts::Session)).collect();
        let answer = world.send(by, index as u64 + 1, txn(steps));
        assert!(matches!(answer, Answer::Transacted(done) if done.steps.is_ok()));
    }
    let one_more = || txn(alloc::vec![add("more", Lasts::Session)]);
    assert_eq!(world.send(by, 101, one_more()), failed(0, CommandError::TooMany));
    let gone = world.send(by, 102, Command::Delete { path: path("7"), recursive: false });
    assert!(matches!(gone, Answer::Written(Ok(_))));
    assert!(
        matches!(world.send(by, 103, one_more()), Answer::Transacted(done) if done.steps.is_ok())
    );
    assert_eq!(world.session(SessionCommand::End(by)).unwrap().keys, most);
    assert!(world.tree.is_empty(), "all ended with it");
}

#[test]
fn what_ends_with_a_session_has_no_children() {
    let mut world = World::new();
    let by = world.open();
    world.send(by, 1, txn(alloc::vec![add("a", Lasts::Session)]));
    let digest = world.tree.digest();
    for child in ["a/b", "a/b/c"] {
        let refused = Answer::Written(Err(CommandError::Ephemeral));
        assert_eq!(world.apply(&set(child, "1")), refused);
        assert_eq!(
            world.apply(&txn(alloc::vec![add("x", Lasts::Always), add(child, Lasts::Always)])),
            failed(1, CommandError::Ephemeral)
        );
    }
    assert_eq!(world.apply(&txn(alloc::vec![next("a", "n")])), failed(0, CommandError::Ephemeral));
    assert_eq!(world.tree.digest(), digest);
}

fn now(millis: u64) -> Now {
    Now { at: Instant::from_micros(millis * 1000), wall: WallTime::from_millis(millis) }
}

/// The other replicas have reported all keepalives to the leader.
const ALL: Hearing = Hearing { silence: Micros::millis(300), blind: Instant::from_micros(0) };

fn ask(by: Attachment) -> Request<Query> {
    Request::Read { query: Query::Session(by), level: ReadLevel::Linearizable }
}

#[test]
fn a_session_ends_after_silence_at_every_node() {
    let mut world = World::new();
    let by = world.open();
    let tree = &world.tree;
    let (mut reign, mut here, mut there) = Default::default();
    let mut ends = |from: u64, to: u64, here: &mut Signs| {
        let mut times = (from..to).step_by(50);
        times.find(|millis| !tree.reign(&mut reign, here, now(*millis), ALL).0.is_empty())
    };
    assert_eq!(ends(10_000, 11_000, &mut here), None, "a new leader grants the whole time");
    tree.notice(&mut here, now(11_000), &ask(by));
    assert_eq!(ends(11_000, 13_000, &mut here), None);
    let end = ends(13_000, 20_000, &mut here).unwrap();
    assert!((13_300..13_600).contains(&end), "it ended {end}");
    // Another replica receives a keepalive, and reports it late.
    let mut reign = Default::default();
    tree.reign(&mut reign, &mut here, now(20_000), ALL);
    tree.notice(&mut there, now(21_900), &ask(by));
    let report = tree.report(&mut there, now(22_100), false).unwrap();
    assert_eq!(tree.report(&mut there, now(22_200), false), None, "once is enough");
    assert_eq!(
        tree.report(&mut there, now(22_100), true),
        Some(report.clone()),
        "or for a new one"
    );
    tree.hear(&mut reign, now(22_150), &report);
    let ended = |millis| {
        !tree.reign(&mut reign.clone(), &mut Signs::default(), now(millis), ALL).0.is_empty()
    };
    // The leader's last check was more than four seconds ago, as if the leader had been paused. So
    // it first waits for the reports of the other replicas, and does not end the session yet.
    assert!(!ended(24_400));
    for garbage in [b"\xff".as_slice(), b"\x01\x00", &[0xff; 40]] {
        tree.hear(&mut reign, now(22_150), garbage);
    }
}

#[test]
fn each_keepalive_removes_only_a_few_outdated_ones() {
    let mut world = World::new();
    let by = world.open();
    let mut signs = Signs::default();
    (100..10_100).for_each(|session| signs.hear(SessionId::new(session), now(0).at));
    world.tree.keep_alive(&mut signs, now(1), by.session);
    assert!(signs.heard.len() > 9_900, "{} are left", signs.heard.len());
    for session in 20_000..30_000 {
        world.tree.keep_alive(&mut signs, now(2), SessionId::new(session));
    }
    assert!(signs.heard.len() < 1_100, "{} are left", signs.heard.len());
    assert_eq!(signs.fresh.len(), signs.heard.len());
    assert!(signs.heard.contains_key(&by.session), "this session is open");
}

#[test]
fn a_shorter_timeout_applies_after_the_earlier_one() {
    let mut world = World::new();
    let open = SessionCommand::Open { secret: SECRET, timeout: 60_000, keeps: true };
    let by = world.session(open).unwrap().attachment;
    let (session, upto) = (by.session, by.since);
    let attach = SessionCommand::Attach { session, secret: SECRET, timeout: 2_000, upto };
    let by = world.session(attach).unwrap().attachment;
    // Returns the time at which a new leader ends the session, if the last keepalive of the session
    // arrives at the time `heard`.
    let end = |heard: u64| {
        let (mut reign, mut signs) = Default::default();
        let mut times = (10_000..200_000).step_by(100);
        times.find(|millis| {
            if *millis <= heard {
                world.tree.notice(&mut signs, now(*millis), &ask(by));
            }
            !world.tree.reign(&mut reign, &mut signs, now(*millis), ALL).0.is_empty()
        })
    };
    assert_eq!(end(0), Some(70_000), "the earlier client may rely on it until then");
    let later = end(90_000).unwrap();
    assert!((92_000..93_000).contains(&later), "it ended {later}");
}

#[test]
fn a_new_leader_does_not_restart_an_earlier_timeout() {
    let mut world = World::new();
    let open = SessionCommand::Open { secret: SECRET, timeout: 60_000, keeps: true };
    let by = world.session(open).unwrap().attachment;
    let (session, upto) = (by.session, by.since);
    world
        .session(SessionCommand::Attach { session, secret: SECRET, timeout: 2_000, upto })
        .unwrap();
    // The replica applies the attachment as a follower, at 10 s.
    let end = |leads_from: u64| {
        let (mut reign, mut signs) = Default::default();
        world.tree.update_timers(&mut signs, now(10_000));
        let mut times = (leads_from..200_000).step_by(100);
        times.find(|millis| {
            !world.tree.reign(&mut reign, &mut signs, now(*millis), ALL).0.is_empty()
        })
    };
    assert_eq!(end(40_000), Some(70_000));
    assert_eq!(end(90_000), Some(92_400));
}

#[test]
fn a_container_that_was_used_again_is_asked_for_again() {
    let mut world = World::new();
    world.apply(&txn(alloc::vec![add("box", Lasts::Container), add("box/in", Lasts::Always)]));
    let (mut reign, mut signs) = Default::default();
    let delete = Command::Delete { path: path("box/in"), recursive: false };
    let begin = entry(90).time.as_millis();
    for round in 0..3 {
        world.apply(&delete);
        let now = now(begin + round * 100);
        assert_eq!(world.tree.reign(&mut reign, &mut signs, now, ALL).0.len(), 1, "{round}");
        // The container has a new child, so the proposed deletion would have no effect. The leader
        // must propose another deletion when the container is empty again.
        world.apply(&set("box/in", "again"));
    }
}

#[test]
fn equal_numbers_of_different_attachments_are_independent() {
    let mut world = World::new();
    let old = world.open();
    let new = Attachment { since: Revision::new(9), ..old };
    let name = |by| {
        let number = Number { by, sequence: 1, awaits: 1 };
        Tree::name(&Command::Numbered(number, Box::new(set("a", "1"))).encode())
    };
    assert_eq!(name(old), name(old));
    assert_ne!(name(old), name(new));
}

#[test]
fn a_proposed_deletion_has_no_effect_once_the_key_has_changed() {
    let mut world = World::new();
    world.apply(&txn(alloc::vec![
        add("box", Lasts::Container),
        add("box/in", Lasts::Always),
        add("short", Lasts::Millis(1_000)),
    ]));
    let time = |world: &World| entry(world.applied).time.as_millis();
    let propose = |world: &World, after: u64| -> Vec<Command> {
        let now = now(time(world) + after);
        let (mut reign, mut signs) = Default::default();
        let commands = world.tree.reign(&mut reign, &mut signs, now, ALL).0;
        let again = Now { at: now.at.after(Micros::millis(100)), ..now };
        assert_eq!(world.tree.reign(&mut reign, &mut signs, again, ALL).0, [], "once");
        commands.iter().map(|bytes| Command::decode(bytes).unwrap()).collect()
    };
    assert_eq!(propose(&world, 899), []);
    let deletion = propose(&world, 1_000);
    assert_eq!(deletion.len(), 1);
    world.apply(&set("short", "renewed"));
    world.apply(&deletion[0]);
    assert_eq!(world.keys(), ["/box", "/box/in", "/short"]);
    world.apply(&Command::Delete { path: path("box/in"), recursive: false });
    let deletion = propose(&world, 0);
    assert_eq!(deletion.len(), 1);
    let mut used = world.clone();
    used.apply(&set("box/in", "again"));
    used.apply(&deletion[0]);
    assert_eq!(used.keys(), ["/box", "/box/in", "/short"]);
    world.apply(&deletion[0]);
    assert_eq!(world.keys(), ["/short"]);
}

#[test]
fn old_logs_with_wall_clock_expiry_can_be_applied() {
    let mut world = World::new();
    world.apply(&txn(alloc::vec![add("short", Lasts::Millis(1_000))]));
    let reap = |created| Command::Reap { path: path("short"), created };
    let created = entry(1).revision;
    // All log entries so far are only a few milliseconds apart, so the key has not expired yet.
    assert_eq!(world.apply(&reap(created)), Answer::Written(Err(CommandError::Unmet)));
    let late = WallTime::from_millis(entry(1).time.as_millis() + 1_000);
    let other =
        world.tree.change(Moment { time: late, ..entry(80) }, &reap(entry(7).revision).encode());
    assert_eq!(other, Answer::Written(Err(CommandError::Unmet)));
    let gone = world.tree.change(Moment { time: late, ..entry(90) }, &reap(created).encode());
    assert!(matches!(gone, Answer::Written(Ok(_))));
}

/// Random actions of clients that use a few sessions. Many commands are repeated or out of order.
#[derive(Clone, Debug)]
enum Act {
    Open,
    Attach(u64),
    End(u64),
    Send { session: u64, back: u64, command: Command },
    Plain(Command),
}

fn command() -> impl Strategy<Value = Command> {
    let lasts = prop::sample::select(
        &[Lasts::Always, Lasts::Session, Lasts::Session, Lasts::Container, Lasts::Millis(20)][..],
    );
    let text = prop::sample::select(&["a", "a/b", "b", "b/c"][..]);
    let step = (text, lasts, 0..8u8).prop_map(|(text, lasts, kind)| match kind {
        0 => Step::Delete { path: path(text), recursive: true },
        1 => next(text, "n"),
        2 => Step::Get(path(text)),
        _ => add(text, lasts),
    });
    prop_oneof![3 => prop::collection::vec(step, 1..4).prop_map(txn), 2 => super::command()]
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        1 => Just(Act::Open),
        1 => (0..3u64).prop_map(Act::Attach),
        1 => (0..3u64).prop_map(Act::End),
        9 => (0..3u64, 0..3u64, command())
            .prop_map(|(session, back, command)| Act::Send { session, back, command }),
        2 => command().prop_map(Act::Plain),
    ]
}

impl World {
    /// Returns the open session with this index, if there is one.
    fn some(&self, index: u64) -> Option<SessionInfo> {
        let Answer::Sessions { sessions, more: false } = self.tree.list_sessions(None, 100) else {
            panic!("that many sessions were not opened");
        };
        sessions.get(index as usize).copied()
    }

    fn act(&mut self, act: Act) -> Option<Answer> {
        let command = match act {
            Act::Open => {
                let (timeout, keeps) = (2_000, !self.applied.is_multiple_of(3));
                Command::Session(SessionCommand::Open { secret: SECRET, timeout, keeps })
            }
            Act::Attach(index) => {
                let session = self.some(index)?.attachment.session;
                let upto = Revision::new(u64::MAX);
                Command::Session(SessionCommand::Attach {
                    session,
                    secret: SECRET,
                    timeout: 3_000,
                    upto,
                })
            }
            Act::End(index) => Command::Session(SessionCommand::End(self.some(index)?.attachment)),
            Act::Send { session, back, command } => {
                let info = self.some(session)?;
                let sequence = (info.last + 2).saturating_sub(back).max(1);
                let number = Number {
                    by: info.attachment,
                    sequence,
                    awaits: sequence.saturating_sub(1).max(1),
                };
                Command::Numbered(number, Box::new(command))
            }
            Act::Plain(command) => command,
        };
        Some(self.apply(&command))
    }
}

proptest! {
    /// Applies further commands to the original and the loaded state. If the snapshot or checkpoint
    /// lacks any data, the two states then differ.
    #[test]
    fn a_loaded_state_behaves_like_the_original(
        before in prop::collection::vec(act(), 0..40),
        between in prop::collection::vec(act(), 0..20),
        after in prop::collection::vec(act(), 0..20),
    ) {
        let mut world = World::new();
        before.into_iter().for_each(|act| drop(world.act(act)));
        let mut stored: alloc::collections::BTreeMap<_, _> =
            items(&mut world.tree).into_iter().map(|item| (item.key, item.value)).collect();
        changes(&mut world.tree);
        between.into_iter().for_each(|act| drop(world.act(act)));
        for change in changes(&mut world.tree) {
            match change.value {
                Some(value) => drop(stored.insert(change.key, value)),
                None => drop(stored.remove(&change.key)),
            }
        }
        let mut copy = World { tree: Tree::empty(), applied: world.applied };
        for (key, value) in &stored {
            copy.tree.load(key, value).unwrap();
        }
        copy.tree.finish_load(Revision::new(world.applied)).unwrap();
        prop_assert_eq!(&copy.tree, &world.tree);
        for act in after {
            prop_assert_eq!(copy.act(act.clone()), world.act(act));
            prop_assert_eq!(copy.tree.digest(), world.tree.digest());
        }
        prop_assert_eq!(&copy.tree, &world.tree);
    }
}

#[test]
fn what_belongs_to_a_session_that_is_not_there_is_no_state() {
    let mut world = World::new();
    let by = world.open();
    world.send(by, 1, txn(alloc::vec![add("a", Lasts::Session)]));
    let all = items(&mut world.tree);
    let load = |skip: u8| {
        let mut tree = Tree::empty();
        for item in all.iter().filter(|item| item.key.first() != Some(&skip)) {
            tree.load(&item.key, &item.value)?;
        }
        tree.finish_load(Revision::new(9))
    };
    assert_eq!(load(0), Ok(()));
    assert!(load(2).is_err() && load(3).is_err(), "the session, or its answer, is missing");
    assert_eq!(SessionId::new(1), by.session);
}

#[test]
fn many_stored_answers_count_as_growth() {
    let mut world = World::new();
    let by = world.open();
    let delete = |sequence, awaits| {
        let delete = Command::Delete { path: path("none"), recursive: false };
        Command::Numbered(Number { by, sequence, awaits }, Box::new(delete))
    };
    let grows = |world: &World, command: &Command| world.tree.grows(&command.encode());
    let many = (1..1_000).take_while(|sequence| {
        let command = delete(*sequence, 1);
        let grows = grows(&world, &command);
        world.apply(&command);
        !grows
    });
    let many = many.count() as u64;
    assert!((130..400).contains(&many), "more than a client has under way: {many}");
    assert!(grows(&world, &delete(many + 2, 1)) && !grows(&world, &delete(many + 2, 2)));
}

#[test]
fn deletes_of_a_session_cost_as_much_as_others() {
    let mut world = World::new();
    let by = world.open();
    world.apply(&set("a/b", "1"));
    let delete = Command::Delete { path: path("a"), recursive: true };
    assert!(world.tree.is_long(&delete.encode()));
    let number = Number { by, sequence: 1, awaits: 1 };
    assert!(world.tree.is_long(&Command::Numbered(number, Box::new(delete)).encode()));
}

#[test]
fn a_command_creates_a_limited_number_of_parents() {
    let mut world = World::new();
    let deep = |levels| set(&["a"; 2_000][..levels].join("/"), "1");
    assert_eq!(world.apply(&deep(34)), Answer::Written(Err(CommandError::NoParent)));
    assert_eq!(world.tree.len(), 1);
    assert!(matches!(world.apply(&deep(33)), Answer::Written(Ok(_))));
    assert!(matches!(world.apply(&deep(65)), Answer::Written(Ok(_))));
    assert_eq!(world.tree.len(), 1 + 65);
}
