//! Naive implementation of the tree: a plain map from paths to nodes. Each operation examines all
//! nodes.

use crate::api::{
    Check, Command, CommandError, ExpectedState, KeyValue, Page, ParentPolicy, Path, Stat, Step,
    StepResult, Txn, TxnFailure, TxnResult, WriteResult,
};
use crate::store::snapshot::format::to_item;
use crate::store::tree::node::Node;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use zabkeeper_core::types::{Digest, EntryMeta, Payload, Revision, WallTime};
use zabkeeper_core::zab::SnapshotItem;

#[derive(Clone, Default)]
pub(super) struct ReferenceTree(BTreeMap<String, (Payload, Stat)>);

/// Returns the revision and time of the log entry with the number `revision`, counted from 1.
pub(super) fn entry_meta(revision: u64) -> EntryMeta {
    EntryMeta {
        revision: Revision::new(revision),
        time: WallTime::from_millis(1_000_000 + 7 * revision),
    }
}

fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').collect()
}

impl ReferenceTree {
    /// Creates a tree with only the root, whose path is the empty string. All other paths begin
    /// with `/`.
    pub(super) fn new() -> Self {
        Self([(String::new(), (b"".as_slice().into(), Stat::default()))].into())
    }

    fn path_string(path: &Path) -> String {
        path.to_string().trim_end_matches('/').to_string()
    }

    fn descendants<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a String> {
        let prefix = path.to_string() + "/";
        self.0.keys().filter(move |key| key.starts_with(&prefix))
    }

    fn child_count(&self, path: &str) -> u64 {
        self.descendants(path).filter(|key| parent(key) == Some(path)).count() as u64
    }

    pub(super) fn apply(&mut self, revision: u64, command: &Command) -> WriteResult {
        let path = Self::path_string(command.paths()[0]);
        let meta = entry_meta(revision);
        match command {
            Command::Delete { .. } | Command::Clear { .. } if path.is_empty() => {
                Err(CommandError::RootNotDeletable)
            }
            Command::Add { .. } if self.0.contains_key(&path) => Err(CommandError::Exists),
            Command::Add { value, .. } => Ok(self.create(revision, &path, value.clone())),
            Command::Set { value, .. } => match self.0.get_mut(&path) {
                None => Ok(self.create(revision, &path, value.clone())),
                Some((old, stat)) => {
                    *old = value.clone();
                    stat.version += 1;
                    stat.modified = meta.revision;
                    stat.modified_at = meta.time;
                    Ok(*stat)
                }
            },
            Command::Clear { path } => self.clear(revision, path, usize::MAX),
            Command::Delete { recursive, .. } => {
                let stat = self.0.get(&path).ok_or(CommandError::NotFound)?.1;
                if stat.children > 0 && !recursive {
                    return Err(CommandError::HasChildren);
                }
                let removed: Vec<_> = self.descendants(&path).cloned().collect();
                for key in removed {
                    self.0.remove(&key);
                }
                self.0.remove(&path);
                self.update_parent_stat(meta, &path);
                Ok(stat)
            }
            _ => panic!("{command:?} is no command of one path"),
        }
    }

    /// Executes a transaction on a copy, which replaces the tree if all steps succeed.
    pub(super) fn transact(&mut self, revision: u64, txn: &Txn) -> TxnResult {
        let checks_passed = txn.checks.iter().all(|check| self.is_satisfied(check));
        let mut copy = self.clone();
        let steps = if checks_passed { &txn.then } else { &txn.otherwise };
        let results: Vec<_> = steps.iter().map(|step| copy.step(revision, step)).collect();
        if let Some(index) = results.iter().position(Result::is_err) {
            let error = *results[index].as_ref().unwrap_err();
            return TxnResult {
                checks_passed,
                steps: Err(TxnFailure { index: index as u32, error }),
            };
        }
        *self = copy;
        TxnResult {
            checks_passed,
            steps: results.into_iter().collect::<Result<_, _>>().map_err(|_| panic!()),
        }
    }

    fn is_satisfied(&self, check: &Check) -> bool {
        match (self.get(&check.path), &check.expected) {
            (None, expected) => *expected == ExpectedState::Absent,
            (Some(_), ExpectedState::Absent) => false,
            (Some(_), ExpectedState::Present) => true,
            (Some(key_value), ExpectedState::Version(version)) => {
                key_value.stat.version == *version
            }
            (Some(key_value), ExpectedState::Revision(revision)) => {
                key_value.stat.modified == *revision
            }
            (Some(key_value), ExpectedState::Value(value)) => {
                key_value.value.as_ref() == Some(value)
            }
            (Some(key_value), ExpectedState::Children(children)) => {
                key_value.stat.children == *children
            }
        }
    }

