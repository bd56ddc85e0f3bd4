//! The entries that a leader keeps in memory for its followers.

use super::*;
use zabkeeper_core::zab::Limits;

const RETAIN_BYTES: usize = 4_000;
const CHECKPOINT_BYTES: usize = 50_000;
const COMMAND_BYTES: usize = 1_000;

/// A leader that has committed three checkpoint intervals. Only `acknowledging` have answered.
fn leader_after_writes(state_bytes: usize, acknowledging: &[ConnId]) -> NodeHarness {
    let limits = Limits {
        retain_bytes: RETAIN_BYTES,
        checkpoint_bytes: Some(CHECKPOINT_BYTES),
        window_bytes: 2 * COMMAND_BYTES,
        state_bytes,
        ..Limits::default()
    };
    let mut harness =
        NodeHarness::leader_with_two_followers(Config { limits, ..Config::new(n(3)) });
    harness.defer_log_reads = true;
    for request_id in 1..=(3 * CHECKPOINT_BYTES / COMMAND_BYTES) as u64 {
        let write = Submission { body: vec![0; COMMAND_BYTES].into(), ..submission(request_id) };
        harness.handle_event(ReplicaEvent::Submit(vec![write]));
        let upto = t(2, request_id);
        for conn in acknowledging {
            harness.receive(*conn, Message::Ack { epoch: e(2), upto });
        }
        assert_eq!(harness.node.status().applied, upto, "the leader waits for a minority");
        for upcall in std::mem::take(&mut harness.upcalls) {
            if let Upcall::Checkpoint(at) = upcall {
                harness.handle_event(Event::Checkpointed(at.txid));
            }
        }
    }
    harness
}

#[track_caller]
fn assert_keeps_about(harness: &NodeHarness, max_bytes: usize) {
    let bytes: usize = harness.node.log().iter().map(Entry::size).sum();
    assert!(bytes.abs_diff(max_bytes) <= COMMAND_BYTES, "{bytes}");
}

#[test]
fn newest_entries_stay_in_memory_while_a_connected_follower_needs_them() {
    let mut harness = leader_after_writes(usize::MAX, &[CONN1]);
    assert_keeps_about(&harness, 2 * CHECKPOINT_BYTES);
    harness.handle_event(Event::Closed(CONN2));
    assert_keeps_about(&harness, RETAIN_BYTES);
}

#[test]
fn followers_that_are_up_to_date_cost_no_memory() {
    assert_keeps_about(&leader_after_writes(usize::MAX, &[CONN1, CONN2]), RETAIN_BYTES);
}

#[test]
fn small_memory_limits_the_entries_for_followers() {
    assert_keeps_about(&leader_after_writes(240_000, &[CONN1]), 30_000);
    assert_keeps_about(&leader_after_writes(8_000, &[CONN1]), 4 * RETAIN_BYTES);
}

#[test]
fn full_disk_limits_the_entries_for_followers() {
    let mut harness = leader_after_writes(usize::MAX, &[CONN1]);
    harness.handle_event(Event::SpaceShort(true));
    assert_keeps_about(&harness, 4 * RETAIN_BYTES);
}
