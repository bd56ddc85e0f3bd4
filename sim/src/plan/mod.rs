//! Plans. A plan lists all faults and requests of a run. The run depends on the plan alone, so a
//! plan can be saved, edited, shrunk and replayed.
//!
//! Users need only the [`options`], for [`Cluster::with_options`](crate::Cluster::with_options).

pub mod bandwidth;
#[doc(hidden)]
pub mod fault;
#[doc(hidden)]
pub mod op;
pub mod options;
pub mod security;
pub mod service;
pub mod zookeeper;

use fault::{Fault, PlannedFault};
use op::PlannedOp;
use options::SimOptions;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Complete description of a run.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seed for the choices that the plan leaves open, such as the delay of each message and flush.
    pub seed: u64,
    /// Name of the mutant that is active, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutant: Option<String>,
    /// Timeouts, limits, the number of nodes, and the frequency of random faults.
    pub options: SimOptions,
    /// Faults with their times.
    pub faults: Vec<PlannedFault>,
    /// Requests from clients in chronological order.
    pub ops: Vec<PlannedOp>,
}

/// Number of spare machines in a run that changes the members.
const SPARE_MACHINES: u32 = 6;

impl Plan {
    /// Number of machines, including spare ones for new members.
    pub fn machine_count(&self) -> u32 {
        let changes_members =
            |planned: &PlannedFault| matches!(planned.fault, Fault::ChangeMembers { .. });
        let spares = if self.faults.iter().any(changes_members) { SPARE_MACHINES } else { 0 };
        self.options.nodes + spares
    }

    pub(crate) fn has_read_only_mode(&self) -> bool {
        self.faults.iter().any(|planned| matches!(planned.fault, Fault::ForceReadOnlyMode { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_round_trips_through_json() {
        for seed in 0..50 {
            let plan = Plan::generate(seed);
            let text = serde_json::to_string(&plan).expect("plans are plain data");
            assert_eq!(serde_json::from_str::<Plan>(&text).expect("its own text"), plan);
        }
    }

    #[test]
    fn same_seed_gives_same_plan() {
        assert_eq!(Plan::generate(7), Plan::generate(7));
        assert_ne!(Plan::generate(7), Plan::generate(8));
    }
}
