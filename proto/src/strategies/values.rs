//! Strategies for ids, numbers and other small values.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use zabkeeper_core::types::{
    BootToken, Digest, Epoch, Incarnation, Micros, NodeId, Payload, Revision, Txid, Version,
    VersionRange, WallTime,
};
use zabkeeper_core::zab::{BootTokens, Position, RecordedToken};
use zabkeeper_tree::api::Refusal;

/// Simulates damage during transmission: overwrites the bytes with `replacement`, starting at
/// position `at`.
pub fn corrupt_bytes(mut bytes: Vec<u8>, at: prop::sample::Index, replacement: Vec<u8>) -> Vec<u8> {
    let at = at.index(bytes.len() + 1);
    let end = (at + replacement.len()).min(bytes.len());
    bytes.splice(at..end, replacement);
    bytes
}

/// Any number, often a small one or the maximum.
pub fn any_u64() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![Just(0), 1_u64..300, any::<u64>(), Just(u64::MAX)]
}

pub fn node() -> impl Strategy<Value = NodeId> + Clone {
    prop_oneof![1_u32..8, 1_u32..=u32::MAX].prop_map(NodeId::new)
}

/// The epoch of a leader, which is never 0.
pub fn leader_epoch() -> impl Strategy<Value = Epoch> + Clone {
    any_u64().prop_map(|raw| Epoch::new(raw.max(1)))
}

/// Any epoch, including 0, which stands for no epoch.
pub fn epoch() -> impl Strategy<Value = Epoch> + Clone {
    any_u64().prop_map(Epoch::new)
}

pub fn entry_txid() -> impl Strategy<Value = Txid> + Clone {
    (leader_epoch(), any_u64()).prop_map(|(epoch, counter)| {
        Txid::new(epoch, counter.max(1)).unwrap_or_else(|| Txid::first(epoch))
    })
}

/// The txid of an entry, or zero.
pub fn txid() -> impl Strategy<Value = Txid> + Clone {
    prop_oneof![1 => Just(Txid::ZERO), 4 => entry_txid()]
}

pub fn revision() -> impl Strategy<Value = Revision> + Clone {
    any_u64().prop_map(|raw| Revision::new((raw >> 2).max(1)))
}

/// The revision of an entry, or 0.
pub(super) fn revision_or_zero() -> impl Strategy<Value = Revision> + Clone {
    prop_oneof![1 => Just(Revision::ZERO), 4 => revision()]
}

pub(super) fn wall_time() -> impl Strategy<Value = WallTime> + Clone {
    any_u64().prop_map(WallTime::from_millis)
}

pub fn position() -> impl Strategy<Value = Position> + Clone {
    let nonzero = (entry_txid(), revision(), wall_time(), digest())
        .prop_map(|(txid, revision, time, chain)| Position { txid, revision, time, chain });
    prop_oneof![1 => Just(Position::ZERO), 4 => nonzero]
}

pub fn digest() -> impl Strategy<Value = Digest> + Clone {
    any_u64().prop_map(Digest::new)
}

pub fn incarnation() -> impl Strategy<Value = Incarnation> + Clone {
    any_u64().prop_map(Incarnation::new)
}

/// A payload that usually has fewer than 40 bytes, and sometimes between 100 and 400.
pub fn payload() -> impl Strategy<Value = Payload> + Clone {
    prop_oneof![4 => vec(any::<u8>(), 0..40), 1 => vec(any::<u8>(), 100..400)]
        .prop_map(Payload::from)
}

/// An address, or any other short text.
pub fn address() -> impl Strategy<Value = String> + Clone {
    prop_oneof!["[a-z]{1,12}:[0-9]{1,5}", "\\PC{0,20}"]
}

pub fn recorded_boot_token() -> impl Strategy<Value = RecordedToken> + Clone {
    (entry_txid(), boot_token()).prop_map(|(at, boot_token)| RecordedToken { at, life: boot_token })
}

pub(super) fn boot_token() -> impl Strategy<Value = BootToken> + Clone {
    any_u64().prop_map(BootToken::new)
}

pub fn boot_tokens() -> impl Strategy<Value = BootTokens> + Clone {
    (option::of(recorded_boot_token()), vec(boot_token(), 0..4))
        .prop_map(|(recorded, pending)| BootTokens { recorded, drawn: pending })
}

pub(super) fn version() -> impl Strategy<Value = Version> + Clone {
    (1..=u8::MAX).prop_map(Version::new)
}

pub(super) fn versions() -> impl Strategy<Value = VersionRange> + Clone {
    (version(), version())
        .prop_filter_map("nothing", |(a, b)| VersionRange::new(a.min(b), a.max(b)))
}

pub fn refuse_reason() -> impl Strategy<Value = Refusal> + Clone {
    prop_oneof![
        Just(Refusal::NoLeader),
        Just(Refusal::Busy),
        Just(Refusal::TooLarge),
        Just(Refusal::Stopping),
        Just(Refusal::Full),
        Just(Refusal::NoSpace),
        Just(Refusal::TimedOut),
        Just(Refusal::Unsupported),
        Just(Refusal::PermissionDenied),
        Just(Refusal::AuthenticationRequired),
        Just(Refusal::TlsRequired),
        Just(Refusal::Other),
    ]
}

pub(super) fn micros() -> impl Strategy<Value = Micros> + Clone {
    any_u64().prop_map(Micros::new)
}
