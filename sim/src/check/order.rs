//! A single order of entries: Integrity (1), TotalOrder (2), Agreement (3), LocalPrimaryOrder (4),
//! GlobalPrimaryOrder (5), LogMatching (9), NoGap (20), StateDigest (21).
//!
//! The *chain* of an entry is a digest of all entries up to this one. Entries with the same chain
//! therefore have the same history.

use super::lifetimes::Lifetimes;
use super::sessions::{Applied, Sessions};
use super::{Check, ensure, members};
use crate::world::host::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::replica::App;
use zabkeeper_core::store::{Answer, Command, Effect, Found, Path, Query, Tree};
use zabkeeper_core::words::{Digest, NodeId, Payload, Revision, Txid};
use zabkeeper_core::zab::{Body, Entry, Membership, Origin, Position, Recorded, Status};

/// All entries that any node ever proposed or committed.
#[derive(Debug)]
pub struct Order {
    proposed: BTreeMap<Txid, Position>,
    committed: Vec<Entry>,
    places: BTreeMap<Txid, usize>,
    origins: BTreeSet<Origin>,
    commands: BTreeMap<Payload, Txid>,
    /// The initial membership, followed by all committed ones.
    memberships: Vec<Arc<Membership>>,
    /// Last committed *life* of each member. A life is a random number that a node chooses at each
    /// start and stores on its disk. A disk that lacks the committed life is an old copy.
    lives: BTreeMap<NodeId, Recorded>,
    oracle: Tree,
    digests: BTreeMap<Txid, Digest>,
    answers: BTreeMap<Revision, Answer>,
    effects: BTreeMap<Revision, Arc<[Effect]>>,
    /// Sessions and their commands.
    pub sessions: Sessions,
    /// Lifetimes of keys that can expire.
    pub lifetimes: Lifetimes,
    keys: BTreeMap<Path, Vec<(Revision, Answer)>>,
}

impl Order {
    /// Creates the history of an ensemble with these initial members.
    pub fn new(initial: Arc<Membership>) -> Self {
        let oracle = Tree::empty();
        let root = Path::root();
        let empty = oracle.query(&Query::Get { path: root.clone() });
        Self {
            proposed: BTreeMap::new(),
            committed: Vec::new(),
            places: BTreeMap::new(),
            origins: BTreeSet::new(),
            commands: BTreeMap::new(),
            memberships: vec![initial],
            lives: BTreeMap::new(),
            digests: BTreeMap::from([(Txid::ZERO, oracle.digest())]),
            oracle,
            answers: BTreeMap::new(),
            effects: BTreeMap::new(),
            sessions: Sessions::default(),
            lifetimes: Lifetimes::default(),
            keys: BTreeMap::from([(root, vec![(Revision::ZERO, empty)])]),
        }
    }

    /// Position of the last committed entry.
    pub fn committed(&self) -> Position {
        self.committed.last().map_or(Position::ZERO, Entry::position)
    }

    /// All committed entries in order.
    pub fn entries(&self) -> &[Entry] {
        &self.committed
    }

    /// Position of the committed entry with this txid. Txid zero stands for the start of the
    /// history.
    pub fn committed_at(&self, txid: Txid) -> Option<Position> {
        if txid.is_zero() {
            return Some(Position::ZERO);
        }
        self.entry(txid).map(Entry::position)
    }

    /// Committed entry with this txid.
    pub fn entry(&self, txid: Txid) -> Option<&Entry> {
        self.committed.get(*self.places.get(&txid)?)
    }

    /// Committed entry with this revision.
    pub fn numbered(&self, revision: Revision) -> Option<&Entry> {
        let index = usize::try_from(revision.get()).ok()?.checked_sub(1)?;
        self.committed.get(index)
    }

    /// Position of the last committed entry that belongs to an epoch before `epoch`.
    pub fn committed_before(&self, epoch: zabkeeper_core::words::Epoch) -> Position {
        let end = self.committed.partition_point(|entry| entry.txid.epoch() < epoch);
        end.checked_sub(1)
            .and_then(|index| self.committed.get(index))
            .map_or(Position::ZERO, Entry::position)
    }

    /// Position of the proposed entry with this txid. Txid zero stands for the start of the
    /// history.
    pub fn proposed_at(&self, txid: Txid) -> Option<Position> {
        if txid.is_zero() {
            return Some(Position::ZERO);
        }
        self.proposed.get(&txid).copied()
    }

    /// Txid of the first committed membership, which completes the formation of the ensemble.
    pub fn formed_at(&self) -> Option<Txid> {
        self.memberships.get(1).map(|first| first.version())
    }

    /// The initial membership, followed by all committed ones.
    pub fn memberships(&self) -> &[Arc<Membership>] {
        &self.memberships
    }

    /// The last committed membership, or the initial one.
    pub fn membership(&self) -> &Arc<Membership> {
        self.memberships.last().expect("the initial membership stays")
    }

