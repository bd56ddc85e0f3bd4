//! What a leader proposes, and whom it tells about a commit.

use super::*;

fn commands(count: u64) -> ReplicaEvent {
    ReplicaEvent::Propose((0..count).map(|_| b"x".as_slice().into()).collect())
}

/// Acknowledges an entry, and returns the COMMIT messages that follow, with their receivers.
fn commits_after_ack(
    harness: &mut NodeHarness,
    conn: ConnId,
    upto: Txid,
) -> Vec<(Vec<ConnId>, Txid)> {
    harness.take_actions();
    harness.receive(conn, Message::Ack { epoch: e(2), upto });
    let commit = |action| match action {
        Action::Send { to, msg: Message::Commit { upto, .. } } => Some((to, upto)),
        _ => None,
    };
    harness.take_actions().into_iter().filter_map(commit).collect()
}

#[test]
fn each_follower_hears_of_a_commit_once_and_only_up_to_the_entries_that_it_was_sent() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.handle_event(commands(1));
    assert_eq!(commits_after_ack(&mut harness, CONN1, t(2, 1)), [(vec![CONN1, CONN2], t(2, 1))]);
    assert_eq!(commits_after_ack(&mut harness, CONN2, t(2, 1)), []);

    let mut config = Config::new(n(3));
    config.limits.window_bytes = 1;
    let mut harness = NodeHarness::leader_with_two_followers(config);
    harness.handle_event(commands(1));
    commits_after_ack(&mut harness, CONN1, t(2, 1));
    harness.handle_event(commands(1));
    assert_eq!(commits_after_ack(&mut harness, CONN1, t(2, 2)), [(vec![CONN1], t(2, 2))]);
}

#[test]
fn leader_uses_every_counter_of_its_epoch_and_then_steps_down() {
    for (first, second) in [(0, 8), (0, 9), (3, 5), (3, 6), (7, 1), (8, 1)] {
        let mut config = Config::new(n(3));
        config.limits.counter_max = 8;
        let mut harness = NodeHarness::established_leader_with(config);
        harness.handle_event(commands(first));
        harness.handle_event(commands(second));
        assert_eq!(harness.node.log().last().txid, t(2, 8));
        assert_eq!(harness.role() == RoleStatus::Looking, first + second > 8);
    }
}

#[test]
fn leader_proposes_nothing_before_it_is_established() {
    let mut harness = NodeHarness::elected_with_follower();
    let last = harness.node.log().last();
    harness.receive(CONN1, Message::EpochAck(epoch_ack(last)));
    harness.handle_event(commands(1));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    assert_eq!(harness.node.log().last(), last);
}
