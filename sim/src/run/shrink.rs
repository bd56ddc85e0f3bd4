//! Shrinks a failing plan to a readable size. The smaller plan must violate the same invariant.
//!
//! The search first removes whole classes of faults. Then it deletes faults and requests in ever
//! smaller pieces, and shortens the run. If the plan is still long, the search repeats these steps
//! and tries each smaller plan with several seeds.

use super::run;
use crate::plan::Plan;
use crate::report::RunReport;
use std::fmt::Debug;

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// Smallest failing plan found.
    pub plan: Plan,
    /// Result of the run with the smallest failing plan.
    pub report: RunReport,
    /// Number of plans tried.
    pub attempt_count: usize,
}

/// Shrinks a failing plan in at most `max_tries` runs. Returns `None` if the plan does not fail.
pub fn shrink(plan: &Plan, max_tries: usize) -> Option<ShrinkResult> {
    let report = run(plan, false);
    let invariant = report.violation.as_ref()?.invariant;
    let best = ShrinkResult { plan: plan.clone(), report, attempt_count: 0 };
    let mut shrinker = Shrinker { best, invariant, max_tries, seeds_per_plan: 1 };
    shrinker.truncate_after_violation();
    while shrinker.shrink_once() && shrinker.best.attempt_count < shrinker.max_tries {}
    shrinker.seeds_per_plan = SEEDS_PER_RETRY;
    while shrinker.plan_size() > MAX_READABLE_ITEMS
        && shrinker.shrink_once()
        && shrinker.best.attempt_count < shrinker.max_tries
    {}
    Some(shrinker.best)
}

/// Maximum number of faults and requests in a readable plan.
const MAX_READABLE_ITEMS: usize = 20;

/// Number of seeds tried for each smaller plan when the search is repeated. Some plans fail only
/// with certain seeds.
const SEEDS_PER_RETRY: u64 = 8;

struct Shrinker {
    best: ShrinkResult,
    invariant: &'static str,
    max_tries: usize,
    /// Number of seeds tried for each smaller plan: first 1, then `SEEDS_PER_RETRY` if the plan is
    /// still too long.
    seeds_per_plan: u64,
}

impl Shrinker {
    fn plan_size(&self) -> usize {
        self.best.plan.faults.len() + self.best.plan.ops.len()
    }

    /// Tries a smaller plan with one or more seeds, and keeps it if it violates the same invariant.
    ///
    /// The delay or loss of a message depends on the seed and on the number of earlier messages. A
    /// plan with fewer requests may therefore fail only with another seed.
    fn try_plan(&mut self, mut plan: Plan) -> bool {
        if plan == self.best.plan {
            return false;
        }
        for _ in 0..self.seeds_per_plan {
            if self.keep_if_failing(&plan) {
                return true;
            }
            plan.seed = plan.seed.wrapping_add(1);
        }
        false
    }

    /// Runs the plan, and keeps it if it violates the same invariant.
    fn keep_if_failing(&mut self, plan: &Plan) -> bool {
        if self.best.attempt_count >= self.max_tries {
            return false;
        }
        self.best.attempt_count += 1;
        let report = run(plan, false);
        let reproduces = report
            .violation
            .as_ref()
            .is_some_and(|violation| violation.invariant == self.invariant);
        if reproduces {
            self.best.plan = plan.clone();
            self.best.report = report;
        }
        reproduces
    }

    fn try_change(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.best.plan.clone();
        change(&mut plan);
        self.try_plan(plan)
    }

    /// Tries each way to shrink the plan once. Returns true if the plan became smaller.
    fn shrink_once(&mut self) -> bool {
        let mut has_shrunk = self.truncate_after_violation();
        let mut classes: Vec<&str> =
            self.best.plan.faults.iter().map(|planned| planned.fault.class()).collect();
        classes.sort_unstable();
        classes.dedup();
        for class in classes {
            has_shrunk |= self
                .try_change(|plan| plan.faults.retain(|planned| planned.fault.class() != class));
        }
        for simplify in OPTION_SIMPLIFIERS {
            has_shrunk |= self.try_change(simplify);
        }
        has_shrunk |= self.delete_chunks(
            |plan| plan.faults.len(),
            |plan, from, to| {
                plan.faults.drain(from..to);
            },
        );
        has_shrunk |= self.delete_chunks(
            |plan| plan.ops.len(),
            |plan, from, to| {
                plan.ops.drain(from..to);
            },
        );
        has_shrunk
    }

    /// Drops the faults and requests that come after the violation. Then tries to begin the quiet
    /// period earlier.
    fn truncate_after_violation(&mut self) -> bool {
        let end = self.best.report.virtual_micros + 1;
        let mut has_shrunk = self.try_change(|plan| {
            plan.faults.retain(|planned| planned.at <= end);
            plan.ops.retain(|op| op.at <= end);
            plan.options.duration = plan.options.duration.min(end);
        });
        let mut duration = self.best.plan.options.duration / 2;
        while duration > 1_000
            && self.try_change(|plan| {
                plan.options.duration = duration;
                plan.faults.retain(|planned| planned.at <= duration);
                plan.ops.retain(|op| op.at <= duration);
            })
        {
            has_shrunk = true;
            duration /= 2;
        }
        has_shrunk
    }

    /// Tries to delete parts of a list: first halves, then smaller pieces down to single elements.
    fn delete_chunks(
        &mut self,
        length: impl Fn(&Plan) -> usize,
        delete: impl Fn(&mut Plan, usize, usize),
    ) -> bool {
        let mut has_shrunk = false;
        let mut chunk = length(&self.best.plan).div_ceil(2);
        while chunk > 0 && self.best.attempt_count < self.max_tries {
            let mut from = 0;
            while from < length(&self.best.plan) {
                let to = (from + chunk).min(length(&self.best.plan));
                if self.try_change(|plan| delete(plan, from, to)) {
                    has_shrunk = true;
                } else {
                    from = to;
                }
            }
            chunk /= 2;
        }
        has_shrunk
    }
}

/// Changes with which the search simplifies the options of a plan. Each change disables one kind of
/// random fault or one feature.
const OPTION_SIMPLIFIERS: [fn(&mut Plan); 15] = [
    |plan| plan.options.net.slow = 0,
    |plan| plan.options.net.lose = 0,
    |plan| plan.options.net.twice = 0,
    |plan| plan.options.net.replay = 0,
    |plan| plan.options.net.corrupt = 0,
    |plan| plan.options.net.cut = 0,
    |plan| plan.options.net.half_open = 0,
    |plan| plan.options.net.refuse = 0,
    |plan| plan.options.disk.slow = 0,
    |plan| plan.options.drift_ppm = 0,
    |plan| plan.options.tick_late = 0,
    |plan| plan.options.codec = false,
    |plan| plan.options.clients = None,
    |plan| plan.options.zookeeper = None,
    |plan| plan.options.security = None,
];
