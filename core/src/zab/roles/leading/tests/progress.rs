//! The leader of epoch 2 sends its log to one follower.

use crate::types::{ConnId, Digest, Epoch, Txid};
use crate::zab::history::entry::{Entry, Position};
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::{Addresses, Member};
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::{EpochAck, Message, SnapshotResumePoint};
use crate::zab::roles::leading::progress::Progress;
use crate::zab::roles::leading::snapshot_sender::SnapshotSender;
use crate::zab::state::RetentionHold;
use crate::zab::sync_plan::{SyncKind, SyncPlan};
use crate::zab::testing::test_context::{LOG_END, TestContext, node, txid};
use alloc::vec::Vec;

const EPOCH: Epoch = Epoch::new(2);
const CONN: ConnId = ConnId::new(1);

fn proposal(counter: u64) -> Txid {
    Txid::new(EPOCH, counter).unwrap()
}

fn entry_bytes(test: &TestContext) -> usize {
    test.state.log.iter().next().unwrap().size()
}

fn start(test: &mut TestContext, follower_end: u64) -> Progress {
    let ack = test.epoch_ack(follower_end);
    Progress::start(&mut test.cx(), CONN, &ack, None, None).0
}

fn send(test: &mut TestContext, progress: &mut Progress) -> Vec<Message> {
    progress.send_pending(&mut test.cx(), CONN, EPOCH);
    test.take_messages()
}

/// The entries up to 1.4 are applied, and have left the memory.
fn with_pruned_log() -> TestContext {
    let mut test = TestContext::new(1);
    test.state.applied = test.state.log.position_at(txid(4)).unwrap();
    test.state.log.prune(test.state.applied);
    test
}

#[test]
fn window_is_filled_but_never_exceeded() {
    for window in 1..=3 {
        let mut test = TestContext::new(1);
        let bytes = entry_bytes(&test);
        test.state.cfg.limits.message_bytes = bytes;
        test.state.cfg.limits.window_bytes = window * bytes;
        let mut progress = start(&mut test, 1);
        (1..=5).for_each(|counter| test.append(proposal(counter)));
        let log: Vec<_> = test.state.log.iter().map(|entry| entry.txid).collect();
        for (index, acked) in log.iter().enumerate() {
            assert!(progress.on_entries_ack(*acked));
            send(&mut test, &mut progress);
            let has_room = index + window >= log.len();
            let after = log[(index + window).min(log.len() - 1)];
            assert_eq!(progress.last_sent(), after);
            assert_eq!(progress.can_send_after(after, window * bytes), has_room);
            assert!(!progress.can_send_after(txid(1), usize::MAX));
            // A follower earns the retention of more entries only while it is catching up.
            let credit_bytes = if has_room { 0 } else { index * bytes };
            assert_eq!(progress.retention_hold(), RetentionHold { after, credit_bytes });
        }
    }
}

#[test]
fn history_comes_in_small_messages_with_each_commit_index_once() {
    let mut test = TestContext::new(1);
    let per_message = (8 << 10) / entry_bytes(&test);
    (LOG_END + 1..=2 + 2 * per_message as u64).for_each(|counter| test.append(txid(counter)));
    test.state.commit.index = txid(4);
    let mut progress = start(&mut test, 2);
    assert!(!progress.can_send_after(txid(2), usize::MAX));
    let entries: Vec<Entry> = test.state.log.entries_after(txid(2)).cloned().collect();
    let expected = [
        Message::LogEntries { entries: entries[..per_message].into() },
        Message::Commit { epoch: EPOCH, upto: txid(2) },
        Message::LogEntries { entries: entries[per_message..].into() },
        Message::NewLeader { epoch: EPOCH, end: test.state.log.last() },
    ];
    assert_eq!(send(&mut test, &mut progress), expected);
}

#[test]
fn follower_counts_only_with_sent_entries_of_this_epoch_and_only_after_the_history() {
    let mut test = TestContext::new(1);
    let (mut progress, end) = (start(&mut test, 1), txid(LOG_END));
    (1..=5).for_each(|counter| test.append(proposal(counter)));
    let last = test.state.log.last();
    let state = |progress: &Progress| {
        (progress.matched, progress.durable_txid(), progress.lag_entries(last))
    };
    assert!(!progress.on_new_leader_ack(EPOCH, end) && !progress.on_entries_ack(txid(2)));
    send(&mut test, &mut progress);
    assert!(!progress.on_ack(EPOCH, proposal(1)) && !progress.on_new_leader_ack(EPOCH, txid(4)));
    assert!(!progress.on_chunk_ack(&test.cx(), 0, false));
    assert_eq!(state(&progress), (Txid::ZERO, Txid::ZERO, None));

    assert!(progress.on_new_leader_ack(EPOCH, end));
    assert!(!progress.on_new_leader_ack(EPOCH, end));
    assert!(!progress.on_ack(EPOCH, end) && !progress.on_ack(EPOCH, proposal(6)));
    assert_eq!(state(&progress), (Txid::ZERO, end, Some(5)));
    for counter in 1..=5 {
        assert!(progress.on_ack(EPOCH, proposal(counter)));
        assert_eq!(state(&progress), (proposal(counter), proposal(counter), Some(5 - counter)));
    }
}

