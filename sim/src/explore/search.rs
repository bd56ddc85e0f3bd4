//! Breadth-first search. It visits all states of one depth before the next depth, so the first
//! violation that it finds has a shortest trace.
//!
//! Several threads compute the successors of a batch of states. A single thread then adds the
//! successors, in the order of the batch. Counts and traces are therefore the same in every run,
//! with any number of threads.

use super::fingerprint::fingerprint;
use crate::panics::catch_as_violation;
use crate::violation::{CheckResult, Violation};
use std::fmt::{self, Debug};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::thread;

/// Number of states in a batch. The threads compute the successors of the whole batch before the
/// search adds any of them.
const STATES_PER_BATCH: usize = 1 << 14;

/// Fingerprints of visited states.
#[expect(clippy::disallowed_types, reason = "never iterated; a tree would take twice the time")]
type VisitedSet = std::collections::HashSet<u128, BuildHasherDefault<IdentityHasher>>;

/// State of a search: everything that determines the next events and their checks.
pub(super) trait SearchState: Clone + Hash + Send + Sync {
    /// Step from one state to the next.
    type Step: Copy + Send + Sync;
    /// Parameters that are the same for all states.
    type Context: Sync;
    /// Pools that keep a single copy of each value that several states contain.
    type Pools: Default + Sync;

    /// Returns all possible next steps. Their order must be the same in every run.
    fn enabled_steps(&self) -> Vec<Self::Step>;

    fn successor(&self, step: Self::Step, cx: &Self::Context) -> Result<Self, Violation>;

    /// Called for a state without possible steps. If only the passage of time can change this
    /// state, returns the step that lets time pass.
    fn timeout_step(&self) -> Option<Self::Step> {
        None
    }

    /// Checks that a state without possible steps can continue after time has passed.
    fn check_liveness(&self, _cx: &Self::Context) -> CheckResult {
        Ok(())
    }

    /// Replaces values in the state with equal copies from the pools, so that states share memory.
    fn intern(&mut self, _pools: &mut Self::Pools) {}
}

/// Limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct SearchLimits {
    /// Maximum number of states to visit.
    pub max_states: usize,
    /// Number of threads.
    pub jobs: usize,
}

/// Reason for the end of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EndReason {
    /// All states were visited.
    Exhausted,
    /// The maximum number of states was reached.
    StateLimitReached,
    /// A step violated an invariant.
    Violated(Violation),
}

/// Statistics of a search so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SearchStats {
    /// Number of different states.
    pub states: usize,
    /// Number of steps that the search has taken, including steps to states that it had already
    /// found.
    pub transitions: usize,
    /// Number of states without a next step.
    pub dead_ends: usize,
    /// Number of states that have neither a next step nor a leader that serves a quorum. Only
    /// expired timeouts can change such a state.
    pub stuck_states: usize,
    /// Maximum distance of a state from the first state, in steps.
    pub depth: usize,
    /// Number of known states whose successors have not been computed yet.
    pub frontier: usize,
}

/// Search in progress.
pub(super) struct Search<'a, S: SearchState> {
    cx: &'a S::Context,
    limits: SearchLimits,
    visited: VisitedSet,
    /// For each state except the first: its parent, and the step that leads from the parent to this
    /// state.
    parents: Vec<(u32, S::Step)>,
    stats: SearchStats,
    pools: S::Pools,
}

/// Successors of a state: the number of possible steps, and the new states to which they lead.
struct Successors<S: SearchState> {
    step_count: usize,
    is_stuck: bool,
    edges: Vec<Edge<S>>,
}

/// A step, and the state to which it leads.
struct Edge<S: SearchState> {
    step: S::Step,
    next: Result<(u128, S), Violation>,
}

impl<'a, S: SearchState> Search<'a, S> {
    pub(super) fn new(cx: &'a S::Context, limits: SearchLimits) -> Self {
        let visited = VisitedSet::default();
        let parents = Vec::new();
        let stats = SearchStats::default();
        let pools = S::Pools::default();
        Self { cx, limits, visited, parents, stats, pools }
    }

    /// Visits every state that can be reached from `root`. Calls `on_progress` with the progress
    /// from time to time. If there is a violation, returns the steps that lead to it.
    pub(super) fn run(
        &mut self,
        root: &S,
        mut on_progress: impl FnMut(&SearchStats),
    ) -> (EndReason, SearchStats, Vec<S::Step>) {
        self.visited.insert(fingerprint(root));
        let mut level = vec![root.clone()];
        let mut first_index = 0;
        while !level.is_empty() {
            let mut next = Vec::new();
            let mut rest = level.into_iter();
            loop {
                let batch: Vec<S> = rest.by_ref().take(STATES_PER_BATCH).collect();
                if batch.is_empty() {
                    break;
                }
                let successors = self.expand(&batch);
                for (parent, successors) in (first_index..).zip(successors) {
                    if let Some(end_reason) = self.add_successors(parent, successors, &mut next) {
                        let steps = self.path_to_violation(&end_reason, parent);
                        return (end_reason, self.stats(next.len() + rest.len()), steps);
                    }
                }
                first_index += batch.len() as u32;
                on_progress(&self.stats(next.len() + rest.len()));
            }
            level = next;
            self.stats.depth += usize::from(!level.is_empty());
        }
        (EndReason::Exhausted, self.stats(0), Vec::new())
    }

