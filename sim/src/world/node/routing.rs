//! Addresses of machines. A machine listens on every address that a committed membership has given
//! to it. An address that appears only in uncommitted entries leads nowhere.

use crate::model::event::WorldEvent;
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::{Ensemble, Member};

/// Microseconds until a connection attempt at an unused address is refused.
const REFUSAL_DELAY_MICROS: u64 = 200;

impl World {
    /// True if one of the addresses to which `from` sends its datagrams for `to` is right.
    pub(crate) fn is_datagram_routable(&self, from: NodeId, to: NodeId) -> bool {
        let addresses = self.ensemble_of(from).map(|ensemble| ensemble.election_addresses(to));
        addresses
            .into_iter()
            .flatten()
            .any(|address| self.listens_on(to, Member::election_addr, address))
    }

    /// Starts a connection attempt. At a wrong address, it is refused or gets no answer.
    pub(crate) fn connect(&mut self, from: NodeId, to: NodeId) {
        let now = self.now;
        let boot = self.host(from).boot_count;
        let member = self.ensemble_of(from).and_then(|ensemble| ensemble.member(to));
        if member
            .is_some_and(|member| self.listens_on(to, Member::message_addr, member.message_addr()))
        {
            return self.net.connect(from, boot, to, now, &mut self.queue);
        }
        self.count_event("net: connection attempt at a wrong address");
        if self.host_mut(from).rng.chance(500_000) {
            self.queue
                .push(now + REFUSAL_DELAY_MICROS, WorldEvent::ConnectRefused { from, boot, to });
        } else {
            let timeout = self.plan.options.timeouts.init;
            self.queue.push(now + timeout, WorldEvent::ConnectFailed { from, boot, to });
        }
    }

    fn ensemble_of(&self, node: NodeId) -> Option<&Ensemble> {
        Some(self.host(node).process.as_ref()?.node().ensemble())
    }

    fn listens_on(&self, node: NodeId, address_of: fn(&Member) -> &str, address: &str) -> bool {
        let committed = self.checks.log.memberships().iter();
        let mut descriptions = committed.filter_map(|membership| membership.members().get(&node));
        descriptions.any(|member| address_of(member) == address)
    }
}
