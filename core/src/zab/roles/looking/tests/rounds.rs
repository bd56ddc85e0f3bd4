//! When a node sends its vote, changes its round, and says why it has no leader.

use super::*;
use crate::zab::message::{Rejection, ReplayStamp};

const OTHER_MEMBERS: usize = 5;

#[test]
fn votes_are_resent_after_75_to_125_percent_of_the_interval() {
    let mut election = Election::with(1, |state| {
        state.cfg.timeouts.resend_min = Micros::new(8);
        state.cfg.timeouts.resend_max = Micros::new(8);
    });
    let mut waits = BTreeSet::new();
    for _ in 0..50 {
        waits.insert(election.time_to_deadline().get());
        election.tick_after(Micros::new(1));
        assert!(election.take_votes().is_empty());
        election.tick();
        assert_eq!(election.take_votes().len(), OTHER_MEMBERS);
    }
    assert_eq!(waits, (6..=10).collect());
}

#[test]
fn only_a_voter_abandons_a_round_and_only_if_a_majority_has_voted_without_a_winner() {
    for (id, votes, is_stuck) in [
        (1, &[(2, 2), (3, 3)][..], true),
        (1, &[(2, 2)], false),
        (1, &[(2, 3), (3, 3)], false),
        (LEARNER, &[(1, 1), (2, 2), (3, 3)], false),
    ] {
        let mut election = Election::with(id, |state| state.cfg.timeouts.finalize = MINUTE);
        for (from, voted_for) in votes {
            election.receive(*from, *voted_for);
        }
        for _ in 0..=MAX_RESENDS_PER_ROUND {
            assert_eq!(election.test.state.round, Round::new(1));
            election.tick();
        }
        assert_eq!(election.test.state.round > Round::new(1), is_stuck, "{id}: {votes:?}");
    }
}

#[test]
fn earlier_rounds_get_a_reply_and_plausible_later_ones_are_entered() {
    let last_plausible = (1 << 32) + 1;
    for (round, counts, sent_votes) in [
        (0, false, 1),
        (1, true, OTHER_MEMBERS),
        (2, true, OTHER_MEMBERS),
        (last_plausible, true, OTHER_MEMBERS),
        (last_plausible + 1, false, 0),
    ] {
        let mut election = Election::new(1);
        election.receive_with(2, 3, |vote| vote.round = Round::new(round));
        let expected = if counts { (round, 2) } else { (1, 1) };
        assert_eq!((election.test.state.round.get(), election.voted_for()), expected);
        assert_eq!(election.take_votes().len(), sent_votes, "round {round}");
    }
}

#[test]
fn vote_gets_a_reply_if_its_sender_disagrees_or_is_new() {
    for (voted_for, freshness, replies) in [
        (5, Freshness::Fresh, 0),
        (1, Freshness::Fresh, 1),
        (5, Freshness::NewlyVerified, 1),
        (5, Freshness::Unverified, 1),
        (1, Freshness::Stale, 0),
    ] {
        let mut election = Election::new(5);
        let vote = election.vote(1, voted_for);
        election.looking.on_vote(&mut election.test.cx(), vote, freshness);
        assert_eq!(election.take_votes().len(), replies, "{voted_for}, {freshness:?}");
    }
}

#[test]
fn each_node_gets_one_reply_per_interval() {
    let mut election = Election::new(5);
    let interval = election.test.state.cfg.timeouts.resend_min.get();
    for (delay, replies) in [(0, 1), (interval - 1, 0), (1, 1), (interval + 1, 1)] {
        election.test.advance(Micros::new(delay));
        election.receive(1, 1);
        assert_eq!(election.take_votes().len(), replies, "after {delay}");
    }
}

#[test]
fn node_with_an_older_membership_gets_the_newest_once() {
    for (version, expected) in [(Txid::ZERO, 1), (txid(1), 0), (txid(2), 0)] {
        let mut election = Election::new(5);
        for _ in 0..2 {
            election.receive_with(1, 5, |vote| vote.membership = version);
        }
        let sent = election
            .test
            .take(|action| matches!(action, Action::NotifyRejected { .. }).then_some(()));
        assert_eq!(sent.len(), expected, "{version}");
    }
}

