//! ZooKeeper's read-only mode, with clients that hold locks, under the faults of generated plans.

use std::collections::BTreeMap;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::plan::fault::{Fault, PlannedFault};
use zabkeeper_sim::run::run;
use zabkeeper_sim::world::World;

const SECOND_MICROS: u64 = 1_000_000;

/// The plan of a seed that has ZooKeeper clients, extended by two partitions. The first cuts off one
/// client's node while a majority serves, and the second all nodes.
fn plan_with_partitions(seed: u64) -> Option<Plan> {
    let mut plan = Plan::generate(seed);
    let options = &mut plan.options;
    let clients = options.zookeeper.as_mut().filter(|_| options.wide.is_none())?;
    let duration = 2 * clients.session_timeout + 3 * options.timeouts.sync + 2 * SECOND_MICROS;
    let faults = [
        Fault::IsolateZooKeeperNode { inbound: true, outbound: true, duration, pause: 0 },
        Fault::ForceReadOnlyMode { duration },
    ];
    for fault in faults {
        plan.faults.push(PlannedFault { at: options.duration, trigger: None, fault });
        options.duration += duration + SECOND_MICROS;
    }
    clients.idle_from = options.duration;
    Some(plan)
}

#[test]
#[ignore = "needs minutes"]
fn read_only_nodes_show_committed_data_and_keep_locks_exclusive() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first_seed: u64 = number("FIRST_SEED", 0);
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for plan in (first_seed..first_seed + number("SEEDS", 100)).filter_map(plan_with_partitions) {
        let report = run(&plan, false);
        assert!(report.violation.is_none(), "seed {}: {:?}", plan.seed, report.violation);
        for (event, count) in report.event_counts {
            *counts.entry(event).or_default() += count;
        }
    }
    for event in ["zookeeper: read-only connection", "zookeeper: write refused as read-only"] {
        assert!(counts.contains_key(event), "no run has the event {event}");
    }
}

#[test]
#[ignore = "needs time"]
fn planted_bugs_of_read_only_mode_are_found() {
    for mutant in [Mutant::ResumeWithoutQuorum, Mutant::ReadOnlyWithLeader] {
        let violation = (0..500)
            .filter_map(plan_with_partitions)
            .find_map(|plan| mutants::with(Some(mutant), || World::new(plan, false).run().err()));
        let text = violation.map(|violation| violation.to_string()).unwrap_or_default();
        assert!(text.contains("ZooKeeperReadOnly (85)"), "{mutant:?}: {text}");
    }
}
