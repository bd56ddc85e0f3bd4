//! Synchronisation with a long history: a follower applies committed entries while later entries
//! arrive, and delays its acknowledgements while its state store is behind.

use super::*;
use std::assert_matches;
use zabkeeper_core::zab::Upcall;

const COMMAND_BYTES: usize = 1 << 10;

/// Returns `count` entries of epoch 1 that follow the membership entry. Each contains a command of
/// one KiB.
fn long_history(count: u64) -> Vec<Entry> {
    let mut after = initial_log_end(0);
    let entry = |counter| {
        let body = EntryBody::Command(vec![b'x'; COMMAND_BYTES].into());
        let entry = Entry::new(after, t(1, counter), WallTime::default(), None, body);
        after = entry.position();
        entry
    };
    (2..2 + count).map(entry).collect()
}

impl NodeHarness {
    fn last_delivered(&self) -> Option<Txid> {
        let txid = |upcall: &Upcall| match upcall {
            Upcall::Deliver { at, .. } => Some(at.txid),
            _ => None,
        };
        self.upcalls.iter().filter_map(txid).next_back()
    }

    fn last_checkpoint(&self) -> Option<Txid> {
        let at = |upcall: &Upcall| match upcall {
            Upcall::Checkpoint(at) => Some(at.txid),
            _ => None,
        };
        self.upcalls.iter().filter_map(at).next_back()
    }

    fn has_acked_entries(&self, upto: Txid) -> bool {
        self.has_sent(|msg| *msg == Message::LogEntriesAck { upto })
    }
}

/// A follower that is synchronising. It creates a checkpoint after every 4 KiB of log.
fn syncing_follower_with_small_limits() -> NodeHarness {
    let mut config = Config::new(n(1));
    config.limits.retain_bytes = 2 * COMMAND_BYTES;
    config.limits.checkpoint_bytes = Some(4 * COMMAND_BYTES);
    start_sync(NodeHarness::with_committed(config, 0, t(1, 1)))
}

#[test]
fn committed_history_is_applied_while_the_rest_arrives() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, Message::LogEntries { entries: long_history(3) });
    assert_eq!(harness.last_delivered(), Some(t(1, 1)), "no later entry is known to be committed");
    harness.receive(CONN1, Message::Commit { epoch: e(2), upto: t(1, 3) });
    assert_eq!(harness.last_delivered(), Some(t(1, 3)));
    assert_eq!(harness.role(), RoleStatus::Following { leader: n(3), serving: false });
}

#[test]
fn an_invalid_commit_closes_the_connection() {
    for (epoch, upto) in [(e(1), t(1, 2)), (e(3), t(1, 2)), (e(2), t(1, 9))] {
        let mut harness = syncing_follower();
        harness.receive(CONN1, Message::LogEntries { entries: long_history(3) });
        harness.receive(CONN1, Message::Commit { epoch, upto });
        assert_eq!(harness.role(), RoleStatus::Looking, "{epoch} {upto}");
        assert_eq!(harness.last_delivered(), Some(t(1, 1)));
    }
}

#[test]
fn a_restarted_node_applies_committed_entries_without_a_leader() {
    let harness = NodeHarness::with_committed(Config::new(n(1)), 4, t(1, 3));
    assert_eq!(harness.role(), RoleStatus::Looking);
    assert_eq!(harness.last_delivered(), Some(t(1, 3)));
}

#[test]
fn out_of_order_commit_or_truncate_aborts_sync() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, Message::Commit { epoch: e(2), upto: t(1, 1) });
    assert_eq!(harness.role(), RoleStatus::Looking);
    // A correct leader truncates the follower's log before it sends entries. This leader does it
    // afterwards, so the follower looks for another leader.
    let mut harness = syncing_follower();
    harness.receive(CONN1, Message::LogEntries { entries: long_history(3) });
    let to = initial_log_end(0);
    harness.receive(CONN1, Message::Truncate { to });
    assert_eq!(harness.role(), RoleStatus::Looking);
    assert_eq!(harness.node.status().last, t(1, 4));
}

#[test]
fn sync_acks_wait_for_the_state_store() {
    let mut harness = syncing_follower_with_small_limits();
    let mut unacked = None;
    for entry in long_history(200) {
        let upto = entry.txid;
        harness.receive(CONN1, Message::LogEntries { entries: vec![entry] });
        harness.receive(CONN1, Message::Commit { epoch: e(2), upto });
        if !harness.has_acked_entries(upto) {
            unacked = Some(upto);
            break;
        }
    }
    let unacked = unacked.expect("the history is never acknowledged");
    assert!(unacked < t(1, 40), "{unacked}: bounded by the limits, not by the history");
    harness.handle_event(Event::StateProgress(0));
    assert!(!harness.has_acked_entries(unacked), "nothing was saved yet");
    let saved = harness.last_checkpoint().expect("a checkpoint is being written");
    harness.handle_event(Event::Checkpointed(saved));
    assert!(harness.has_acked_entries(unacked));
}

#[test]
fn leader_sends_commit_index_during_sync() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    harness
        .receive(CONN2, Message::FollowerInfo(FollowerInfo { accepted: e(2), ..follower_info(1) }));
    let follower_last = initial_log_end(0);
    harness.take_actions();
    harness.receive(
        CONN2,
        Message::EpochAck(EpochAck { commit: Txid::ZERO, ..epoch_ack(follower_last) }),
    );
    let sent = harness.actions.iter().filter_map(|action| match action {
        Action::Send { to, msg } if to == &[CONN2] => Some(msg),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    let commit = Message::Commit { epoch: e(2), upto: t(1, 1) };
    assert_matches!(sent.first(), Some(Message::LogEntries { .. }), "{sent:?}");
    assert_eq!(sent.get(1), Some(&&commit), "{sent:?}");
}

#[test]
fn snapshot_must_not_end_within_an_item() {
    for is_last in [false, true] {
        let mut harness = syncing_follower();
        harness.receive(CONN1, snapshot_message(2, 5));
        harness.receive(CONN1, snapshot_chunk(0, &[1], is_last));
        let why = CloseReason::Fault(PeerFault::Chunk(0));
        assert_eq!(harness.actions.contains(&Action::Close { conn: CONN1, why }), is_last);
    }
}
