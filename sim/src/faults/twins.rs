//! Twins: nodes whose empty or outdated disk makes them a quorum of their own. A twin serves until
//! it learns of the real ensemble, so clients refuse it, and the checks of the history ignore it.
//! It must halt once the real leader can reach it.

use crate::check::Check;
use crate::run::options::Swarm;
use crate::run::plan::{Fault, MemberChange, Planned};
use crate::world::dice::Dice;
use crate::world::{Occur, World};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::replica::Outputs;
use zabkeeper_core::words::{NodeId, Rng};
use zabkeeper_core::zab::{CHANGES_SINCE, Event, Membership, Probe, ProbeOrigin, ProbeResult};

/// Identifies the stream of random numbers for [`draw_twin`].
pub(crate) const TWIN_STREAM: u64 = 130;
/// Microseconds from an invitation to the replies to its probes.
const PROBE_LATENCY: u64 = 2_000;

/// For half of the seeds with one node, grows the ensemble. Then the first node loses its disk, or
/// gets back a copy from before the growth. Of the `other` faults, only those after the growth are
/// kept, because they would often prevent it.
pub(crate) fn draw_twin(rng: &mut Rng, swarm: &Swarm, other: &[Planned]) -> Option<Vec<Planned>> {
    let options = &swarm.options;
    if options.wide.is_some() || options.nodes > 1 || rng.chance(500_000) {
        return None;
    }
    let step = options.duration / 10;
    let planned = |steps, fault| Planned { at: steps * step, on: None, fault };
    let mut faults: Vec<Planned> = other.iter().filter(|it| it.at > 8 * step).cloned().collect();
    // A request may only raise the feature level, or be refused because another change still runs.
    let grow = Fault::ChangeMembers { change: MemberChange::AddVoter, choice: 0 };
    faults.extend((2..7).map(|steps| planned(steps, grow.clone())));
    let down = rng.magnitude(1_000, 100_000);
    faults.push(match rng.chance(500_000) {
        true => planned(8, Fault::Wipe { node: 1, down }),
        false => planned(1, Fault::OldDisk { node: 1, down, after: 7 * step }),
    });
    Some(faults)
}

impl World {
    /// Delivers a membership that was sent in a datagram, and starts the probes that it calls for.
    pub(crate) fn receive_invitation(&mut self, node: NodeId, members: Arc<Membership>) -> Check {
        let host = self.host(node);
        if let Some(process) = &host.process {
            let targets = process.replica.node().members_to_probe(&members);
            let targets: Vec<NodeId> = targets.into_iter().map(|(target, _)| target).collect();
            if !targets.is_empty() {
                let probes = Occur::Probes { node, boot: host.boots, targets };
                self.queue.push(self.now + PROBE_LATENCY, probes);
            }
        }
        self.deliver(node, Event::Redirected(members))
    }

    /// Passes the replies of the reachable targets to a node.
    pub(crate) fn probe_nodes(&mut self, node: NodeId, boot: u64, targets: &[NodeId]) -> Check {
        let host = self.host(node);
        let process = host.process.as_ref().filter(|_| host.boots == boot && host.is_awake());
        let Some(probe) = process.and_then(|process| Probe::new(&process.status)) else {
            return Ok(());
        };
        let is_cut =
            |peer| self.net.is_stream_cut(node, peer) || self.net.is_stream_cut(peer, node);
        let reachable = self.hosts.iter().filter(|peer| {
            targets.contains(&peer.id) && peer.id != node && peer.is_awake() && !is_cut(peer.id)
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
        self.mark("probes");
        let clock = self.host(node).clock(self.now);
        let mut out = Outputs::default();
        if let Some(process) = &mut self.host_mut(node).process {
            process.replica.handle_probes(clock, &results, &mut out);
        }
        self.after_step(node, out)
    }

    /// Describes a twin that still runs, although the leader is in `core` and invites it.
    pub(crate) fn running_twin(&self, core: &BTreeSet<NodeId>) -> Option<String> {
        let (_, leader) = self.checks.epochs.newest()?;
        let members = self.checks.order.membership();
        if !core.contains(&leader) || members.level() < CHANGES_SINCE {
            return None;
        }
        let mut twins = self.hosts.iter().filter(|host| host.twin);
        let twin = twins.find(|host| {
            let own = host.process.as_ref().and_then(|process| Probe::new(&process.status));
            // In the simulation, datagrams also reach a node whose member has moved away.
            let member = members.members().get(&host.id);
            own.zip(member).is_some_and(|(own, member)| own.election == member.election())
        })?;
        Some(format!("{} serves a second ensemble", twin.id))
    }
}
