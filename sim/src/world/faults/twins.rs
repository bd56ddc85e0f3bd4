//! Twins: nodes whose empty or outdated disk makes them a quorum of their own. A twin serves until
//! it learns of the real ensemble, so clients refuse it, and the checks of the history ignore it.
//! It must halt once the real leader can reach it.

use crate::model::event::WorldEvent;
use crate::violation::CheckResult;
use crate::world::World;
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::replica::Outputs;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Event, MIN_RECONFIG_LEVEL, Membership, Probe, ProbeOrigin, ProbeResult};

/// Microseconds from an invitation to the replies to its probes.
const PROBE_LATENCY_MICROS: u64 = 2_000;

impl World {
    /// Delivers a membership that was sent in a datagram, and starts the probes that it calls for.
    pub(crate) fn receive_invitation(
        &mut self,
        node: NodeId,
        members: Arc<Membership>,
    ) -> CheckResult {
        let host = self.host(node);
        if let Some(process) = &host.process {
            let targets = process.node().members_to_probe(&members);
            let targets: Vec<NodeId> = targets.into_iter().map(|(target, _)| target).collect();
            if !targets.is_empty() {
                let replies = WorldEvent::ProbeReplies { node, boot: host.boot_count, targets };
                self.queue.push(self.now + PROBE_LATENCY_MICROS, replies);
            }
        }
        self.deliver(node, Event::Redirected(members))
    }

    /// Passes the replies of the reachable targets to a node.
    pub(crate) fn probe_nodes(
        &mut self,
        node: NodeId,
        boot: u64,
        targets: &[NodeId],
    ) -> CheckResult {
        let host = self.host(node);
        let process = host.process.as_ref().filter(|_| host.boot_count == boot && host.is_active());
        let Some(probe) = process.and_then(|process| Probe::new(&process.status)) else {
            return Ok(());
        };
        let is_cut =
            |peer| self.net.is_stream_cut(node, peer) || self.net.is_stream_cut(peer, node);
        let reachable = self.hosts.iter().filter(|peer| {
            targets.contains(&peer.id) && peer.id != node && peer.is_active() && !is_cut(peer.id)
        });
        let results: Vec<ProbeResult> = reachable
            .filter_map(|peer| {
                let reply = probe.reply(&peer.process.as_ref()?.status);
                Some(ProbeResult {
                    peer: peer.id.to_string(),
                    origin: ProbeOrigin::Invitation,
                    reply,
                })
            })
            .collect();
        self.count_event("probes");
        let clock = self.host(node).clock(self.now);
        let mut out = Outputs::default();
        if let Some(process) = &mut self.host_mut(node).process {
            process.handle_probes(clock, &results, &mut out);
        }
        self.after_step(node, out)
    }

    /// Describes a twin that still runs, although the leader is in `healthy` and invites it.
    pub(crate) fn describe_running_twin(&self, healthy: &BTreeSet<NodeId>) -> Option<String> {
        let (_, leader) = self.checks.epochs.newest_leader()?;
        let members = self.checks.log.membership();
        if !healthy.contains(&leader) || members.level() < MIN_RECONFIG_LEVEL {
            return None;
        }
        let mut twins = self.hosts.iter().filter(|host| host.is_twin);
        let twin = twins.find(|host| {
            let probe = host.process.as_ref().and_then(|process| Probe::new(&process.status));
            // In the simulation, datagrams also reach a node whose member has moved away.
            let member = members.members().get(&host.id);
            probe
                .zip(member)
                .is_some_and(|(probe, member)| probe.election_addr == member.election_addr())
        })?;
        Some(format!("{} serves a second ensemble", twin.id))
    }
}
