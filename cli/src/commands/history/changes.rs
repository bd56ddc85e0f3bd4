//! Derives the changes of a subtree from replayed entries.

use super::author::{Author, split_session};
use super::progress::{BYTES_BETWEEN_CHECKS, check_memory};
use std::collections::{BTreeMap, HashSet};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Payload;
use zabkeeper_core::zab::{Entry, EntryBody};
use zabkeeper_server::backup::get_key;
use zabkeeper_server::recorder::{HistoryError, Replay};
use zabkeeper_tree::api::{
    Acl, Command, Effect, Path, Response, UndeleteAction, ZkCommand, ZkOp, ZkResponse,
};
use zabkeeper_tree::store::Store;

pub(super) struct Change {
    pub(super) path: Path,
    pub(super) kind: &'static str,
    /// Both are `None` without `--values`.
    pub(super) old: Option<Content>,
    pub(super) new: Option<Content>,
}

pub(super) enum Content {
    Value(Payload),
    Acl(Acl),
}

pub(super) struct ChangeTracker<'a> {
    subtree: &'a Path,
    /// The current values, because an effect has only the new one. `None` without `--values`.
    values: Option<BTreeMap<Path, Payload>>,
}

impl<'a> ChangeTracker<'a> {
    /// `changed_keys` are those whose old values are needed. `None` without `--values`.
    pub(super) fn new(
        subtree: &'a Path,
        store: &Store,
        changed_keys: Option<HashSet<Path>>,
    ) -> Result<Self, HistoryError> {
        let Some(changed_keys) = changed_keys else { return Ok(Self { subtree, values: None }) };
        let (mut values, mut unchecked_bytes) = (BTreeMap::new(), 0);
        for key in changed_keys.iter().filter_map(|path| get_key(store, path)) {
            let Some(value) = key.value else { continue };
            unchecked_bytes += key.path.as_str().len() + value.len();
            if unchecked_bytes as u64 > BYTES_BETWEEN_CHECKS {
                unchecked_bytes = 0;
                check_memory()?;
            }
            values.insert(key.path, value);
        }
        Ok(Self { subtree, values: Some(values) })
    }

    /// Applies an entry. Returns `None` unless it changes the subtree.
    pub(super) fn apply(
        &mut self,
        replay: &mut Replay<'_>,
        entry: &Entry,
    ) -> Result<Option<(Author, Vec<Change>)>, HistoryError> {
        let command = match &entry.body {
            EntryBody::Command(bytes) => Command::decode(bytes).ok(),
            EntryBody::Membership(_) | EntryBody::Lives(_) => None,
        };
        let subtree = self.subtree;
        let acl_paths = command.iter().flat_map(acl_targets).filter(|it| it.starts_with(subtree));
        let old_acls: Vec<_> = acl_paths.map(|path| (path, replay.store().acl(path))).collect();
        let response = replay.apply(entry)?;
        let mut changes: Vec<_> =
            replay.drain_effects().filter_map(|it| self.on_effect(it)).collect();
        let store = replay.store();
        let has_set_acl = matches!(response, Some(Response::ZooKeeper(ZkResponse::Written(Ok(_)))))
            && store.original_revision().is_none();
        for (path, old) in old_acls {
            let new = store.acl(path);
            if has_set_acl || new != old {
                let [old, new] =
                    [old, new].map(|acl| self.values.as_ref().and(acl).map(Content::Acl));
                changes.push(Change { path: path.clone(), kind: "acl", old, new });
            }
        }
        let author = || command.map(|command| Author::of(&command, store)).unwrap_or_default();
        Ok((!changes.is_empty()).then(|| (author(), changes)))
    }

    fn on_effect(&mut self, effect: Effect) -> Option<Change> {
        let path = Some(effect.path()).filter(|path| path.starts_with(self.subtree))?;
        let kind = match (effect.before, effect.after) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "set",
        };
        let (old, new) = match &mut self.values {
            None => (None, None),
            Some(values) if effect.after.is_none() => (values.remove(&path), None),
            Some(values) => {
                let new = effect.with_unshared_value().value.unwrap_or_else(|| Vec::new().into());
                (values.insert(path.clone(), new.clone()), Some(new))
            }
        };
        Some(Change { path, kind, old: old.map(Content::Value), new: new.map(Content::Value) })
    }
}

/// The keys whose ACL a command may replace. Such a change has no [`Effect`].
fn acl_targets(command: &Command) -> Vec<&Path> {
    match split_session(command).1 {
        Command::ZooKeeper(ZkCommand::Write { ops, .. }) => ops
            .iter()
            .filter_map(|op| if let ZkOp::SetAcl { path, .. } = op { Some(path) } else { None })
            .collect(),
        Command::Undelete(keys) => keys
            .iter()
            .filter(|key| matches!(key.action, UndeleteAction::Overwrite { .. }))
            .map(|key| &key.path)
            .collect(),
        _ => Vec::new(),
    }
}
