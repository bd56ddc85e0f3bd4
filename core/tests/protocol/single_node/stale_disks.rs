//! Nodes that start from an old copy of their disk, which lacks later promises and entries. The
//! leader detects this by the boot tokens in its log: random numbers that nodes choose at each
//! start.

use super::*;
use std::assert_matches;

/// Lets node 2 reconnect and report `boot_tokens`, the random numbers that identify its starts.
/// Returns the leader's reply.
fn reconnect_with(harness: &mut NodeHarness, boot_tokens: BootTokens) -> Option<Message> {
    harness.take_actions();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(
        CONN2,
        Message::FollowerInfo(FollowerInfo {
            lives: boot_tokens,
            accepted: e(2),
            ..follower_info(2)
        }),
    );
    harness.take_actions().into_iter().find_map(|action| match action {
        Action::Send { to, msg } if to == [CONN2] => Some(msg),
        _ => None,
    })
}

#[test]
fn only_one_of_two_copies_of_a_disk_is_accepted() {
    let restarted = |token| initial_boot_tokens(2).after_boot(None, true, BootToken::new(token));
    let mut harness = NodeHarness::established_leader();
    // Node 2 restarts with a new boot token, the random number that identifies this start. The
    // leader records the boot token once node 2 has the leader's history.
    assert_matches!(reconnect_with(&mut harness, restarted(20)), Some(Message::LeaderInfo { .. }));
    let last = harness.node.log().last();
    harness.receive(CONN2, Message::EpochAck(EpochAck { current: e(2), ..epoch_ack(last) }));
    assert!(!harness.has_note(&Note::LivesProposed(1)), "not before its disk is in the epoch");
    harness.receive(CONN2, Message::NewLeaderAck { epoch: e(2), end: last.txid, full: false });
    assert!(harness.has_note(&Note::LivesProposed(1)));
    let refused = Some(Message::Rejected(Rejection::OldDisk));
    // The leader rejects copies of the disk from before this restart: one that records a different
    // restart (boot token 21), and one that records none.
    assert_eq!(reconnect_with(&mut harness, restarted(21)), refused);
    assert_eq!(reconnect_with(&mut harness, initial_boot_tokens(2)), refused);
    // The leader accepts node 2 with its current disk, even after another restart.
    assert_matches!(reconnect_with(&mut harness, restarted(20)), Some(Message::LeaderInfo { .. }));
    let next = restarted(20).after_boot(None, true, BootToken::new(22));
    assert_matches!(reconnect_with(&mut harness, next), Some(Message::LeaderInfo { .. }));
}

#[test]
fn votes_of_an_old_disk_are_ignored() {
    let mut harness = NodeHarness::new(3, 1);
    let own_candidate = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
    let other = BootTokens::first(BootToken::new(77));
    let before = harness.node.clone();
    let stamp = ReplayStamp { boot: 2, seq: 1, asks: 1, answers: harness.challenges[&n(2)] };
    let vote = |boot_tokens| Vote {
        lives: boot_tokens,
        stamp,
        ..make_vote(2, own_candidate, 1, PeerState::Looking)
    };
    harness.handle_event(Event::Notified(vote(other)));
    assert_eq!(harness.node.status(), before.status());
    assert_eq!(harness.node.outdated_members(), [n(2)]);
    // A vote without boot tokens (the random numbers that identify a node's starts) is accepted,
    // because a datagram may be too small for them.
    harness.handle_event(Event::Notified(vote(BootTokens::default())));
    assert_ne!(harness.node, before);
    let mut undisturbed = NodeHarness::new(3, 1);
    undisturbed.handle_event(Event::Notified(vote(BootTokens::default())));
    assert_eq!(harness.node, undisturbed.node);
}

#[test]
fn a_leader_detects_a_forgotten_promise() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    // Node 2 reports epoch 1 as the highest epoch that it has promised. But it had promised epoch 2
    // to this leader, so its disk has lost data.
    harness.receive(CONN2, Message::FollowerInfo(follower_info(2)));
    assert!(harness.has_sent(|msg| *msg == Message::Rejected(Rejection::OldDisk)));
}

#[test]
fn restore_rejects_inconsistent_disk() {
    let (membership, entries) = initial_history(2);
    let applied = Position { txid: t(1, 9), ..Position::ZERO };
    let disk = RecoveredState {
        entries,
        applied,
        ..RecoveredState::fresh(identity(1), membership.clone())
    };
    let promised = RecoveredState {
        promise: Some(EpochPromise { epoch: e(1), leader: n(1) }),
        ..disk.clone()
    };
    let try_restore = |disk: RecoveredState| {
        Node::restore(Config::new(n(1)), disk, 1, clock_at(0), &mut Actions::new()).map(|_| ())
    };
    assert!(try_restore(disk).unwrap_err().to_string().contains("never promised"));
    assert!(try_restore(promised.clone()).unwrap_err().to_string().contains("outside the log"));
    let wrong_digest = RecoveredState {
        applied: Position { txid: t(1, 2), chain: Digest::new(1), ..Position::ZERO },
        ..promised.clone()
    };
    assert!(try_restore(wrong_digest).unwrap_err().to_string().contains("another history"));
    let log_with_gap = RecoveredState {
        base: LogBase {
            at: Position { txid: t(1, 1), chain: Digest::new(3), ..Position::ZERO },
            membership,
        },
        ..promised
    };
    assert!(try_restore(log_with_gap).unwrap_err().to_string().contains("hole"));
}
