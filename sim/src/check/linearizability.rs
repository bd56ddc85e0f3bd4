//! Linearizable (23), checked only with what clients observe. For each key, a search looks for an
//! order of the calls that respects their times and explains their answers.
//!
//! The algorithm is that of Wing and Gong (1993), with Lowe's cache of visited states. A call of
//! unknown outcome may take effect at any time after it began, or never.

use crate::clients::commands;
use crate::clients::history::CallHistory;
use crate::plan::op::{FIRST_TXN_KEY, OpKind};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_tree::api::{CommandError, RequestResult, Response};

/// Call on one key, with the times and the result that its client observed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyOp {
    /// Time at which the call began.
    pub started_at: u64,
    /// Time of the answer; `None` if the outcome is unknown.
    pub ended_at: Option<u64>,
    /// Operation with its result.
    pub kind: KeyOpKind,
}

/// Operation on a key. Values are numbers, and no two writes use the same value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyOpKind {
    /// Sets the value.
    Set(usize),
    /// Sets the value if there was none. The flag is true if the value was set, and `None` if that
    /// is unknown.
    Add(usize, Option<bool>),
    /// Deletes the value. The flag is true if there was one, and `None` if that is unknown.
    Delete(Option<bool>),
    /// Replaces or deletes the value, but only if it is `expected`.
    Swap {
        /// Value that the key must have.
        expected: usize,
        /// New value, or `None` to delete the value.
        new: Option<usize>,
        /// True if the key had the expected value, and `None` if that is unknown.
        succeeded: Option<bool>,
    },
    /// Reads the value.
    Get(Option<usize>),
}

/// Result of the search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    Violated,
    /// The search reached its maximum number of states without a result.
    BudgetExceeded,
}

/// Calls of a run by key. Local reads are omitted, because they need not be linearizable.
pub fn histories_by_key(history: &CallHistory) -> BTreeMap<u32, Vec<KeyOp>> {
    let mut keys: BTreeMap<u32, Vec<KeyOp>> = BTreeMap::new();
    for (id, call) in history.calls.iter().enumerate() {
        // Skip calls with key 0, because their values may not be unique. Also skip the keys that
        // transactions use, because the search covers only single keys.
        let checked_keys = 1..FIRST_TXN_KEY;
        let is_checked = checked_keys.contains(&call.op.key) && !call.from_old_ensemble;
        let Some(started_at) = call.started_at.filter(|_| is_checked) else { continue };
        let (ended_at, result) = match &call.outcome {
            Some((at, result)) => (Some(*at), result),
            None => (None, &RequestResult::Unknown),
        };
        let (ended_at, outcome) = match result {
            RequestResult::Refused(_)
            | RequestResult::Invalid(_)
            | RequestResult::Done {
                response:
                    Response::Session(_)
                    | Response::PermissionDenied
                    | Response::Written(Err(CommandError::PermissionDenied)),
                ..
            } => {
                continue;
            }
            RequestResult::Unknown => (None, None),
            RequestResult::Done { response: Response::Written(outcome), .. } => {
                (ended_at, Some(outcome))
            }
            RequestResult::Done { .. } => (ended_at, None),
        };
        let kind = match (call.op.kind, result) {
            (OpKind::Set, _) => KeyOpKind::Set(id),
            (OpKind::Add, _) => {
                KeyOpKind::Add(id, outcome.map(|outcome| *outcome != Err(CommandError::Exists)))
            }
            (OpKind::Delete, _) => {
                KeyOpKind::Delete(outcome.map(|outcome| *outcome != Err(CommandError::NotFound)))
            }
            (OpKind::Get, RequestResult::Done { response, .. }) => {
                KeyOpKind::Get(commands::observed_writer(response))
            }
            _ => continue,
        };
        keys.entry(call.op.key).or_default().push(KeyOp { started_at, ended_at, kind });
    }
    keys
}

