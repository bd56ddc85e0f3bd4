//! Follows the committed log. ZooKeeperWriteOrder (83): the writes of a connection take effect in
//! order and without gaps. AclEnforced (84): native clients change only what an ACL permits.

use super::tree::{LATEST_REVISION, TreeDraft, TreeHistory, TreeUpdate, Znode};
use super::writes::{WriteExecution, sequential_path};
use crate::check::access::state::CallerRoles;
use crate::check::sessions::{AppliedEntry, get_key};
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use zabkeeper_core::types::{Revision, Rng, SessionId};
use zabkeeper_tree::api::{
    AclScheme, Command, Effect, Owner, Path, Permissions, Query, Response, SessionCommand,
    UndeleteKey, ZkCommand, ZkEventKind, ZkId, ZkIds, ZkOp, ZkOpFailure, ZkOpResult, ZkResponse,
};

/// The committed history, as ZooKeeper's clients must see it.
#[derive(Debug, Default)]
pub(crate) struct ZkModel {
    pub(super) tree: TreeHistory,
    /// The nodes' memory budget for clients, which limits the size of lists.
    pub(crate) client_memory_bytes: Option<usize>,
    /// Each connection of a regular client has an address of its own, which is its first id.
    writes_by_address: BTreeMap<ZkId, ConnectionWrites>,
    /// Revision that its node had applied when a connection was opened.
    opened_at_by_address: BTreeMap<ZkId, Revision>,
}

#[derive(Debug, Default)]
struct ConnectionWrites {
    sent: Vec<(ZkIds, Vec<ZkOp>)>,
    /// One element for each of the first writes in `sent`.
    executed: Vec<ExecutedWrite>,
}

#[derive(Debug)]
pub(super) struct ExecutedWrite {
    pub(super) revision: Revision,
    pub(super) result: Result<Vec<ZkOpResult>, ZkOpFailure>,
}

impl ZkModel {
    pub(super) fn record_sent_write(&mut self, ids: &ZkIds, ops: &[ZkOp]) {
        let writes = self.writes_by_address.entry(ids.as_slice()[0].clone()).or_default();
        writes.sent.push((ids.clone(), ops.to_vec()));
    }

    pub(crate) fn record_opened(&mut self, address: IpAddr, at: Revision) {
        let id = ZkId { scheme: AclScheme::Ip, id: address.to_string() };
        self.opened_at_by_address.insert(id, at);
    }

    pub(super) fn opened_at(&self, ids: &ZkIds) -> Revision {
        self.opened_at_by_address.get(&ids.as_slice()[0]).copied().unwrap_or_default()
    }

    /// The committed writes of the connection with these ids, in order.
    pub(super) fn executed_writes(&self, ids: &ZkIds) -> &[ExecutedWrite] {
        self.writes_by_address.get(&ids.as_slice()[0]).map_or(&[], |writes| &writes.executed)
    }

    /// True if the key exists, but native clients may not read it.
    pub(crate) fn is_hidden(&self, path: &Path, at: Revision) -> bool {
        self.tree.node_at(path, at).is_some_and(Znode::is_hidden)
    }

    /// True if a native client could not reach the key by listing from `top` downwards.
    pub(crate) fn is_hidden_below(&self, top: &Path, path: &Path, at: Revision) -> bool {
        let keys = std::iter::successors(Some(path.clone()), Path::parent);
        keys.take_while(|key| key.starts_with(top)).any(|key| self.is_hidden(&key, at))
    }

    /// True if native clients may not read some key at or below `path`.
    pub(crate) fn has_hidden_key(&self, path: &Path) -> bool {
        self.tree
            .subtree_at(path, LATEST_REVISION)
            .any(|(key, _)| self.is_hidden(key, LATEST_REVISION))
    }

    /// True if native clients could not read the key or one of its ancestors at some time.
    pub(crate) fn was_ever_hidden(&self, path: &Path) -> bool {
        std::iter::successors(Some(path.clone()), Path::parent)
            .any(|path| self.tree.was_ever_hidden(&path))
    }

    /// Those effects of the entry `at` that native clients may see with a watch on `top`.
    pub(crate) fn public_effects(
        &self,
        top: &Path,
        at: Revision,
        effects: &Arc<[Effect]>,
    ) -> Arc<[Effect]> {
        let changes = self.tree.changes_between(Revision::new(at.get() - 1), at);
        let changes = changes.filter(|(_, it)| it.event.kind != ZkEventKind::ChildrenChanged);
        let is_public: Vec<bool> = changes
            .map(|(_, it)| it.hidden_by.as_ref().is_none_or(|key| !key.starts_with(top)))
            .collect();
        if !is_public.contains(&false) {
            return effects.clone();
        }
        let public = effects.iter().zip(is_public).filter(|(_, is_public)| *is_public);
        public.map(|(effect, _)| effect.clone()).collect()
    }