    /// Total size in bytes of the committed entries after `after` and up to `upto`.
    pub fn bytes_between(&self, after: Txid, upto: Txid) -> u64 {
        let place = |txid: Txid| self.committed.partition_point(|entry| entry.txid <= txid);
        self.committed.get(place(after)..place(upto)).map_or(0, crate::world::size::entries)
    }

    /// Txid of the committed entry whose command has these bytes. Only meaningful for commands that
    /// are unique.
    pub fn command(&self, bytes: &Payload) -> Option<Txid> {
        self.commands.get(bytes).copied()
    }

    /// Effects of each entry that changed the tree, by the revision of the entry.
    pub const fn effects(&self) -> &BTreeMap<Revision, Arc<[Effect]>> {
        &self.effects
    }

    /// Keys that existed after the entry with revision `at`.
    pub fn nodes(&self, at: Revision) -> impl Iterator<Item = &Found> {
        self.keys.keys().filter_map(move |path| self.found(path, at))
    }

    /// Answer to the command of an entry.
    pub fn answer(&self, at: Revision) -> Option<&Answer> {
        self.answers.get(&at)
    }

    /// True if `answer` is the correct answer to a query of the state after the entry `at`. A
    /// listing may be cut short if it reports that more keys follow.
    pub fn explains(&self, query: &Query, at: Revision, answer: &Answer) -> bool {
        match (query, answer) {
            (Query::Get { path }, Answer::Node(found)) => self.found(path, at) == found.as_ref(),
            (Query::List { path, .. }, Answer::List(None)) => self.found(path, at).is_none(),
            (Query::List { path, recursive, after, limit, values }, Answer::List(Some(page))) => {
                let below = self.keys.range(path..).take_while(|(key, _)| key.starts_with(path));
                let asked = |key: &Path| {
                    let listed = *recursive || key.parent().as_ref() == Some(path);
                    key != path && listed && after.as_ref().is_none_or(|after| key > after)
                };
                let there = below
                    .filter(|(key, _)| asked(key))
                    .filter_map(|(key, _)| self.found(key, at).cloned())
                    .map(|found| Found { value: found.value.filter(|_| *values), ..found });
                let there: Vec<Found> = there.collect();
                there.starts_with(&page.nodes)
                    && page.more == (page.nodes.len() < there.len())
                    && page.nodes.len() <= *limit as usize
                    && self.found(path, at).is_some()
            }
            // Answers to these queries are not checked.
            (Query::Session(_) | Query::Sessions { .. } | Query::Watch { .. }, _) => true,
            _ => false,
        }
    }

    /// State of a key after the entry `at`.
    fn found(&self, path: &Path, at: Revision) -> Option<&Found> {
        let changes = self.keys.get(path)?;
        let end = changes.partition_point(|(then, _)| *then <= at);
        match changes.get(end.checked_sub(1)?)? {
            (_, Answer::Node(found)) => found.as_ref(),
            _ => None,
        }
    }

    /// Checks an entry that a node adds to its log. All nodes that log an entry with this txid must
    /// have the same history up to it.
    pub fn proposed(&mut self, node: NodeId, entry: &Entry, now: u64) -> Check {
        if matches!(&entry.body, Body::Command(command) if command.get(1) == Some(&8)) {
            self.sessions.proposed(entry.txid, now);
        }
        let first = *self.proposed.entry(entry.txid).or_insert(entry.position());
        ensure!(
            first == entry.position(),
            "LogMatching (9)",
            "{node} logs {} with the history {}, others have it with {}",
            entry.txid,
            entry.chain,
            first.chain
        );
        Ok(())
    }

    /// Checks that the entries that a node considers committed agree with the committed sequence.
    /// Extends the sequence if the node has committed further entries.
    pub fn extend(&mut self, host: &Host, status: &Status) -> Check {
        let upto = status.committed;
        let end = self.committed().txid;
        if upto <= end {
            ensure!(
                upto.is_zero() || self.places.contains_key(&upto),
                "TotalOrder (2)",
                "{} holds {upto} to be committed, which is not among the committed entries up to \
                 {end}",
                host.id
            );
            return self.agrees(host, upto);
        }
        let log = &host.issued.log;
        ensure!(
            log.base().at.txid <= end,
            "TotalOrder (2)",
            "{}'s log starts at {}, after the last committed entry {end}",
            host.id,
            log.base().at.txid
        );
        ensure!(
            log.position_at(upto).is_some(),
            "TotalOrder (2)",
            "{} holds {upto} to be committed but does not have it",
            host.id
        );
        self.agrees(host, end)?;
        let new: Vec<Entry> = log.after(end).take_while(|e| e.txid <= upto).cloned().collect();
        new.into_iter().try_for_each(|entry| self.commit(host.id, entry))
    }

