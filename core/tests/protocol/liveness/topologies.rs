//! Moves a running ensemble to every network with a connected majority. Each direction of each
//! other link is either cut or intact.

use super::{BEYOND_PENALTIES_SECONDS, Cut, SETTLE_SECONDS, number_from_env};
use crate::network::{MICROS_PER_SECOND, TestNetwork};

const MAX_ELECTION_SECONDS: u64 = 2;
/// By this time, the nodes have answered each other's challenges, and have served for a while.
const CUT_AT_MICROS: u64 = 1_250_000;
/// One in this number of the tested networks must keep its leader until all penalties have expired.
const LONG_RUN_STRIDE: usize = 29;

/// The links (from, to) that are cut.
type Topology = Vec<(u32, u32)>;

fn has_connected_majority(voters: u32, cuts: &Topology) -> bool {
    let contains = |set: u32, id: u32| set & (1 << (id - 1)) != 0;
    let mut majorities = (0..1_u32 << voters).filter(|set| set.count_ones() == voters / 2 + 1);
    majorities.any(|set| !cuts.iter().any(|(from, to)| contains(set, *from) && contains(set, *to)))
}

fn topologies(voters: u32) -> impl Iterator<Item = Topology> {
    let pairs = (1..=voters).flat_map(|from| (1..=voters).map(move |to| (from, to)));
    let links: Vec<_> = pairs.filter(|(from, to)| from != to).collect();
    let all = (0..1_u32 << links.len()).map(move |number| {
        let bits = (0..links.len()).filter(|bit| number & (1 << bit) != 0);
        bits.map(|bit| links[bit]).collect()
    });
    all.filter(move |cuts| has_connected_majority(voters, cuts))
}

/// Returns the milliseconds of the longest election. Ids break ties, so the old leader has the
/// lowest or the highest one. With a write after the cut, the logs differ.
fn check_topology(voters: u32, cuts: &Topology, stable_seconds: u64) -> Result<u64, String> {
    let mut longest_millis = 0;
    for (old_leader, has_write) in [(1, false), (voters, false), (1, true)] {
        let entries: Vec<u64> = (1..=voters).map(|id| 2 + u64::from(id == old_leader)).collect();
        let mut net = TestNetwork::new(&entries);
        net.advance(CUT_AT_MICROS);
        assert_eq!(net.leader(), Some(old_leader));
        for (from, to) in cuts {
            net.cut(*from, *to, Cut::All);
        }
        if has_write {
            net.propose_at(old_leader);
        }
        let millis =
            net.await_stable_leader(MAX_ELECTION_SECONDS, stable_seconds).map_err(|error| {
                format!("n{old_leader} led, write: {has_write}, cuts: {cuts:?}: {error}")
            })?;
        longest_millis = longest_millis.max(millis);
        if stable_seconds == BEYOND_PENALTIES_SECONDS {
            assert_reachable_nodes_follow(&net, cuts);
        }
    }
    Ok(longest_millis)
}

fn assert_reachable_nodes_follow(net: &TestNetwork, cuts: &Topology) {
    let (epoch, leader) = net.newest_leader().unwrap();
    for (id, node) in &net.nodes {
        if !cuts.contains(&(*id, leader)) && !cuts.contains(&(leader, *id)) {
            assert_eq!(node.status().current, epoch, "n{id} ignores n{leader}; cuts: {cuts:?}");
        }
    }
}

/// Tests one in `stride` networks, and returns their number. `FIRST_SEED` selects them.
fn check_topologies(voters: u32, stride: u64) -> Result<usize, String> {
    let first = number_from_env("FIRST_SEED", 0) % stride;
    let mut count = 0;
    let mut longest_millis = 0;
    for cuts in topologies(voters).skip(first as usize).step_by(stride as usize) {
        count += 1;
        let is_long = count % LONG_RUN_STRIDE == 0;
        let seconds = if is_long { BEYOND_PENALTIES_SECONDS } else { SETTLE_SECONDS };
        longest_millis = longest_millis.max(check_topology(voters, &cuts, seconds)?);
    }
    println!("{count} networks of {voters} voters have a leader after at most {longest_millis} ms");
    Ok(count)
}

#[test]
fn every_network_of_three_voters_elects_a_leader() {
    assert_eq!(check_topologies(3, 1), Ok(37));
}

#[test]
#[ignore = "needs time"]
fn every_network_of_four_voters_elects_a_leader() {
    assert_eq!(check_topologies(4, 1), Ok(235));
}

#[test]
#[ignore = "needs time"]
fn networks_of_five_voters_elect_a_leader() {
    let stride = number_from_env("NETWORK_STRIDE", 211);
    assert!(check_topologies(5, stride).unwrap() >= 136_516 / stride as usize);
}

/// n5 hears only the leader, and these two are no majority.
#[test]
fn node_joins_a_leader_whose_followers_it_cannot_reach() {
    let mut net = TestNetwork::with_faults(&[3, 2, 2, 2, 2], &[], &[(2, 5), (3, 5), (4, 5)]);
    net.advance(CUT_AT_MICROS);
    assert_eq!(net.leader(), Some(1));

    net.close_and_cut_tcp(5, 1);
    net.blocked_tcp.remove(&(5, 1));
    assert!(!net.nodes[&5].is_serving());
    net.advance(MICROS_PER_SECOND / 10);
    assert!(net.nodes[&5].is_serving());
    assert!(net.keeps_leader(1, SETTLE_SECONDS));
}

#[cfg(feature = "mutants")]
#[test]
#[ignore = "needs time"]
fn networks_of_five_voters_reveal_votes_over_one_way_links() {
    use zabkeeper_core::mutants::{self, Mutant};
    let result = mutants::with(Some(Mutant::CountOneWayVotes), || check_topologies(5, 101));
    assert!(result.unwrap_err().contains("no stable leader"));
}
