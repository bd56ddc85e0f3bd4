//! proptest chooses and shrinks what the enumeration of networks fixes: the members, their logs,
//! crashes, cuts of single protocols, and a second change of the links during the election.

use super::{BEYOND_PENALTIES_SECONDS, Cut, number_from_env};
use crate::membership::ensemble_with_learners;
use crate::network::TestNetwork;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{TestCaseResult, TestRunner};
use std::cell::Cell;
use std::collections::BTreeMap;
use zabkeeper_core::zab::{Note, Position};

/// Each candidate that gets votes but no connections costs a timeout of 3 s.
const MAX_ELECTION_SECONDS: u64 = 25;

type Cuts = Vec<(u32, u32, Cut)>;

#[derive(Clone, Debug)]
struct Scenario {
    voters: u32,
    learners: u32,
    /// The crashes and the last cuts spare these voters and the links between them.
    majority: Vec<u32>,
    /// These nodes lose their connection to the leader in turn, each before a write.
    lagging: Vec<u32>,
    crashed: Vec<u32>,
    first_cuts: Cuts,
    /// The last cuts replace the first ones this number of events after the leader's fall.
    events_between: usize,
    last_cuts: Cuts,
}

fn scenarios() -> impl Strategy<Value = Scenario> {
    (3..=7_u32, 0..=2_u32).prop_flat_map(|(voters, learners)| {
        let count = voters + learners;
        let cut = (1..=count, 1..=count, select(&[Cut::All, Cut::Udp, Cut::Tcp][..]));
        let cuts = vec(cut, 0..(count * count) as usize);
        let majority = subsequence(Vec::from_iter(1..=voters), voters as usize / 2 + 1);
        let nodes = |max_count| vec(1..=count, 0..=max_count);
        (majority, nodes(6), nodes(2), cuts.clone(), 0..400_usize, cuts).prop_map(
            move |(majority, lagging, mut crashed, first_cuts, events_between, mut last_cuts)| {
                crashed.retain(|id| !majority.contains(id));
                last_cuts
                    .retain(|(from, to, _)| !majority.contains(from) || !majority.contains(to));
                Scenario {
                    voters,
                    learners,
                    majority,
                    lagging,
                    crashed,
                    first_cuts,
                    events_between,
                    last_cuts,
                }
            },
        )
    })
}

impl TestNetwork {
    fn replace_cuts(&mut self, cuts: &Cuts) {
        self.heal_links();
        for (from, to, cut) in cuts {
            self.cut(*from, *to, *cut);
        }
    }

    /// The last entry that each node has applied. Its digest covers all earlier entries.
    fn committed_positions(&self) -> Vec<Position> {
        self.nodes.values().map(|node| node.applied()).collect()
    }
}

fn check_one_leader_per_epoch(net: &TestNetwork) -> TestCaseResult {
    let mut leaders = BTreeMap::new();
    for (_, id, note) in &net.notes {
        if let Note::Established { epoch, .. } = note {
            prop_assert_eq!(*leaders.entry(epoch).or_insert(id), id, "two leaders of {}", epoch);
        }
    }
    prop_assert!(!leaders.is_empty());
    Ok(())
}

/// Returns the milliseconds from the last change of the links until the last election has ended.
fn run(scenario: &Scenario) -> Result<u64, TestCaseError> {
    let mut net = ensemble_with_learners(scenario.voters, scenario.learners);
    let old_leader = net.leader().unwrap();
    for id in &scenario.lagging {
        net.cut(old_leader, *id, Cut::Tcp);
        net.propose_at(old_leader);
        net.advance(10 * net.latency_micros);
    }
    let mut committed = net.committed_positions();
    net.replace_cuts(&scenario.first_cuts);
    for id in &scenario.crashed {
        net.kill(*id);
    }
    if net.nodes.contains_key(&old_leader) {
        net.keeps_leader(old_leader, 1);
    }
    for _ in 0..scenario.events_between {
        net.step(u64::MAX);
    }
    if let Some((_, leader)) = net.newest_leader() {
        net.propose_at(leader);
        net.advance(2 * net.latency_micros);
    }
    committed.extend(net.committed_positions());
    net.replace_cuts(&scenario.last_cuts);

    let result = net.await_stable_leader(MAX_ELECTION_SECONDS, BEYOND_PENALTIES_SECONDS);
    let millis = result.map_err(|error| {
        TestCaseError::fail(format!("{:?} reach each other, but {error}", scenario.majority))
    })?;
    check_one_leader_per_epoch(&net)?;
    committed.extend(net.committed_positions());
    let (_, leader) = net.newest_leader().unwrap();
    for position in committed {
        let found = net.nodes[&leader].log().position_at(position.txid);
        prop_assert_eq!(found, Some(position), "a committed entry is lost");
    }
    Ok(millis)
}

fn check(cases: u32) {
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let longest_millis = Cell::new(0);
    let result = TestRunner::new(config).run(&scenarios(), |scenario| {
        longest_millis.set(longest_millis.get().max(run(&scenario)?));
        Ok(())
    });
    result.unwrap();
    println!("{cases} cases have a leader after at most {} ms", longest_millis.get());
}

#[test]
fn connected_majority_elects_a_leader_and_keeps_its_commits() {
    check(4);
}

/// Only node 4 can lead: nodes 1, 2 and 5 lack entries, and the others lack connections. It fails its
/// first attempt, and the nodes that are behind must not keep it from another one.
#[test]
fn only_possible_leader_gets_another_attempt() {
    let first_cuts =
        [(6, 5), (3, 7), (4, 5), (2, 5), (1, 5), (2, 7), (2, 6), (1, 2), (4, 1), (1, 6), (3, 6)];
    let last_cuts = [(6, 5), (2, 7), (7, 4), (3, 1), (3, 7), (1, 6), (3, 6)];
    let mut last_cuts = Vec::from(last_cuts.map(|(from, to)| (from, to, Cut::All)));
    last_cuts.extend([(4, 3, Cut::Tcp), (7, 6, Cut::Tcp)]);
    let scenario = Scenario {
        voters: 7,
        learners: 0,
        majority: vec![1, 2, 4, 5],
        lagging: vec![5, 1, 2],
        crashed: Vec::new(),
        first_cuts: first_cuts.map(|(from, to)| (from, to, Cut::All)).into(),
        events_between: 54,
        last_cuts,
    };
    run(&scenario).unwrap();
}

#[test]
#[ignore = "needs time"]
fn connected_majority_elects_a_leader_in_many_cases() {
    check(number_from_env("PROPTEST_CASES", 200) as u32);
}
