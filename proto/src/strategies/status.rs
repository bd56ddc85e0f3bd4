//! A strategy for the status of a node.

use super::*;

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
        .prop_map(|(node, epochs, txids, sizes, cluster)| Status {
            node: node.0,
            incarnation: node.1,
            role: node.2,
            leader_addr: node.3,
            accepted: epochs.0,
            current: epochs.1,
            round: Round::new(epochs.2),
            base: txids.0,
            last: txids.1,
            durable: txids.2,
            committed: txids.3,
            applied: txids.4.0,
            revision: txids.4.1,
            digest: cluster.0,
            membership: cluster.1,
            log_bytes: sizes.0,
            waiting: sizes.1,
            longest_turn: Micros::new(sizes.2.0),
            led: sizes.2.1.map(Micros::new),
            strays: sizes.3,
            followers: cluster.2,
            obstacles: cluster.3,
        })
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
