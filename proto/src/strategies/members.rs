//! Strategies for memberships and for the requests of operators.

use super::values::{
    address, any_u64, entry_txid, incarnation, node, recorded_boot_token, txid, version,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use std::sync::Arc;
use zabkeeper_core::types::{ChangeId, ClusterId, Txid, Version};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeOutcome, ChangeRecord, ChangeRequest, ChangeStage, ChangeStatus,
    ChangeStep, Member, MemberChanges, MemberKind, Membership, TargetRole,
};
use zabkeeper_tree::api::{DiagnosticRequest, DiagnosticTarget, OperatorRequest};

fn change_id() -> impl Strategy<Value = ChangeId> + Clone {
    any_u64().prop_map(ChangeId::new)
}

fn target_role() -> impl Strategy<Value = TargetRole> + Clone {
    prop_oneof![Just(TargetRole::Voter), Just(TargetRole::Learner), Just(TargetRole::Removed)]
}

fn member_changes() -> BoxedStrategy<MemberChanges> {
    let outcome = prop_oneof![
        Just(ChangeOutcome::Running),
        entry_txid().prop_map(ChangeOutcome::Applied),
        Just(ChangeOutcome::Cancelled),
    ];
    let record = (change_id(), option::of(node()), outcome)
        .prop_map(|(id, added, outcome)| ChangeRecord { id, added, outcome });
    let stage = prop_oneof![
        Just(ChangeStage::CatchingUp),
        Just(ChangeStage::Committing),
        Just(ChangeStage::Activating),
    ];
    let status = (change_id(), stage, vec(node(), 0..3))
        .prop_map(|(id, stage, waiting_for)| ChangeStatus { id, stage, waiting_for });
    (btree_map(node(), target_role(), 0..4), node(), vec(record, 0..3), option::of(status))
        .prop_map(|(targets, last_id, recent, status)| MemberChanges {
            targets,
            last_id,
            recent,
            status,
        })
        .boxed()
}

pub fn operator_request() -> BoxedStrategy<OperatorRequest> {
    let addresses = btree_map("[a-z]{1,9}", address(), 0..4).prop_map(|address_map| {
        let mut addresses = Addresses::default();
        address_map.into_iter().for_each(|(purpose, address)| addresses.set(purpose, address));
        addresses
    });
    let kind = prop_oneof![Just(MemberKind::Voter), Just(MemberKind::Learner)];
    let target = prop_oneof![
        (node(), addresses.clone())
            .prop_map(|(node, addresses)| DiagnosticTarget::Ports(node, addresses)),
        Just(DiagnosticTarget::Disk),
        Just(DiagnosticTarget::RunningChange),
    ];
    let diagnostic = (any_u64(), node(), target)
        .prop_map(|(id, source, target)| DiagnosticRequest::new(id, source, target));
    let step = prop_oneof![
        (incarnation(), addresses.clone(), kind).prop_map(|(directory, addresses, kind)| {
            ChangeStep::Add { directory, addresses, kind }
        }),
        (node(), target_role()).prop_map(|(node, role)| ChangeStep::SetRole { node, role }),
        (node(), addresses)
            .prop_map(|(node, addresses)| ChangeStep::SetAddresses { node, addresses }),
    ];
    let change = (change_id(), txid(), vec(step, 0..4))
        .prop_map(|(id, base, steps)| AdminRequest::Change(ChangeRequest { id, base, steps }));
    prop_oneof![
        Just(OperatorRequest::Identify),
        diagnostic.prop_map(OperatorRequest::Diagnose),
        option::of(node()).prop_map(|to| OperatorRequest::Execute(AdminRequest::MoveLeader(to))),
        change.prop_map(OperatorRequest::Execute),
        change_id().prop_map(|id| OperatorRequest::Execute(AdminRequest::Cancel(id))),
        version().prop_map(|level| OperatorRequest::Execute(AdminRequest::RaiseLevel(level))),
    ]
    .boxed()
}

/// A membership whose version is `version`.
pub fn membership_with_version(version: Txid) -> BoxedStrategy<Arc<Membership>> {
    let disk = (option::of(incarnation()), option::of(recorded_boot_token()));
    let kind = prop_oneof![Just(MemberKind::Voter), Just(MemberKind::Learner)];
    let purpose = prop_oneof![Just("election".to_owned()), "[a-z]{1,9}"];
    let addresses = btree_map(purpose, address(), 0..4);
    let member =
        (kind, disk, addresses).prop_map(|(kind, (incarnation, boot_token), address_map)| {
            let mut addresses = Addresses::default();
            address_map.into_iter().for_each(|(purpose, address)| addresses.set(purpose, address));
            Member { kind, addresses, incarnation, life: boot_token }
        });
    (btree_map(node(), member, 1..8), any_u64(), 1..=u8::MAX, member_changes())
        .prop_map(move |(members, cluster, level, mut changes)| {
            changes.targets.retain(|node, _| members.contains_key(node));
            Arc::new(match version.is_zero() {
                true => Membership::initial(members),
                false => Membership::new(version, ClusterId::new(cluster), members)
                    .with_level(Version::new(level))
                    .with_changes(changes),
            })
        })
        .boxed()
}

pub fn membership() -> BoxedStrategy<Arc<Membership>> {
    txid().prop_flat_map(membership_with_version).boxed()
}
