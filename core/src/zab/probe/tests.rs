//! Tests which side of two ensembles stops.

use super::*;
use crate::types::{Epoch, WallTime};
use crate::zab::config::Config;
use crate::zab::history::entry::{Entry, EntryBody, Position};
use crate::zab::history::log::Log;
use crate::zab::history::record::{Identity, LogBase, RecoveredState};
use crate::zab::membership::change_status::MemberChanges;
use crate::zab::membership::member::Addresses;
use alloc::format;
use alloc::sync::Arc;
use core::assert_matches;

const OWN_CLUSTER: ClusterId = ClusterId::new(7);
const RESTORED_REVISION: u64 = 1_800_000_000_000_000;

fn membership(voters: u32) -> Membership {
    let member = |id| (NodeId::new(id), Member::initial(format!("h{id}:1"), format!("h{id}:2")));
    Membership::new(Txid::first(Epoch::new(1)), OWN_CLUSTER, (1..=voters).map(member).collect())
}

fn with_change_history(membership: Membership) -> Membership {
    membership.with_changes(MemberChanges { last_id: NodeId::new(9), ..MemberChanges::default() })
}

/// The state of node 1.
fn node_state(membership: Membership, revision: u64) -> NodeState {
    let node = NodeId::new(1);
    let at = Position {
        txid: membership.version(),
        revision: Revision::new(revision),
        ..Position::ZERO
    };
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(1) };
    let fresh = RecoveredState::fresh(identity, Arc::new(membership));
    let base = LogBase { at, ..fresh.base };
    let log = Log::new(base.clone());
    let recovered = RecoveredState { base, applied: at, committed: at.txid, ..fresh };
    NodeState::new(Config::new(node), recovered, log, 1)
}

fn foreign_reply(origin: ProbeOrigin, sender: SenderRecord, serving: bool) -> ProbeResult {
    let reply = ProbeReply {
        cluster: Some(ClusterId::new(8)),
        membership_version: Txid::first(Epoch::new(1)),
        revision: Revision::new(100),
        serving,
        sender,
    };
    ProbeResult { peer: "peer".into(), origin, reply }
}

fn halts_as_duplicate(state: &NodeState, other_serves: bool) -> bool {
    let result = foreign_reply(ProbeOrigin::Invitation, SenderRecord::OtherDisk, other_serves);
    matches!(state.ensemble_conflict(&[result]), Some(HaltReason::TwinOfMember { .. }))
}

#[test]
fn sole_voter_halts_if_another_ensemble_lists_its_address() {
    let sole_voter = node_state(membership(1), 500);
    assert!(halts_as_duplicate(&sole_voter, true) && halts_as_duplicate(&sole_voter, false));
    let unrelated = foreign_reply(ProbeOrigin::Invitation, SenderRecord::Unknown, true);
    assert_eq!(sole_voter.ensemble_conflict(&[unrelated]), None);
}

#[test]
fn copy_from_before_formation_halts_despite_known_disk() {
    let result = foreign_reply(ProbeOrigin::Invitation, SenderRecord::SameDisk, true);
    let reason = node_state(membership(1), 1).ensemble_conflict(&[result]);
    assert_matches!(reason, Some(HaltReason::TwinOfMember { .. }));
}

#[test]
fn restored_node_halts_only_if_old_ensemble_serves() {
    let restored = node_state(membership(1), RESTORED_REVISION);
    assert!(halts_as_duplicate(&restored, true));
    assert!(!halts_as_duplicate(&restored, false));
}

#[test]
fn multi_voter_ensemble_halts_only_if_membership_is_unchanged() {
    assert!(halts_as_duplicate(&node_state(membership(3), 1), true));
    assert!(!halts_as_duplicate(&node_state(membership(3), 1), false));
    assert!(!halts_as_duplicate(&node_state(with_change_history(membership(3)), 1), true));
}