/// Searches for a valid order of one key's calls.
///
/// The first attempt leaves out writes of unknown outcome whose values nobody read, because they
/// may never have taken effect. If it finds no valid order, a second attempt includes them. Each
/// attempt visits at most `max_states` states.
pub fn check_linearizable(ops: &[KeyOp], max_states: usize) -> Verdict {
    let seen: BTreeSet<usize> = ops.iter().filter_map(|op| op.kind.read_value()).collect();
    let is_relevant = |op: &&KeyOp| {
        op.ended_at.is_some() || op.kind.written_value().is_none_or(|value| seen.contains(&value))
    };
    let relevant: Vec<KeyOp> = ops.iter().filter(is_relevant).copied().collect();
    if relevant.len() < ops.len()
        && OrderSearch::new(&relevant).run(max_states) == Verdict::Linearizable
    {
        return Verdict::Linearizable;
    }
    OrderSearch::new(ops).run(max_states)
}

impl KeyOpKind {
    /// Value that the operation writes if it takes effect.
    fn written_value(self) -> Option<usize> {
        match self {
            Self::Set(value) | Self::Add(value, _) => Some(value),
            Self::Swap { new, .. } => new,
            Self::Delete(_) | Self::Get(_) => None,
        }
    }

    /// Value that the operation found.
    fn read_value(self) -> Option<usize> {
        match self {
            Self::Get(found) => found,
            _ => None,
        }
    }

    /// Value of the key after the operation, if the key had the value `before`. Returns `None` if
    /// the known result contradicts `before`, or if the result is unknown and the operation would
    /// change nothing. In the second case, the search can leave out the operation.
    fn apply_to(self, before: Option<usize>) -> Option<Option<usize>> {
        match (self, before) {
            (Self::Set(value), _) => Some(Some(value)),
            (Self::Add(value, None | Some(true)), None) => Some(Some(value)),
            (Self::Add(_, Some(false)), Some(present)) => Some(Some(present)),
            (Self::Add(..), _) => None,
            (Self::Delete(None | Some(true)), Some(_)) => Some(None),
            (Self::Delete(Some(false)), None) => Some(None),
            (Self::Delete(_), _) => None,
            (Self::Swap { expected, new, succeeded }, _) => {
                match (before == Some(expected), succeeded) {
                    (true, None | Some(true)) => Some(new),
                    (false, Some(false)) => Some(before),
                    _ => None,
                }
            }
            (Self::Get(found), _) => (found == before).then_some(before),
        }
    }
}

/// Node of the search tree.
struct SearchFrame {
    /// Calls that the search may place next. It tries the last one first.
    candidates: Vec<usize>,
    /// Call that led to this node of the search tree, and the value of the key before that call.
    undo: Option<(usize, Option<usize>)>,
}

struct OrderSearch<'a> {
    ops: &'a [KeyOp],
    /// All calls, sorted by the time of their answer.
    by_end_time: Vec<usize>,
    placed_bits: Vec<u64>,
    /// Number of answered calls that the search has not placed in the order yet.
    unplaced_count: usize,
    value: Option<usize>,
    /// For each value, the number of reads that found it and that the search has not placed yet.
    unplaced_reads: BTreeMap<usize, usize>,
    visited_states: BTreeSet<(Vec<u64>, Option<usize>)>,
}

impl<'a> OrderSearch<'a> {
    fn new(ops: &'a [KeyOp]) -> Self {
        let mut by_end_time: Vec<usize> = (0..ops.len()).collect();
        by_end_time.sort_by_key(|index| (ops[*index].ended_at.unwrap_or(u64::MAX), *index));
        let mut unplaced_reads = BTreeMap::new();
        for value in ops.iter().filter_map(|op| op.kind.read_value()) {
            *unplaced_reads.entry(value).or_default() += 1;
        }
        Self {
            ops,
            by_end_time,
            placed_bits: vec![0; ops.len().div_ceil(64)],
            unplaced_count: ops.iter().filter(|op| op.ended_at.is_some()).count(),
            value: None,
            unplaced_reads,
            visited_states: BTreeSet::new(),
        }
    }

    fn run(mut self, max_states: usize) -> Verdict {
        let mut stack = vec![self.next_frame(None)];
        while self.unplaced_count > 0 {
            if self.visited_states.len() > max_states {
                return Verdict::BudgetExceeded;
            }
            let Some(top) = stack.last_mut() else { return Verdict::Violated };
            match top.candidates.pop() {
                Some(op) => {
                    let before = self.value;
                    if self.try_place(op) {
                        let frame = self.next_frame(Some((op, before)));
                        stack.push(frame);
                    }
                }
                None => {
                    if let Some((op, before)) = top.undo {
                        self.undo(op, before);
                    }
                    stack.pop();
                }
            }
        }
        Verdict::Linearizable
    }

