//! Execution of transactions: the steps change the tree directly, and are rolled back if one fails.

use super::apply_limits::{
    self, MAX_CHANGES_PER_TXN, MAX_KEYS_PER_DELETE, MAX_TXN_RESULT_BYTES, STEP_OVERHEAD_BYTES,
};
use super::node::Node;
use super::{Store, UndoLog, element_bytes};
use crate::api::{
    CommandError, CreateMode, ExpectedState, Key, Owner, ParentPolicy, Path, StepResult,
    TxnFailure, TxnResult, parent_key,
};
use crate::store::codec::txn::{StepOp, TxnRef};
use crate::store::session::record::IssuingSession;
use crate::types::EntryMeta;
use alloc::vec::Vec;

/// The remaining budget of a transaction. It bounds the time for which a replica is busy with one
/// transaction.
struct TxnBudget {
    /// Number of keys that recursive deletes may still remove.
    deletes_left: usize,
    /// Space left for the transaction's result, in bytes.
    result_bytes_left: usize,
    /// The session that sent the transaction, if any.
    issuer: Option<IssuingSession>,
}

impl TxnBudget {
    /// Deducts the size of a step's result from the space left for the transaction's result.
    /// `bytes` is the size of the path and value in the step's result.
    fn charge_result(&mut self, bytes: usize) -> Result<(), CommandError> {
        let remaining = self.result_bytes_left.checked_sub(STEP_OVERHEAD_BYTES + bytes);
        self.result_bytes_left = remaining.ok_or(CommandError::TooLarge)?;
        Ok(())
    }
}

impl CreateMode {
    /// Converts the requested lifetime of a new key to the form that the key's stat contains.
    /// `issuer` is the session that creates the key.
    fn to_owner(self, issuer: Option<IssuingSession>) -> Result<Owner, CommandError> {
        Ok(match self {
            Self::Persistent => Owner::None,
            Self::Ephemeral => Owner::Session(issuer.ok_or(CommandError::NoSession)?.session),
            Self::Container => Owner::Container { used: false },
            Self::TtlMillis(millis) => Owner::TimeToLive(millis),
        })
    }
}

impl Store {
    /// Executes a transaction completely or not at all.
    pub(crate) fn apply_txn(
        &mut self,
        meta: EntryMeta,
        txn: &TxnRef<'_>,
        issuer: Option<IssuingSession>,
    ) -> TxnResult {
        let checks_passed = txn
            .checks()
            .all(|(path, expected)| self.is_satisfied(&Key::from_path(path), &expected));
        let mut budget = TxnBudget {
            deletes_left: MAX_KEYS_PER_DELETE as usize,
            result_bytes_left: MAX_TXN_RESULT_BYTES,
            issuer,
        };
        self.undo_log = Some(UndoLog::default());
        let mut results = Vec::new();
        for (index, (path, op)) in (0..).zip(txn.steps(checks_passed)) {
            let result = self.apply_step(meta, path, &op, &mut budget);
            let changes = self.undo_log.as_ref().map_or(0, |undo| undo.change_count);
            match result {
                Ok(result) if changes <= MAX_CHANGES_PER_TXN => results.push(result),
                result => {
                    let error = result.err().unwrap_or(CommandError::TooLarge);
                    self.roll_back();
                    return TxnResult { checks_passed, steps: Err(TxnFailure { index, error }) };
                }
            }
        }
        let index = results.len().saturating_sub(1) as u32;
        let result = TxnResult { checks_passed, steps: Ok(results) };
        if issuer
            .is_some_and(|issuer| apply_limits::txn_result_bytes(&result) > issuer.max_result_bytes)
        {
            // The session has no space for the whole result. The failure is attributed to the last
            // step.
            self.roll_back();
            return TxnResult {
                checks_passed,
                steps: Err(TxnFailure { index, error: CommandError::TooLarge }),
            };
        }
        for (key, old) in self.undo_log.take().unwrap_or_default().old_nodes {
            self.mark_dirty(&key, old.as_ref().map(Node::stat).as_ref());
        }
        result
    }

