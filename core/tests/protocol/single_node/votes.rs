//! Tests which votes a node accepts, and what its own votes contain.

use super::*;
use std::assert_matches;

#[test]
fn an_established_leader_only_answers_votes_of_looking_nodes() {
    let mut harness = NodeHarness::established_leader();
    let other = Candidate { epoch: e(9), txid: t(9, 2), node: n(1) };
    harness.receive_vote(1, other, 50, PeerState::Looking);
    harness.receive_vote(2, other, 50, PeerState::Looking);
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    let replies = harness.actions.iter().filter(|action| {
        matches!(action, Action::Notify { vote, .. } if vote.stance == PeerState::Leading(Some(e(2))))
    });
    assert_eq!(replies.count(), 2);
}

#[test]
fn votes_from_non_members_and_other_clusters_are_rejected() {
    let mut harness = NodeHarness::new(3, 1);
    let before = harness.node.clone();
    let best = Candidate { epoch: e(90), txid: t(90, 1), node: n(1) };
    let valid = make_vote(1, best, 9, PeerState::Looking);
    let foreign =
        Vote { cluster: Some(ClusterId::new(5)), list: MemberListDigest::new(5), ..valid.clone() };
    let formed_apart = Vote { cluster: Some(ClusterId::new(5)), ..valid.clone() };
    let non_member = Vote { from: n(8), ..valid.clone() };
    let other_disk = Vote { incarnation: Incarnation::new(77), ..valid.clone() };
    let own = Vote { from: n(3), ..valid };
    for vote in [foreign, formed_apart, non_member, other_disk, own] {
        harness.handle_event(Event::Notified(vote.clone()));
        assert_eq!(harness.node, before, "{vote:?} must change nothing");
    }
    let rejections = harness.actions.iter().filter_map(|action| match action {
        Action::NotifyRejected { why, .. } => Some(why),
        _ => None,
    });
    assert_matches!(
        rejections.collect::<Vec<_>>()[..],
        [
            Rejection::WrongCluster { .. },
            Rejection::WrongDisk,
            Rejection::NotMember { .. },
            Rejection::WrongDisk
        ]
    );
    assert!(harness.has_note(&Note::DuplicateId(n(3))));
    assert!(harness.has_note(&Note::StrangerVote(n(8))));
}

#[test]
fn a_vote_for_a_removed_node_is_answered_with_the_leader() {
    let mut harness = NodeHarness::established_leader();
    let removed = Candidate { epoch: e(1), txid: t(1, 1), node: n(8) };
    harness.take_actions();
    harness.receive_vote(1, removed, 50, PeerState::Looking);
    let announces_leadership = |action: &Action| match action {
        Action::Notify { to, vote } => *to == n(1) && vote.stance == PeerState::Leading(Some(e(2))),
        _ => false,
    };
    assert!(harness.take_actions().iter().any(announces_leadership));
}

