//! When an election ends.

use super::*;
use crate::zab::config::Timeouts;
use crate::zab::message::Message;
use crate::zab::roles::following::Following;

fn back_off(state: &mut NodeState) {
    state.backoff.end_attempt(Instant::default(), &state.cfg.timeouts);
}

#[test]
fn all_voters_elect_at_once_a_majority_after_a_wait_and_a_minority_never() {
    for count in 1..=5 {
        let mut election = Election::new(5);
        let next = (1..count).fold(Transition::Stay, |_, from| election.receive(from, 5));
        assert_eq!(next == Transition::StartDiscovery, count == 5);
        assert_eq!(election.tick_after(MINUTE) == Transition::StartDiscovery, count >= 3);
    }
}

#[test]
fn node_leads_without_its_own_vote_if_a_majority_misses_the_better_candidate() {
    for (supporters, expected) in [(2..=3, Transition::Stay), (2..=4, Transition::StartDiscovery)] {
        let mut election = Election::new(1);
        election.receive(5, 5);
        for from in supporters {
            election.receive(from, 1);
        }
        assert_eq!(election.voted_for(), 5);
        assert_eq!(election.tick_after(MINUTE), expected);
    }
}

#[test]
fn only_another_winner_restarts_the_wait_for_better_votes() {
    for (winner, expected) in [(4, Transition::StartDiscovery), (5, Transition::Stay)] {
        let mut election = Election::new(4);
        let wait = election.test.state.cfg.timeouts.finalize.get();
        for (from, voted_for) in [(1, 4), (2, 4), (3, 5)] {
            election.receive(from, voted_for);
        }
        assert_eq!(election.tick_after(Micros::new(wait - 1)), Transition::Stay);
        election.receive_with(5, winner, |vote| vote.abstains = winner != 5);
        assert_eq!(election.tick_after(Micros::new(1)), expected);
    }
}

#[test]
fn backoff_delays_even_a_unanimous_election() {
    let mut election = Election::with(5, back_off);
    assert!((1..5).all(|from| election.receive(from, 5) == Transition::Stay));
    assert_eq!(election.tick(), Transition::StartDiscovery);
}

#[test]
fn winner_must_have_the_required_entry() {
    for (required, expected) in [(LOG_END, Some(5)), (LOG_END + 1, None)] {
        let mut election = Election::with(1, |state| state.required_txid = txid(required));
        election.receive_with(5, 5, |vote| vote.stance = PeerState::Leading(None));
        assert_eq!(followed(&election.tick_after(MINUTE)), expected);
    }
}

#[test]
fn outdated_leader_is_joined_only_if_a_majority_names_both_it_and_its_epoch() {
    for (leader, epoch, expected) in [(5, 2, Some(5)), (5, 3, None), (4, 2, None)] {
        let mut election = Election::new(1);
        let mut receive_outdated = |from, leader, epoch| {
            let vote = Vote { membership: Txid::ZERO, ..election.leader_vote(from, leader, epoch) };
            election.looking.on_vote(&mut election.test.cx(), vote, Freshness::Fresh)
        };
        assert_eq!(receive_outdated(5, 5, 2), Transition::Stay);
        assert_eq!(followed(&receive_outdated(2, leader, epoch)), expected);
    }
}

#[test]
fn leader_must_speak_for_itself() {
    let mut election = Election::new(1);
    election.receive_leader(2, 5, 2);
    let next =
        election.receive_with(3, 5, |vote| vote.stance = PeerState::Leading(Some(Epoch::new(2))));
    assert_eq!(next, Transition::Stay);
}

#[test]
fn leader_is_joined_at_once_unless_its_membership_is_outdated_or_the_node_is_forming() {
    for (mut election, version, expected) in [
        (Election::new(1), txid(1), Some(5)),
        (Election::new(1), txid(2), Some(5)),
        (Election::new(1), Txid::ZERO, None),
        (Election::forming(), txid(1), None),
    ] {
        let vote = Vote { membership: version, ..election.leader_vote(5, 5, 2) };
        let next = election.looking.on_vote(&mut election.test.cx(), vote, Freshness::Fresh);
        assert_eq!(followed(&next), expected, "{version}");
    }
}

