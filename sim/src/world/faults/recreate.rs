//! Fault that replaces the ensemble with a new one at the same addresses. All nodes start with
//! empty disks, but the clients keep running.

use crate::model::disk::Disk;
use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::model::net::recorded_traffic::RecordedTraffic;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};

impl World {
    /// Stops all machines and gives them empty disks. Each machine restarts after at most
    /// `downtime` microseconds.
    pub(crate) fn recreate_ensemble(&mut self, downtime: u64) -> CheckResult {
        self.check_history()?;
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        for node in &nodes {
            self.kill_process(*node)?;
        }
        // Datagrams of the old ensemble that are in transit are dropped.
        self.queue.cancel(|event| {
            matches!(
                event,
                WorldEvent::Datagram { .. }
                    | WorldEvent::DamagedDatagram { .. }
                    | WorldEvent::RejectionNotice { .. }
                    | WorldEvent::RedirectNotice { .. }
            )
        });
        self.net.recorded_traffic = RecordedTraffic::default();
        self.reset_checks();
        self.history.reset_revisions();
        let mut rng = stream_rng(self.plan.seed, RngStream::Faults).split(self.now);
        for node in nodes {
            let (identity, base) = self.new_disk_identity(node);
            let host = &mut self.hosts[host_index(node)];
            host.reset_with_disk(Disk::new(identity, base));
            let boot = host.boot_count;
            self.queue.push(
                self.now + rng.between(1, downtime.max(1)),
                WorldEvent::StartProcess { node, boot },
            );
        }
        self.disconnect_user_clients();
        self.break_zookeeper_connections()?;
        self.break_client_connections()
    }
}
