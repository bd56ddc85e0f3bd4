//! The records in a node's journal. The storage adds frames, sequence numbers and checksums.

use crate::convert::{
    decode_entry_txid, decode_epoch, decode_node_id, decode_repeated, decode_required,
};
use crate::error::DecodeError;
use crate::fast_path::entries::encode_append;
use crate::wire;
use std::sync::Arc;
use zabkeeper_core::types::{Digest, Epoch, Incarnation, MemberListDigest, Txid};
use zabkeeper_core::zab::{
    BootTokens, EpochPromise, Identity, LogBase, Membership, Position, Record,
};

/// The head of a journal segment. It summarises the records of all earlier segments, but contains
/// no log entries.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SegmentHead {
    /// The node and the disk to which the journal belongs.
    pub identity: Identity,
    /// The list of members with which the directory was initialised.
    pub initial_membership: Arc<Membership>,
    /// The highest epoch that the node has promised, and the leader to which the node promised it.
    pub promise: Option<EpochPromise>,
    /// The epoch that the node entered last (`current_epoch`).
    pub current_epoch: Epoch,
    /// The last entry that is known to be committed.
    pub committed: Txid,
    /// The last entry before the start of the log, and the membership at that point.
    pub base: LogBase,
    /// The position of the last log entry.
    pub last: Position,
    /// The node's boot tokens that other nodes may have recorded in their logs.
    pub boot_tokens: BootTokens,
    /// True if the node has entered an epoch since its last start.
    pub has_entered_epoch: bool,
}

/// Appends the encoded record to `out`.
pub fn encode(record: &Record, out: &mut Vec<u8>) {
    match record {
        Record::Append { entries, commit } => encode_append(2, entries, *commit, out),
        other => wire::append_message(&wire::Record::from(other), out),
    }
}

/// Decodes a record that [`encode`] has written.
pub fn decode(bytes: &[u8]) -> Result<Record, DecodeError> {
    decode_exact::<wire::Record>(bytes)?.try_into()
}

/// Appends the encoded identity to `out`.
pub fn encode_identity(identity: Identity, out: &mut Vec<u8>) {
    wire::append_message(&wire::Identity::from(identity), out);
}

/// Decodes an identity that [`encode_identity`] has written.
pub fn decode_identity(bytes: &[u8]) -> Result<Identity, DecodeError> {
    decode_exact::<wire::Identity>(bytes)?.try_into()
}

/// Appends the encoded position to `out`. A state store keeps it with each checkpoint.
///
/// ```
/// use zabkeeper_core::types::{Digest, Epoch, Revision, Txid, WallTime};
/// use zabkeeper_core::zab::Position;
/// use zabkeeper_proto::record::{decode_position, encode_position};
///
/// let first = Position {
///     txid: Txid::first(Epoch::new(2)),
///     revision: Revision::new(1),
///     time: WallTime::from_millis(3),
///     chain: Digest::new(4),
/// };
/// for position in [Position::ZERO, first] {
///     let mut bytes = Vec::new();
///     encode_position(position, &mut bytes);
///     assert_eq!(decode_position(&bytes), Ok(position));
/// }
/// ```
pub fn encode_position(position: Position, out: &mut Vec<u8>) {
    wire::append_message(&wire::Position::from(position), out);
}

/// Decodes a position that [`encode_position`] has written. `bytes` must contain nothing else.
pub fn decode_position(bytes: &[u8]) -> Result<Position, DecodeError> {
    decode_exact::<wire::Position>(bytes)?.try_into()
}

/// Appends the encoded head to `out`.
pub fn encode_head(head: &SegmentHead, out: &mut Vec<u8>) {
    wire::append_message(&wire::SegmentHead::from(head), out);
}

/// Decodes a head that [`encode_head`] has written.
pub fn decode_head(bytes: &[u8]) -> Result<SegmentHead, DecodeError> {
    decode_exact::<wire::SegmentHead>(bytes)?.try_into()
}

/// Decodes a message from the node's own files. Rejects a message with unknown fields of a newer
/// release, because this release would lose these fields when it writes the message again.
fn decode_exact<M: prost::Message + Default>(bytes: &[u8]) -> Result<M, DecodeError> {
    let message = M::decode(bytes)?;
    if message.encoded_len() != bytes.len() {
        return Err(DecodeError::UnknownFields);
    }
    Ok(message)
}

