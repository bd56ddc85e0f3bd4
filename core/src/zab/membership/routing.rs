//! The addresses at which a node tries to reach a member.
//!
//! The committed, the pending and the reported memberships can disagree about the addresses of a
//! member, and any of them can be right. A newer one may come from an entry that is never
//! committed, or from a forged report. So votes go to all addresses, and connection attempts use
//! them in turn. The same holds for the addresses at which the runtime has located a member.

use super::member::Member;
use super::quorum::Ensemble;
use crate::types::NodeId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

impl Ensemble {
    /// The description of a member. If the known memberships disagree about its address for
    /// connections, this is the description for the latest connection attempt.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let variants = self.member_records_by_address(node, Member::message_addr);
        let attempt = self.dial_attempts.get(&node).copied().unwrap_or(0);
        mutant!(DialNewestAddressOnly: attempt = 0_usize);
        variants.get(attempt.checked_rem(variants.len())?).copied()
    }

    /// The addresses to which each datagram for a member must be sent. Usually there is only one.
    pub fn election_addresses(&self, node: NodeId) -> Vec<&str> {
        let variants = self.member_records_by_address(node, Member::election_addr);
        mutant!(VoteToNewestAddressOnly => return variants.first().map(|it| it.election_addr()).into_iter().collect());
        variants.into_iter().map(Member::election_addr).collect()
    }

    /// The addresses at which a member may accept connections. Usually there is only one.
    pub fn message_addresses(&self, node: NodeId) -> Vec<&str> {
        let variants = self.member_records_by_address(node, Member::message_addr);
        variants.into_iter().map(Member::message_addr).collect()
    }

    /// See [`Replica::report_located`](crate::replica::Replica::report_located).
    pub(crate) fn set_located(&mut self, members: BTreeMap<NodeId, Member>) {
        self.located_members = members;
    }

    /// Makes [`Self::member`] return the next description of each member.
    pub fn rotate_addresses(&mut self) {
        for node in self.members() {
            self.dial_attempts.entry(node).or_default();
            self.record_dial_attempt(node);
        }
    }

    /// Selects the address for a new attempt to connect to `node`.
    pub(crate) fn record_dial_attempt(&mut self, node: NodeId) {
        if !self.has_several_addresses(node) {
            self.dial_attempts.remove(&node);
            return;
        }
        // Forged reports can name any number of nodes over time.
        let members = self.members();
        self.dial_attempts.retain(|known, _| members.contains(known));
        let attempt = self.dial_attempts.get(&node).map_or(0, |last| last.wrapping_add(1));
        self.dial_attempts.insert(node, attempt);
    }

    /// True if the known memberships disagree about the address for connections to `node`.
    pub(crate) fn has_several_addresses(&self, node: NodeId) -> bool {
        self.member_records_by_address(node, Member::message_addr).len() > 1
    }

    /// One description of `node` for each distinct `address`, starting with the located one, and
    /// then with the newest membership.
    fn member_records_by_address(
        &self,
        node: NodeId,
        address: fn(&Member) -> &str,
    ) -> Vec<&Member> {
        mutant!(ResolveNewestMembershipOnly => return self.latest().members().get(&node).into_iter().collect());
        let mut memberships: Vec<_> = self.known_memberships().collect();
        memberships.sort_by_key(|membership| Reverse(membership.version()));
        let known = memberships.iter().filter_map(|known| known.members().get(&node));
        // A report can neither add a member, nor keep one that was removed since.
        let located = self.located_members.get(&node);
        let located =
            located.filter(|it| known.clone().any(|old| old.incarnation == it.incarnation));
        let mut variants: Vec<&Member> = Vec::new();
        for member in located.into_iter().chain(known) {
            if variants.iter().all(|newer| address(newer) != address(member)) {
                variants.push(member);
            }
        }
        variants
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ClusterId, Epoch, Incarnation, Txid};
    use crate::zab::membership::config::Membership;
    use alloc::string::String;
    use alloc::sync::Arc;

    const NODE: NodeId = NodeId::new(2);

    fn txid(counter: u64) -> Txid {
        Txid::new(Epoch::new(1), counter).unwrap()
    }

    fn membership(version: u64, election: &str, message: &str) -> Arc<Membership> {
        let members = [(NODE, Member::initial(election, message))].into();
        Arc::new(Membership::new(txid(version), ClusterId::new(9), members))
    }

    fn dial(ensemble: &mut Ensemble) -> String {
        ensemble.record_dial_attempt(NODE);
        ensemble.member(NODE).unwrap().message_addr().into()
    }

    #[test]
    fn every_known_address_is_tried_and_the_newest_first() {
        let mut ensemble = Ensemble::new(membership(1, "committed", "committed"));
        ensemble.append_membership(membership(2, "pending", "pending"), txid(1));
        ensemble.add_advertised(membership(99, "forged", "forged"));
        ensemble.add_advertised(membership(3, "reported", "reported"));
        let all = ["forged", "reported", "pending", "committed"];
        assert_eq!(ensemble.election_addresses(NODE), all);
        for address in all.iter().chain(&all) {
            assert_eq!(dial(&mut ensemble), *address);
        }
        ensemble.rotate_addresses();
        assert_eq!(ensemble.member(NODE).unwrap().message_addr(), "forged");
        ensemble.forget_advertised();
        assert_eq!(dial(&mut ensemble), "pending");
    }

    #[test]
    fn a_located_member_is_tried_first_unless_it_is_a_stranger() {
        let mut ensemble = Ensemble::new(membership(1, "old", "old"));
        let (located, stranger) = (Member::initial("new", "new"), NodeId::new(9));
        ensemble.set_located([(NODE, located.clone()), (stranger, located.clone())].into());
        assert_eq!(ensemble.election_addresses(NODE), ["new", "old"]);
        assert_eq!([dial(&mut ensemble), dial(&mut ensemble)], ["new", "old"]);
        assert_eq!(ensemble.member(stranger), None);
        let other_disk = Member { incarnation: Some(Incarnation::new(7)), ..located };
        ensemble.set_located([(NODE, other_disk)].into());
        assert_eq!(ensemble.message_addresses(NODE), ["old"]);
    }

    #[test]
    fn addresses_are_deduplicated_across_memberships() {
        let mut ensemble = Ensemble::new(membership(1, "votes", "old"));
        ensemble.append_membership(membership(2, "votes", "new"), txid(1));
        assert_eq!(ensemble.election_addresses(NODE), ["votes"]);
        assert!(ensemble.has_several_addresses(NODE));
        ensemble.commit(txid(2));
        assert_eq!([dial(&mut ensemble), dial(&mut ensemble)], ["new", "new"]);
    }
}
