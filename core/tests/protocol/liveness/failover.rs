//! The rules for broken links must neither slow down an ordinary failover nor depose a leader.

use super::{Cut, SETTLE_SECONDS};
use crate::network::{MICROS_PER_SECOND, TestNetwork, n};
use zabkeeper_core::types::Round;
use zabkeeper_core::zab::{Event, PeerState, RoleStatus, Vote};

/// An ensemble that its last voter leads.
fn running(voters: u32) -> TestNetwork {
    let mut net = TestNetwork::new(&vec![2; voters as usize]);
    net.advance(2 * MICROS_PER_SECOND);
    assert_eq!(net.leader(), Some(voters));
    net
}

/// The link of n3 fails before a write, and works again as soon as n3 has lost its quorum. Returns
/// the next leader, and the milliseconds since n3 has stepped down.
fn stall_leader(net: &mut TestNetwork) -> (u32, u64) {
    for follower in [1, 2] {
        net.cut(3, follower, Cut::All);
    }
    net.propose_at(3);
    assert!(!net.keeps_leader(3, 1));
    net.heal_links();
    net.await_leader(1)
}

#[test]
fn leader_that_has_lost_its_quorum_is_not_elected_again() {
    assert_eq!(stall_leader(&mut running(3)).0, 2);
}

#[test]
fn former_leader_is_a_candidate_again_once_it_has_served() {
    let mut net = running(3);
    assert_eq!(stall_leader(&mut net).0, 2);
    net.advance(2 * MICROS_PER_SECOND);
    net.crash(2);
    assert_eq!(net.await_leader(1).0, 3);
}

/// Both followers lose their connections in turn, and join n3 again. Their attempts to connect get no
/// answer, so n3 steps down.
fn stall_leader_while_followers_connect() -> TestNetwork {
    let mut net = running(3);
    for follower in [1, 2] {
        net.close_and_cut_tcp(follower, 3);
        net.advance(MICROS_PER_SECOND / 10);
        assert!(is_connecting(&net, follower, 3));
    }
    assert!(!net.keeps_leader(3, 1));
    net
}

fn is_connecting(net: &TestNetwork, follower: u32, leader: u32) -> bool {
    net.nodes[&follower].status().role
        == RoleStatus::Following { leader: n(leader), serving: false }
}

#[test]
fn followers_that_still_connect_do_not_elect_a_leader_that_has_stepped_down() {
    let (leader, millis) = stall_leader_while_followers_connect().await_leader(1);
    assert!(leader == 2 && millis <= 100, "n{leader} after {millis} ms");
}

#[test]
fn replayed_votes_end_no_attempt_to_connect() {
    let mut net = running(3);
    net.close_and_cut_tcp(1, 3);
    net.advance(MICROS_PER_SECOND / 10);
    let to_n1 = net.sent_votes.iter().filter(|(to, vote)| *to == 1 && vote.from == n(3));
    let old_votes: Vec<_> = to_n1.map(|(_, vote)| vote.clone()).collect();
    assert!(old_votes.iter().any(|vote| vote.stance == PeerState::Looking));
    for vote in old_votes {
        net.handle_event(1, Event::Notified(Vote { round: Round::new(9), abstains: true, ..vote }));
        assert!(is_connecting(&net, 1, 3));
    }
}

#[test]
fn old_leader_wins_quickly_if_no_other_node_can_lead() {
    let mut net = running(3);
    net.crash(1);
    let (leader, millis) = stall_leader(&mut net);
    assert_eq!(leader, 3);
    assert!(millis <= 150, "{millis} ms");

    // In its new epoch, n3 has had only one follower, so the next election needs no second attempt.
    net.advance(2 * MICROS_PER_SECOND);
    let epoch = net.nodes[&3].status().current;
    assert_eq!(stall_leader(&mut net).0, 3);
    assert_eq!(net.nodes[&3].status().current.get(), epoch.get() + 1);
}

