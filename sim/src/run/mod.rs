//! Runs plans and reports on them.

pub(crate) mod climate;
mod draw;
pub mod hashes;
mod member_scenes;
pub mod mutants;
pub mod options;
pub mod plan;
pub mod progress;
mod scenes;
pub mod service;
pub mod shrink;
pub mod sweep;

use crate::check::Violation;
use crate::report::trace::Moment;
use crate::report::view::record::Record;
use crate::run::plan::Plan;
use crate::world::World;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};

/// Result of a run.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Report {
    pub seed: u64,
    pub violation: Option<Violation>,
    /// Hash of the whole trace.
    pub hash: u64,
    /// Number of steps that the processes executed.
    pub steps: u64,
    /// Virtual time in microseconds.
    pub time: u64,
    /// Number of committed entries.
    pub committed: usize,
    /// Number of established leaders.
    pub reigns: usize,
    /// Number of times that each transition and fault occurred.
    pub marks: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, u64>,
    /// Text of the trace, if it was kept.
    pub moments: Vec<Moment>,
    /// Data for the diagram, if it was kept.
    pub view: Option<Box<Record>>,
}

thread_local! {
    /// Message and location of this thread's last panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// True while a panic of this thread is treated as a violation.
    static GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Suppresses the output of panics during runs, because the reports of the runs contain them.
pub fn catch_panics() {
    let others = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !GUARDED.get() {
            return others(info);
        }
        let place = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
        let text = format!("{} ({})", words(info.payload()), place.unwrap_or_default());
        PANIC.with(|last| *last.borrow_mut() = Some(text));
    }));
}

fn words(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<String>() {
        return text.clone();
    }
    payload
        .downcast_ref::<&str>()
        .map_or_else(|| "no words".to_string(), |text| (*text).to_string())
}

/// Calls `action` and turns a panic, such as a failed assertion of the core, into a violation.
pub(crate) fn guarded<T>(action: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    let before = GUARDED.replace(true);
    let done = panic::catch_unwind(AssertUnwindSafe(action));
    GUARDED.set(before);
    done.unwrap_or_else(|payload| {
        let text = PANIC.with(|last| last.borrow_mut().take());
        let text = text.unwrap_or_else(|| words(&*payload));
        Err(Violation::new("the core's own assertions", text))
    })
}

/// Runs a plan. If `keep` is set, the report includes the text of the trace and the data for the
/// diagram.
pub fn run(plan: &Plan, keep: bool) -> Report {
    let mutant = plan.mutant.as_deref().and_then(mutants::by_name);
    zabkeeper_core::mutants::with(mutant, || observe(plan, keep))
}

fn observe(plan: &Plan, keep: bool) -> Report {
    let mut world = World::new(plan.clone(), keep);
    let violation = guarded(|| world.run()).err();
    let mut marks = std::mem::take(&mut world.marks);
    for (what, count) in &world.net.counts {
        marks.insert(format!("net: {what}"), *count);
    }
    let mut view = world.trace.view.take();
    if let Some(view) = &mut view {
        view.end(world.now, world.net.lost.as_deref().unwrap_or_default());
    }
    Report {
        seed: plan.seed,
        violation,
        hash: world.trace.hash(),
        steps: world.trace.steps,
        time: world.now,
        committed: world.checks.order.entries().len(),
        reigns: world.checks.epochs.reigns(),
        marks,
        peaks: std::mem::take(&mut world.peaks),
        moments: world.trace.moments.take().unwrap_or_default(),
        view,
    }
}
