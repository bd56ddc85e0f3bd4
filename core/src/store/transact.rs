//! Execution of transactions: the steps change the tree directly, and are rolled back if one fails.

use super::judged::{self, DELETE_NODES, RESULT_BYTES, STEP_BYTES, TXN_CHANGES};
use super::key::Key;
use super::logged::{LoggedTxn, Verb};
use super::node::Node;
use super::path::{Path, parent_key};
use super::session::Author;
use super::stat::{CommandError, Owner};
use super::tree::{Tree, Undo, footprint};
use super::txn::{Expected, Failed, Lasts, Parents, Stepped, Transacted};
use crate::words::Moment;
use alloc::vec::Vec;

/// The remaining budget of a transaction. It bounds the time for which a replica is busy with one
/// transaction.
struct Budget {
    /// Number of keys that recursive deletes may still remove.
    deletes: usize,
    /// Space left for the transaction's result, in bytes.
    answer: usize,
    /// The session that sent the transaction, if any.
    author: Option<Author>,
}

impl Budget {
    /// Deducts the size of a step's result from the space left for the transaction's result.
    /// `bytes` is the size of the path and value in the step's result.
    fn answers(&mut self, bytes: usize) -> Result<(), CommandError> {
        let left = self.answer.checked_sub(STEP_BYTES + bytes);
        self.answer = left.ok_or(CommandError::TooLarge)?;
        Ok(())
    }
}

impl Lasts {
    /// Converts the requested lifetime of a new key to the form that the key's stat contains.
    /// `author` is the session that creates the key.
    fn owner(self, author: Option<Author>) -> Result<Owner, CommandError> {
        Ok(match self {
            Self::Always => Owner::None,
            Self::Session => Owner::Session(author.ok_or(CommandError::NoSession)?.session),
            Self::Container => Owner::Container { used: false },
            Self::Millis(millis) => Owner::TimeToLive(millis),
        })
    }
}

impl Tree {
    /// Executes a transaction completely or not at all.
    pub(super) fn transact(
        &mut self,
        at: Moment,
        txn: &LoggedTxn<'_>,
        author: Option<Author>,
    ) -> Transacted {
        let held = txn.checks().all(|(path, expected)| self.holds(&Key::of(path), &expected));
        let mut budget = Budget { deletes: DELETE_NODES as usize, answer: RESULT_BYTES, author };
        self.undo = Some(Undo::default());
        let mut done = Vec::new();
        for (index, (path, verb)) in (0..).zip(txn.steps(held)) {
            let stepped = self.step(at, path, &verb, &mut budget);
            let changes = self.undo.as_ref().map_or(0, |undo| undo.changes);
            match stepped {
                Ok(stepped) if changes <= TXN_CHANGES => done.push(stepped),
                stepped => {
                    let why = stepped.err().unwrap_or(CommandError::TooLarge);
                    self.roll_back();
                    return Transacted { held, steps: Err(Failed { index, why }) };
                }
            }
        }
        let index = done.len().saturating_sub(1) as u32;
        let done = Transacted { held, steps: Ok(done) };
        if author.is_some_and(|author| judged::transacted_bytes(&done) > author.room) {
            // The session has no space for the whole result. The failure is attributed to the last
            // step.
            self.roll_back();
            return Transacted { held, steps: Err(Failed { index, why: CommandError::TooLarge }) };
        }
        for (key, old) in self.undo.take().unwrap_or_default().nodes {
            self.enlist(&key, old.as_ref().map(Node::stat).as_ref());
        }
        done
    }

    fn holds(&mut self, key: &Key, expected: &Expected) -> bool {
        self.effort += 1;
        let node = self.nodes.get(key);
        let Some((stat, node)) = node.map(|node| (node.stat(), node)) else {
            return *expected == Expected::Absent;
        };
        match expected {
            Expected::Absent => false,
            Expected::Present => true,
            Expected::Version(version) => stat.version == *version,
            Expected::Revision(revision) => stat.modified == *revision,
            Expected::Value(value) => node.value() == value.as_slice(),
            Expected::Children(children) => stat.children == *children,
        }
    }

    fn step(
        &mut self,
        at: Moment,
        path: &str,
        verb: &Verb<'_>,
        budget: &mut Budget,
    ) -> Result<Stepped, CommandError> {
        let key = Key::of(path);
        match verb {
            Verb::Check(expected) => {
                budget.answers(0)?;
                return match self.holds(&key, expected) {
                    true => Ok(Stepped::Held),
                    false => Err(CommandError::Unmet),
                };
            }
            Verb::Get => {
                self.effort += 1;
                let found = self.get(&Path::checked(path));
                let value = found.iter().filter_map(|found| found.value.as_ref());
                budget.answers(path.len() + value.map(|value| value.len()).sum::<usize>())?;
                return Ok(Stepped::Got(found));
            }
            Verb::Next { parents: Parents::Need, .. } if !self.nodes.contains_key(&key) => {
                return Err(CommandError::NoParent);
            }
            Verb::Add { parents, .. } | Verb::Set { parents, .. } => {
                let lacks = || parent_key(&key).is_some_and(|it| self.nodes.search(it).is_none());
                if *parents == Parents::Need && lacks() {
                    return Err(CommandError::NoParent);
                }
            }
            Verb::Delete { .. } | Verb::Next { .. } => {}
        }
        budget.answers(0)?;
        self.may_change(path, matches!(verb, Verb::Delete { .. }))?;
        let stat = match verb {
            Verb::Add { value, lasts, .. } => {
                self.add(at, &key, value, lasts.owner(budget.author)?)?
            }
            Verb::Next { prefix, value, lasts, .. } => {
                let path = self.next_child(at, &Path::checked(path), prefix)?;
                budget.answers(path.as_str().len())?;
                let stat = self.add(at, &path.key(), value, lasts.owner(budget.author)?)?;
                return Ok(Stepped::Named(path, stat));
            }
            Verb::Set { value, .. } => self.put(at, &key, value)?,
            Verb::Delete { recursive } => {
                let before = self.nodes.len();
                let stat = self.delete(at, &key, recursive.then_some(budget.deletes))?;
                budget.deletes = budget.deletes.saturating_sub(before - self.nodes.len() - 1);
                stat
            }
            Verb::Check(_) | Verb::Get => return Ok(Stepped::Held),
        };
        Ok(Stepped::Written(stat))
    }

    /// Undoes all changes of the transaction. Frozen states need no correction, since they already
    /// contain the versions that this function restores.
    fn roll_back(&mut self) {
        self.effects.clear();
        planted!(UndoPart => drop(self.undo.as_mut().map(|undo| undo.nodes.pop())));
        for (key, old) in self.undo.take().unwrap_or_default().nodes.into_iter().rev() {
            let now = match old {
                Some(old) => self.nodes.insert(key.clone(), old),
                None => self.nodes.remove(&key),
            };
            if let Some(now) = now {
                self.count_out(&key, &now);
            }
            if let Some(old) = self.nodes.get(&key).cloned() {
                self.count_in(&key, &old);
            }
        }
    }

    fn count_in(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.plus(node.digest());
        self.bytes += footprint(key, node);
        self.own(key, None, Some(&node.stat()));
    }

    fn count_out(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.minus(node.digest());
        self.bytes = self.bytes.saturating_sub(footprint(key, node));
        self.own(key, Some(&node.stat()), None);
    }
}
