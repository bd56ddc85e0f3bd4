//! Execution of transactions: the steps change the tree directly, and are rolled back if one fails.

use super::key_op::check_not_reserved;
use crate::api::{
    CommandError, CreateMode, ExpectedState, Key, Owner, ParentPolicy, Path, Permission,
    StepResult, TxnFailure, TxnResult,
};
use crate::store::codec::txn::{StepOp, TxnRef};
use crate::store::session::record::IssuingSession;
use crate::store::tree::Store;
use crate::store::tree::access::AuthorizedTree;
use crate::store::tree::apply_limits::{
    self, MAX_CHANGES_PER_TXN, MAX_KEYS_PER_DELETE, MAX_TXN_RESULT_BYTES, STEP_OVERHEAD_BYTES,
};
use crate::store::tree::edit::NewNode;
use alloc::vec::Vec;
use zabkeeper_core::types::EntryMeta;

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

impl AuthorizedTree<'_, &mut Store> {
    /// Executes a transaction completely or not at all.
    pub(crate) fn apply_txn(
        &mut self,
        meta: EntryMeta,
        txn: &TxnRef<'_>,
        issuer: Option<IssuingSession>,
    ) -> TxnResult {
        match self.are_checks_satisfied(txn) {
            Ok(checks_passed) => self
                .atomically(|tree| tree.apply_steps(meta, txn, checks_passed, issuer))
                .unwrap_or_else(|failure| TxnResult { checks_passed, steps: Err(failure) }),
            // Neither branch is executed, since the choice would reveal the result of the check.
            Err(error) => {
                TxnResult { checks_passed: false, steps: Err(TxnFailure { index: 0, error }) }
            }
        }
    }

    fn are_checks_satisfied(&mut self, txn: &TxnRef<'_>) -> Result<bool, CommandError> {
        mutant!(UncheckedCondition => return self.without_roles(|tree| tree.evaluate_checks(txn)));
        // Checks even the conditions that are not evaluated, so that `log-only` reports them.
        if !self.is_granted(Permission::Read, b"") {
            for (path, _) in txn.checks() {
                self.require(Permission::Read, Key::from_path(path).as_bytes())?;
            }
        }
        self.evaluate_checks(txn)
    }

    fn evaluate_checks(&mut self, txn: &TxnRef<'_>) -> Result<bool, CommandError> {
        for (path, expected) in txn.checks() {
            if !self.is_satisfied(&Key::from_path(path), &expected)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn apply_steps(
        &mut self,
        meta: EntryMeta,
        txn: &TxnRef<'_>,
        checks_passed: bool,
        issuer: Option<IssuingSession>,
    ) -> Result<TxnResult, TxnFailure> {
        let mut budget = TxnBudget {
            deletes_left: MAX_KEYS_PER_DELETE as usize,
            result_bytes_left: MAX_TXN_RESULT_BYTES,
            issuer,
        };
        let mut results = Vec::new();
        for (index, (path, op)) in (0..).zip(txn.steps(checks_passed)) {
            let result = self.apply_step(meta, path, &op, &mut budget);
            results.push(result.map_err(|error| TxnFailure { index, error })?);
            if self.change_count() > MAX_CHANGES_PER_TXN {
                return Err(TxnFailure { index, error: CommandError::TooLarge });
            }
        }
        let index = results.len().saturating_sub(1) as u32;
        let result = TxnResult { checks_passed, steps: Ok(results) };
        if issuer
            .is_some_and(|issuer| apply_limits::txn_result_bytes(&result) > issuer.max_result_bytes)
        {
            // The session has no space for the whole result. The failure is attributed to the last
            // step.
            return Err(TxnFailure { index, error: CommandError::TooLarge });
        }
        Ok(result)
    }

    fn is_satisfied(&mut self, key: &Key, expected: &ExpectedState) -> Result<bool, CommandError> {
        self.charge(1);
        let Some(node) = self.read(key)? else {
            return Ok(*expected == ExpectedState::Absent);
        };
        let stat = node.stat();
        Ok(match expected {
            ExpectedState::Absent => false,
            ExpectedState::Present => true,
            ExpectedState::Version(version) => stat.version == *version,
            ExpectedState::Revision(revision) => stat.modified == *revision,
            ExpectedState::Value(value) => node.value() == value.as_slice(),
            ExpectedState::Children(children) => stat.children == *children,
        })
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
                if !self.is_satisfied(&key, expected)? {
                    return Err(CommandError::CheckFailed);
                }
                return Ok(StepResult::CheckPassed);
            }
            StepOp::CheckNoAcl => {
                budget.charge_result(0)?;
                self.charge(1);
                if self.read(&key)?.is_some_and(|node| node.stat().access.list != 0) {
                    return Err(CommandError::CheckFailed);
                }
                return Ok(StepResult::CheckPassed);
            }
            StepOp::Get => {
                self.charge(1);
                let key_value = self.get(&Path::from_validated(path))?;
                let value = key_value.as_ref().and_then(|key_value| key_value.value.as_ref());
                budget.charge_result(path.len() + value.map_or(0, |value| value.len()))?;
                return Ok(StepResult::Read(key_value));
            }
            StepOp::Add { value, parents, mode } => {
                self.check_parent(*parents, &key)?;
                admit_write(path, budget)?;
                self.create(meta, &key, NewNode::native(value, mode.to_owner(budget.issuer)?))?
            }
            StepOp::AddSequential { prefix, value, parents, mode } => {
                let parent = Path::from_validated(path);
                self.require_sequential_child(&parent, prefix, *parents)?;
                admit_write(path, budget)?;
                let path = self.next_sequential_path(meta, &parent, prefix)?;
                budget.charge_result(path.as_str().len())?;
                let new = NewNode::native(value, mode.to_owner(budget.issuer)?);
                let stat = self.create(meta, &path.to_key(), new)?;
                return Ok(StepResult::CreatedSequential(path, stat));
            }
            StepOp::Set { value, parents } => {
                self.check_parent(*parents, &key)?;
                admit_write(path, budget)?;
                self.put(meta, &key, value)?
            }
            StepOp::Delete { recursive } => {
                admit_write(path, budget)?;
                let count_before = self.node_count();
                let max_keys = recursive.then_some(budget.deletes_left);
                let stat = self.delete(meta, &key, max_keys, |_| Ok(()))?;
                let deleted_descendants = count_before - self.node_count() - 1;
                budget.deletes_left = budget.deletes_left.saturating_sub(deleted_descendants);
                stat
            }
        };
        Ok(StepResult::Written(stat))
    }

    /// Fails if the policy requires an existing parent, and the key has none.
    fn check_parent(&self, policy: ParentPolicy, key: &Key) -> Result<(), CommandError> {
        match policy {
            ParentPolicy::Make => Ok(()),
            ParentPolicy::Need => self.require_parent_of(key),
        }
    }
}

/// Reserves space for the result of a step that changes `path`, and refuses reserved paths.
fn admit_write(path: &str, budget: &mut TxnBudget) -> Result<(), CommandError> {
    budget.charge_result(0)?;
    check_not_reserved(path)
}
