//! Which candidate gets a node's vote.

use super::*;
use proptest::prelude::*;

#[test]
fn isolated_candidate_ranks_last_once_a_round_has_taken_long() {
    for resends in 0..=RESENDS_BEFORE_DEMOTING_ISOLATED_NODES {
        let expected = if resends < RESENDS_BEFORE_DEMOTING_ISOLATED_NODES { 5 } else { 2 };
        let mut election = Election::new(1);
        for _ in 0..resends {
            election.tick();
        }
        election.receive_with(5, 5, |vote| vote.hears = false);
        election.receive(2, 2);
        assert_eq!(election.voted_for(), expected, "{resends} resends");
    }
}

#[test]
fn candidate_loses_its_rank_if_it_abstains_follows_or_lacks_the_newest_membership() {
    let edits: [fn(&mut Vote); 3] = [
        |vote| vote.abstains = true,
        |vote| vote.stance = PeerState::Following(None),
        |vote| (vote.own.epoch, vote.own.txid) = (Epoch::new(2), txid(2)),
    ];
    for edit in edits {
        let mut election = Election::new(1);
        election.receive_with(2, 2, |vote| vote.membership = txid(3));
        election.receive(5, 5);
        assert_eq!(election.voted_for(), 5);
        election.receive_with(5, 5, edit);
        assert_eq!(election.voted_for(), 2);
    }
}

#[test]
fn learner_is_elected_only_if_a_longer_log_or_a_report_may_have_promoted_it() {
    for (log_end, abstains, is_reported, expected) in [
        (LOG_END + 1, false, false, Some(LEARNER)),
        (LOG_END + 1, true, false, None),
        (LOG_END, false, false, None),
        (LOG_END, false, true, Some(LEARNER)),
    ] {
        let mut election = Election::new(1);
        if is_reported {
            election.test.state.ensemble.add_advertised(membership(9, &[LEARNER]));
        }
        election.receive_with(LEARNER, LEARNER, |vote| {
            (vote.own.txid, vote.abstains) = (txid(log_end), abstains)
        });
        election.receive(2, LEARNER);
        election.receive(3, LEARNER);
        assert_eq!(followed(&election.tick_after(MINUTE)), expected, "{log_end}, {abstains}");
    }
}

#[test]
fn voter_withdraws_once_it_hears_that_its_demotion_is_committed() {
    let demotion = membership(3, &[1, 2, 3]);
    let mut election =
        Election::with(5, |state| state.ensemble.append_membership(demotion, txid(2)));
    for (version, expected) in [(1, (5, false, txid(LOG_END))), (3, (1, true, Txid::ZERO))] {
        election.receive_with(1, 1, |vote| vote.membership = txid(version));
        let vote = &election.take_votes()[0];
        assert_eq!((vote.candidate.node.get(), vote.abstains, vote.own.txid), expected);
    }
}

fn candidate() -> impl Strategy<Value = Candidate> {
    (0..3u64, 1..4u64, 1..4u64, 1..4u32).prop_map(|(epoch, e, c, node)| Candidate {
        epoch: Epoch::new(epoch),
        txid: Txid::new(Epoch::new(e), c).unwrap(),
        node: NodeId::new(node),
    })
}

proptest! {
    #[test]
    fn votes_order_by_current_epoch_then_txid_then_id(a in candidate(), b in candidate()) {
        // Computes the expected order of the two candidates by comparing one field after the
        // other.
        let expected = if a.epoch != b.epoch {
            a.epoch > b.epoch
        } else if a.txid.epoch() != b.txid.epoch() {
            a.txid.epoch() > b.txid.epoch()
        } else if a.txid.counter() != b.txid.counter() {
            a.txid.counter() > b.txid.counter()
        } else {
            a.node > b.node
        };
        prop_assert_eq!(a > b, expected);
        prop_assert_eq!(a == b, (a <= b) && (b <= a));
    }
}

#[test]
fn node_abstains_only_while_it_lacks_the_required_entry() {
    for (required, expected) in [(LOG_END, (5, false)), (LOG_END + 1, (1, true))] {
        let mut election = Election::with(5, |state| state.required_txid = txid(required));
        election.receive_with(1, 1, |vote| {
            vote.own.txid = txid(LOG_END + 1);
            vote.abstains = true;
        });
        let vote = election.take_votes().pop().unwrap();
        assert_eq!((vote.candidate.node.get(), vote.abstains), expected);
    }
}
