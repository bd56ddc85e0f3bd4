//! Node 1 of five voters claims epoch 2. Each peer's connection has the peer's number.

use crate::types::{Epoch, Micros};
use crate::zab::context::Transition;
use crate::zab::error::{CloseReason, PeerFault};
use crate::zab::event::Action;
use crate::zab::message::{EpochAck, Message, Rejection};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::roles::leading::discovery::Discovering;
use crate::zab::testing::test_context::{LEARNER, LOG_END, TestContext, conn, node};

const EPOCH: Epoch = Epoch::new(2);

fn start(peers: &[u32]) -> (TestContext, Discovering) {
    let mut test = TestContext::new(1);
    let early = peers.iter().map(|id| (conn(*id), (test.peer(*id), test.now.at))).collect();
    let (mut discovering, _) = Discovering::start(&mut test.cx(), early);
    assert_eq!(test.take_messages(), [], "the node's own promise is not durable yet");
    test.complete_writes();
    assert_eq!(discovering.on_persisted(&mut test.cx()), Transition::Stay);
    (test, discovering)
}

#[test]
fn epoch_is_offered_to_the_voters_once_a_quorum_is_connected() {
    for (peers, offers) in [(&[2, LEARNER][..], 0), (&[2, 3, LEARNER], 2)] {
        let (mut test, discovering) = start(peers);
        assert_eq!(test.take_messages().len(), offers);
        let missing = (2..=5).filter(|id| !peers.contains(id)).map(node);
        assert!(missing.eq(discovering.missing_voters(&test.state)));
    }
}

/// Tries all sequences of promises from two to four connected voters.
#[test]
fn node_leads_exactly_when_a_quorum_without_a_longer_log_has_promised() {
    let kinds = [
        (true, LOG_END),
        (true, LOG_END - 1),
        (true, LOG_END + 1),
        (false, LOG_END),
        (false, LOG_END + 1),
    ];
    for peers in [&[2, 3][..], &[2, 3, 4], &[2, 3, 4, 5]] {
        for mut sequence in 0..kinds.len().pow(peers.len() as u32) {
            let (mut test, mut discovering) = start(peers);
            let (mut valid, mut invalid) = (0, 0);
            for id in peers {
                let (counted, log_end) = kinds[sequence % kinds.len()];
                sequence /= kinds.len();
                let is_ahead = counted && log_end > LOG_END;
                if counted && !is_ahead {
                    valid += 1
                } else {
                    invalid += 1
                }
                let expected = if valid == 2 {
                    Transition::StartLeading(EPOCH)
                } else if is_ahead && peers.len() - invalid < 2 {
                    Transition::StartElection(LeaveReason::Behind(node(*id)))
                } else if invalid == 3 {
                    Transition::StartElection(LeaveReason::Silence)
                } else {
                    Transition::Stay
                };
                let ack = Message::EpochAck(EpochAck { counted, ..test.epoch_ack(log_end) });
                assert_eq!(discovering.on_message(&mut test.cx(), conn(*id), ack), expected);
                if expected != Transition::Stay {
                    break;
                }
            }
        }
    }
}

#[test]
fn late_voter_gets_the_offer_unless_it_has_promised_a_higher_epoch() {
    let steps_down = Transition::StartElection(LeaveReason::HigherEpoch(Epoch::new(3)));
    for (promised, expected) in
        [(1, (Transition::Stay, 1)), (2, (Transition::Stay, 1)), (3, (steps_down, 0))]
    {
        let (mut test, mut discovering) = start(&[2, 3]);
        test.take_messages();
        let mut peer = test.peer(4);
        peer.info.accepted = Epoch::new(promised);
        let next = discovering.on_peer_identified(&mut test.cx(), conn(4), peer);
        assert_eq!((next, test.take_messages().len()), expected);
    }
}

#[test]
fn wrong_epoch_or_rejection_closes_only_its_connection() {
    let (other, implausible) = (Epoch::new(3), Epoch::new(u64::MAX));
    for (msg, fault) in [
        (Message::Alive { epoch: EPOCH, work: 0 }, None),
        (
            Message::Alive { epoch: other, work: 0 },
            Some(PeerFault::Epoch { got: other, expected: EPOCH }),
        ),
        (Message::EpochNack { accepted: implausible }, Some(PeerFault::EpochTooFar(implausible))),
        (Message::Rejected(Rejection::WrongDisk), Some(PeerFault::Unexpected("REJECTED"))),
    ] {
        let (mut test, mut discovering) = start(&[2, 3]);
        assert_eq!(discovering.on_message(&mut test.cx(), conn(2), msg), Transition::Stay);
        let expected = fault.map(|fault| (conn(2), CloseReason::Fault(fault)));
        assert_eq!(test.take_closed(), expected.as_slice());
    }
}

#[test]
fn refused_epoch_and_timeout_end_the_claim() {
    let (mut test, mut discovering) = start(&[2, 3]);
    let next =
        discovering.on_message(&mut test.cx(), conn(2), Message::EpochNack { accepted: EPOCH });
    assert_eq!(next, Transition::StartElection(LeaveReason::HigherEpoch(EPOCH)));

    let (mut test, mut discovering) = start(&[2, 3]);
    test.advance(Micros::new(test.state.cfg.timeouts.init.get() - 1));
    assert_eq!(discovering.on_tick(&mut test.cx()), Transition::Stay);
    test.advance(Micros::new(1));
    assert_eq!(
        discovering.on_tick(&mut test.cx()),
        Transition::StartElection(LeaveReason::InitTimeout)
    );
}

#[test]
fn each_peer_has_one_connection_until_the_claim_ends() {
    let (mut test, mut discovering) = start(&[2, 3]);
    let peer = test.peer(2);
    discovering.on_peer_identified(&mut test.cx(), conn(12), peer);
    assert_eq!(test.take_closed(), [(conn(2), CloseReason::Replaced)]);
    for id in [2, 3] {
        discovering.on_closed(&mut test.cx(), conn(id));
    }
    assert_eq!(
        test.out.actions,
        [Note::StaleConn(conn(2)), Note::FollowerGone(node(3))].map(Action::Note)
    );
    discovering.leave_role(&mut test.cx());
    assert_eq!(test.take_closed(), [(conn(12), CloseReason::RoleChange)]);
}

#[test]
fn part_of_a_message_counts_as_contact() {
    let (mut test, mut discovering) = start(&[2, 3]);
    test.advance(Micros::new(7));
    discovering.on_bytes_received(&test.cx(), conn(2));
    let statuses = discovering.follower_statuses(&test.state, test.now.at);
    assert!(statuses.iter().map(|status| status.heard.get()).eq([0, 7]));
}