    pub(super) fn stats(&self, frontier: usize) -> SearchStats {
        SearchStats { states: self.visited.len(), frontier, ..self.stats }
    }

    /// Computes the new successors of every state in a batch. The results are in the order of the
    /// batch.
    fn expand(&self, batch: &[S]) -> Vec<Successors<S>> {
        let chunk_size = batch.len().div_ceil(self.limits.jobs.max(1)).max(64);
        let expand = |chunk: &[S]| chunk.iter().map(|state| self.successors(state)).collect();
        thread::scope(|scope| {
            let chunks = batch.chunks(chunk_size);
            let threads: Vec<_> = chunks.map(|chunk| scope.spawn(move || expand(chunk))).collect();
            let lists = threads.into_iter().map(|thread| {
                let list: Vec<Successors<S>> = thread.join().expect("panics are caught");
                list
            });
            lists.flatten().collect()
        })
    }

    fn successors(&self, state: &S) -> Successors<S> {
        let steps = state.enabled_steps();
        let step_count = steps.len();
        let timeout_step = if steps.is_empty() { state.timeout_step() } else { None };
        let edges = steps.into_iter().filter_map(|step| {
            let next = catch_as_violation(|| state.successor(step, self.cx));
            let next = next.map(|next| (fingerprint(&next), next));
            let is_visited =
                next.as_ref().is_ok_and(|(fingerprint, _)| self.visited.contains(fingerprint));
            (!is_visited).then_some(Edge { step, next })
        });
        let mut edges: Vec<Edge<S>> = edges.collect();
        if let Some(step) = timeout_step
            && let Err(violation) = catch_as_violation(|| state.check_liveness(self.cx))
        {
            edges.push(Edge { step, next: Err(violation) });
        }
        Successors { step_count, is_stuck: timeout_step.is_some(), edges }
    }

    /// Adds the new successors of a state. Returns the reason to end the search, if there is one.
    fn add_successors(
        &mut self,
        parent: u32,
        Successors { step_count, is_stuck, edges }: Successors<S>,
        next: &mut Vec<S>,
    ) -> Option<EndReason> {
        self.stats.transitions += step_count;
        self.stats.dead_ends += usize::from(step_count == 0);
        self.stats.stuck_states += usize::from(is_stuck);
        for Edge { step, next: state } in edges {
            let (fingerprint, mut state) = match state {
                Ok(state) => state,
                Err(violation) => {
                    self.parents.push((parent, step));
                    return Some(EndReason::Violated(violation));
                }
            };
            if !self.visited.insert(fingerprint) {
                continue;
            }
            self.parents.push((parent, step));
            state.intern(&mut self.pools);
            next.push(state);
            if self.visited.len() >= self.limits.max_states {
                return Some(EndReason::StateLimitReached);
            }
        }
        None
    }

    /// Returns the shortest sequence of steps that leads to the violation that was just found.
    fn path_to_violation(&self, end_reason: &EndReason, parent: u32) -> Vec<S::Step> {
        let EndReason::Violated(_) = end_reason else { return Vec::new() };
        let mut steps: Vec<S::Step> =
            self.parents.last().map(|(_, step)| *step).into_iter().collect();
        let mut state = parent;
        while state != 0 {
            let (parent, step) = self.parents[state as usize - 1];
            steps.push(step);
            state = parent;
        }
        steps.reverse();
        steps
    }
}

/// Hasher that returns fingerprints unchanged, because they are already evenly distributed.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }
}

/// Result of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchResult {
    /// Reason why the search ended.
    pub end_reason: EndReason,
    /// Statistics of the search, such as the number of states.
    pub stats: SearchStats,
    /// Steps that lead to the violation, one line of text each. Empty if there is no violation.
    pub trace: Vec<String>,
}

impl fmt::Display for SearchResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remaining = self.stats.frontier;
        match &self.end_reason {
            EndReason::Exhausted => {
                write!(f, "exhausted: no other state can be reached; no violation")
            }
            EndReason::StateLimitReached => write!(
                f,
                "not exhausted: {remaining} states wait to be expanded (--max-states); no violation so far"
            ),
            EndReason::Violated(violation) => {
                writeln!(f, "VIOLATION of {violation}")?;
                write!(f, "a shortest way there, {} steps:", self.trace.len())?;
                let mut lines = (1..).zip(&self.trace);
                lines.try_for_each(|(number, line)| write!(f, "\n{number:>4} {line}"))
            }
        }
    }
}

impl fmt::Display for SearchStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { states, transitions, dead_ends, stuck_states, depth, .. } = self;
        write!(
            f,
            "{states} states, {transitions} transitions, depth {depth}, {dead_ends} dead ends"
        )?;
        match stuck_states {
            0 => Ok(()),
            stuck => write!(f, " ({stuck} without a leader until time passes)"),
        }
    }
}