#[test]
fn disk_is_read_unless_the_entries_after_the_followers_log_are_unreadable() {
    let snapshot = Some(SyncPlan::Snap);
    for (unreadable_after, expected) in
        [(None, None), (Some(1), None), (Some(2), snapshot), (Some(3), snapshot)]
    {
        let mut test = with_pruned_log();
        let ack = test.epoch_ack(2);
        let (progress, plan) =
            Progress::start(&mut test.cx(), CONN, &ack, None, unreadable_after.map(txid));
        assert_eq!(plan, expected);
        assert!(progress.is_waiting_for_read());
        assert_eq!(progress.snapshot_sender().is_some(), plan == snapshot);
        assert_eq!(progress.into_snapshot_sender().is_some(), plan == snapshot);
    }
}

#[test]
fn follower_waits_for_the_leaders_disk_only_if_nothing_is_in_flight() {
    let (mut test, on_disk) = (with_pruned_log(), TestContext::new(1));
    let (mut progress, ack) = (start(&mut test, 1), on_disk.epoch_ack(1));
    assert!(!progress.on_entries_ack(txid(1)));
    let entries = on_disk.state.log.copy_batch(txid(1), txid(2), usize::MAX);
    let plan = progress.on_log_read(&mut test.cx(), CONN, &ack, Some(ack.last), entries);
    assert_eq!(plan, Ok(Some(SyncPlan::Diff(ack.last))));
    send(&mut test, &mut progress);
    assert!(!progress.is_waiting_for_read());
    assert!(progress.on_entries_ack(txid(2)) && progress.is_waiting_for_read());
}

#[test]
fn snapshot_is_resumed_only_if_the_follower_needs_it_and_the_leader_can_continue_it() {
    let own = with_pruned_log().state.applied;
    let foreign = Position { chain: Digest::new(1), ..own };
    for (follower_end, at, whole, is_suspended, expected) in [
        (1, own, false, true, Some(SyncKind::Snap)),
        (1, own, true, false, Some(SyncKind::Snap)),
        (1, own, false, false, None),
        (1, foreign, true, true, None),
        (4, own, true, true, Some(SyncKind::Diff)),
    ] {
        let mut test = with_pruned_log();
        let suspended = is_suspended
            .then(|| SnapshotSender::resume_fully_received(&mut test.cx(), CONN, own, 70));
        let staged = Some(SnapshotResumePoint { at, received: 70, whole });
        let ack = EpochAck { staged, ..test.epoch_ack(follower_end) };
        let (progress, plan) = Progress::start(&mut test.cx(), CONN, &ack, suspended, None);
        assert_eq!(plan.map(|plan| plan.kind()), expected, "{ack:?}");
        if expected == Some(SyncKind::Snap) {
            assert_eq!(
                progress.retention_hold(),
                RetentionHold { after: own.txid, credit_bytes: 70 }
            );
        }
    }
}

#[test]
fn only_an_empty_node_of_a_users_application_gets_the_checkpoint_instead_of_the_log() {
    for (is_empty, application, checkpoint, expected) in [
        (true, "seats", txid(2), SyncKind::Snap),
        (false, "seats", txid(2), SyncKind::Diff),
        (true, "", txid(2), SyncKind::Diff),
        (true, "seats", Txid::ZERO, SyncKind::Diff),
    ] {
        let mut test = TestContext::new(1);
        let mut member = Member::initial("host:1", "host:2");
        member.addresses.set(Addresses::APPLICATION, application);
        test.state.ensemble = Ensemble::new(Membership::initial([(node(1), member)].into()).into());
        test.state.checkpointer.checkpointed_upto = checkpoint;
        let mut ack = test.epoch_ack(1);
        if is_empty {
            ack.last = Position::ZERO;
        }
        let (_, plan) = Progress::start(&mut test.cx(), CONN, &ack, None, None);
        assert_eq!(plan.unwrap().kind(), expected);
    }
}
