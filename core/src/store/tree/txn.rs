//! Execution of transactions: the steps change the tree directly, and are rolled back if one fails.

use super::apply_limits::{
    self, MAX_CHANGES_PER_TXN, MAX_KEYS_PER_DELETE, MAX_TXN_RESULT_BYTES, STEP_OVERHEAD_BYTES,
};
use super::node::Node;
use super::{Store, UndoLog};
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
    pub(super) fn apply_txn(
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
        self.apply_cost_in_nodes += 1;
        let Some(node) = self.node(key) else {
            return *expected == ExpectedState::Absent;
        };
        let stat = node.stat();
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
        let stat = match op {
            StepOp::Check(expected) => {
                budget.charge_result(0)?;
                if !self.is_satisfied(&key, expected) {
                    return Err(CommandError::CheckFailed);
                }
                return Ok(StepResult::CheckPassed);
            }
            StepOp::Get => {
                self.apply_cost_in_nodes += 1;
                let key_value = self.get(&Path::from_validated(path));
                let value = key_value.as_ref().and_then(|key_value| key_value.value.as_ref());
                budget.charge_result(path.len() + value.map_or(0, |value| value.len()))?;
                return Ok(StepResult::Read(key_value));
            }
            StepOp::Add { value, parents, mode } => {
                self.check_parent(*parents, || parent_key(&key))?;
                self.admit_write(path, false, budget)?;
                self.add_node(meta, &key, value, mode.to_owner(budget.issuer)?)?
            }
            StepOp::AddSequential { prefix, value, parents, mode } => {
                self.check_parent(*parents, || Some(&key))?;
                self.admit_write(path, false, budget)?;
                let path = self.next_sequential_path(meta, &Path::from_validated(path), prefix)?;
                budget.charge_result(path.as_str().len())?;
                let stat =
                    self.add_node(meta, &path.to_key(), value, mode.to_owner(budget.issuer)?)?;
                return Ok(StepResult::CreatedSequential(path, stat));
            }
            StepOp::Set { value, parents } => {
                self.check_parent(*parents, || parent_key(&key))?;
                self.admit_write(path, false, budget)?;
                self.put_node(meta, &key, value)?
            }
            StepOp::Delete { recursive } => {
                self.admit_write(path, true, budget)?;
                let count_before = self.total_element_count();
                let stat =
                    self.delete_node(meta, &key, recursive.then_some(budget.deletes_left))?;
                let deleted_descendants = count_before - self.total_element_count() - 1;
                budget.deletes_left = budget.deletes_left.saturating_sub(deleted_descendants);
                stat
            }
        };
        Ok(StepResult::Written(stat))
    }

    /// Fails if the policy requires an existing parent, and the key that `parent` returns is
    /// missing.
    fn check_parent<'k>(
        &self,
        policy: ParentPolicy,
        parent: impl FnOnce() -> Option<&'k str>,
    ) -> Result<(), CommandError> {
        if policy == ParentPolicy::Need
            && parent().is_some_and(|key| self.node_by_str(key).is_none())
        {
            return Err(CommandError::NoParent);
        }
        Ok(())
    }

    /// Reserves space for the result of a step that changes `path`, and checks that it may do so.
    fn admit_write(
        &self,
        path: &str,
        is_delete: bool,
        budget: &mut TxnBudget,
    ) -> Result<(), CommandError> {
        budget.charge_result(0)?;
        self.check_writable(path, is_delete)
    }
}
