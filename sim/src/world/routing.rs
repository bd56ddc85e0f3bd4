//! Addresses of machines. A machine listens on every address that a committed membership has given
//! to it. An address that appears only in uncommitted entries leads nowhere.

use crate::world::dice::Dice;
use crate::world::{Occur, World};
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::{Ensemble, Member};

/// Microseconds until a connection attempt at an unused address is refused.
const REFUSAL_MICROS: u64 = 200;

impl World {
    /// True if one of the addresses to which `from` sends its datagrams for `to` is right.
    pub(super) fn datagram_finds(&self, from: NodeId, to: NodeId) -> bool {
        let addresses = self.ensemble_of(from).map(|known| known.election_addresses(to));
        addresses.into_iter().flatten().any(|address| self.listens(to, Member::election, address))
    }

    /// Starts a connection attempt. At a wrong address, it is refused or gets no answer.
    pub(super) fn connect(&mut self, from: NodeId, to: NodeId) {
        let (now, boot) = (self.now, self.host(from).boots);
        let member = self.ensemble_of(from).and_then(|known| known.member(to));
        if member.is_some_and(|member| self.listens(to, Member::message, member.message())) {
            return self.net.dial(from, boot, to, now, &mut self.queue);
        }
        self.mark("net: connection attempt at a wrong address");
        if self.host_mut(from).rng.chance(500_000) {
            self.queue.push(now + REFUSAL_MICROS, Occur::DialRefused { from, boot, to });
        } else {
            let timeout = self.plan.options.timeouts.init;
            self.queue.push(now + timeout, Occur::DialFailed { from, boot, to });
        }
    }

    fn ensemble_of(&self, node: NodeId) -> Option<&Ensemble> {
        Some(self.host(node).process.as_ref()?.replica.node().ensemble())
    }

    fn listens(&self, node: NodeId, purpose: fn(&Member) -> &str, address: &str) -> bool {
        let committed = self.checks.order.memberships().iter();
        let mut descriptions = committed.filter_map(|known| known.members().get(&node));
        descriptions.any(|member| purpose(member) == address)
    }
}