#[test]
fn a_candidate_only_claims_entries_on_its_disk() {
    let mut harness = NodeHarness::new(1, 0);
    // This node has lost entries, because its disk was wiped. An old vote claims that the node
    // still has them.
    let lost = Candidate { epoch: e(7), txid: t(7, 22), node: n(1) };
    for round in [1, 4] {
        harness.receive_vote(2, lost, round, PeerState::Looking);
        let claims = harness.take_actions().into_iter().filter_map(|action| match action {
            Action::Notify { vote, .. } => Some([vote.candidate, vote.own]),
            _ => None,
        });
        let own = Candidate { epoch: e(1), txid: t(1, 1), node: n(1) };
        let is_self = |candidate: &Candidate| candidate.node == n(1);
        let mut claims = claims.flatten().filter(is_self).peekable();
        assert!(claims.peek().is_some());
        assert!(claims.all(|candidate| candidate == own));
    }
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn own_vote_of_candidate_replaces_older_claims() {
    let mut harness = NodeHarness::new(1, 1);
    let before = Candidate { epoch: e(1), txid: t(1, 9), node: n(2) };
    harness.receive_vote(2, before, 1, PeerState::Looking);
    let now = Candidate { epoch: e(1), txid: t(1, 2), node: n(2) };
    harness.take_actions();
    harness.receive_vote(2, now, 1, PeerState::Looking);
    let candidate_of = |action: &Action| match action {
        Action::Notify { vote, .. } => Some(vote.candidate),
        _ => None,
    };
    let candidates: Vec<Candidate> =
        harness.take_actions().iter().filter_map(candidate_of).collect();
    assert!(
        !candidates.is_empty() && candidates.iter().all(|candidate| *candidate == now),
        "{candidates:?}"
    );
    harness.receive_vote(2, now, 1, PeerState::Looking);
    assert!(
        harness.take_actions().iter().filter_map(candidate_of).next().is_none(),
        "agreement needs no answer"
    );
}

#[test]
fn node_votes_for_voter_known_only_from_newer_membership() {
    let mut harness = NodeHarness::new(1, 1);
    let mut members = members(true);
    members.insert(n(4), Member::initial("host4:1", "host4:2"));
    let newer = Arc::new(Membership::new(t(2, 1), CLUSTER, members));
    harness.handle_event(Event::Redirected(newer));
    // The node sends its vote to the new member, and counts that member's vote.
    harness.advance(Micros::millis(100));
    harness.take_actions();
    // The new member wins because it has the same log as this node, and a higher id. This node
    // accepts it as a candidate because the newer membership lists it as a voter.
    let other = Candidate { epoch: e(1), txid: t(1, 2), node: n(4) };
    harness.receive_vote(4, other, 1, PeerState::Looking);
    let votes_for_new_member = |action: &Action| match action {
        Action::Notify { vote, .. } => vote.candidate == other,
        _ => false,
    };
    assert!(harness.take_actions().iter().any(votes_for_new_member));
}

#[test]
fn a_candidate_that_lacks_a_committed_membership_gets_no_vote() {
    let mut harness = NodeHarness::new(3, 1);
    let own_candidate = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
    harness.receive_vote(2, own_candidate, 1, PeerState::Looking);
    // Node 3 is elected, but no other node joins it. After node 3 has given up its leadership, it
    // asks the others not to elect it for a while.
    harness.advance(Micros::millis(5000));
    assert_eq!(harness.role(), RoleStatus::Looking);
    harness.take_actions();
    let behind = Candidate { epoch: Epoch::ZERO, txid: Txid::ZERO, node: n(2) };
    harness.receive_vote(2, behind, 90, PeerState::Looking);
    let votes = harness.take_actions().into_iter().filter_map(|action| match action {
        Action::Notify { vote, .. } => Some(vote.candidate),
        _ => None,
    });
    let votes: Vec<Candidate> = votes.collect();
    assert!(
        !votes.is_empty() && votes.iter().all(|candidate| *candidate == own_candidate),
        "{votes:?}"
    );
}

#[test]
fn a_removed_voter_is_no_candidate() {
    let (formed, mut entries) = initial_history(0);
    let mut members = members(true);
    members.entry(n(3)).and_modify(|member| member.kind = MemberKind::Learner);
    let next = EntryBody::Membership(Arc::new(Membership::new(t(1, 2), CLUSTER, members)));
    let after = entries[0].position();
    entries.push(Entry::new(after, t(1, 2), WallTime::default(), None, next));
    let disk = RecoveredState {
        promise: Some(EpochPromise { epoch: e(1), leader: n(3) }),
        current: e(1),
        committed: t(1, 1),
        entries,
        ..RecoveredState::fresh(identity(1), formed)
    };
    let mut harness = NodeHarness::from_disk(Config::new(n(1)), disk, false);
    let last = |node| Candidate { epoch: e(1), txid: t(1, 2), node: n(node) };
    harness.receive_vote(3, last(3), 1, PeerState::Looking);
    harness.take_actions();
    let response = harness.challenges[&n(2)];
    let stamp = ReplayStamp { boot: 2, seq: 9, asks: 1, answers: response };
    let informed_vote =
        Vote { membership: t(1, 2), stamp, ..make_vote(2, last(2), 1, PeerState::Looking) };
    harness.handle_event(Event::Notified(informed_vote));
    let last_vote = harness.take_actions().into_iter().rev().find_map(|action| match action {
        Action::Notify { vote, .. } => Some(vote.candidate),
        _ => None,
    });
    assert_eq!(last_vote, Some(last(2)));
}

#[test]
fn vote_for_unknown_candidate_gets_a_reply() {
    let mut harness = NodeHarness::new(1, 0);
    let unknown = Candidate { epoch: e(1), txid: t(1, 9), node: n(4) };
    let stamp = ReplayStamp { boot: 2, seq: 1, asks: 77, answers: 0 };
    let newer = Vote { membership: t(1, 5), stamp, ..make_vote(2, unknown, 3, PeerState::Looking) };
    harness.take_actions();
    harness.handle_event(Event::Notified(newer));
    // The vote of n2 contains a challenge. Until n1 answers it, n2 ignores the votes of n1, and
    // does not send the new membership to n1. So n1 must answer immediately.
    let answers_challenge = |action: &Action| match action {
        Action::Notify { to, vote } => *to == n(2) && vote.stamp.answers == 77,
        _ => false,
    };
    assert!(harness.actions.iter().any(answers_challenge), "{:?}", harness.actions);
}

#[test]
fn established_leader_is_preferred_after_backoff() {
    let mut harness = NodeHarness::new(1, 1);
    let last = |id| Candidate { epoch: e(1), txid: t(1, 2), node: n(id) };
    let leading = PeerState::Leading(Some(e(2)));
    let following = RoleStatus::Following { leader: n(3), serving: false };
    // An unexpected message ends each attempt to join, and the back-off grows to 160 ms.
    for _ in 0..4 {
        harness.advance(Micros::millis(1000));
        harness.receive_vote(3, last(3), 2, leading);
        assert_eq!(harness.role(), following);
        harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(1, 1) });
    }
    harness.receive_vote(3, last(3), 2, leading);
    harness.receive_vote(2, last(2), 20, PeerState::Looking);
    harness.advance(Micros::millis(150));
    assert_eq!(harness.role(), RoleStatus::Looking);
    harness.advance(Micros::millis(20));
    assert_eq!(harness.role(), following);
}

