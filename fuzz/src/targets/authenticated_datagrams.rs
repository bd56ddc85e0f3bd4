//! Fuzz target for election datagrams with a MAC.

use crate::input::FuzzInput;
use std::collections::BTreeSet;
use zabkeeper_core::types::{Instant, NodeId, Txid};
use zabkeeper_core::zab::Rejection;
use zabkeeper_proto::{Datagram, encode_datagram};
use zabkeeper_runtime_mio::vote_keys::{KeyTable, SECRET_BYTES, Side, VoteKey};

const SENDER: NodeId = NodeId::new(1);
const RECEIVER: NodeId = NodeId::new(2);

/// A datagram that the sender has sealed.
struct SealedDatagram {
    bytes: Vec<u8>,
    /// `None` if the content is no valid datagram in the sender's name.
    content: Option<Datagram>,
}

/// Fuzz target for an attacker between two nodes. The input says which datagrams the sender seals,
/// and which ones the attacker delivers, changes, repeats, reflects or invents. The receiver must
/// accept only what the sender has sealed in its own name, at most once, and surely if it is new.
pub fn authenticated_datagrams(input: &[u8]) {
    let mut input = FuzzInput(input);
    let mut sender = table_with_key(Side::Dialer, SENDER, RECEIVER);
    let mut receiver = table_with_key(Side::Acceptor, RECEIVER, SENDER);
    let mut sealed: Vec<SealedDatagram> = Vec::new();
    let mut delivered = BTreeSet::new();
    while !input.is_empty() {
        let action = input.next_below(6);
        if action < 2 || sealed.is_empty() {
            sealed.push(seal(&mut sender, &mut input));
            continue;
        }
        let mut bytes =
            sealed[sealed.len() - 1 - input.next_below(sealed.len().min(256))].bytes.clone();
        assert!(sender.open(&bytes).is_err(), "a reflected datagram is accepted");
        if action >= 4 {
            tamper(&mut bytes, &mut input);
        }
        let index = sealed.iter().position(|datagram| datagram.bytes == bytes);
        let content = index.and_then(|index| sealed[index].content.as_ref());
        let is_newest = index > delivered.last().copied();
        let is_first_copy = index.is_some_and(|index| delivered.insert(index));
        match receiver.open(&bytes) {
            Ok(opened) => {
                assert_eq!((Some(&opened.datagram), opened.peer), (content, SENDER));
                assert!(is_first_copy, "a replayed datagram is accepted");
            }
            Err(error) => assert!(content.is_none() || !is_newest, "{error:?}"),
        }
    }
}

fn table_with_key(side: Side, local: NodeId, peer: NodeId) -> KeyTable {
    let secret: [u8; SECRET_BYTES] = std::array::from_fn(|index| index as u8);
    let key = VoteKey::from_secret(&secret, side, local, peer);
    let id = key.id();
    let mut table = KeyTable::default();
    table.insert(peer, key, Instant::default());
    table.confirm(id);
    table
}

fn seal(sender: &mut KeyTable, input: &mut FuzzInput<'_>) -> SealedDatagram {
    let from = if input.next_below(4) < 3 { SENDER } else { NodeId::new(3) };
    let reason = Rejection::NotMember { version: Txid::ZERO };
    let datagram = Datagram::Rejected { from, reason, omitted_members: 0 };
    let mut plain = encode_datagram(&datagram);
    let is_truncated = input.next_below(8) == 7;
    if is_truncated {
        plain.truncate(input.next_below(plain.len()));
    }
    let bytes = sender.seal(RECEIVER, &plain, Instant::default()).expect("the key is confirmed");
    SealedDatagram { bytes, content: (from == SENDER && !is_truncated).then_some(datagram) }
}

fn tamper(bytes: &mut Vec<u8>, input: &mut FuzzInput<'_>) {
    let at = input.next_below(bytes.len());
    match input.next_below(4) {
        0 | 1 => bytes[at] ^= input.next_byte(),
        2 => drop(bytes.splice(at..at, input.next_bytes())),
        _ => drop(bytes.splice(at.., input.next_bytes())),
    }
}
