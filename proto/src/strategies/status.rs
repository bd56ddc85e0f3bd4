//! A strategy for the status of a node.

use super::members::membership;
use super::values::{address, any_u64, digest, epoch, incarnation, node, revision_or_zero, txid};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use zabkeeper_core::types::{Micros, Round};
use zabkeeper_core::zab::{FollowerStatus, HealthIssue, MisaddressedVotes, RoleStatus, Status};

pub fn status() -> BoxedStrategy<Status> {
    let role = prop_oneof![
        Just(RoleStatus::Looking),
        (node(), any::<bool>())
            .prop_map(|(leader, serving)| RoleStatus::Following { leader, serving }),
        any::<bool>().prop_map(|established| RoleStatus::Leading { established }),
        Just(RoleStatus::Halted),
    ];
    let follower = (node(), address(), txid(), any_u64(), any_u64(), any::<bool>());
    let follower = follower.prop_map(|(node, client_addr, matched, lag, silence, ready)| {
        FollowerStatus { node, client_addr, matched, lag, heard: Micros::new(silence), ready }
    });
    let misaddressed = (node(), address(), any_u64())
        .prop_map(|(node, from, votes)| MisaddressedVotes { node, from, votes });
    let node = (node(), incarnation(), role, address());
    let epochs = (epoch(), epoch(), any_u64());
    let txids = (txid(), txid(), txid(), txid(), (txid(), revision_or_zero()));
    let times = (any_u64(), option::of(any_u64()));
    let sizes = (any::<usize>(), any::<usize>(), times, vec(misaddressed, 0..3));
    let cluster = (digest(), membership(), vec(follower, 0..4), vec(health_issue(), 0..3));
    (node, epochs, txids, sizes, cluster)
        .prop_map(
            |(
                (node, incarnation, role, leader_addr),
                (accepted, current, round),
                (base, last, durable, committed, (applied, revision)),
                (log_bytes, waiting, (longest_iteration, since_leader_contact), misaddressed),
                (digest, membership, followers, health_issues),
            )| Status {
                node,
                incarnation,
                role,
                leader_addr,
                accepted,
                current,
                round: Round::new(round),
                base,
                last,
                durable,
                committed,
                applied,
                revision,
                digest,
                membership,
                log_bytes,
                waiting,
                longest_iteration: Micros::new(longest_iteration),
                since_leader_contact: since_leader_contact.map(Micros::new),
                misaddressed_votes: misaddressed,
                followers,
                obstacles: health_issues,
            },
        )
        .boxed()
}

fn installing_issue() -> BoxedStrategy<HealthIssue> {
    let total = option::of(1..u64::MAX);
    (node(), any_u64(), total, any::<bool>())
        .prop_map(|(leader, bytes, total, sealing)| HealthIssue::Installing {
            leader,
            bytes,
            total,
            sealing,
        })
        .boxed()
}

fn health_issue() -> BoxedStrategy<HealthIssue> {
    let missing = || vec(node(), 0..4);
    prop_oneof![
        missing().prop_map(|missing| HealthIssue::Forming { missing }),
        missing().prop_map(|missing| HealthIssue::NoLeader { missing }),
        node().prop_map(|leader| HealthIssue::CatchingUp { leader }),
        installing_issue(),
        missing().prop_map(|missing| HealthIssue::TakingOver { missing }),
        any_u64().prop_map(|micros| HealthIssue::Disk { unflushed: Micros::new(micros) }),
        Just(HealthIssue::Halted),
        Just(HealthIssue::DiskFull),
        Just(HealthIssue::StateFull),
        Just(HealthIssue::EnsembleFull),
    ]
    .boxed()
}
