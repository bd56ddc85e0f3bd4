//! Runs plans and reports on them.

mod generate;
pub mod hashes;
mod member_scenarios;
pub mod mutants;
pub mod options;
pub mod plan;
pub(crate) mod profiles;
pub mod progress;
mod scenarios;
pub mod service;
pub mod shrink;
pub mod sweep;

use crate::check::Violation;
use crate::report::trace::TraceEvent;
use crate::report::view::record::Recording;
use crate::run::plan::Plan;
use crate::world::World;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};

/// Result of a run.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct RunReport {
    pub seed: u64,
    pub violation: Option<Violation>,
    /// Hash of the whole trace.
    pub hash: u64,
    /// Number of steps that the processes executed.
    pub steps: u64,
    /// Virtual time in microseconds.
    pub virtual_micros: u64,
    /// Number of committed entries.
    pub committed: usize,
    /// Number of established leaders.
    pub leader_count: usize,
    /// Number of times that each transition and fault occurred.
    pub event_counts: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, u64>,
    /// Text of the trace, if it was kept.
    pub trace: Vec<TraceEvent>,
    /// Data for the diagram, if it was kept.
    pub view: Option<Box<Recording>>,
}

thread_local! {
    /// Message and location of this thread's last panic.
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// True while a panic of this thread is treated as a violation.
    static CATCHING_PANICS: Cell<bool> = const { Cell::new(false) };
}

/// Suppresses the output of panics during runs, because the reports of the runs contain them.
pub fn catch_panics() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !CATCHING_PANICS.get() {
            return previous_hook(info);
        }
        let location = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
        let text = format!("{} ({})", panic_message(info.payload()), location.unwrap_or_default());
        LAST_PANIC.with(|last| *last.borrow_mut() = Some(text));
    }));
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<String>() {
        return text.clone();
    }
    payload
        .downcast_ref::<&str>()
        .map_or_else(|| "no words".to_string(), |text| (*text).to_string())
}

/// Calls `action` and turns a panic, such as a failed assertion of the core, into a violation.
pub(crate) fn catch_as_violation<T>(
    action: impl FnOnce() -> Result<T, Violation>,
) -> Result<T, Violation> {
    let before = CATCHING_PANICS.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(action));
    CATCHING_PANICS.set(before);
    result.unwrap_or_else(|payload| {
        let text = LAST_PANIC.with(|last| last.borrow_mut().take());
        let text = text.unwrap_or_else(|| panic_message(&*payload));
        Err(Violation::new("the core's own assertions", text))
    })
}

/// Runs a plan. If `record_trace` is set, the report includes the text of the trace and the data
/// for the diagram.
pub fn run(plan: &Plan, record_trace: bool) -> RunReport {
    let mutant = plan.mutant.as_deref().and_then(mutants::by_name);
    zabkeeper_core::mutants::with(mutant, || simulate(plan, record_trace))
}

fn simulate(plan: &Plan, record_trace: bool) -> RunReport {
    let mut world = World::new(plan.clone(), record_trace);
    let violation = catch_as_violation(|| world.run()).err();
    let mut event_counts = std::mem::take(&mut world.event_counts);
    for (name, count) in &world.net.fault_counts {
        event_counts.insert(format!("net: {name}"), *count);
    }
    let mut view = world.trace.diagram.take();
    if let Some(view) = &mut view {
        view.on_run_end(world.now, world.net.lost_seqs.as_deref().unwrap_or_default());
    }
    RunReport {
        seed: plan.seed,
        violation,
        hash: world.trace.hash(),
        steps: world.trace.steps,
        virtual_micros: world.now,
        committed: world.checks.log.entries().len(),
        leader_count: world.checks.epochs.established_count(),
        event_counts,
        peaks: std::mem::take(&mut world.peaks),
        trace: world.trace.events.take().unwrap_or_default(),
        view,
    }
}
