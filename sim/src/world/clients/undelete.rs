//! An operator who undeletes the keys of ZooKeeper's clients while these clients use them.

use crate::clients::commands::PROTECTED_PARENT;
use crate::model::event::WorldEvent;
use crate::rng::{RngStream, stream_rng};
use crate::world::World;
use zabkeeper_core::types::{Revision, RngExt};
use zabkeeper_tree::api::{Command, Path};

/// Chance that a run with ZooKeeper clients has this operator.
const OPERATOR_PPM: u32 = 500_000;
const UNDELETES_PER_RUN: usize = 20;

impl World {
    pub(crate) fn schedule_undeletes(&mut self, until: u64) {
        let mut rng = stream_rng(self.plan.seed, RngStream::Undelete);
        if rng.chance(OPERATOR_PPM) {
            for _ in 0..UNDELETES_PER_RUN {
                self.queue.push(rng.between(0, until), WorldEvent::Undelete);
            }
        }
    }

    /// Passes a command to a random node, as its admin port does, whatever the feature level.
    pub(crate) fn start_undelete(&mut self) {
        let mut rng = stream_rng(self.plan.seed, RngStream::Undelete).split(self.now);
        let latest = self.checks.log.last_committed().revision.get();
        let old = Revision::new(rng.between(0, latest));
        let compared = Revision::new(latest.saturating_sub(rng.log_uniform(1, 50) - 1));
        let top = Path::parse(PROTECTED_PARENT).expect("a plain segment");
        let keys = self.checks.log.zookeeper.keys_to_undelete(&top, old, compared, &mut rng);
        let host = rng.pick(&self.hosts);
        if keys.is_empty() || host.is_twin || self.quiet_period.is_some() {
            return;
        }
        let node = host.id;
        let Some(connections) = self.connections_mut(node) else { return };
        connections.admin_commands.push(Command::Undelete(keys));
        self.count_event("operator: undeletes");
        self.schedule_iteration(node);
    }
}
