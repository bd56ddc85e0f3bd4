//! Elections with several nodes and a faulty network: forged and replayed votes, broken
//! connections, and failing candidates.

use crate::network::{ConnectFault, MICROS_PER_SECOND, Packet, TestNetwork, n, t};
use zabkeeper_core::types::{Epoch, Round};
use zabkeeper_core::zab::{
    Candidate, Event, LeaveReason, Message, Note, PeerState, ReplayStamp, Vote,
};

#[test]
fn an_election_takes_a_few_round_trips() {
    let (leader, millis) = TestNetwork::new(&[2, 2, 2]).await_leader(1);
    assert!(leader == 3 && millis <= 5, "n{leader} after {millis} ms");
    let (leader, millis) = TestNetwork::new(&[2, 1, 0]).await_leader(1);
    assert!(leader == 1 && millis <= 50, "n{leader} after {millis} ms");
}

#[test]
fn a_killed_leader_is_replaced_within_50_ms() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    net.await_leader(1);
    net.advance(5 * MICROS_PER_SECOND);
    net.crash(3);
    let (leader, millis) = net.await_leader(1);
    assert!(leader == 2 && millis <= 50, "n{leader} after {millis} ms");
}

#[test]
fn forged_vote_causes_at_most_one_resend() {
    // n2 should win the election, but a forged vote claims that n1 has more entries than n2. The
    // forged vote names either the running process of n1 or an earlier one as its sender.
    for same_process in [false, true] {
        for delay_micros in [200, 1_000, 20_000, 39_000] {
            let mut net = TestNetwork::new(&[2, 2, 0]);
            net.advance(delay_micros);
            let mut vote = net.forge_vote(1, 2, 9);
            if !same_process {
                vote.stamp = ReplayStamp { boot: 77, seq: 5, asks: 6, answers: 7 };
            }
            net.handle_event(2, Event::Notified(vote));
            let (leader, millis) = net.await_leader(2);
            assert_eq!(leader, 2, "{same_process} {delay_micros}");
            assert!(millis <= 200, "{same_process} {delay_micros}: {millis} ms");
            assert!(
                net.sent_votes.len() < 60,
                "{same_process} {delay_micros}: {} datagrams",
                net.sent_votes.len()
            );
        }
    }
}

#[test]
fn node_ignores_false_claims_about_its_own_log() {
    let mut net = TestNetwork::new(&[2, 2, 0]);
    net.advance(1_000);
    let claim = Candidate { epoch: Epoch::new(1), txid: t(9), node: n(1) };
    let mut vote = net.forge_vote(2, 1, 2);
    vote.candidate = claim;
    net.handle_event(1, Event::Notified(vote));
    let last_vote = &net.sent_votes[net.sent_votes.len() - 1].1;
    assert_ne!(last_vote.candidate, claim);
    assert_eq!(net.await_leader(1).0, 2);
}

#[test]
fn replayed_votes_at_2000_a_second_do_not_stop_an_election() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    net.await_leader(1);
    // The test also needs votes of an established leader. A leader only sends votes to nodes that
    // look for a leader, so n1 restarts and becomes such a node.
    net.crash(1);
    net.advance(MICROS_PER_SECOND);
    net.start_node(1, 3, 2, 11);
    net.advance(5 * MICROS_PER_SECOND);
    let recorded = net.sent_votes.clone();
    assert!(recorded.iter().any(|(_, vote)| matches!(vote.stance, PeerState::Leading(Some(_)))));
    net.crash(3);
    let started_at = net.now_micros;
    let before = net.sent_votes.len();
    let mut replayed = 0;
    while net.leader().is_none() {
        assert!(
            net.now_micros < started_at + 2 * MICROS_PER_SECOND,
            "no leader: {:?}",
            net.recent_notes()
        );
        let (to, vote) = recorded[replayed % recorded.len()].clone();
        replayed += 1;
        net.handle_event(to, Event::Notified(vote));
        net.advance(500);
    }
    assert!(
        net.now_micros - started_at < MICROS_PER_SECOND / 2,
        "{} us",
        net.now_micros - started_at
    );
    assert!(
        net.sent_votes.len() - before < 2 * replayed,
        "{} for {replayed}",
        net.sent_votes.len() - before
    );
}