/// Node 1, whose log ends with the entry 1.2, which makes nodes 4 and 5 voters.
fn node_with_five_voters(committed: Txid) -> NodeHarness {
    let (initial, mut entries) = initial_history(0);
    let mut members = members(true);
    for id in [4, 5] {
        members.insert(n(id), Member::initial(format!("host{id}:1"), format!("host{id}:2")));
    }
    let body = EntryBody::Membership(Arc::new(Membership::new(t(1, 2), CLUSTER, members)));
    entries.push(Entry::new(initial_log_end(0), t(1, 2), WallTime::default(), None, body));
    let disk = RecoveredState {
        promise: Some(EpochPromise { epoch: e(1), leader: n(3) }),
        current: e(1),
        committed,
        entries,
        ..RecoveredState::fresh(identity(1), initial)
    };
    NodeHarness::from_disk(Config::new(n(1)), disk, false)
}

/// Delivers the first vote of a node, with the answer to its challenge.
fn receive_first_vote(harness: &mut NodeHarness, vote: Vote) {
    let stamp = ReplayStamp { boot: 2, seq: 1, asks: 1, answers: harness.challenges[&vote.from] };
    harness.handle_event(Event::Notified(Vote { stamp, ..vote }));
}

/// The node for which the last vote that was sent votes.
fn last_choice(harness: &NodeHarness) -> Option<NodeId> {
    harness.actions.iter().rev().find_map(|action| match action {
        Action::Notify { vote, .. } => Some(vote.candidate.node),
        _ => None,
    })
}

#[test]
fn non_member_is_not_rejected_while_a_membership_is_pending() {
    for (committed, expects_rejection) in [(t(1, 1), false), (t(1, 2), true)] {
        let mut harness = node_with_five_voters(committed);
        let stranger = Candidate { epoch: e(1), txid: t(1, 1), node: n(8) };
        harness.receive_vote(8, stranger, 1, PeerState::Looking);
        let rejects = |action: &Action| matches!(action, Action::NotifyRejected { .. });
        assert_eq!(harness.actions.iter().any(rejects), expects_rejection);
    }
}

#[test]
fn member_that_votes_for_an_unknown_candidate_is_asked_for_the_membership() {
    for (cluster, expects_query) in [(CLUSTER, true), (ClusterId::new(5), false)] {
        let mut harness = NodeHarness::new(1, 0);
        let unknown = Candidate { epoch: e(1), txid: t(1, 9), node: n(4) };
        let vote = make_vote(2, unknown, 3, PeerState::Looking);
        let vote = Vote { cluster: Some(cluster), membership: t(1, 5), ..vote };
        harness.handle_event(Event::Notified(vote));
        assert_eq!(harness.actions.contains(&Action::Connect(n(2))), expects_query);
    }
}

#[test]
fn replayed_vote_gets_no_reply() {
    let mut harness = NodeHarness::new(1, 0);
    let candidate = Candidate { epoch: e(1), txid: t(1, 1), node: n(2) };
    let vote = make_vote(2, candidate, 1, PeerState::Looking);
    receive_first_vote(&mut harness, vote.clone());
    harness.take_actions();
    let stamp = ReplayStamp { boot: 2, seq: 1, asks: 1, answers: 0 };
    harness.handle_event(Event::Notified(Vote { stamp, ..vote }));
    assert_eq!(last_choice(&harness), None);
}

#[test]
fn vote_is_resent_within_a_quarter_of_the_interval() {
    let mut harness = NodeHarness::new(1, 0);
    let interval = Config::new(n(1)).timeouts.resend_min.get();
    harness.take_actions();
    harness.advance(Micros::new(interval * 3 / 4 - 1));
    assert_eq!(last_choice(&harness), None);
    harness.advance(Micros::new(interval / 2 + 1));
    assert_eq!(last_choice(&harness), Some(n(1)));
}
