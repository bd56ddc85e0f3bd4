//! Voters and quorums. Every count of votes or acknowledgements goes through [`Ensemble`].
//!
//! The initial membership is the configured list of nodes. An ensemble forms only if every initial
//! voter is present. If a majority were enough, a node with a wiped disk and a node that missed the
//! formation could form a second ensemble, without the acknowledged data.
//!
//! The first log entry records the disk of each voter. From then on, a majority is a quorum, and a
//! voter that returns with a different disk is rejected.
//!
//! While a newer membership is logged but not committed, a quorum needs a majority in each of the
//! two memberships (Shraer et al., ATC 2012).

use crate::types::{BootToken, Incarnation, NodeId, Txid};
use crate::zab::membership::boot_tokens::RecordedToken;
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::Member;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The maximum number of reported memberships that a node remembers.
const MAX_ADVERTISED_MEMBERSHIPS: usize = 4;

/// The memberships in force at a node: the last committed membership and, if there is one, a newer
/// membership that is logged but not committed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Ensemble {
    committed: Arc<Membership>,
    pending: Option<PendingMembership>,
    /// Newer memberships that other members have reported, starting with the most recent report.
    /// This node uses them only to find the leader, never to count a quorum.
    ///
    /// Members with different logs report different memberships, and a report may be forged. So a
    /// new report does not replace the older ones.
    advertised_memberships: Vec<Arc<Membership>>,
    /// Members that the runtime has found at addresses that the log does not have.
    pub(super) located_members: BTreeMap<NodeId, Member>,
    /// For members with several possible addresses, the index of the latest attempt to connect.
    /// It selects the address (see [`Ensemble::member`]).
    pub(super) dial_attempts: BTreeMap<NodeId, usize>,
    /// For each node, the last boot token that the log records, even if that log entry is not
    /// committed.
    boot_tokens: BTreeMap<NodeId, RecordedToken>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingMembership {
    membership: Arc<Membership>,
    /// The last entry that needs only a quorum of the old membership. The next entry introduces
    /// `membership`.
    prev_txid: Txid,
}

impl Ensemble {
    /// An ensemble without a pending membership.
    pub fn new(committed: Arc<Membership>) -> Self {
        let boot_tokens = committed.boot_tokens();
        let advertised = Vec::new();
        Self {
            committed,
            pending: None,
            advertised_memberships: advertised,
            located_members: BTreeMap::new(),
            dial_attempts: BTreeMap::new(),
            boot_tokens,
        }
    }

    /// The last committed membership.
    pub fn committed(&self) -> &Arc<Membership> {
        &self.committed
    }

    /// The membership that is logged but not known to be committed.
    pub fn pending(&self) -> Option<&Arc<Membership>> {
        self.pending.as_ref().map(|pending| &pending.membership)
    }

    /// The newest membership in force: the pending one, or else the committed one.
    pub fn latest(&self) -> &Arc<Membership> {
        self.pending().unwrap_or(&self.committed)
    }

    /// Remembers a newer membership that another member has reported, and forgets the oldest report
    /// if there are too many. Returns false if the membership is not new.
    pub fn add_advertised(&mut self, membership: Arc<Membership>) -> bool {
        if membership.version() <= self.latest().version() {
            return false;
        }
        let known = self.advertised_memberships.iter().position(|known| *known == membership);
        if let Some(index) = known {
            self.advertised_memberships.remove(index);
        } else {
            self.advertised_memberships.truncate(MAX_ADVERTISED_MEMBERSHIPS - 1);
        }
        self.advertised_memberships.insert(0, membership);
        known.is_none()
    }

    /// The newer memberships that other members have reported, starting with the most recent
    /// report.
    pub fn advertised(&self) -> &[Arc<Membership>] {
        &self.advertised_memberships
    }

    /// Forgets the reported memberships. A node that serves clients does not need them, because it
    /// has the log of an established leader.
    pub fn forget_advertised(&mut self) {
        self.advertised_memberships.clear();
        self.dial_attempts.clear();
    }

    /// Adds a membership when its entry is logged; `prev_txid` is the previous entry. Marks the
    /// previous membership as committed, because a leader proposes a new membership only after the
    /// previous one is committed.
    pub fn append_membership(&mut self, membership: Arc<Membership>, prev_txid: Txid) {
        self.commit(prev_txid);
        assert!(membership.version() > self.committed.version(), "memberships only grow newer");
        // Until the new membership is committed, removed members count towards quorums of the old
        // one. So this node must still reject old copies of their disks.
        self.replace_boot_tokens(&membership, prev_txid);
        self.advertised_memberships.retain(|newer| newer.version() > membership.version());
        self.pending = Some(PendingMembership { membership, prev_txid });
    }