#[test]
fn huge_election_round_is_not_adopted() {
    let mut net = TestNetwork::new(&[2, 2, 0]);
    net.advance(1_000);
    for round in [u64::MAX, u64::MAX - 1, 1 << 40] {
        let vote = Vote { round: Round::new(round), ..net.forge_vote(1, 2, 2) };
        net.handle_event(2, Event::Notified(vote));
    }
    let (leader, millis) = net.await_leader(2);
    assert!(leader == 2 && millis <= 700, "n{leader} after {millis} ms");
    assert!(net.nodes[&2].status().round < Round::new(1 << 33));
}

#[test]
fn election_recovers_quickly_from_lost_votes() {
    let mut net = TestNetwork::new(&[2, 2, 0]);
    net.blocked_udp.insert((1, 2));
    net.advance(10_000);
    net.blocked_udp.clear();
    let (_, millis) = net.await_leader(1);
    assert!(millis <= 150, "{millis} ms");
}

#[test]
fn an_unreachable_candidate_is_tried_last() {
    // The best of three candidates receives datagrams, but nobody can connect to it: a firewall
    // rejects the connections, or drops their packets.
    for (fault, limit) in [(ConnectFault::Refusal, 300), (ConnectFault::Timeout, 3_500)] {
        let mut net = TestNetwork::with_faults(&[2, 2, 2], &[(1, 3, fault), (2, 3, fault)], &[]);
        let (leader, millis) = net.await_leader(10);
        assert_eq!(leader, 2);
        assert!(millis <= limit, "{millis} ms");
        // The elected leader must not lose its leadership.
        net.advance(60 * MICROS_PER_SECOND);
        assert_eq!(net.nodes[&2].status().current, net.nodes[&1].status().current);
        assert!(net.nodes[&2].is_established());
    }
}

#[test]
fn a_refused_connection_does_not_slow_down_the_next_fail_over() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    net.await_leader(1);
    net.blocked_tcp.insert((1, 2), ConnectFault::Refusal);
    net.crash(3);
    let refused = |note: &Note| matches!(note, Note::LeftLeader { why: LeaveReason::Refused, .. });
    while !net.notes.iter().any(|(_, id, note)| *id == 1 && refused(note)) {
        assert!(net.step(10 * MICROS_PER_SECOND), "n1 does not try n2");
    }
    net.blocked_tcp.clear();
    net.start_node(3, 3, 2, 13);
    assert_eq!(net.await_leader(1).0, 3);
    net.advance(5 * MICROS_PER_SECOND);
    net.crash(3);
    let (leader, millis) = net.await_leader(5);
    assert!(leader == 2 && millis <= 50, "n{leader} after {millis} ms");
}

#[test]
fn candidate_reachable_by_a_minority_is_tried_last() {
    // n5 is the best candidate, but n1, n2 and n3 cannot connect to it. In the first network, these
    // nodes cannot exchange datagrams with n5 either. In the second network, only the connections
    // fail.
    let unlinked = [(1, 5), (2, 5), (3, 5)];
    for entries in [2, 3] {
        let mut net = TestNetwork::with_faults(&[2, 2, 2, 2, entries], &[], &unlinked);
        let (leader, millis) = net.await_leader(20);
        assert_eq!(leader, 4, "with {entries} entries");
        assert!(millis <= 1_500, "{millis} ms with {entries} entries");
        let faults = unlinked.map(|(a, b)| (a, b, ConnectFault::Timeout));
        let mut net = TestNetwork::with_faults(&[2, 2, 2, 2, entries], &faults, &[]);
        let (leader, millis) = net.await_leader(20);
        assert_eq!(leader, 4, "with {entries} entries, and datagrams");
        assert!(millis <= 9_000, "{millis} ms with {entries} entries, and datagrams");
    }
}