    fn step(&mut self, revision: u64, step: &Step) -> Result<StepResult, CommandError> {
        let (required_parent, command) = match step.clone() {
            Step::Check(check) if self.is_satisfied(&check) => return Ok(StepResult::CheckPassed),
            Step::Check(_) => return Err(CommandError::CheckFailed),
            // No command of this model sets an ACL.
            Step::CheckNoAcl(_) => return Ok(StepResult::CheckPassed),
            Step::Get(path) => return Ok(StepResult::Read(self.get(&path))),
            Step::Add { path, value, parents, mode: _ } => (
                path.clone().parent().filter(|_| parents == ParentPolicy::Need),
                Command::Add { path, value },
            ),
            Step::Set { path, value, parents } => (
                path.clone().parent().filter(|_| parents == ParentPolicy::Need),
                Command::Set { path, value },
            ),
            Step::AddSequential { .. } => panic!("sequential names have tests of their own"),
            Step::Delete { path, recursive } => (None, Command::Delete { path, recursive }),
        };
        if required_parent.is_some_and(|parent| self.get(&parent).is_none()) {
            return Err(CommandError::NoParent);
        }
        self.apply(revision, &command).map(StepResult::Written)
    }

    pub(super) fn clear(&mut self, revision: u64, path: &Path, max_keys: usize) -> WriteResult {
        let path = Self::path_string(path);
        let meta = entry_meta(revision);
        let stat = match self.0.get(&path) {
            _ if path.is_empty() => return Err(CommandError::RootNotDeletable),
            None => return Err(CommandError::NotFound),
            Some((_, stat)) => *stat,
        };
        let mut all: Vec<String> = self.descendants(&path).cloned().chain([path.clone()]).collect();
        all.sort_by_key(|key| segments(key).iter().map(ToString::to_string).collect::<Vec<_>>());
        let removed: Vec<String> = all.iter().rev().take(max_keys.max(1)).cloned().collect();
        removed.iter().for_each(|key| drop(self.0.remove(key)));
        let parents: BTreeMap<&str, &String> =
            removed.iter().map(|key| (parent(key).unwrap(), key)).collect();
        for (parent_path, child) in parents {
            if self.0.contains_key(parent_path) {
                self.update_parent_stat(meta, child);
            }
        }
        if removed.len() < all.len() { Err(CommandError::PartiallyDeleted) } else { Ok(stat) }
    }

    fn create(&mut self, revision: u64, path: &str, value: Payload) -> Stat {
        let meta = entry_meta(revision);
        let parent_path = parent(path).unwrap();
        if !self.0.contains_key(parent_path) {
            self.create(revision, parent_path, b"".as_slice().into());
        }
        let stat = Stat {
            created: meta.revision,
            modified: meta.revision,
            created_at: meta.time,
            modified_at: meta.time,
            ..Stat::default()
        };
        self.0.insert(path.to_string(), (value, stat));
        self.update_parent_stat(meta, path);
        stat
    }

    fn update_parent_stat(&mut self, meta: EntryMeta, child: &str) {
        let parent_path = parent(child).unwrap();
        let children = self.child_count(parent_path);
        let stat = &mut self.0.get_mut(parent_path).unwrap().1;
        stat.children_version += stat.children.abs_diff(children);
        stat.children = children;
        stat.children_changed = meta.revision;
    }

    fn key_value(&self, path: &str, with_values: bool) -> KeyValue {
        let (value, stat) = &self.0[path];
        KeyValue {
            path: Path::parse(path).unwrap(),
            value: with_values.then(|| value.clone()),
            stat: *stat,
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<KeyValue> {
        let path = Self::path_string(path);
        self.0.contains_key(&path).then(|| self.key_value(&path, true))
    }

    pub(super) fn list(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        with_values: bool,
    ) -> Option<Page> {
        let path = Self::path_string(path);
        if !self.0.contains_key(&path) {
            return None;
        }
        let after = after.map(Self::path_string);
        let mut keys: Vec<_> = self
            .descendants(&path)
            .filter(|key| recursive || parent(key) == Some(&path))
            .filter(|key| after.iter().all(|after| segments(key) > segments(after)))
            .collect();
        keys.sort_by_key(|key| segments(key));
        Some(Page {
            more: keys.len() > limit as usize,
            nodes: keys
                .into_iter()
                .take(limit as usize)
                .map(|key| self.key_value(key, with_values))
                .collect(),
        })
    }

    /// All elements, in the order in which a snapshot must contain them.
    pub(super) fn items(&self) -> Vec<SnapshotItem> {
        let mut nodes: Vec<_> = self.nodes().collect();
        nodes.sort_by(|(a, _), (b, _)| a.cmp(b));
        nodes.iter().map(|(key, node)| to_item(&key.as_str().into(), node)).collect()
    }

    /// Computes the digest from all nodes.
    pub(super) fn digest(&self) -> Digest {
        self.nodes().fold(Digest::ZERO, |sum, (_, node)| sum.plus(node.digest()))
    }

    fn nodes(&self) -> impl Iterator<Item = (String, Node)> {
        self.0.iter().map(|(path, (value, stat))| {
            let key = path.trim_start_matches('/').replace('/', "\0");
            let node = Node::new(&key, value, *stat);
            (key, node)
        })
    }
}
