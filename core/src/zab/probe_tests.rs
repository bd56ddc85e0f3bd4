//! Tests which side of two ensembles stops.

use super::*;
use crate::words::{Epoch, Life};
use crate::zab::config::Config;
use crate::zab::history::entry::Position;
use crate::zab::history::log::Log;
use crate::zab::history::storage::{Base, Identity};
use crate::zab::membership::changes::MemberChanges;
use crate::zab::membership::lives::Lives;
use alloc::format;
use alloc::sync::Arc;

const OWN_CLUSTER: ClusterId = ClusterId::new(7);
const RESTORED_REVISION: u64 = 1_800_000_000_000_000;

fn membership(voters: u32) -> Membership {
    let member = |id| (NodeId::new(id), Member::initial(format!("h{id}:1"), format!("h{id}:2")));
    Membership::new(Txid::first(Epoch::new(1)), OWN_CLUSTER, (1..=voters).map(member).collect())
}

fn changed(membership: Membership) -> Membership {
    membership.with_changes(MemberChanges { last_id: NodeId::new(9), ..MemberChanges::default() })
}

/// The state of node 1.
fn state(membership: Membership, revision: u64) -> State {
    let node = NodeId::new(1);
    let at = Position {
        txid: membership.version(),
        revision: Revision::new(revision),
        ..Position::ZERO
    };
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(1) };
    let log = Log::new(Base { at, membership: Arc::new(membership) });
    let lives = Lives::first(Life::new(1));
    State::new(Config::new(node), identity, (None, Epoch::ZERO), log, lives, (at, at.txid), 1)
}

fn foreign(origin: ProbeOrigin, sender: SenderRecord, serving: bool) -> ProbeResult {
    let reply = ProbeReply {
        cluster: Some(ClusterId::new(8)),
        membership: Txid::first(Epoch::new(1)),
        revision: Revision::new(100),
        serving,
        sender,
    };
    ProbeResult { peer: "peer".into(), origin, reply }
}

fn is_twin(state: &State, other_serves: bool) -> bool {
    let result = foreign(ProbeOrigin::Invitation, SenderRecord::OtherDisk, other_serves);
    matches!(state.ensemble_conflict(&[result]), Some(HaltReason::TwinOfMember { .. }))
}

#[test]
fn a_sole_voter_yields_to_an_ensemble_that_lists_its_address() {
    let sole_voter = state(membership(1), 500);
    assert!(is_twin(&sole_voter, true) && is_twin(&sole_voter, false));
    let unrelated = foreign(ProbeOrigin::Invitation, SenderRecord::Unknown, true);
    assert_eq!(sole_voter.ensemble_conflict(&[unrelated]), None);
}

#[test]
fn a_copy_from_before_the_formation_yields_although_its_disk_is_known() {
    let result = foreign(ProbeOrigin::Invitation, SenderRecord::SameDisk, true);
    let reason = state(membership(1), 1).ensemble_conflict(&[result]);
    assert!(matches!(reason, Some(HaltReason::TwinOfMember { .. })));
}

#[test]
fn a_restored_node_yields_only_if_the_old_ensemble_serves() {
    let restored = state(membership(1), RESTORED_REVISION);
    assert!(is_twin(&restored, true));
    assert!(!is_twin(&restored, false));
}

#[test]
fn several_voters_yield_only_while_nobody_has_changed_them() {
    assert!(is_twin(&state(membership(3), 1), true));
    assert!(!is_twin(&state(membership(3), 1), false));
    assert!(!is_twin(&state(changed(membership(3)), 1), true));
}

#[test]
fn configured_addresses_must_not_all_belong_to_another_ensemble() {
    let node = state(membership(1), 1);
    let other = foreign(ProbeOrigin::Configuration, SenderRecord::Unknown, true);
    let mut own = other.clone();
    own.reply.cluster = Some(OWN_CLUSTER);
    assert_eq!(node.ensemble_conflict(&[other.clone(), own]), None);
    assert!(matches!(node.ensemble_conflict(&[other]), Some(HaltReason::ForeignPeer { .. })));
}

#[test]
fn a_member_stops_only_if_most_voters_serve_another_ensemble() {
    let voter = |id| foreign(ProbeOrigin::Member(NodeId::new(id)), SenderRecord::Unknown, true);
    let member = state(membership(3), 1);
    assert_eq!(member.ensemble_conflict(&[voter(2)]), None);
    assert!(member.ensemble_conflict(&[voter(2), voter(3)]).is_some());
    let blank = state(membership(3).to_join(), 0);
    assert!(blank.ensemble_conflict(&[voter(2)]).is_some());
}