    /// Records that all entries up to `upto` are committed.
    pub fn commit(&mut self, upto: Txid) {
        if let Some(pending) = self.pending.take_if(|p| p.membership.version() <= upto) {
            self.committed = pending.membership;
            self.boot_tokens.retain(|node, _| self.committed.members().contains_key(node));
        }
    }

    /// Updates the last recorded boot tokens when the entry `at`, which contains `boot_tokens`, is
    /// logged.
    pub fn record_boot_tokens(&mut self, at: Txid, boot_tokens: &[(NodeId, BootToken)]) {
        self.boot_tokens.extend(
            boot_tokens.iter().map(|(node, token)| (*node, RecordedToken { at, life: *token })),
        );
    }

    /// Records that the log was truncated to `last`; `membership` is the membership at that
    /// position.
    pub fn truncate(&mut self, last: Txid, membership: &Membership) {
        mutant!(TruncationKeepsMembership => return);
        self.pending.take_if(|pending| pending.membership.version() > last);
        self.replace_boot_tokens(membership, last);
    }

    /// Replaces the recorded boot tokens of all members with those in `membership`. For removed
    /// members, keeps only the boot tokens that were recorded by the entry `last` or an earlier
    /// one.
    fn replace_boot_tokens(&mut self, membership: &Membership, last: Txid) {
        let members = membership.members();
        self.boot_tokens.retain(|node, known| !members.contains_key(node) && known.at <= last);
        self.boot_tokens.extend(membership.boot_tokens());
    }

    /// The last boot token that the log records for a node.
    pub fn boot_token_of(&self, node: NodeId) -> Option<RecordedToken> {
        self.boot_tokens.get(&node).copied()
    }

    /// Copies the last recorded boot tokens into the next membership, so that the ensemble
    /// continues to reject old copies of disks.
    pub fn carry_over_boot_tokens(&self, next: Membership) -> Membership {
        next.with_last_boot_tokens(&self.boot_tokens)
    }

