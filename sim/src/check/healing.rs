//! Start of the quiet period: chooses the nodes that must recover, and how the other nodes fail.

use crate::check::Check;
use crate::check::quorum::{in_force, is_quorum, voters};
use crate::world::dice::Dice;
use crate::world::host::Host;
use crate::world::{Occur, World};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::words::{NodeId, Rng};
use zabkeeper_core::zab::Membership;

impl World {
    /// Chooses a random quorum of the nodes that kept their disks. In two cases, chooses all nodes
    /// that kept their disks:
    ///
    /// - None of the nodes in the quorum knows that the ensemble has formed. An ensemble can form
    ///   only if all nodes take part.
    /// - A process has yet to handle a requested membership change, which may need any node.
    ///
    /// If `bare` is true, the nodes need only be a quorum of the committed membership. Most voters
    /// of an uncommitted or planned membership may then be lost.
    pub(super) fn choose_core(&self, rng: &mut Rng, bare: bool) -> BTreeSet<NodeId> {
        let memberships = match bare {
            true => vec![self.checks.order.membership().clone()],
            false => self.memberships_to_come(),
        };
        let is_member = |host: &&Host| {
            !host.wiped && memberships.iter().any(|known| known.members().contains_key(&host.id))
        };
        let mut sound: Vec<NodeId> =
            self.hosts.iter().filter(is_member).map(|host| host.id).collect();
        rng.shuffle(&mut sound);
        // A node with an uncommitted membership is the most likely one to obstruct an election.
        if rng.split(1).chance(700_000) {
            sound.sort_by_key(|node| !self.has_uncommitted_membership(*node));
        }
        let all = sound.iter().copied().collect();
        let quorum = voters(self.checks.order.membership()).count() / 2 + 1;
        let size = match rng.chance(600_000) {
            true => quorum,
            false => rng.between(quorum as u64, sound.len() as u64) as usize,
        };
        let mut core = BTreeSet::new();
        for node in sound {
            let enough = |known: &Arc<Membership>| is_quorum(known, true, |id| core.contains(&id));
            if core.len() >= size && memberships.iter().all(enough) {
                break;
            }
            core.insert(node);
        }
        let formed = core.iter().any(|node| self.host(*node).formed);
        if formed && !self.hosts.iter().any(Host::has_queued_change) { core } else { all }
    }

    fn has_uncommitted_membership(&self, node: NodeId) -> bool {
        let log = &self.host(node).disk.image.log;
        let newest = log.membership_at(log.last().txid).version();
        self.checks.order.committed_at(newest).is_none()
    }

    /// True if the disks of these nodes allow them to elect one of them: for each membership in
    /// force at the candidate, the nodes with no longer history must be a quorum.
    pub(super) fn can_elect(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let history = |host: &Host| (host.disk.image.current, host.disk.image.log.last().txid);
        nodes.iter().map(|node| self.host(*node)).any(|candidate| {
            let supports =
                |node| nodes.contains(&node) && history(self.host(node)) <= history(candidate);
            let memberships = in_force(candidate, &candidate.disk.image);
            memberships.iter().any(|known| known.is_voter(candidate.id))
                && memberships.iter().all(|known| is_quorum(known, true, supports))
        })
    }

    /// Memberships whose quorums may be needed to elect a leader or to commit an entry. The
    /// previous membership is included until a quorum has recorded on disk that the current one is
    /// committed.
    pub(crate) fn memberships_to_come(&self) -> Vec<Arc<Membership>> {
        let committed = self.checks.order.membership();
        let records = |node| self.host(node).disk.image.committed >= committed.version();
        let settled = is_quorum(committed, true, records);
        let before = self.checks.order.memberships().iter().rev().nth(1).filter(|_| !settled);
        let logs = self
            .hosts
            .iter()
            .filter(|host| !host.foreign && !host.twin)
            .map(|host| &host.issued.log);
        let newest = logs.map(|log| log.membership_at(log.last().txid));
        let newer = newest.filter(|known| known.version() > committed.version());
        let all = newer.chain(before.cloned()).chain([committed.clone()]);
        let all: Vec<Arc<Membership>> = all.collect();
        let changing = all.iter().filter(|known| known.changes().running().is_some());
        let changed = changing.map(|known| Arc::new(known.finish_change(known.version())));
        changed.chain(all.iter().cloned()).collect()
    }

    pub(super) fn heal_node(&mut self, node: NodeId, rng: &mut Rng) {
        let now = self.now;
        let host = self.host_mut(node);
        (host.disk.stalled_until, host.disk.store_stalled_until) = (0, 0);
        host.pace.recover();
        host.space.free();
        host.disk.failing = false;
        host.crash_after = None;
        let boot = host.boots;
        let wait = rng.between(0, 500_000);
        match &host.process {
            None => self.queue.push(now + wait, Occur::Start { node, boot }),
            Some(process) if process.paused.is_some() => {
                self.queue.push(now + wait, Occur::Resume { node, boot });
            }
            Some(_) => {}
        }
        self.resume_flushes(node);
    }

    /// Injects a random, permanent fault into a node that need not recover.
    pub(super) fn doom_node(&mut self, node: NodeId, rng: &mut Rng) -> Check {
        let others: Vec<NodeId> =
            self.hosts.iter().map(|h| h.id).filter(|id| *id != node).collect();
        let (mut deaf, mut mute) = (false, false);
        if self.host(node).process.is_none() {
            return self.kill_for_good(node);
        }
        match rng.weighted(&[3, 1, 2, 2, 1, 1]) {
            0 => return self.kill_for_good(node),
            1 => (deaf, mute) = (true, true),
            2 => deaf = true,
            3 => mute = true,
            4 => self.pause(node, u64::MAX / 4),
            _ => self.host_mut(node).disk.stalled_until = u64::MAX / 4,
        }
        for other in others {
            if deaf {
                self.net.cut(other, node);
            }
            if mute {
                self.net.cut(node, other);
            }
        }
        Ok(())
    }

    fn kill_for_good(&mut self, node: NodeId) -> Check {
        self.kill(node)?;
        self.host_mut(node).boots += 1;
        Ok(())
    }
}