    /// Checks that a node's history up to the entry `txid` is the committed one, if the node's log
    /// still contains this entry.
    fn agrees(&self, host: &Host, txid: Txid) -> Check {
        let Some(theirs) = host.issued.log.position_at(txid) else { return Ok(()) };
        ensure!(
            self.committed_at(txid) == Some(theirs),
            "Agreement (3)",
            "{} holds {txid} committed with the history {}, the committed one is {:?}",
            host.id,
            theirs.chain,
            self.committed_at(txid).map(|p| p.chain)
        );
        Ok(())
    }

    fn commit(&mut self, node: NodeId, entry: Entry) -> Check {
        if let Err(gap) = entry.follows(self.committed()) {
            ensure!(
                false,
                "TotalOrder (2), GlobalPrimaryOrder (5), NoGap (20)",
                "{node} commits {} but {gap}",
                entry.txid
            );
        }
        ensure!(
            self.proposed.get(&entry.txid) == Some(&entry.position()),
            "Integrity (1)",
            "{node} commits {}, which nobody proposed so",
            entry.txid
        );
        if let Some(origin) = entry.origin {
            ensure!(
                self.origins.insert(origin),
                "Integrity (1)",
                "request {origin:?} is committed twice, the second time as {}",
                entry.txid
            );
        }
        match &entry.body {
            Body::Command(command) => self.apply(&entry, command)?,
            Body::Lives(lives) => {
                let recorded =
                    lives.iter().map(|(id, life)| (*id, Recorded { at: entry.txid, life: *life }));
                self.lives.extend(recorded);
            }
            Body::Membership(membership) => {
                ensure!(
                    membership.version() == entry.txid,
                    "ConfigMonotone (27)",
                    "the membership in {} has the version {}",
                    entry.txid,
                    membership.version()
                );
                members::succeeds(&self.memberships, &self.lives, membership)?;
                self.lives = members::lives(membership);
                self.memberships.push(membership.clone());
                self.oracle.enter_level(membership.level());
            }
        }
        self.digests.insert(entry.txid, self.oracle.digest());
        self.places.insert(entry.txid, self.committed.len());
        self.committed.push(entry);
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, bytes: &Payload) -> Check {
        let command = Command::decode(bytes).ok();
        self.lifetimes.committed(entry);
        // Only commands of clients have an origin. A command without an origin comes from the
        // leader itself.
        let own = command.as_ref().filter(|_| entry.origin.is_none());
        let expired = own.map(Lifetimes::expired).unwrap_or_default();
        let before = |path: &Path| self.oracle.query(&Query::Get { path: path.clone() });
        let expired: Vec<Answer> = expired.into_iter().map(before).collect();
        let answer = self.oracle.change(entry.position().moment(), bytes);
        let effects: Arc<[Effect]> = self.oracle.effects().collect();
        for effect in &*effects {
            // The state of the parent key may change as well, because it includes the number of
            // children.
            let path = effect.path();
            let above = path.parent();
            [Some(path), above].into_iter().flatten().for_each(|it| self.keep(entry.revision, it));
        }
        if !effects.is_empty() {
            self.effects.insert(entry.revision, effects.clone());
        }
        let Some(command) = command else { return Ok(()) };
        for key in expired {
            if let Answer::Node(Some(key)) = key
                && !effects.is_empty()
            {
                self.lifetimes.deleted(entry, &key)?;
            }
        }
        let tree = &self.oracle;
        let did = Applied { entry, answer: &answer, effects: &effects, tree };
        self.sessions.apply(&command, &did)?;
        // If the session refuses a command, the client may send it again. Only the entry that
        // executes the command is recorded.
        if !matches!(answer, Answer::Session(Err(_))) {
            self.commands.entry(plain(command).encode()).or_insert(entry.txid);
        }
        self.answers.insert(entry.revision, answer);
        Ok(())
    }

    /// Records the state of a key after an entry, if it differs from the last recorded state.
    fn keep(&mut self, at: Revision, path: Path) {
        let answer = self.oracle.query(&Query::Get { path: path.clone() });
        let changes = self.keys.entry(path).or_default();
        if changes.last().is_none_or(|(_, last)| *last != answer) {
            changes.push((at, answer));
        }
    }

    /// Checks that nodes with the same last applied entry have the same state.
    pub fn digest(&self, node: NodeId, status: &Status) -> Check {
        let Some(expected) = self.digests.get(&status.applied) else {
            ensure!(
                false,
                "Integrity (1)",
                "{node} has applied up to {}, which is not committed",
                status.applied
            );
            return Ok(());
        };
        ensure!(
            status.digest == *expected,
            "StateDigest (21)",
            "{node}'s state at {} has the digest {}, it should be {expected}",
            status.applied,
            status.digest
        );
        Ok(())
    }
}

/// Removes the session's sequence number from a command, if it has one.
pub(crate) fn plain(command: Command) -> Command {
    match command {
        Command::Numbered(_, command) => *command,
        command => command,
    }
}