    /// True if the nodes for which `includes` returns true form a quorum of each membership in
    /// force.
    pub fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.committed.is_quorum(&includes)
            && self.pending().is_none_or(|membership| membership.is_quorum(&includes))
    }

    /// True if the nodes for which `includes` returns true form a majority of each membership in
    /// force. A majority differs from a quorum only while the ensemble is forming, when a quorum
    /// needs all voters.
    ///
    /// Claiming an epoch and committing entries always require [`Ensemble::is_quorum`].
    pub fn is_majority(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.committed.is_majority(&includes)
            && self.pending().is_none_or(|membership| membership.is_majority(&includes))
    }

    /// True if `includes` returns true for every voter.
    pub fn includes_all_voters(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.voters().all(includes)
    }

    /// The last entry that a quorum has on disk. `durable_txid_of` returns the last entry on a
    /// voter's disk.
    ///
    /// Entries before a pending membership need only a quorum of the old membership. The entry that
    /// introduces the pending membership, and all later entries, need a quorum of each membership.
    pub fn quorum_txid(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        let old = self.committed.quorum_txid(&durable_txid_of);
        let Some(pending) = &self.pending else { return old };
        let new = pending.membership.quorum_txid(&durable_txid_of);
        mutant!(CommitByNewMajorityOnly => return new.max(old.min(pending.prev_txid)));
        if old < pending.membership.version() {
            return old;
        }
        mutant!(CommitByOldMajorityOnly => return old);
        old.min(new).max(pending.prev_txid)
    }

    /// The greatest number that a quorum of each membership in force has reached. `value_of`
    /// returns the number that a voter has reached.
    pub fn quorum_value(&self, value_of: impl Fn(NodeId) -> u64) -> u64 {
        let memberships = core::iter::once(&self.committed).chain(self.pending());
        memberships.map(|membership| membership.quorum_value(&value_of)).min().unwrap_or(0)
    }

    /// The voters of the memberships in force, without duplicates. Those of the committed
    /// membership come first.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let old = self.committed.voters();
        let new = self.pending().into_iter().flat_map(|membership| membership.voters());
        old.chain(new.filter(|id| !self.committed.is_voter(*id)))
    }

    /// True if `node` is a voter of a membership in force.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.committed.is_voter(node)
            || self.pending().is_some_and(|membership| membership.is_voter(node))
    }

    /// True if `node` is a voter of a newer membership that another member has reported.
    pub fn is_advertised_voter(&self, node: NodeId) -> bool {
        self.advertised_memberships.iter().any(|newer| newer.is_voter(node))
    }

    /// True until the first membership in the log is committed, which requires all initial voters.
    pub fn is_forming(&self) -> bool {
        self.committed.version().is_zero()
    }

    /// All memberships that are in force or were reported.
    pub(super) fn known_memberships(&self) -> impl Iterator<Item = &Arc<Membership>> {
        self.advertised_memberships.iter().chain(self.pending()).chain([&self.committed])
    }

    /// The members of all memberships that are in force or were reported.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.known_memberships()
            .flat_map(|membership| membership.members().keys().copied())
            .collect()
    }

    /// True if the id `node` may belong to another node than this node's log says. If the entry
    /// that adds a learner is lost, the next leader assigns the same id again.
    pub(crate) fn is_id_provisional(&self, node: NodeId) -> bool {
        mutant!(TrustUncommittedId => return false);
        !self.committed.members().contains_key(&node) && !self.is_voter(node)
    }

    /// The version of the newest membership in force that contains `node`.
    pub fn newest_version_containing(&self, node: NodeId) -> Option<Txid> {
        let memberships = self.pending().into_iter().chain([&self.committed]);
        memberships
            .into_iter()
            .find(|membership| membership.members().contains_key(&node))
            .map(|membership| membership.version())
    }

    /// True if the nodes for which `includes` returns true form a majority of at least one
    /// membership that is in force or was reported. If such a majority follows a leader, this node
    /// can try to join that leader. Later phases of the protocol verify that the leader is valid.
    pub fn is_majority_of_any(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.known_memberships().any(|membership| membership.is_majority(&includes))
    }

    /// The id of the disk that the ensemble has recorded for a node. `None` if the ensemble has not
    /// formed.
    pub fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let incarnation_in = |membership: &Membership| {
            membership.members().get(&node).and_then(|member| member.incarnation)
        };
        incarnation_in(self.latest()).or_else(|| incarnation_in(&self.committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ClusterId, Epoch};
    use crate::zab::membership::member::MemberKind;
    use alloc::format;
    use proptest::prelude::*;

    fn txid(counter: u64) -> Txid {
        Txid::new(Epoch::new(1), counter).unwrap()
    }

    fn membership(version: Txid, voters: &[u32], learners: &[u32]) -> Arc<Membership> {
        let member = |id: &u32, kind| {
            let addr = format!("host{id}");
            (NodeId::new(*id), Member { kind, ..Member::initial(addr.clone(), addr) })
        };
        let voters = voters.iter().map(|id| member(id, MemberKind::Voter));
        let learners = learners.iter().map(|id| member(id, MemberKind::Learner));
        let members = voters.chain(learners).collect();
        Arc::new(if version.is_zero() {
            Membership::initial(members)
        } else {
            Membership::new(version, ClusterId::new(9), members)
        })
    }

    fn is_one_of(ids: &[u32]) -> impl Fn(NodeId) -> bool + '_ {
        |node| ids.contains(&node.get())
    }

    #[test]
    fn learners_never_count_towards_a_quorum() {
        let three = Ensemble::new(membership(txid(1), &[1, 2, 3], &[4, 5]));
        assert!(three.is_quorum(is_one_of(&[1, 2])));
        assert!(!three.is_quorum(is_one_of(&[1, 4, 5])));
        let four = Ensemble::new(membership(txid(1), &[1, 2, 3, 4], &[]));
        assert!(!four.is_quorum(is_one_of(&[1, 2])));
        assert!(four.is_quorum(is_one_of(&[1, 2, 4])));
    }

    #[test]
    fn divergent_advertised_memberships_are_all_kept() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[1, 2, 3], &[]));
        let old = membership(txid(2), &[1, 3, 4], &[]);
        let new = membership(txid(9), &[1, 6], &[7]);
        assert!(!ensemble.add_advertised(membership(txid(1), &[1, 2, 3], &[])), "it is not newer");
        assert!(ensemble.add_advertised(new.clone()));
        for round in 0..3 {
            assert_eq!(ensemble.add_advertised(old.clone()), round == 0);
            assert!(!ensemble.add_advertised(new.clone()));
            assert!(
                ensemble.is_advertised_voter(NodeId::new(4))
                    && ensemble.is_advertised_voter(NodeId::new(6))
            );
        }
        for version in 10..20 {
            ensemble.add_advertised(membership(txid(version), &[8], &[]));
        }
        assert_eq!(ensemble.advertised().len(), MAX_ADVERTISED_MEMBERSHIPS);
        ensemble.append_membership(membership(txid(18), &[1], &[]), txid(17));
        assert_eq!(ensemble.advertised(), [membership(txid(19), &[8], &[])], "only this is newer");
    }

    #[test]
    fn membership_without_voters_has_no_quorum() {
        assert!(!membership(txid(1), &[], &[1]).is_quorum(|_| true));
        assert_eq!(membership(txid(1), &[], &[1]).quorum_txid(|_| txid(9)), Txid::ZERO);
    }

    #[test]
    fn initial_membership_needs_all_voters() {
        let forming = Ensemble::new(membership(Txid::ZERO, &[1, 2, 3], &[]));
        assert!(!forming.is_quorum(is_one_of(&[1, 2])));
        assert!(forming.is_quorum(is_one_of(&[1, 2, 3])));
    }

    #[test]
    fn a_pending_membership_needs_both_majorities() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[1, 2, 3], &[]));
        ensemble.append_membership(membership(txid(5), &[3, 4, 5], &[]), txid(4));
        assert!(!ensemble.is_quorum(is_one_of(&[1, 2])));
        assert!(!ensemble.is_quorum(is_one_of(&[4, 5])));
        assert!(ensemble.is_quorum(is_one_of(&[2, 3, 4])));
        // Nodes 1 and 2 have the whole log, but form a majority only in the old membership. So only
        // the entries before the change are committed.
        let durable_txid_of = |node: NodeId| if node.get() <= 2 { txid(9) } else { Txid::ZERO };
        assert_eq!(ensemble.quorum_txid(durable_txid_of), txid(4));
        let durable_txid_of = |node: NodeId| if node.get() <= 4 { txid(9) } else { Txid::ZERO };
        assert_eq!(ensemble.quorum_txid(durable_txid_of), txid(9));
        ensemble.commit(txid(6));
        assert_eq!(ensemble.pending(), None);
        assert!(ensemble.is_quorum(is_one_of(&[4, 5])));
    }

    #[test]
    fn a_truncated_membership_is_forgotten() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[1, 2, 3], &[]));
        ensemble.append_membership(membership(txid(5), &[3, 4, 5], &[]), txid(4));
        ensemble.truncate(txid(5), &membership(txid(5), &[3, 4, 5], &[]));
        assert!(ensemble.pending().is_some());
        ensemble.truncate(txid(4), &membership(txid(1), &[1, 2, 3], &[]));
        assert!(ensemble.pending().is_none());
        assert!(ensemble.is_quorum(is_one_of(&[1, 2])));
    }

    #[test]
    fn boot_token_does_not_affect_quorum_and_is_undone_by_truncation() {
        let three = membership(txid(1), &[1, 2, 3], &[]);
        let mut ensemble = Ensemble::new(three.clone());
        let node = NodeId::new(2);
        let token = BootToken::new(7);
        ensemble.record_boot_tokens(txid(2), &[(node, token)]);
        assert_eq!(ensemble.boot_token_of(node), Some(RecordedToken { at: txid(2), life: token }));
        assert!(ensemble.pending().is_none() && ensemble.is_quorum(is_one_of(&[1, 2])));
        ensemble.truncate(txid(1), &three);
        assert_eq!(ensemble.boot_token_of(node), None);
        let membership = three.with_boot_tokens([(txid(2), [(node, token)].as_slice())]);
        assert_eq!(membership.version(), txid(1));
        assert_eq!(
            Ensemble::new(membership).boot_token_of(node),
            Some(RecordedToken { at: txid(2), life: token })
        );
    }

    #[test]
    fn removed_member_keeps_boot_token_until_removal_commits() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[1, 2, 3], &[]));
        let node = NodeId::new(1);
        let token = BootToken::new(7);
        ensemble.record_boot_tokens(txid(2), &[(node, token)]);
        let next = membership(txid(5), &[2, 3], &[]);
        ensemble.append_membership(next.clone(), txid(4));
        let known = Some(RecordedToken { at: txid(2), life: token });
        assert_eq!(ensemble.boot_token_of(node), known);
        ensemble.truncate(txid(5), &next);
        assert_eq!(ensemble.boot_token_of(node), known);
        ensemble.commit(txid(5));
        assert_eq!(ensemble.boot_token_of(node), None);
    }

    #[test]
    fn truncation_forgets_the_boot_token_of_a_member_whose_addition_it_undoes() {
        let three = membership(txid(1), &[1, 2, 3], &[]);
        let mut ensemble = Ensemble::new(three.clone());
        let added = NodeId::new(4);
        ensemble.append_membership(membership(txid(5), &[1, 2, 3], &[4]), txid(4));
        ensemble.record_boot_tokens(txid(6), &[(added, BootToken::new(7))]);
        ensemble.truncate(txid(4), &three);
        assert_eq!(ensemble.boot_token_of(added), None);
    }

    #[test]
    fn only_an_uncommitted_learner_may_lose_its_id() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[1], &[2]));
        ensemble.append_membership(membership(txid(5), &[1, 3], &[2, 4]), txid(4));
        let provisional = [1, 2, 3, 4].map(|id| ensemble.is_id_provisional(NodeId::new(id)));
        assert_eq!(provisional, [false, false, false, true]);
    }

    #[test]
    fn voters_of_both_memberships_are_listed_once() {
        let mut ensemble = Ensemble::new(membership(txid(1), &[2, 3, 4], &[]));
        ensemble.append_membership(membership(txid(5), &[1, 2, 3], &[]), txid(4));
        assert_eq!(ensemble.voters().map(NodeId::get).collect::<Vec<_>>(), [2, 3, 4, 1]);
    }

    proptest! {
        /// `quorum_txid` gives the same result as a simple reference implementation, which tries
        /// every possible txid.
        #[test]
        fn quorum_txid_matches_reference_implementation(
            counters in proptest::collection::vec(0..6u64, 7),
            old in proptest::collection::btree_set(1..8u32, 1..6),
            new in proptest::collection::btree_set(1..8u32, 1..6),
            pending in proptest::option::of(2..6u64),
        ) {
            let to_txid = |counter: u64| if counter == 0 { Txid::ZERO } else { txid(counter) };
            let durable_txid_of = |node: NodeId| to_txid(counters[node.get() as usize - 1]);
            let (old, new): (Vec<u32>, Vec<u32>) =
                (old.into_iter().collect(), new.into_iter().collect());
            let mut ensemble = Ensemble::new(membership(txid(1), &old, &[]));
            if let Some(version) = pending {
                ensemble.append_membership(membership(txid(version), &new, &[]), to_txid(version - 1));
            }
            let majority = |voters: &[u32], candidate: Txid| {
                let holders = voters.iter().filter(|id| durable_txid_of(NodeId::new(**id)) >= candidate).count();
                holders > voters.len() / 2
            };
            let is_committed = |candidate: Txid| {
                let joint = pending.is_some_and(|version| candidate >= txid(version));
                majority(&old, candidate) && (!joint || majority(&new, candidate))
            };
            let expected = (0..6).rev().map(to_txid).find(|candidate| candidate.is_zero() || is_committed(*candidate)).unwrap();
            prop_assert_eq!(ensemble.quorum_txid(durable_txid_of), expected);

            let value_of = |node: NodeId| counters[node.get() as usize - 1];
            let reached = (0..6).rev().find(|value| ensemble.is_quorum(|node| value_of(node) >= *value));
            prop_assert_eq!(Some(ensemble.quorum_value(value_of)), reached);
        }

        /// Compares `is_quorum` with a simple count of the voters, and checks that any two quorums
        /// overlap.
        #[test]
        fn any_two_quorums_intersect(
            voters in proptest::collection::btree_set(1..8u32, 1..8),
            a in 0..128u32,
            b in 0..128u32,
        ) {
            let voters: Vec<u32> = voters.into_iter().collect();
            let ensemble = Ensemble::new(membership(txid(1), &voters, &[]));
            let includes = |set: u32| move |node: NodeId| set & (1 << (node.get() - 1)) != 0;
            let voter_count = voters.iter().filter(|id| includes(a)(NodeId::new(**id))).count();
            prop_assert_eq!(ensemble.is_quorum(includes(a)), voter_count > voters.len() / 2);
            if ensemble.is_quorum(includes(a)) && ensemble.is_quorum(includes(b)) {
                prop_assert!(voters.iter().any(|id| includes(a & b)(NodeId::new(*id))));
            }
        }
    }
}