    fn is_placed(&self, op: usize) -> bool {
        self.placed_bits[op / 64] & (1 << (op % 64)) != 0
    }

    /// Finds the calls that the search may place next. A call must wait if it began after the end
    /// of another call that is not placed yet.
    fn next_frame(&self, undo: Option<(usize, Option<usize>)>) -> SearchFrame {
        let mut unplaced = self.by_end_time.iter().filter(|op| !self.is_placed(**op));
        let first_end = unplaced.next().and_then(|op| self.ops[*op].ended_at).unwrap_or(u64::MAX);
        let may_be_next =
            |op: &usize| !self.is_placed(*op) && self.ops[*op].started_at <= first_end;
        let candidates: Vec<usize> =
            self.by_end_time.iter().rev().copied().filter(may_be_next).collect();
        // If a call fits here and changes nothing, the search need not try other calls: any valid
        // order that contains this call later stays valid if the call is moved here.
        let is_no_op = |op: &usize| self.ops[*op].kind.apply_to(self.value) == Some(self.value);
        match candidates.iter().rfind(|op| is_no_op(op)) {
            Some(op) => SearchFrame { candidates: vec![*op], undo },
            None => SearchFrame { candidates, undo },
        }
    }

    /// Places a call after all calls that are already placed. Returns false if the call's answer
    /// does not fit, if a later read would become impossible, or if the state was visited before.
    fn try_place(&mut self, op: usize) -> bool {
        let Some(value) = self.ops[op].kind.apply_to(self.value) else { return false };
        // Each value is written only once, so no read can find it after it is replaced.
        let overwritten = self.value.filter(|_| value != self.value);
        if overwritten
            .is_some_and(|value| self.unplaced_reads.get(&value).is_some_and(|reads| *reads > 0))
        {
            return false;
        }
        self.placed_bits[op / 64] |= 1 << (op % 64);
        if !self.visited_states.insert((self.placed_bits.clone(), value)) {
            self.placed_bits[op / 64] &= !(1 << (op % 64));
            return false;
        }
        self.unplaced_count -= usize::from(self.ops[op].ended_at.is_some());
        if let Some(value) = self.ops[op].kind.read_value() {
            *self.unplaced_reads.entry(value).or_default() -= 1;
        }
        self.value = value;
        true
    }

