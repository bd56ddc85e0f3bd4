//! Tests of key tables that exchange datagrams.

use super::table::{KEY_RENEWAL_AGE, MAX_KEY_AGE, MAX_UNKNOWN_PEERS};
use super::{KeyId, KeyTable, OpenError, SECRET_BYTES, Side, VoteKey};
use std::array;
use std::collections::BTreeSet;
use zabkeeper_core::types::{Instant, NodeId};
use zabkeeper_core::zab::Rejection;
use zabkeeper_proto::{Datagram, encode_datagram};

const N1: NodeId = NodeId::new(1);
const N2: NodeId = NodeId::new(2);
const N3: NodeId = NodeId::new(3);
const START: Instant = Instant::from_micros(0);

fn at_millis(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

fn datagram_of(from: NodeId) -> Vec<u8> {
    encode_datagram(&Datagram::Rejected { from, reason: Rejection::WrongDisk, omitted_members: 0 })
}

fn random_secret() -> [u8; SECRET_BYTES] {
    array::from_fn(|_| rand::random())
}

struct TestNode {
    id: NodeId,
    table: KeyTable,
}

impl TestNode {
    fn new(id: NodeId) -> Self {
        let mut table = KeyTable::default();
        table.set_members(BTreeSet::from([N1, N2, N3]));
        Self { id, table }
    }

    fn insert(&mut self, secret: &[u8; SECRET_BYTES], side: Side, owner: NodeId) -> KeyId {
        let key = VoteKey::from_secret(secret, side, self.id, owner);
        let id = key.id();
        self.table.insert(owner, key, START);
        id
    }

    /// A complete exchange with the node that runs at the address of `dialled`.
    fn dial_as(&mut self, dialled: NodeId, acceptor: &mut Self, now: Instant) {
        let secret = random_secret();
        let own = VoteKey::from_secret(&secret, Side::Dialer, self.id, acceptor.id);
        let theirs = VoteKey::from_secret(&secret, Side::Acceptor, acceptor.id, self.id);
        for (table, peer, key) in
            [(&mut self.table, dialled, own), (&mut acceptor.table, self.id, theirs)]
        {
            let id = key.id();
            table.insert(peer, key, now);
            assert_eq!(table.confirm(id), Some(peer));
        }
    }

    fn dial(&mut self, acceptor: &mut Self) {
        self.dial_as(acceptor.id, acceptor, START);
    }

    fn seal(&mut self, peer: NodeId) -> Vec<u8> {
        self.seal_at(peer, START)
    }

    fn seal_at(&mut self, peer: NodeId, now: Instant) -> Vec<u8> {
        self.table.seal(peer, &datagram_of(self.id), now).unwrap()
    }

    fn open(&mut self, bytes: &[u8]) -> Result<NodeId, OpenError> {
        self.table.open(bytes).map(|opened| opened.peer)
    }

    fn reaches(&mut self, other: &mut Self) -> bool {
        other.open(&self.seal(other.id)) == Ok(self.id)
    }
}

fn connected_pair() -> (TestNode, TestNode) {
    let (mut n1, mut n2) = (TestNode::new(N1), TestNode::new(N2));
    n1.dial(&mut n2);
    (n1, n2)
}

/// The expected MAC comes from Python's `hmac` module.
#[test]
fn a_sealed_datagram_has_the_documented_bytes() {
    let secret = array::from_fn(|index| index as u8);
    let sealed = VoteKey::from_secret(&secret, Side::Dialer, N1, N2).seal(b"vote").unwrap();
    let (covered, mac) = sealed.split_last_chunk().unwrap();
    assert_eq!(covered, b"Zabm\x00\x01\x02\x03\x04\x05\x06\x07\0\0\0\x01vote");
    assert_eq!(u128::from_be_bytes(*mac), 0xffb630b134ca977ec1352c124f566929);
}

#[test]
fn every_changed_bit_is_noticed_before_decoding() {
    let (mut n1, mut n2) = connected_pair();
    let sealed = n1.seal(N2);
    for bit in 32..sealed.len() * 8 {
        let mut forged = sealed.clone();
        forged[bit / 8] ^= 1 << (bit % 8);
        let expected = if bit < 96 { OpenError::UnknownKey } else { OpenError::WrongMac };
        assert_eq!(n2.open(&forged), Err(expected), "bit {bit}");
    }
    assert_eq!(n2.open(&sealed), Ok(N1), "forgeries must not move the replay window");
}

#[test]
fn a_datagram_is_accepted_once_and_only_by_its_receiver() {
    let (mut n1, mut n2) = connected_pair();
    let mut n3 = TestNode::new(N3);
    n1.dial(&mut n3);
    let (first, second) = (n1.seal(N2), n1.seal(N2));
    assert_eq!(n1.open(&first), Err(OpenError::UnknownKey), "reflected");
    assert_eq!(n3.open(&first), Err(OpenError::UnknownKey), "redirected");
    assert_eq!([n2.open(&second), n2.open(&first)], [Ok(N1), Ok(N1)], "reordered");
    assert_eq!(n2.open(&first), Err(OpenError::Replayed));
    let mut reflected = n1.seal(N2);
    reflected[4..12].copy_from_slice(&n2.seal(N1)[4..12]);
    assert_eq!(n1.open(&reflected), Err(OpenError::WrongMac), "with the other direction's key id");
}

#[test]
fn the_mac_covers_both_ids() {
    let secret = random_secret();
    let mut n1 = TestNode::new(N1);
    let id = n1.insert(&secret, Side::Dialer, N2);
    n1.table.confirm(id);
    for (receiver, owner, is_valid) in [(N2, N1, true), (N3, N1, false), (N2, N3, false)] {
        let mut receiver = TestNode::new(receiver);
        receiver.insert(&secret, Side::Acceptor, owner);
        let expected = if is_valid { Ok(N1) } else { Err(OpenError::WrongMac) };
        assert_eq!(receiver.open(&n1.seal(N2)), expected);
    }
}

#[test]
fn the_sender_must_own_the_key() {
    let (mut n1, mut n2) = connected_pair();
    let sealed = n1.table.seal(N2, &datagram_of(N3), START).unwrap();
    assert_eq!(n2.open(&sealed), Err(OpenError::WrongSender { owner: N1, named: N3 }));
}

#[test]
fn a_key_is_used_for_sending_only_after_its_owner_has_it() {
    let (mut n1, mut n2) = connected_pair();
    let secret = random_secret();
    n2.insert(&secret, Side::Acceptor, N1);
    assert!(n2.reaches(&mut n1), "with the old key");
    let mut restarted = TestNode::new(N1);
    let id = restarted.insert(&secret, Side::Dialer, N2);
    restarted.table.confirm(id);
    assert!(restarted.reaches(&mut n2));
    assert!(n2.reaches(&mut restarted), "a datagram has confirmed the new key");
}

#[test]
fn simultaneous_exchanges_work_in_any_order() {
    let (mut n1, mut n2) = connected_pair();
    let with_oldest_key = n1.seal(N2);
    let (first, second) = (random_secret(), random_secret());
    for (node, owner, accepted, dialled) in
        [(&mut n1, N2, &first, &second), (&mut n2, N1, &second, &first)]
    {
        node.insert(accepted, Side::Acceptor, owner);
        let id = node.insert(dialled, Side::Dialer, owner);
        node.table.confirm(id);
    }
    let (to_n2, to_n1) = (n1.seal(N2), n2.seal(N1));
    assert_eq!([n2.open(&to_n2), n1.open(&to_n1)], [Ok(N1), Ok(N2)]);
    assert_eq!(n2.open(&with_oldest_key), Err(OpenError::UnknownKey));
}

#[test]
fn a_replay_does_not_bring_back_the_key_of_an_ended_process() {
    let (mut n1, mut n2) = connected_pair();
    let recorded = n1.seal(N2);
    n2.open(&recorded).unwrap();
    let mut restarted = TestNode::new(N1);
    restarted.dial(&mut n2);
    assert_eq!(n2.open(&recorded), Err(OpenError::Replayed));
    assert!(n2.reaches(&mut restarted));
}

#[test]
fn another_node_at_the_address_of_a_member_can_read_but_not_impersonate() {
    let (mut n1, mut n3) = (TestNode::new(N1), TestNode::new(N3));
    n1.dial_as(N2, &mut n3, START);
    assert_eq!(n3.open(&n1.seal(N2)), Ok(N1));
    assert_eq!(n1.open(&n3.seal(N1)), Ok(N2), "an answer needs the key that is filed under n2");
    let as_n2 = n3.table.seal(N1, &datagram_of(N2), START).unwrap();
    assert_eq!(n1.open(&as_n2), Err(OpenError::WrongSender { owner: N3, named: N2 }));
    assert!(!n1.table.has_used_tls(N2));
}

#[test]
fn silence_causes_a_new_exchange_and_answers_do_not() {
    let (mut n1, mut n2) = connected_pair();
    for millis in [0, 50, 150, 350] {
        n2.open(&n1.seal_at(N2, at_millis(millis))).unwrap();
        assert_eq!(n1.table.begin_exchange(N2, at_millis(millis)), None);
        assert!(n2.reaches(&mut n1));
    }
    for (millis, attempt) in [(1_000, None), (1_050, None), (1_150, Some(0)), (1_350, None)] {
        n1.seal_at(N2, at_millis(millis));
        assert_eq!(n1.table.begin_exchange(N2, at_millis(millis)), attempt, "at {millis} ms");
    }
    let mut restarted = TestNode::new(N2);
    n1.dial(&mut restarted);
    n1.table.finish_exchange(N2, false, at_millis(1_400));
    assert_eq!(n1.table.begin_exchange(N2, at_millis(9_000)), None);
    assert!(n1.reaches(&mut restarted));
}

#[test]
fn failed_exchanges_are_repeated_after_growing_pauses() {
    let mut table = TestNode::new(N1).table;
    let mut started_at = Vec::new();
    for millis in 0..7_500 {
        if table.begin_exchange(N2, at_millis(millis)).is_some() {
            table.finish_exchange(N2, false, at_millis(millis));
            started_at.push(millis);
        }
    }
    assert_eq!(started_at, [0, 50, 150, 350, 750, 1_550, 3_150, 5_150, 7_150]);
}

#[test]
fn a_key_is_renewed_after_a_day_and_dropped_after_two() {
    let (mut n1, mut n2) = connected_pair();
    let renewal_at = START.after(KEY_RENEWAL_AGE);
    assert_eq!(n1.table.begin_exchange(N2, Instant::from_micros(KEY_RENEWAL_AGE.get() - 1)), None);
    assert_eq!(n1.table.begin_exchange(N2, renewal_at), Some(0));
    n2.table.remove_expired_keys(renewal_at);
    assert!(n1.reaches(&mut n2), "while the exchange runs");
    n2.table.remove_expired_keys(START.after(MAX_KEY_AGE));
    assert!(!n1.reaches(&mut n2));
}

#[test]
fn the_key_of_an_untrusted_node_is_dropped_and_requested_again() {
    let (mut n1, mut n2) = connected_pair();
    n2.table.remove_untrusted_keys(|_| true);
    assert!(n1.reaches(&mut n2));
    n2.table.remove_untrusted_keys(|_| false);
    assert!(!n1.reaches(&mut n2));
    assert_eq!(n2.table.seal(N1, &datagram_of(N2), START), None);
    assert_eq!(n2.table.begin_exchange(N1, START), Some(0));
}

#[test]
fn unknown_nodes_displace_only_each_other() {
    let (mut n1, mut n2) = connected_pair();
    let mut unknown: Vec<TestNode> = (100..300).map(|id| TestNode::new(NodeId::new(id))).collect();
    for (millis, node) in (1..).zip(&mut unknown) {
        node.dial_as(N1, &mut n1, at_millis(millis));
    }
    let has_key: Vec<bool> = unknown.iter_mut().map(|node| node.reaches(&mut n1)).collect();
    let (oldest, newest) = has_key.split_at(has_key.len() - MAX_UNKNOWN_PEERS);
    assert!(!oldest.contains(&true) && !newest.contains(&false), "{has_key:?}");
    assert!(n2.reaches(&mut n1));
}

#[test]
fn a_peer_that_refuses_tls_uses_plain_text_until_it_proves_to_have_a_key() {
    let (mut n1, mut n2) = connected_pair();
    n1.table.finish_exchange(N2, true, START);
    assert!(n1.table.uses_plain_text(N2) && !n1.table.has_sending_key(N2));
    assert!(n1.table.has_used_tls(N2));
    assert!(n2.reaches(&mut n1));
    assert!(!n1.table.uses_plain_text(N2) && n1.reaches(&mut n2));
}

#[test]
fn the_long_pause_for_a_node_without_tls_ends_with_its_first_key() {
    let mut n1 = TestNode::new(N1);
    assert_eq!(n1.table.begin_exchange(N2, START), Some(0));
    n1.table.finish_exchange(N2, true, START);
    assert_eq!(n1.table.begin_exchange(N2, at_millis(5_000)), None);
    TestNode::new(N2).dial(&mut n1);
    n1.table.remove_untrusted_keys(|_| false);
    assert_eq!(n1.table.begin_exchange(N2, at_millis(5_000)), Some(1));
}