/// A firewall blocks all connections until every voter has failed as a leader. It then lets only n1
/// and n2 connect, so n3 wins ties without ever leading.
#[test]
fn candidates_take_turns_when_all_abstain() {
    for blocked_seconds in [10, 13, 16] {
        let mut net = running(3);
        for (a, b) in [(1, 2), (1, 3), (2, 3)] {
            net.cut(a, b, Cut::Tcp);
        }
        net.advance(blocked_seconds * MICROS_PER_SECOND);
        net.blocked_tcp.retain(|(a, b), _| *a == 3 || *b == 3);
        // The other two must not wait until their own abstentions expire, which takes 30 s.
        assert_ne!(net.await_leader(7).0, 3);
    }
}

#[test]
fn flapping_or_restarting_node_deposes_no_leader() {
    let mut net = running(3);
    for (seed, cut) in (10..).zip([Cut::All, Cut::Udp, Cut::Tcp]) {
        for (from, to) in [(2, 3), (3, 2)] {
            net.cut(from, to, cut);
            assert!(net.keeps_leader(3, SETTLE_SECONDS));
            net.heal_links();
            assert!(net.keeps_leader(3, SETTLE_SECONDS));
        }
        net.kill(2);
        net.start_node(2, 3, 2, seed);
        assert!(net.keeps_leader(3, SETTLE_SECONDS));
        assert!(net.nodes[&2].is_serving());
    }
}

#[cfg(feature = "mutants")]
mod planted_bugs {
    use super::*;
    use crate::network::Packet;
    use zabkeeper_core::mutants::{self, Mutant};
    use zabkeeper_core::types::Rng;

    #[test]
    fn stalled_leader_that_keeps_its_rank_is_elected_again() {
        let elect = || stall_leader(&mut running(3)).0;
        assert_eq!(mutants::with(Some(Mutant::ReelectIsolatedLeader), elect), 3);
    }

    #[test]
    fn followers_that_vote_while_they_connect_elect_the_stalled_leader_again() {
        let role = mutants::with(Some(Mutant::VoteWhileConnecting), || {
            let mut net = stall_leader_while_followers_connect();
            net.advance(MICROS_PER_SECOND / 10);
            net.nodes[&3].status().role
        });
        assert_eq!(role, RoleStatus::Leading { established: false });
    }

    fn mean_failover_micros(voters: u32, round_trip_micros: u64, loss_percent: u64) -> u64 {
        let runs = if loss_percent == 0 { 1 } else { 300 };
        let mut total_micros = 0;
        for seed in 0..runs {
            let mut rng = Rng::new(seed);
            let mut net = running(voters);
            net.latency_micros = round_trip_micros / 2;
            net.kill(voters);
            let killed_at = net.now_micros;
            while net.leader().is_none() {
                let last_seq = net.packet_seq;
                assert!(net.step(killed_at + 20 * MICROS_PER_SECOND));
                net.packets.retain(|(_, seq), packet| {
                    let is_new_vote = *seq > last_seq && matches!(packet, Packet::Vote(..));
                    !is_new_vote || rng.below(100) >= loss_percent
                });
            }
            total_micros += net.now_micros - killed_at;
        }
        total_micros / runs
    }

    #[test]
    #[ignore = "needs time"]
    fn new_challenges_cost_a_failover_at_most_one_round_trip() {
        for voters in [3, 5] {
            for (round_trip, loss) in
                [(2_000, 0), (2_000, 10), (150_000, 0), (150_000, 10), (400_000, 0)]
            {
                let measure = || mean_failover_micros(voters, round_trip, loss);
                let without = mutants::with(Some(Mutant::CountOneWayVotes), measure);
                let with = measure();
                println!(
                    "{voters} voters, {round_trip} us, {loss} % lost: {with} us, not {without}"
                );
                assert!(with <= without + round_trip);
            }
        }
    }
}
