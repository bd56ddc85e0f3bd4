//! A leader whose followers commit entries that its own disk lacks.

use super::*;
use zabkeeper_core::zab::Limits;

fn leader_with_held_disk(limits: Limits) -> NodeHarness {
    let mut harness =
        NodeHarness::leader_with_two_followers(Config { limits, ..Config::new(n(3)) });
    harness.defer_writes = true;
    harness
}

/// Returns true if the leader proposes the write at once.
fn submit(harness: &mut NodeHarness, request_id: u64, bytes: usize) -> bool {
    let before = harness.node.log().last();
    let write = Submission { body: vec![0; bytes].into(), ..submission(request_id) };
    harness.handle_event(ReplicaEvent::Submit(vec![write]));
    harness.node.log().last() != before
}

fn acknowledge(harness: &mut NodeHarness) {
    let upto = harness.node.log().last().txid;
    for conn in [CONN1, CONN2] {
        harness.receive(conn, Message::Ack { epoch: e(2), upto });
    }
}

fn checkpoints(harness: &NodeHarness) -> Vec<Txid> {
    let position = |upcall: &Upcall| match upcall {
        Upcall::Checkpoint(at) => Some(at.txid),
        _ => None,
    };
    harness.upcalls.iter().filter_map(position).collect()
}

/// The second of three committed writes makes a checkpoint due. Also returns their disk writes.
fn leader_with_due_checkpoint() -> (NodeHarness, Vec<WriteId>) {
    let mut harness =
        leader_with_held_disk(Limits { checkpoint_bytes: Some(10_000), ..Limits::default() });
    let mut writes = Vec::new();
    for request_id in 1..=3 {
        submit(&mut harness, request_id, 6_000);
        writes.push(last_write_id(&harness.actions));
        acknowledge(&mut harness);
    }
    (harness, writes)
}

#[test]
fn a_due_checkpoint_holds_entries_back_only_until_the_journal_has_reached_the_state() {
    let (mut harness, writes) = leader_with_due_checkpoint();
    harness.handle_event(Event::Persisted(writes[0]));
    assert_eq!(harness.node.applied().txid, t(2, 2));
    assert_eq!(checkpoints(&harness), []);
    harness.handle_event(Event::Persisted(writes[1]));
    assert_eq!(checkpoints(&harness), [t(2, 2)]);
    assert_eq!(harness.node.applied().txid, t(2, 3));
}

#[test]
fn a_hung_disk_ends_the_leadership_and_the_checkpoint_follows_its_recovery() {
    let (mut harness, _) = leader_with_due_checkpoint();
    let timeouts = Config::new(n(3)).timeouts;
    for _ in 0..=timeouts.disk.get() / timeouts.ping.get() {
        acknowledge(&mut harness);
        harness.advance(timeouts.ping);
    }
    assert!(harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
    assert_eq!(checkpoints(&harness), []);
    harness.complete_writes();
    assert_eq!(checkpoints(&harness), [t(2, 2)]);
}

#[test]
fn applied_entries_count_against_the_budget_until_they_are_flushed() {
    let limits =
        Limits { checkpoint_bytes: Some(100_000), retain_bytes: 1_000, ..Limits::default() };
    let mut harness = leader_with_held_disk(limits);
    for request_id in 1..=10 {
        assert!(submit(&mut harness, request_id, 10_000));
        acknowledge(&mut harness);
    }
    assert!(!submit(&mut harness, 11, 10_000));
    assert!(harness.node.log().base().at.txid < t(2, 1));
    harness.complete_writes();
    assert_eq!(harness.node.log().last().txid, t(2, 11));
    assert_eq!(harness.node.log().base().at.txid, t(2, 10));
}

#[test]
fn writes_are_batched_unless_a_quorum_has_overtaken_the_disk_by_far() {
    for (is_overtaken, millis, is_batched) in
        [(true, 19, true), (true, 20, false), (false, 50, true)]
    {
        let mut harness = leader_with_held_disk(Limits::default());
        if is_overtaken {
            submit(&mut harness, 1, 1);
            acknowledge(&mut harness);
        }
        assert!(submit(&mut harness, 2, 1));
        harness.advance(Micros::millis(millis));
        assert_eq!(submit(&mut harness, 3, 1), !is_batched, "{is_overtaken}, {millis}");
    }
}

#[test]
fn a_full_batch_waits_for_no_disk() {
    let mut harness = leader_with_held_disk(Limits { batch_bytes: 100, ..Limits::default() });
    assert!(submit(&mut harness, 1, 1));
    assert!(!submit(&mut harness, 2, 99));
    assert!(submit(&mut harness, 3, 1));
}