    fn is_satisfied(&mut self, key: &Key, expected: &ExpectedState) -> bool {
        self.apply_cost += 1;
        let node = self.nodes.get(key);
        let Some((stat, node)) = node.map(|node| (node.stat(), node)) else {
            return *expected == ExpectedState::Absent;
        };
        match expected {
            ExpectedState::Absent => false,
            ExpectedState::Present => true,
            ExpectedState::Version(version) => stat.version == *version,
            ExpectedState::Revision(revision) => stat.modified == *revision,
            ExpectedState::Value(value) => node.value() == value.as_slice(),
            ExpectedState::Children(children) => stat.children == *children,
        }
    }

    fn apply_step(
        &mut self,
        meta: EntryMeta,
        path: &str,
        op: &StepOp<'_>,
        budget: &mut TxnBudget,
    ) -> Result<StepResult, CommandError> {
        let key = Key::from_path(path);
        match op {
            StepOp::Check(expected) => {
                budget.charge_result(0)?;
                return match self.is_satisfied(&key, expected) {
                    true => Ok(StepResult::CheckPassed),
                    false => Err(CommandError::CheckFailed),
                };
            }
            StepOp::Get => {
                self.apply_cost += 1;
                let key_value = self.get(&Path::from_validated(path));
                let value = key_value.iter().filter_map(|key_value| key_value.value.as_ref());
                budget.charge_result(path.len() + value.map(|value| value.len()).sum::<usize>())?;
                return Ok(StepResult::Read(key_value));
            }
            StepOp::AddSequential { parents: ParentPolicy::Need, .. }
                if !self.nodes.contains_key(&key) =>
            {
                return Err(CommandError::NoParent);
            }
            StepOp::Add { parents, .. } | StepOp::Set { parents, .. } => {
                let is_parent_missing =
                    || parent_key(&key).is_some_and(|it| self.nodes.get_by_str(it).is_none());
                if *parents == ParentPolicy::Need && is_parent_missing() {
                    return Err(CommandError::NoParent);
                }
            }
            StepOp::Delete { .. } | StepOp::AddSequential { .. } => {}
        }
        budget.charge_result(0)?;
        self.check_writable(path, matches!(op, StepOp::Delete { .. }))?;
        let stat = match op {
            StepOp::Add { value, mode, .. } => {
                self.add_node(meta, &key, value, mode.to_owner(budget.issuer)?)?
            }
            StepOp::AddSequential { prefix, value, mode, .. } => {
                let path = self.next_sequential_path(meta, &Path::from_validated(path), prefix)?;
                budget.charge_result(path.as_str().len())?;
                let stat =
                    self.add_node(meta, &path.to_key(), value, mode.to_owner(budget.issuer)?)?;
                return Ok(StepResult::CreatedSequential(path, stat));
            }
            StepOp::Set { value, .. } => self.put_node(meta, &key, value)?,
            StepOp::Delete { recursive } => {
                let len_before = self.nodes.len();
                let stat =
                    self.delete_node(meta, &key, recursive.then_some(budget.deletes_left))?;
                budget.deletes_left =
                    budget.deletes_left.saturating_sub(len_before - self.nodes.len() - 1);
                stat
            }
            StepOp::Check(_) | StepOp::Get => return Ok(StepResult::CheckPassed),
        };
        Ok(StepResult::Written(stat))
    }

    /// Undoes all changes of the transaction. Frozen states need no correction, since they already
    /// contain the versions that this function restores.
    fn roll_back(&mut self) {
        self.effects.clear();
        mutant!(UndoPart => drop(self.undo_log.as_mut().map(|undo| undo.old_nodes.pop())));
        for (key, old) in self.undo_log.take().unwrap_or_default().old_nodes.into_iter().rev() {
            let undone = match old {
                Some(old) => self.nodes.insert(key.clone(), old),
                None => self.nodes.remove(&key),
            };
            if let Some(undone) = undone {
                self.account_removed(&key, &undone);
            }
            if let Some(old) = self.nodes.get(&key).cloned() {
                self.account_added(&key, &old);
            }
        }
    }

    fn account_added(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.plus(node.digest());
        self.memory_bytes += element_bytes(key, node);
        self.update_indexes(key, None, Some(&node.stat()));
    }

    fn account_removed(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(element_bytes(key, node));
        self.update_indexes(key, Some(&node.stat()), None);
    }
}
