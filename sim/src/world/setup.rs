//! Creates the world of a plan.

use super::World;
use crate::check::InvariantChecker;
use crate::check::bounds::{ActionRates, QueueLimits, has_forged_messages};
use crate::clients::history::CallHistory;
use crate::clients::hostile;
use crate::clients::processes::ClientProcesses;
use crate::model::event::WorldEvent;
use crate::model::host::Host;
use crate::model::net::Network;
use crate::model::queue::EventQueue;
use crate::plan::Plan;
use crate::plan::options::SimOptions;
use crate::report::trace::Trace;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::{Member, Membership};

impl World {
    /// Creates the initial state of a plan's simulation. If `record_trace` is set, the trace also
    /// records a description of each event.
    pub fn new(plan: Plan, record_trace: bool) -> Self {
        let seed = plan.seed;
        let nodes = plan.options.nodes;
        let members = (1..=nodes).map(|id| {
            let member = Member::initial(format!("e{id}"), format!("m{id}"));
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let options_with_spares =
            SimOptions { nodes: plan.machine_count(), ..plan.options.clone() };
        let max_value_bytes =
            plan.ops.iter().map(|op| u64::from(op.value_bytes)).max().unwrap_or_default();
        let max_value_bytes = max_value_bytes.max(hostile::max_value_bytes(&plan));
        let mut world = Self {
            hosts: Vec::new(),
            net: Network::new(seed, &options_with_spares),
            history: CallHistory::new(&plan.ops),
            clients: ClientProcesses::new(&plan),
            checks: InvariantChecker::new(membership.clone()),
            trace: Trace::new(record_trace),
            event_counts: BTreeMap::new(),
            peaks: BTreeMap::new(),
            zookeeper_clients: BTreeMap::new(),
            user_clients: BTreeMap::new(),
            proposers: None,
            queue_limits: QueueLimits::new(&options_with_spares, max_value_bytes),
            max_value_bytes,
            action_rates: ActionRates::new(has_forged_messages(&plan)),
            now: 0,
            queue: EventQueue::default(),
            quiet_period: None,
            armed_faults: Vec::new(),
            options_with_spares,
            initial_membership: membership,
            next_incarnation: 1,
            finished: false,
            plan,
        };
        world.net.lost_seqs = record_trace.then(Vec::new);
        world.reset_checks();
        world.schedule_plan();
        world
    }

    /// Starts the checks for a new ensemble.
    pub(super) fn reset_checks(&mut self) {
        self.checks = InvariantChecker::new(self.initial_membership.clone());
        let memory_bytes = self.plan.options.service_limits().memory_bytes;
        self.checks.log.zookeeper.client_memory_bytes = Some(memory_bytes);
    }

    fn schedule_plan(&mut self) {
        let seed = self.plan.seed;
        let nodes = self.plan.options.nodes;
        for id in 1..=self.plan.machine_count() {
            let (identity, base) = self.new_disk_identity(NodeId::new(id));
            let mut host = Host::new(seed, identity, base, &self.plan.options);
            host.is_spare = id > nodes;
            if !host.is_spare {
                let at = host.rng.between(0, 200_000);
                self.queue.push(at, WorldEvent::StartProcess { node: host.id, boot: 0 });
            }
            self.hosts.push(host);
        }
        for (index, planned) in self.plan.faults.iter().enumerate() {
            self.queue.push(planned.at, WorldEvent::PlannedFault(index));
        }
        let mut batch: Vec<usize> = Vec::new();
        let batch_key = |id: usize| {
            let op = &self.plan.ops[id];
            (op.at, op.client, op.node)
        };
        for id in 0..self.plan.ops.len() {
            if batch.first().is_some_and(|first| batch_key(*first) != batch_key(id)) {
                self.queue.push(
                    batch_key(batch[0]).0,
                    WorldEvent::StartCalls(std::mem::take(&mut batch)),
                );
            }
            batch.push(id);
        }
        if let Some(first) = batch.first() {
            self.queue.push(batch_key(*first).0, WorldEvent::StartCalls(batch));
        }
        self.queue.push(self.plan.options.duration, WorldEvent::StartQuietPeriod);
        self.start_watchers();
        self.start_zookeeper_clients();
        self.start_user_clients();
    }
}
