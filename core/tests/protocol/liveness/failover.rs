//! The rules for broken links must neither slow down an ordinary failover nor depose a leader.

use super::{Cut, SETTLE_SECONDS};
use crate::network::{MICROS_PER_SECOND, TestNetwork};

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