#[test]
fn known_leader_is_joined_at_the_first_deadline_after_a_backoff_or_its_own_delay() {
    let delay_rejoin = |state: &mut NodeState| {
        state.backoff.delay_rejoin(node(5), Epoch::new(2), Instant::default(), Micros::new(1));
    };
    for mut election in [Election::with(1, back_off), Election::with(1, delay_rejoin)] {
        assert_eq!(election.receive_leader(5, 5, 2), Transition::Stay);
        assert_eq!(followed(&election.tick()), Some(5));
    }
}

#[test]
fn node_stops_abstaining_only_if_the_winner_abstains_too() {
    for winner_abstains in [false, true] {
        let mut election = Election::new(1);
        election.test.cx().abstain();
        for from in 2..=VOTERS.len() as u32 {
            let winner = VOTERS.len() as u32;
            let next = election.receive_with(from, winner, |vote| vote.abstains = winner_abstains);
            assert_eq!(followed(&next).is_some(), from == winner);
        }
        assert_eq!(election.test.cx().abstains(), !winner_abstains);
    }
}

#[test]
fn node_stops_abstaining_only_if_a_winner_with_a_shorter_history_gives_up() {
    for (winner_end, proposes_epoch, has_failed_before, keeps_abstaining) in [
        (LOG_END - 1, true, true, false),
        (LOG_END, true, true, true),
        (LOG_END - 1, false, true, true),
        (LOG_END - 1, true, false, true),
    ] {
        let mut election = Election::new(1);
        if has_failed_before {
            back_off(&mut election.test.state);
        }
        let mut vote = election.vote(2, 2);
        vote.candidate.txid = txid(winner_end);
        let cx = &mut election.test.cx();
        cx.abstain();
        let mut following = Following::start(cx, &vote);
        following.on_connected(cx, conn(2), node(2));
        if proposes_epoch {
            receive_leader_info(&mut following, cx);
        }
        assert!(cx.abstains());
        let _ = following.on_closed(cx, conn(2));
        let case = (winner_end, proposes_epoch, has_failed_before);
        assert_eq!(cx.abstains(), keeps_abstaining, "{case:?}");
    }
}

fn receive_leader_info(following: &mut Following, cx: &mut Context<'_>) {
    let Timeouts { ping, sync, .. } = cx.state.cfg.timeouts;
    let info = Message::LeaderInfo {
        epoch: Epoch::new(2),
        version: cx.state.cfg.versions.newest(),
        commit: txid(1),
        client_addr: "host:3".into(),
        ping,
        sync,
    };
    assert_eq!(following.on_message(cx, info), Transition::Stay);
}

#[test]
fn connecting_follower_supports_its_leader_in_a_later_round_unless_that_abstains() {
    for (from, round, is_connected, has_answer, is_affected) in [
        (2, 2, false, false, true),
        (2, 2, true, false, true),
        (2, 2, true, true, false),
        (2, 1, false, false, false),
        (3, 2, false, false, false),
    ] {
        let mut election = Election::new(1);
        let winner = election.vote(2, 2);
        let vote = Vote { round: Round::new(round), ..election.vote(from, from) };
        let cx = &mut election.test.cx();
        let mut following = Following::start(cx, &winner);
        if is_connected {
            following.on_connected(cx, conn(2), node(2));
        }
        if has_answer {
            receive_leader_info(&mut following, cx);
        }
        for abstains in [false, true] {
            let case = (from, round, is_connected, has_answer, abstains);
            let vote = Vote { abstains, ..vote.clone() };
            let gives_up = following.on_looking_vote(&vote) != Transition::Stay;
            assert_eq!(gives_up, is_affected && abstains, "{case:?}");
            let supports = following.build_vote_reply(cx, &vote).round == Round::new(2);
            assert_eq!(supports, is_affected && !abstains, "{case:?}");
        }
    }
}