#[test]
fn configured_addresses_must_not_all_belong_to_another_ensemble() {
    let node = node_state(membership(1), 1);
    let other = foreign_reply(ProbeOrigin::Configuration, SenderRecord::Unknown, true);
    let mut own = other.clone();
    own.reply.cluster = Some(OWN_CLUSTER);
    assert_eq!(node.ensemble_conflict(&[other.clone(), own]), None);
    assert_matches!(node.ensemble_conflict(&[other]), Some(HaltReason::ForeignPeer { .. }));
}

#[test]
fn a_member_stops_only_if_most_voters_serve_another_ensemble() {
    let voter =
        |id| foreign_reply(ProbeOrigin::Member(NodeId::new(id)), SenderRecord::Unknown, true);
    let member = node_state(membership(3), 1);
    assert_eq!(member.ensemble_conflict(&[voter(2)]), None);
    assert!(member.ensemble_conflict(&[voter(2), voter(3)]).is_some());
    let blank = node_state(membership(3).to_initial(), 0);
    assert!(blank.ensemble_conflict(&[voter(2)]).is_some());
}

#[test]
fn sender_is_recognised_by_its_address_or_its_name() {
    let mut member = Member::initial("zk2:1", "zk2:2");
    member.addresses.set(Addresses::SERVER, "server.2");
    let members = Arc::new(Membership::initial([(NodeId::new(4), member)].into()));
    assert_eq!(members.format_nodes(&[NodeId::new(4)]), "n4 (server.2, zk2:1)");
    let status = Status::initial(NodeId::new(4), Incarnation::new(1), members);
    let record_of = |sender: &str| {
        let probe = Probe { election_addr: sender.into(), incarnation: Incarnation::new(2) };
        probe.reply(&status).sender
    };
    assert_eq!(["zk2:1", "server.2"].map(record_of), [SenderRecord::OtherDisk; 2]);
    assert_eq!(["zk3:1", "server.3", ""].map(record_of), [SenderRecord::Unknown; 3]);
}

#[test]
fn founder_that_has_only_missed_the_first_commit_keeps_running() {
    let formed = membership(3);
    let mut founder = node_state(formed.to_initial(), 0);
    let (txid, body) = (formed.version(), EntryBody::Membership(Arc::new(formed)));
    founder.log.push(Entry::new(Position::ZERO, txid, WallTime::default(), None, body));
    let voter = foreign_reply(ProbeOrigin::Member(NodeId::new(2)), SenderRecord::Unknown, true);
    assert_eq!(founder.ensemble_conflict(&[voter]), None);
}

#[test]
fn only_a_newer_probed_membership_is_missing_from_the_log() {
    let mut state = node_state(membership(3), 1);
    state.probed_membership_version = membership(3).version();
    assert!(!state.lacks_committed_membership());
    state.probed_membership_version = Txid::first(Epoch::new(2));
    assert!(state.lacks_committed_membership());
}

#[test]
fn restored_node_prevails_only_over_a_lower_revision() {
    let restored = node_state(membership(1), RESTORED_REVISION);
    for (revision, halts) in [(RESTORED_REVISION - 1, false), (RESTORED_REVISION, true)] {
        let mut other = foreign_reply(ProbeOrigin::Invitation, SenderRecord::OtherDisk, false);
        other.reply.revision = Revision::new(revision);
        assert_eq!(restored.ensemble_conflict(&[other]).is_some(), halts);
    }
}

#[test]
fn own_ensemble_is_probed_only_if_a_serving_node_lacks_its_membership() {
    let mut state = node_state(membership(3), 1);
    for (is_serving, epoch, probed_count) in [(true, 2, 2), (true, 1, 0), (false, 2, 0)] {
        state.is_serving = is_serving;
        let version = Txid::first(Epoch::new(epoch));
        let invitation = Membership::new(version, OWN_CLUSTER, membership(3).members().clone());
        assert_eq!(state.members_to_probe(&invitation).len(), probed_count);
    }
}