#[test]
fn node_is_silent_until_its_disk_has_flushed() {
    let mut election = Election::with(1, |state| _ = state.io.start_write(Instant::default()));
    let vote = election.vote(2, 2);
    election.looking.answer_challenge(&mut election.test.cx(), &vote, Freshness::Unverified);
    election.receive(2, 2);
    election.tick();
    assert!(election.take_votes().is_empty());
    assert_eq!(election.looking.health_issue(&election.test.state), None);
    election.test.complete_writes();
    for expected in [OTHER_MEMBERS, 0] {
        election.looking.on_persisted(&mut election.test.cx());
        assert_eq!(election.take_votes().len(), expected);
    }
}

#[test]
fn slow_disk_and_missing_membership_are_reported_once_per_timeout() {
    let slow_disk = Election::with(1, |state| _ = state.io.start_write(Instant::default()));
    for (mut election, reports) in [(slow_disk, 1), (Election::new(9), 1), (Election::new(1), 0)] {
        let timeout = election.test.state.cfg.timeouts.disk.get();
        for (delay, expected) in [(timeout - 1, 0), (1, reports), (1, 0), (timeout, reports)] {
            election.tick_after(Micros::new(delay));
            let notes = election
                .test
                .take(|action| matches!(action, Action::Note(Note::Unready(_))).then_some(()));
            assert_eq!(notes.len(), expected);
        }
    }
}

#[test]
fn voters_are_missing_until_they_vote_or_reject_the_node() {
    let issue = |election: &Election| election.looking.health_issue(&election.test.state).unwrap();
    let missing: Vec<_> = (2..=5).map(node).collect();
    assert_eq!(issue(&Election::new(1)), HealthIssue::NoLeader { missing: missing.clone() });
    let mut election = Election::forming();
    assert_eq!(issue(&election), HealthIssue::Forming { missing });
    election.receive_with(2, 2, |vote| vote.membership = txid(1));
    election.receive_leader(3, 5, 2);
    election.test.cx().on_rejection(node(4), Rejection::WrongDisk);
    assert_eq!(issue(&election), HealthIssue::NoLeader { missing: [node(5)].into() });
}

#[test]
fn vote_says_whether_its_sender_hears_a_majority() {
    let mut election = Election::new(1);
    election.receive(2, 2);
    assert!(!election.take_votes()[0].hears);
    election.receive_leader(3, 5, 2);
    election.tick();
    assert!(election.take_votes()[0].hears);
}

#[test]
fn only_the_first_answer_of_a_member_prolongs_a_round() {
    let mut election = Election::new(1);
    for expected_count in [0, 2] {
        election.looking.resend_count = 2;
        let vote = election.vote(2, 2);
        let _ = election.looking.on_vote(&mut election.test.cx(), vote, Freshness::NewlyVerified);
        assert_eq!(election.looking.resend_count, expected_count);
        assert!(election.take_votes().iter().all(|vote| vote.candidate.node == node(2)));
    }
}

#[test]
fn only_a_stuck_round_makes_a_node_forget_whom_it_has_reached() {
    for (resend_count, is_stuck) in [(2, false), (3, true)] {
        let mut election = Election::new(1);
        verify_member(&mut election.test.state);
        let _ = election.receive_leader(2, 3, 2);
        election.looking.resend_count = resend_count;
        let _ = election.receive_with(3, 3, |vote| vote.round = vote.round.next());
        let missing = election.looking.missing_voters(&election.test.state);
        assert_eq!(missing.contains(&node(2)), is_stuck);
        assert_eq!(check_stamp(&mut election.test.state, 2, 0) == Freshness::Unverified, is_stuck);
    }
}

/// Node 2 answers the challenge of this node.
fn verify_member(state: &mut NodeState) {
    let answers = state.replay_guard.next_stamp(node(2), None).asks;
    assert_eq!(check_stamp(state, 1, answers), Freshness::NewlyVerified);
}

fn check_stamp(state: &mut NodeState, seq: u64, answers: u64) -> Freshness {
    let stamp = ReplayStamp { boot: 7, seq, asks: 1, answers };
    state.replay_guard.check_stamp(node(2), stamp, Instant::default(), MINUTE)
}

#[test]
fn members_are_challenged_again_for_each_election() {
    let mut election = Election::with(1, verify_member);
    assert_eq!(check_stamp(&mut election.test.state, 2, 0), Freshness::Unverified);
}

#[test]
fn later_round_forgets_the_votes_of_the_earlier_one() {
    for (round, expected) in [(1, Transition::StartDiscovery), (2, Transition::Stay)] {
        let mut election = Election::new(5);
        election.receive(1, 5);
        election.receive_with(2, 5, |vote| vote.round = Round::new(round));
        assert_eq!(election.tick_after(MINUTE), expected);
    }
}
