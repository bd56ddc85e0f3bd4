//! Implementation of [`App`] for the tree.

use super::checkpoint::{Taking, Touched};
use super::command::{self, Act, Said};
use super::derived::Derived;
use super::effects::Effect;
use super::elements::Kind;
use super::history::{History, LOOKED_AT};
use super::key::Key;
use super::logged::Verb;
use super::node::Node;
use super::nodes::Nodes;
use super::session::{Attachment, SessionCommand};
use super::shortened::EarlierTimeouts;
use super::signs::{Reign, Signs};
use super::snapshot::Held;
use super::stat::Stat;
use super::tree::{Tree, footprint};
use super::types::{Answer, Command, Query};
use crate::replica::{App, LoadError, Request};
use crate::words::{ConnId, Digest, Instant, Moment, Now, Payload, Revision, SessionId, Version};
use crate::zab::{Change, Hearing, Item};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Ending a session with at least this many ephemeral keys counts as a long operation: see
/// [`App::is_long`].
const MANY: usize = 1_000;

/// While there are fewer open sessions than this, clients can open further ones even if the state
/// has reached its memory limit.
const SESSIONS: usize = 10_000;

impl App for Tree {
    type Query = Query;
    type Answer = Answer;
    type Effect = Effect;
    type Reign = Reign;
    type Signs = Signs;
    type Name = (Attachment, u64);

    fn empty() -> Self {
        let root = Node::new("", b"", Stat::default());
        Self {
            bytes: footprint(&Key::from(""), &root),
            nodes: Nodes::from_sorted(alloc::vec![(Key::from(""), root)]),
            digest: Digest::ZERO,
            level: Version::FIRST,
            effort: 0,
            misfits: 0,
            command: None,
            effects: Vec::new(),
            history: History::default(),
            original: None,
            derived: Derived::default(),
            undo: None,
            changed: Touched::default(),
            taking: None,
            loading: Vec::new(),
            taken: Revision::ZERO,
            newest: Revision::ZERO,
            held: BTreeMap::new(),
            earlier_timeouts: EarlierTimeouts::default(),
        }
    }

    fn enter_level(&mut self, level: Version) {
        self.level = level;
    }

    fn knows(command: &[u8]) -> bool {
        command::read(command).is_ok()
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a Payload>) {
        let paths = commands.filter_map(|command| command::path_of_set(command));
        self.nodes.prefetch(paths.map(Key::of));
    }

    fn apply(&mut self, at: Moment, command: &Payload) -> Answer {
        self.command = Some(command.clone());
        let answer = self.change(at, command);
        self.command = None;
        answer
    }

    fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Get { path } => Answer::Node(self.get(path)),
            Query::List { path, recursive, after, limit, values } => {
                Answer::List(self.list(path, *recursive, after.as_ref(), *limit, *values))
            }
            Query::Watch { watch, after } => Answer::Changes(self.changes_since(watch, *after)),
            Query::Session(by) => self.ask_session(*by),
            Query::Sessions { after, limit } => self.list_sessions(*after, *limit),
        }
    }

    fn weight(answer: &Answer) -> usize {
        match answer {
            Answer::Written(_)
            | Answer::Node(_)
            | Answer::List(None)
            | Answer::Status(_)
            | Answer::Session(_) => 1,
            Answer::Sessions { sessions, .. } => 1 + sessions.len(),
            Answer::Transacted(done) => 1 + done.steps.as_ref().map_or(0, Vec::len),
            Answer::List(Some(page)) => 1 + page.nodes.len(),
            // The unit of cost is one reported change. The replica also examines up to `LOOKED_AT`
            // changes, and examining 64 changes costs about as much as reporting one.
            Answer::Changes(changes) => LOOKED_AT / 64 + changes.told.len(),
        }
    }

    fn effects(&mut self) -> impl Iterator<Item = Effect> {
        if !self.effects.is_empty() {
            self.history.add(self.newest, &self.effects);
        }
        self.effects.drain(..)
    }

    fn name(command: &[u8]) -> Option<(Attachment, u64)> {
        command::number_of(command).map(|number| (number.by, number.sequence))
    }

    fn recall(
        &self,
        command: &[u8],
        under_way: impl Fn(&(Attachment, u64)) -> bool,
    ) -> Option<(Revision, Answer)> {
        self.recall_numbered(command::number_of(command)?, under_way)
    }

    fn original(&self) -> Option<Revision> {
        self.original
    }

    fn needs_answer(command: &[u8]) -> bool {
        command::is_of_session(command)
            && matches!(command::read(command), Ok((_, Said::Session(SessionCommand::Open { .. }))))
    }

    fn undo(answer: &Answer) -> Option<Payload> {
        let Answer::Session(Ok(info)) = answer else { return None };
        Some(Command::Session(SessionCommand::End(info.attachment)).encode())
    }

    fn notice(&self, signs: &mut Signs, now: Now, request: &Request<Query>) {
        self.note_sign(signs, now, request);
    }

    fn keep_alive(&self, signs: &mut Signs, now: Now, session: SessionId) {
        self.note_client(signs, now, session);
    }

    fn update_timers(&self, signs: &mut Signs, now: Now) {
        signs.timers.update(&self.derived, &self.nodes, now);
        signs.earlier_leases.update(&self.earlier_timeouts, now.at);
    }

    fn report(&self, signs: &mut Signs, now: Now, all: bool) -> Option<Payload> {
        self.report_signs(signs, now, all)
    }

    fn hear(&self, reign: &mut Reign, now: Now, report: &[u8]) {
        self.hear_signs(reign, now, report);
    }

    fn reign(
        &self,
        reign: &mut Reign,
        signs: &mut Signs,
        now: Now,
        hearing: Hearing,
    ) -> (Vec<Payload>, Option<Instant>) {
        self.sweep(reign, signs, now, hearing)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        command::is_of_session(command)
    }

    fn effort(&self) -> usize {
        self.effort
    }

    fn is_long(&self, command: &[u8]) -> bool {
        if command::is_large_transaction(command) {
            return true;
        }
        if !command::may_clear(command) {
            return false;
        }
        let has_children =
            |path| self.nodes.get(&Key::of(path)).is_some_and(|node| node.stat().children > 0);
        let deletes_subtree =
            |(path, verb)| matches!(verb, Verb::Delete { recursive: true }) && has_children(path);
        match command::read_logged(command) {
            Ok((_, Said::Session(SessionCommand::End(by)))) => {
                self.derived.count_of(by.session) >= MANY
            }
            Ok((_, Said::One(path, _))) => has_children(path),
            Ok((_, Said::Many(txn))) => {
                txn.steps(true).chain(txn.steps(false)).any(deletes_subtree)
            }
            _ => false,
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn elements(&self) -> usize {
        self.nodes.len()
    }

    fn grows(&self, command: &[u8]) -> bool {
        let said = match command::read(command) {
            Ok((Some(number), _)) if self.keeps_much(number) => return true,
            said => said.map(|(_, said)| said),
        };
        match said {
            Ok(Said::One(path, Act::Set(value))) => {
                let node = self.nodes.get(&Key::of(path));
                node.is_none_or(|node| node.value().len() < value.len())
            }
            Ok(Said::One(_, act)) => matches!(act, Act::Add(_)),
            Ok(Said::Many(txn)) => txn.stores_values(),
            // While the state exceeds its memory limit, commands that may make it grow are refused.
            // Clients may need a session to delete keys, so opening a session is refused only if
            // there are many sessions already.
            Ok(Said::Session(command)) => {
                matches!(command, SessionCommand::Open { .. })
                    && self.derived.sessions() >= SESSIONS
            }
            // An invalid command is refused, so the state does not grow.
            Err(_) => false,
        }
    }

    fn brings_data(&self, command: &[u8]) -> bool {
        let sets = matches!(command::read(command), Ok((_, Said::One(_, Act::Set(_)))));
        sets || self.grows(command)
    }

    fn digest(&self) -> Digest {
        self.digest
    }

    fn begin_changes(&mut self) {
        assert!(self.taking.is_none(), "the changes before were not read to their end");
        let touched = core::mem::take(&mut self.changed);
        self.taking = Some(Taking::new(touched, self.taken, self.newest));
        self.taken = self.newest;
        planted!(SaveHistoryLate, self.history.begin_saving() => ());
    }

    fn read_changes(&mut self, max: usize) -> (Vec<Change>, bool) {
        let Some(taking) = &mut self.taking else { return (Vec::new(), true) };
        let (mut changes, last) = taking.read(&self.nodes, max);
        if !last {
            return (changes, false);
        }
        planted!(SaveHistoryLate => self.history.save_late());
        // Encoding one element of the history takes as long as encoding a few hundred other
        // elements, so each history element counts as 256 elements.
        for _ in 0..(max / 256).max(1) {
            match self.history.save() {
                Some(change) => changes.push(change),
                None => {
                    self.taking = None;
                    return (changes, true);
                }
            }
        }
        (changes, false)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.held.insert(id, Held::new(self.newest));
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<Item>, bool) {
        let Some(held) = self.held.get_mut(&id) else {
            return (Vec::new(), true);
        };
        let (items, last) = held.read(&self.nodes, max_bytes);
        if last {
            // The whole snapshot was read, so the old versions of nodes are not needed any more.
            self.held.remove(&id);
        }
        (items, last)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.held.remove(&id);
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.load_element(key, value)
    }

    fn is_own(key: &[u8]) -> bool {
        matches!(Kind::of(key), Ok((Kind::Changes, _)))
    }

    fn finish_load(&mut self, at: Revision) -> Result<(), LoadError> {
        if self.newest > at {
            return Err(LoadError::Inconsistent("a node was changed after the state's position"));
        }
        self.loaded(at);
        planted!(ForgetGap, self.history.loaded(at)? => ());
        planted!(ForgetAnswers => self.history.begin(at));
        self.build()
    }
}