    fn undo(&mut self, op: usize, before: Option<usize>) {
        self.placed_bits[op / 64] &= !(1 << (op % 64));
        self.unplaced_count += usize::from(self.ops[op].ended_at.is_some());
        if let Some(value) = self.ops[op].kind.read_value() {
            *self.unplaced_reads.entry(value).or_default() += 1;
        }
        self.value = before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::{RngStream, stream_rng};
    use zabkeeper_core::types::RngExt;

    fn key_op(started_at: u64, ended_at: u64, kind: KeyOpKind) -> KeyOp {
        KeyOp { started_at, ended_at: (ended_at > 0).then_some(ended_at), kind }
    }

    fn verdict(ops: &[KeyOp]) -> Verdict {
        check_linearizable(ops, 10_000)
    }

    use KeyOpKind::{Add, Delete, Get, Set, Swap};

    #[test]
    fn reads_see_all_earlier_writes() {
        let set = key_op(1, 2, Set(7));
        assert_eq!(verdict(&[set, key_op(3, 4, Get(Some(7)))]), Verdict::Linearizable);
        assert_eq!(verdict(&[set, key_op(3, 4, Get(None))]), Verdict::Violated);
        assert_eq!(verdict(&[set, key_op(1, 4, Get(None))]), Verdict::Linearizable);
    }

    #[test]
    fn overwritten_value_cannot_be_read_again() {
        let ops = [
            key_op(1, 2, Set(1)),
            key_op(3, 9, Set(2)),
            key_op(4, 5, Get(Some(2))),
            key_op(6, 7, Get(Some(1))),
        ];
        assert_eq!(verdict(&ops), Verdict::Violated);
    }

    #[test]
    fn search_agrees_with_brute_force() {
        fn brute_force(ops: &[KeyOp], placed: u32, value: Option<usize>) -> bool {
            let is_open = |i: usize| placed & (1 << i) == 0;
            if (0..ops.len()).all(|i| !is_open(i) || ops[i].ended_at.is_none()) {
                return true;
            }
            let ends = (0..ops.len()).filter(|i| is_open(*i)).filter_map(|i| ops[i].ended_at);
            let first_end = ends.min().unwrap_or(u64::MAX);
            (0..ops.len()).filter(|i| is_open(*i) && ops[*i].started_at <= first_end).any(|i| {
                let after = ops[i].kind.apply_to(value);
                after.is_some_and(|value| brute_force(ops, placed | 1 << i, value))
            })
        }
        let mut rng = stream_rng(1, RngStream::Workload);
        let mut seen = [0; 2];
        for _ in 0..20_000 {
            let count = rng.between(2, 8) as usize;
            let ops: Vec<KeyOp> = (0..count)
                .map(|id| {
                    let started_at = rng.between(1, 12);
                    let unknown = rng.chance(250_000);
                    let outcome = (!unknown).then(|| rng.chance(500_000));
                    let kind = match rng.below(6) {
                        0 | 1 => Set(id),
                        2 => Add(id, outcome),
                        3 => Delete(outcome),
                        4 => Swap {
                            expected: rng.below(count as u64) as usize,
                            new: rng.chance(700_000).then_some(id),
                            succeeded: outcome,
                        },
                        _ if rng.chance(300_000) => Get(None),
                        _ => Get(Some(rng.below(count as u64) as usize)),
                    };
                    let unknown = unknown && !matches!(kind, Get(_));
                    key_op(
                        started_at,
                        if unknown { 0 } else { started_at + rng.between(0, 8) },
                        kind,
                    )
                })
                .collect();
            let expected = brute_force(&ops, 0, None);
            seen[usize::from(expected)] += 1;
            let found = verdict(&ops);
            assert_eq!(found == Verdict::Linearizable, expected, "{ops:?}");
            assert_ne!(found, Verdict::BudgetExceeded, "{ops:?}");
        }
        assert!(seen.iter().all(|count| *count > 1_000), "both verdicts are common: {seen:?}");
    }

    #[test]
    fn write_of_unknown_outcome_takes_effect_at_most_once() {
        let unknown = key_op(1, 0, Set(1));
        let other = key_op(2, 3, Set(2));
        let late = [unknown, other, key_op(4, 5, Get(Some(2))), key_op(6, 7, Get(Some(1)))];
        assert_eq!(verdict(&late), Verdict::Linearizable);
        assert_eq!(verdict(&[unknown, other, key_op(4, 5, Get(Some(2)))]), Verdict::Linearizable);
        let twice =
            [unknown, key_op(2, 3, Get(Some(1))), key_op(4, 5, Set(2)), key_op(6, 7, Get(Some(1)))];
        assert_eq!(verdict(&twice), Verdict::Violated);
    }

    #[test]
    fn only_one_swap_of_a_value_succeeds() {
        let swap = |new, succeeded| {
            key_op(3, 4, Swap { expected: 1, new: Some(new), succeeded: Some(succeeded) })
        };
        let set = key_op(1, 2, Set(1));
        assert_eq!(verdict(&[set, swap(2, false), swap(3, true)]), Verdict::Linearizable);
        assert_eq!(verdict(&[set, swap(2, true), swap(3, true)]), Verdict::Violated);
        assert_eq!(verdict(&[set, swap(2, false), swap(3, false)]), Verdict::Violated);
    }

    #[test]
    fn adds_and_deletes_report_existing_and_missing_keys() {
        let ops = [
            key_op(1, 2, Add(1, Some(true))),
            key_op(3, 4, Add(2, Some(false))),
            key_op(5, 6, Delete(Some(true))),
            key_op(7, 8, Delete(Some(false))),
        ];
        assert_eq!(verdict(&ops), Verdict::Linearizable);
        assert_eq!(
            verdict(&[key_op(1, 2, Add(1, Some(true))), key_op(3, 4, Add(2, Some(true)))]),
            Verdict::Violated
        );
        assert_eq!(verdict(&[key_op(1, 2, Delete(Some(true)))]), Verdict::Violated);
    }
}