#[test]
fn hub_of_star_topology_wins_despite_shorter_log() {
    // n1 is connected to all nodes, but the others are only connected to n1. n5 has an entry that
    // the others lack.
    let leaves = [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)];
    let mut net = TestNetwork::with_faults(&[2, 2, 2, 2, 3], &[], &leaves);
    let (leader, millis) = net.await_leader(10);
    assert_eq!(leader, 1);
    assert!(millis <= 2_000, "{millis} ms");
}

#[test]
fn a_dead_elected_node_is_replaced_within_half_a_second() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    while !net.notes.iter().any(|(_, _, note)| matches!(note, Note::Elected { .. })) {
        net.step(MICROS_PER_SECOND);
    }
    net.crash(3);
    let (leader, millis) = net.await_leader(2);
    assert_eq!(leader, 2);
    assert!(millis <= 250, "{millis} ms");
}

#[test]
fn restarted_node_finds_leader_without_new_election() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    net.await_leader(1);
    net.crash(2);
    net.advance(MICROS_PER_SECOND);
    let epoch = net.nodes[&3].status().current;
    net.crash(1);
    net.advance(20_000);
    net.start_node(1, 3, 2, 12);
    net.advance(MICROS_PER_SECOND);
    assert!(net.nodes[&3].is_established());
    assert_eq!(net.nodes[&3].status().current, epoch, "no election for that");
    assert_eq!(net.nodes[&1].status().current, epoch);
}

#[test]
fn a_voter_joins_a_leader_that_waits_for_a_slow_follower() {
    for (voters, entries) in [(3, 1), (3, 2), (3, 3), (5, 2)] {
        let late_voter = if voters == 3 { 3 } else { 5 };
        let mut net = TestNetwork::new(&vec![0; voters as usize]);
        (1..=voters / 2 + 1).for_each(|id| net.start_node(id, voters, 2, u64::from(id)));
        // The network drops the NEW-LEADER-ACK messages of n1, so n1 does not count towards the
        // leader's quorum.
        let step = |net: &mut TestNetwork, until: u64| {
            net.packets.retain(|_, packet| match packet {
                Packet::Message(conn, _, Message::NewLeaderAck { .. }) => net.conns[conn].0 != 1,
                _ => true,
            });
            net.step(until)
        };
        while step(&mut net, MICROS_PER_SECOND) {}
        assert_eq!(net.leader(), None);
        net.start_node(late_voter, voters, entries, u64::from(late_voter));
        let until = net.now_micros + MICROS_PER_SECOND / 10;
        while net.leader().is_none() {
            assert!(
                step(&mut net, until),
                "{voters} voters, {entries} entries: {:?}",
                net.recent_notes()
            );
        }
        assert_ne!(net.leader(), Some(late_voter));
    }
}

#[test]
fn a_leader_that_no_follower_can_join_is_replaced() {
    // If n3 is elected, neither n1 nor n2 can join it. Another leader must then replace n3, even if
    // the attempts of n1 and n2 fail at different times.
    for offset in 0..10 {
        let mut net = TestNetwork::new(&[2, 0, 2]);
        let step = |net: &mut TestNetwork, until: u64| {
            // The network drops the LOG-ENTRIES and NEW-LEADER messages that n3 sends.
            net.packets.retain(|_, packet| match packet {
                Packet::Message(
                    conn,
                    to,
                    Message::LogEntries { .. } | Message::NewLeader { .. },
                ) => {
                    let (a, b) = net.conns[conn];
                    a != 3 && b != 3 || *to == 3
                }
                _ => true,
            });
            net.step(until)
        };
        while step(&mut net, offset * MICROS_PER_SECOND * 3 / 10) {}
        net.start_node(2, 3, 2, 2);
        while net.leader().is_none() {
            assert!(step(&mut net, 20 * MICROS_PER_SECOND), "{offset}: {:?}", net.recent_notes());
        }
        assert_ne!(net.leader(), Some(3));
    }
}
