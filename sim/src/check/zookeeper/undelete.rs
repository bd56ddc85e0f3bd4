//! The model of the command that undeletes keys, and the commands of a simulated operator.

use super::tree::{TreeDraft, TreeHistory, Znode};
use zabkeeper_core::types::{Revision, Rng, RngExt};
use zabkeeper_tree::api::{
    CommandError, Path, TxnFailure, UndeleteAction, UndeleteKey, UndeleteLifetime,
};

/// More keys would exceed the limit on commands in many runs.
const MAX_KEYS: usize = 4;

impl TreeHistory {
    /// Some keys that the subtree had at `old`, for an operator who has seen the state `compared`.
    pub(super) fn keys_to_undelete(
        &self,
        top: &Path,
        old: Revision,
        compared: Revision,
        rng: &mut Rng,
    ) -> Vec<UndeleteKey> {
        let nodes = self.subtree_at(top, old).filter(|(_, node)| node.stat.ephemeral_owner == 0);
        let to_key = |(path, node): (&Path, &Znode)| UndeleteKey {
            path: path.clone(),
            // The backup of another ensemble can have higher counters.
            next_sequence: next_sequence(node) + rng.below(3),
            action: random_action(node, self.node_at(path, compared), rng),
        };
        nodes.take(MAX_KEYS).map(to_key).collect()
    }
}

fn random_action(old: &Znode, current: Option<&Znode>, rng: &mut Rng) -> UndeleteAction {
    let (data, acl) = (old.data.clone(), old.acl.clone());
    match current {
        Some(_) if rng.chance(400_000) => UndeleteAction::Keep,
        Some(current) => UndeleteAction::Overwrite { data, acl, expected: last_write(current) },
        None => UndeleteAction::Create {
            data,
            acl,
            version: old.stat.version as u64,
            acl_version: old.stat.aversion as u32,
            lifetime: match old.is_container {
                true => UndeleteLifetime::ZooKeeperContainer,
                false if rng.chance(300_000) => UndeleteLifetime::TimeToLive(400),
                false => UndeleteLifetime::Persistent,
            },
        },
    }
}

impl TreeDraft<'_> {
    /// Returns the skipped keys.
    pub(super) fn undelete(&mut self, keys: &[UndeleteKey]) -> Vec<TxnFailure> {
        let mut skipped = Vec::new();
        for (index, key) in (0..).zip(keys) {
            if let Err(error) = self.undelete_content(&key.path, key.action.clone()) {
                skipped.push(TxnFailure { index, error });
            }
            let node = self.node(&key.path).filter(|node| node.stat.ephemeral_owner == 0);
            let missing = node.map_or(0, |it| key.next_sequence.saturating_sub(next_sequence(it)));
            if missing > 0 {
                let zxid = self.zxid;
                let stat = &mut self.node_mut(&key.path).stat;
                stat.cversion += 2 * missing as i32;
                stat.pzxid = zxid;
            }
        }
        skipped
    }

    fn undelete_content(
        &mut self,
        path: &Path,
        action: UndeleteAction,
    ) -> Result<(), CommandError> {
        match (action, self.node(path).cloned()) {
            (UndeleteAction::Create { .. }, Some(_)) => return Err(CommandError::Exists),
            (UndeleteAction::Create { data, acl, version, acl_version, lifetime }, None) => {
                let parent = self.node(&path.parent().unwrap_or_default());
                if parent.ok_or(CommandError::NoParent)?.stat.ephemeral_owner != 0 {
                    return Err(CommandError::EphemeralParent);
                }
                self.create(path, data, acl);
                let node = self.node_mut(path);
                node.stat.version = version as i32;
                node.stat.aversion = acl_version as i32;
                node.is_container = lifetime == UndeleteLifetime::ZooKeeperContainer;
            }
            (_, None) => return Err(CommandError::NotFound),
            (UndeleteAction::Overwrite { data, acl, expected }, Some(current)) => {
                if last_write(&current) != expected {
                    return Err(CommandError::CheckFailed);
                }
                if current.acl != acl {
                    self.set_acl(path, acl);
                }
                if current.data != data {
                    self.set_data(path, data);
                }
            }
            (UndeleteAction::Keep, Some(_)) => {}
        }
        Ok(())
    }
}

fn next_sequence(node: &Znode) -> u64 {
    (node.stat.cversion + node.stat.num_children) as u64 / 2
}

fn last_write(node: &Znode) -> Revision {
    Revision::new(node.stat.mzxid.max(node.acl_zxid) as u64)
}