impl From<&Record> for wire::Record {
    fn from(record: &Record) -> Self {
        use wire::record::Record as Wire;
        Self {
            record: Some(match record {
                Record::Promise(promise) => Wire::Promise((*promise).into()),
                Record::Append { .. } => unreachable!("entries are encoded as they are"),
                Record::Truncate(to) => Wire::Truncate((*to).into()),
                Record::Enter(epoch) => Wire::Enter(epoch.get()),
                Record::Install { base, stage, digest } => Wire::Install(wire::Install {
                    base: Some(base.into()),
                    stage: *stage,
                    digest: digest.get(),
                }),
                Record::Prune(base) => Wire::Prune(base.into()),
                Record::Commit(txid) => Wire::Commit((*txid).into()),
                Record::Begin(boot_tokens) => Wire::Begin(boot_tokens.into()),
            }),
        }
    }
}

impl TryFrom<wire::Record> for Record {
    type Error = DecodeError;

    fn try_from(wire: wire::Record) -> Result<Self, DecodeError> {
        use wire::record::Record as Wire;
        Ok(match wire.record.ok_or(DecodeError::Missing("record"))? {
            Wire::Promise(promise) => Self::Promise(promise.try_into()?),
            Wire::Append(append) => Self::Append {
                entries: decode_repeated(append.entries)?,
                commit: append.commit.map_or(Ok(Txid::ZERO), Txid::try_from)?,
            },
            Wire::Truncate(to) => Self::Truncate(to.try_into()?),
            Wire::Enter(raw) => Self::Enter(decode_epoch(raw, "enter")?),
            Wire::Install(install) => Self::Install {
                base: decode_required(install.base, "install.base")?,
                stage: install.stage,
                digest: Digest::new(install.digest),
            },
            Wire::Prune(base) => Self::Prune(base.try_into()?),
            Wire::Commit(txid) => Self::Commit(decode_entry_txid(Some(txid), "commit")?),
            Wire::Begin(boot_tokens) => Self::Begin(boot_tokens.try_into()?),
        })
    }
}

impl From<EpochPromise> for wire::Promise {
    fn from(promise: EpochPromise) -> Self {
        Self { epoch: promise.epoch.get(), leader: promise.leader.get() }
    }
}

impl TryFrom<wire::Promise> for EpochPromise {
    type Error = DecodeError;

    fn try_from(wire: wire::Promise) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: decode_epoch(wire.epoch, "promise.epoch")?,
            leader: decode_node_id(wire.leader, "promise.leader")?,
        })
    }
}

impl From<&LogBase> for wire::Base {
    fn from(base: &LogBase) -> Self {
        Self { at: Some(base.at.into()), membership: Some((&*base.membership).into()) }
    }
}

impl TryFrom<wire::Base> for LogBase {
    type Error = DecodeError;

    fn try_from(wire: wire::Base) -> Result<Self, DecodeError> {
        Ok(Self {
            at: decode_required(wire.at, "base.at")?,
            membership: decode_required(wire.membership, "base.membership")?,
        })
    }
}

impl From<Identity> for wire::Identity {
    fn from(identity: Identity) -> Self {
        Self {
            list: identity.list.get(),
            node: identity.node.get(),
            incarnation: identity.incarnation.get(),
        }
    }
}

impl TryFrom<wire::Identity> for Identity {
    type Error = DecodeError;

    fn try_from(wire: wire::Identity) -> Result<Self, DecodeError> {
        Ok(Self {
            list: MemberListDigest::new(wire.list),
            node: decode_node_id(wire.node, "identity.node")?,
            incarnation: Incarnation::new(wire.incarnation),
        })
    }
}

impl From<&SegmentHead> for wire::SegmentHead {
    fn from(head: &SegmentHead) -> Self {
        Self {
            identity: Some(head.identity.into()),
            initial: Some((&*head.initial_membership).into()),
            promise: head.promise.map(wire::Promise::from),
            current_epoch: head.current_epoch.get(),
            committed: Some(head.committed.into()),
            base: Some((&head.base).into()),
            last: Some(head.last.into()),
            lives: Some((&head.boot_tokens).into()),
            entered: head.has_entered_epoch,
        }
    }
}

impl TryFrom<wire::SegmentHead> for SegmentHead {
    type Error = DecodeError;

    fn try_from(wire: wire::SegmentHead) -> Result<Self, DecodeError> {
        Ok(Self {
            identity: decode_required(wire.identity, "head.identity")?,
            initial_membership: decode_required(wire.initial, "head.initial")?,
            promise: wire.promise.map(EpochPromise::try_from).transpose()?,
            current_epoch: Epoch::new(wire.current_epoch),
            committed: decode_required(wire.committed, "head.committed")?,
            base: decode_required(wire.base, "head.base")?,
            last: decode_required(wire.last, "head.last")?,
            boot_tokens: decode_required(wire.lives, "head.lives")?,
            has_entered_epoch: wire.entered,
        })
    }
}