    /// True for a container that a ZooKeeper client has created. It is deleted only after a minute.
    pub(crate) fn is_container(&self, path: &Path) -> bool {
        self.tree.node_at(path, LATEST_REVISION).is_some_and(|node| node.is_container)
    }

    /// `None` if the key does not exist.
    pub(crate) fn is_ephemeral(&self, path: &Path) -> Option<bool> {
        Some(self.tree.node_at(path, LATEST_REVISION)?.stat.ephemeral_owner != 0)
    }

    /// True if the session still owns an ephemeral node that it has created at or before `at`.
    pub(crate) fn has_held_lock_since(&self, session: SessionId, at: Revision) -> bool {
        let root = Path::root();
        let mut nodes = self.tree.subtree_at(&root, LATEST_REVISION);
        nodes.any(|(_, node)| node.is_owned_by(session) && node.stat.czxid <= at.get() as i64)
    }

    pub(crate) fn next_sequential_path(&self, parent: &Path, prefix: &str) -> Path {
        let stat = self.tree.node_at(parent, LATEST_REVISION).map(|node| node.stat);
        sequential_path(parent, prefix, &stat.unwrap_or_default())
    }

    /// See [`TreeHistory::keys_to_undelete`].
    pub(crate) fn keys_to_undelete(
        &self,
        top: &Path,
        old: Revision,
        compared: Revision,
        rng: &mut Rng,
    ) -> Vec<UndeleteKey> {
        self.tree.keys_to_undelete(top, old, compared, rng)
    }

    /// Checks a committed command, and applies it to the model.
    pub(crate) fn apply(
        &mut self,
        command: &Command,
        applied: &AppliedEntry<'_>,
        roles: CallerRoles<'_>,
    ) -> CheckResult {
        if matches!(applied.response, Response::Session(Err(_))) {
            return Ok(());
        }
        match command {
            Command::Sequenced(seq, command) => match &**command {
                Command::ZooKeeper(ZkCommand::Write { ids, ops }) => {
                    self.apply_write(seq.attachment.session, ids, ops, applied, roles)
                }
                _ => self.apply_effects(!roles.bypass_acls(), applied),
            },
            Command::Undelete(keys) => self.apply_undelete(keys, applied),
            Command::Session(SessionCommand::End(attachment)) => {
                self.apply_session_end(attachment.session, applied)
            }
            _ => {
                self.apply_effects(applied.entry.origin.is_some() && !roles.bypass_acls(), applied)
            }
        }
    }

    fn apply_write(
        &mut self,
        session: SessionId,
        ids: &ZkIds,
        ops: &[ZkOp],
        applied: &AppliedEntry<'_>,
        roles: CallerRoles<'_>,
    ) -> CheckResult {
        let revision = applied.entry.revision;
        let draft = TreeDraft::new(&self.tree, applied.entry);
        let mut execution = WriteExecution { draft, session, ids, roles };
        let result = execution.run(ops);
        let update = result.is_ok().then_some(execution.draft.update);
        ensure!(
            *applied.response == Response::ZooKeeper(ZkResponse::Written(result.clone()))
                && matches_effects(update.as_ref(), applied.effects),
            "ZooKeeperReply (80)",
            "{ops:?} at {revision} should lead to {result:?}, and led to {:?} and {:?}",
            applied.response,
            applied.effects
        );
        if let Some(update) = update {
            self.tree.commit(update);
        }
        // Misbehaving clients do not record their writes.
        let address = ids.as_slice().first();
        let Some(writes) = address.and_then(|id| self.writes_by_address.get_mut(id)) else {
            return Ok(());
        };
        let next = writes.sent.get(writes.executed.len());
        ensure!(
            next.is_some_and(|(next_ids, next_ops)| next_ids == ids && next_ops == ops),
            "ZooKeeperWriteOrder (83)",
            "{revision} executes {ops:?} for {ids:?}, but the connection's next write is {next:?}"
        );
        writes.executed.push(ExecutedWrite { revision, result });
        Ok(())
    }

