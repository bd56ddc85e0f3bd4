//! Human-readable output of a run: a trace, a timeline and a diagram.

pub mod describe;
pub mod timeline;
pub mod trace;
pub mod view;

use crate::violation::Violation;
use std::collections::BTreeMap;
use std::fmt::Debug;
use trace::TraceEvent;
use view::record::Recording;

/// Result of a run.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct RunReport {
    pub seed: u64,
    pub violation: Option<Violation>,
    /// Hash of the whole trace.
    pub trace_hash: u64,
    /// Number of steps that the processes executed.
    pub steps: u64,
    /// Virtual time in microseconds.
    pub virtual_micros: u64,
    /// Number of committed entries.
    pub committed_entries: usize,
    /// Number of established leaders.
    pub leader_count: usize,
    /// Number of times that each transition and fault occurred.
    pub event_counts: BTreeMap<String, u64>,
    /// Peak usage of each limit in percent, and the maxima of some other measurements.
    pub peaks: BTreeMap<&'static str, u64>,
    /// Text of the trace, if it was kept.
    pub trace: Vec<TraceEvent>,
    /// Data for the diagram, if it was kept.
    pub diagram: Option<Box<Recording>>,
}
