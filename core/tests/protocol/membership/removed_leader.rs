//! A leader gives up its leadership while disks are slow, and its application proposes commands all
//! the time.

use super::{TestCluster, remove_step};
use crate::network::{MICROS_PER_SECOND, n};
use zabkeeper_core::zab::{AdminRequest, ChangeStep, Note, ReplicaEvent, TargetRole};

/// Lets the leader propose a command every 100 ms, as it does while keys expire, until `is_done`
/// returns true. Returns the elapsed time in milliseconds.
fn propose_until(cluster: &mut TestCluster, is_done: impl Fn(&TestCluster) -> bool) -> u64 {
    let leader = cluster.leader();
    let started_at = cluster.net.now_micros;
    while !is_done(cluster) {
        assert!(
            cluster.net.now_micros < started_at + 20 * MICROS_PER_SECOND,
            "no progress: {:?}",
            cluster.net.recent_notes()
        );
        cluster.net.handle_event(leader, ReplicaEvent::Propose(vec![b"expire".as_slice().into()]));
        cluster.net.advance(MICROS_PER_SECOND / 10);
    }
    (cluster.net.now_micros - started_at) / 1000
}

fn has_failed_transfer(cluster: &TestCluster) -> bool {
    cluster.net.notes.iter().any(|(_, _, note)| matches!(note, Note::TransferFailed { .. }))
}

#[test]
fn expiring_keys_do_not_prevent_a_transfer() {
    let demote = ChangeStep::SetRole { node: n(3), role: TargetRole::Learner };
    for step in [Some(remove_step(3)), Some(demote), None] {
        let mut cluster = TestCluster::new(3);
        cluster.net.nodes_allowed_to_halt.insert(3);
        cluster.net.flush_micros = 120_000;
        let warmup_end = cluster.net.now_micros + MICROS_PER_SECOND;
        propose_until(&mut cluster, |cluster| cluster.net.now_micros >= warmup_end);
        match step {
            Some(step) => cluster.begin_change(vec![step]),
            None => cluster.submit_admin(AdminRequest::MoveLeader(None)),
        }
        propose_until(&mut cluster, |cluster| cluster.net.leader() == Some(2));
        assert!(!has_failed_transfer(&cluster), "{:?}", cluster.net.recent_notes());
    }
}

#[test]
fn a_removed_leader_steps_down_after_one_failed_transfer() {
    let mut cluster = TestCluster::new(3);
    cluster.net.nodes_allowed_to_halt.insert(3);
    cluster.net.flush_micros = 2 * MICROS_PER_SECOND;
    cluster.begin_change(vec![remove_step(3)]);
    propose_until(&mut cluster, |cluster| cluster.net.nodes[&3].is_transferring());
    let millis = propose_until(&mut cluster, |cluster| cluster.net.leader() != Some(3));
    assert!(
        has_failed_transfer(&cluster) && millis <= 900,
        "{millis} ms: {:?}",
        cluster.net.recent_notes()
    );
    cluster.net.flush_micros = 0;
    cluster.net.await_leader(10);
    cluster.assert_commits_write();
}