    fn apply_undelete(&mut self, keys: &[UndeleteKey], applied: &AppliedEntry<'_>) -> CheckResult {
        const INVARIANT: &str = "undelete restores keys and spares later writes";
        let mut draft = TreeDraft::new(&self.tree, applied.entry);
        let expected = Response::Undeleted(draft.undelete(keys));
        ensure!(
            *applied.response == expected && matches_effects(Some(&draft.update), applied.effects),
            INVARIANT,
            "{keys:?} should lead to {expected:?}, and led to {:?} and {:?}",
            applied.response,
            applied.effects
        );
        // Effects show neither ACLs nor counters.
        for UndeleteKey { path, .. } in keys {
            let expected = draft.node(path).map(|node| (node.stat.cversion, node.acl.clone()));
            let cversion = get_key(applied.tree, path).map(|key| key.stat.children_version as i32);
            let actual = cversion.zip(applied.tree.acl(path));
            ensure!(actual == expected, INVARIANT, "{path} has {actual:?} instead of {expected:?}");
        }
        let update = draft.update;
        self.tree.commit(update);
        Ok(())
    }

    /// A session's end must delete exactly its nodes.
    fn apply_session_end(&mut self, session: SessionId, applied: &AppliedEntry<'_>) -> CheckResult {
        let root = Path::root();
        let owned =
            self.tree.subtree_at(&root, LATEST_REVISION).filter(|(_, it)| it.is_owned_by(session));
        let owned: Vec<Path> = owned.map(|(path, _)| path.clone()).collect();
        let mut deleted: Vec<Path> = applied.effects.iter().map(Effect::path).collect();
        deleted.sort();
        ensure!(
            deleted == owned,
            "what ends with a session ends with it",
            "{session} owns {owned:?}, and its end deletes {deleted:?}"
        );
        self.apply_effects(false, applied)
    }

    /// Copies the changes of a native command, which other checks cover.
    fn apply_effects(
        &mut self,
        is_subject_to_acls: bool,
        applied: &AppliedEntry<'_>,
    ) -> CheckResult {
        let mut draft = TreeDraft::new(&self.tree, applied.entry);
        for effect in applied.effects {
            let path = effect.path();
            let parent = path.parent().unwrap_or_default();
            let (guard, permission) = match (effect.before, effect.after) {
                (None, _) => (&parent, Permissions::CREATE),
                (_, None) => (&parent, Permissions::DELETE),
                _ => (&path, Permissions::WRITE),
            };
            let acl = draft.node(guard).map(|node| &node.acl);
            ensure!(
                !is_subject_to_acls
                    || acl.is_some_and(|it| it.permits(&ZkIds::default(), permission)),
                "AclEnforced (84)",
                "a native client causes {effect:?}, although {guard} has the ACL {acl:?}"
            );
            let data = Some(effect.value.clone().unwrap_or_else(|| Vec::new().into()));
            match (effect.before, effect.after) {
                (None, _) => draft.create(&path, data, Default::default()),
                (_, None) => draft.delete(&path),
                _ => draft.set_data(&path, data),
            }
        }
        // Effects show neither the owner of a new key, nor the numbers that its name has skipped.
        for path in applied.effects.iter().filter(|it| it.before.is_none()).map(Effect::path) {
            for path in [path.parent().unwrap_or_default(), path] {
                let query = Query::Get { path: path.clone() };
                if let Response::KeyValue(Some(key)) = applied.tree.query_ignoring_acls(&query) {
                    let stat = &mut draft.node_mut(&path).stat;
                    stat.cversion = key.stat.children_version as i32;
                    if let Owner::Session(session) = key.stat.owner {
                        stat.ephemeral_owner = session.get() as i64;
                    }
                }
            }
        }
        let update = draft.update;
        self.tree.commit(update);
        Ok(())
    }
}

/// True if the store has reported exactly the changes of `update`.
fn matches_effects(update: Option<&TreeUpdate>, effects: &[Effect]) -> bool {
    let events = update.iter().flat_map(|update| &update.changes).map(|change| &change.event);
    let events = events.filter(|event| event.kind != ZkEventKind::ChildrenChanged);
    let kind = |effect: &Effect| match (effect.before, effect.after) {
        (None, _) => ZkEventKind::Created,
        (_, None) => ZkEventKind::Deleted,
        _ => ZkEventKind::DataChanged,
    };
    let reported = effects.iter().map(|effect| (kind(effect), effect.path()));
    events.map(|event| (event.kind, event.path.clone())).eq(reported)
}
