//! Messages between nodes.

use crate::convert::{
    decode_epoch, decode_node_id, decode_repeated, decode_required, decode_version,
    payload_from_wire, payload_to_wire, refuse_reason_from_wire, refuse_reason_to_wire,
    version_to_wire,
};
use crate::error::DecodeError;
use crate::fast_path::entries::{EntriesField, encode_entries_message};
use crate::fast_path::{batches, payloads};
use crate::frame::{self, Frame, Kind, OwnedFrame};
use crate::members::activated_version_to_wire;
use crate::wire;
use crate::wire::peer_message::Message as Wire;
use prost::Message as _;
use zabkeeper_core::types::{
    ClusterId, Digest, Epoch, Incarnation, MemberListDigest, Micros, Payload, Txid, Version,
    VersionRange,
};
use zabkeeper_core::zab::{
    EpochAck, FollowerInfo, ForwardedWrite, Message, RequestOrigin, SnapshotHeader,
    SnapshotResumePoint,
};

/// Appends the message to `out` as a complete frame of the given version. So far, all versions
/// encode messages in the same way.
pub fn encode(message: &Message, version: Version, out: &mut Vec<u8>) {
    let frame_start = frame::begin(out, Kind::Peer, version);
    match message {
        Message::LogEntries { entries } => {
            encode_entries_message(10, 0, EntriesField { tag: 1, entries }, out)
        }
        Message::Propose { epoch, entries } => {
            encode_entries_message(15, epoch.get(), EntriesField { tag: 2, entries }, out);
        }
        other => wire::PeerMessage { message: Some(other.into()) }.encode_raw(out),
    }
    frame::finish(out, frame_start);
}

/// Decodes the message in a frame. `supported` contains the versions that the node supports.
pub fn decode(frame: &Frame<'_>, supported: VersionRange) -> Result<Message, DecodeError> {
    check_version(frame, supported)?;
    match batches::try_decode(frame.body()) {
        Some(message) => Ok(message),
        None => decode_with_prost(frame),
    }
}

/// Like [`decode`], but proposed and forwarded commands share the frame's memory.
pub fn decode_owned(frame: &OwnedFrame, supported: VersionRange) -> Result<Message, DecodeError> {
    check_version(&frame.as_frame(), supported)?;
    match batches::try_decode_shared(&frame.body) {
        Some(message) => Ok(message),
        None => decode_with_prost(&frame.as_frame()),
    }
}

#[inline]
fn check_version(frame: &Frame<'_>, supported: VersionRange) -> Result<(), DecodeError> {
    // Always accept the first version, because two nodes use it until they have agreed on a
    // version.
    if frame.version() == Version::FIRST { Ok(()) } else { frame.check_version(supported) }
}

#[inline]
fn decode_with_prost(frame: &Frame<'_>) -> Result<Message, DecodeError> {
    let message = wire::PeerMessage::decode(frame.body())?;
    let message = message.message.ok_or(DecodeError::Missing("message"))?;
    message.try_into()
}

impl From<&Message> for Wire {
    fn from(message: &Message) -> Self {
        match message {
            Message::FollowerInfo(info) => Self::FollowerInfo(info.into()),
            Message::Rejected(reason) => Self::Rejected(reason.into()),
            Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync } => {
                Self::LeaderInfo(wire::LeaderInfo {
                    epoch: epoch.get(),
                    version: version_to_wire(*version),
                    commit: Some((*commit).into()),
                    client_addr: client_addr.clone(),
                    ping: ping.get(),
                    sync: sync.get(),
                })
            }
            Message::EpochAck(ack) => Self::EpochAck((*ack).into()),
            Message::EpochNack { accepted } => {
                Self::EpochNack(wire::EpochNack { accepted: accepted.get() })
            }
            Message::Truncate { to } => Self::Truncate((*to).into()),
            Message::Snapshot(head) => Self::Snapshot(head.into()),
            Message::SnapshotResume { at, from } => {
                Self::SnapshotResume(wire::SnapshotResume { at: Some((*at).into()), from: *from })
            }
            Message::SnapshotChunk { from, bytes, last } => {
                Self::SnapshotChunk(wire::SnapshotChunk {
                    from: *from,
                    bytes: payload_to_wire(bytes),
                    last: *last,
                })
            }
            Message::SnapshotChunkAck { upto, done } => {
                Self::SnapshotChunkAck(wire::SnapshotChunkAck { upto: *upto, done: *done })
            }
            Message::LogEntriesAck { upto } => Self::LogEntriesAck((*upto).into()),
            Message::NewLeader { epoch, end } => {
                Self::NewLeader(wire::NewLeader { epoch: epoch.get(), end: Some((*end).into()) })
            }
            Message::NewLeaderAck { epoch, end, full } => Self::NewLeaderAck(wire::NewLeaderAck {
                epoch: epoch.get(),
                end: Some((*end).into()),
                full: *full,
            }),
            Message::UpToDate { epoch, commit, full } => Self::UpToDate(wire::UpToDate {
                epoch: epoch.get(),
                commit: Some((*commit).into()),
                full: *full,
            }),
            Message::LogEntries { .. } | Message::Propose { .. } => {
                unreachable!("entries are encoded as they are")
            }
            Message::Ack { epoch, upto } => Self::Ack(epoch_txid_to_wire(*epoch, *upto)),
            Message::Commit { epoch, upto } => Self::Commit(epoch_txid_to_wire(*epoch, *upto)),
            Message::Ping { epoch, nonce, commit, full } => Self::Ping(wire::Ping {
                epoch: epoch.get(),
                nonce: *nonce,
                commit: Some((*commit).into()),
                full: *full,
            }),
            Message::Pong { epoch, nonce, room: write_budget, full, activated: version } => {
                Self::Pong(wire::Pong {
                    epoch: epoch.get(),
                    nonce: *nonce,
                    room: *write_budget,
                    full: *full,
                    activated_membership: activated_version_to_wire(*version),
                })
            }
            Message::Alive { epoch, work } => {
                Self::Alive(wire::Alive { epoch: epoch.get(), work: *work })
            }
            Message::Forward { requests } => Self::Forward(wire::Forward {
                requests: requests.iter().map(payloads::Forwarded::from).collect(),
            }),
            Message::ForwardRefused { seqs: origins, why: reason } => {
                Self::ForwardRefused(wire::ForwardRefused {
                    origins: origins.iter().copied().map(wire::Origin::from).collect(),
                    why: refuse_reason_to_wire((*reason).into()),
                })
            }
            Message::Report { report } => Self::Report(payload_to_wire(report)),
            Message::LeaderTransfer { epoch, successor } => {
                let (epoch, successor) = (epoch.get(), successor.get());
                Self::LeaderTransfer(wire::LeaderTransfer { epoch, successor })
            }
            Message::ReadIndex { id } => Self::ReadIndex(wire::ReadIndex { id: *id }),
            Message::ReadIndexAck { id, index } => {
                Self::ReadIndexAck(wire::ReadIndexAck { id: *id, index: Some((*index).into()) })
            }
        }
    }
}

impl TryFrom<Wire> for Message {
    type Error = DecodeError;

    fn try_from(wire: Wire) -> Result<Self, DecodeError> {
        Ok(match wire {
            Wire::FollowerInfo(info) => Self::FollowerInfo(info.try_into()?),
            Wire::Rejected(reason) => Self::Rejected(reason.try_into()?),
            Wire::LeaderInfo(info) => Self::LeaderInfo {
                epoch: decode_epoch(info.epoch, "leader_info.epoch")?,
                version: decode_version(info.version, "leader_info.version")?,
                commit: decode_required(info.commit, "leader_info.commit")?,
                client_addr: info.client_addr,
                ping: Micros::new(info.ping),
                sync: Micros::new(info.sync),
            },
            Wire::EpochAck(ack) => Self::EpochAck(ack.try_into()?),
            Wire::EpochNack(nack) => {
                Self::EpochNack { accepted: decode_epoch(nack.accepted, "epoch_nack.accepted")? }
            }
            Wire::Truncate(to) => Self::Truncate { to: to.try_into()? },
            Wire::Snapshot(head) => Self::Snapshot(head.try_into()?),
            Wire::SnapshotResume(resume) => Self::SnapshotResume {
                at: decode_required(resume.at, "snapshot_resume.at")?,
                from: resume.from,
            },
            Wire::SnapshotChunk(chunk) => Self::SnapshotChunk {
                from: chunk.from,
                bytes: payload_from_wire(&chunk.bytes),
                last: chunk.last,
            },
            Wire::SnapshotChunkAck(ack) => {
                Self::SnapshotChunkAck { upto: ack.upto, done: ack.done }
            }
            Wire::LogEntries(log) => Self::LogEntries { entries: decode_repeated(log.entries)? },
            Wire::LogEntriesAck(upto) => Self::LogEntriesAck { upto: upto.try_into()? },
            Wire::NewLeader(new) => Self::NewLeader {
                epoch: decode_epoch(new.epoch, "new_leader.epoch")?,
                end: decode_required(new.end, "new_leader.end")?,
            },
            Wire::NewLeaderAck(ack) => Self::NewLeaderAck {
                epoch: decode_epoch(ack.epoch, "new_leader_ack.epoch")?,
                end: decode_required(ack.end, "new_leader_ack.end")?,
                full: ack.full,
            },
            Wire::UpToDate(up_to_date) => Self::UpToDate {
                epoch: decode_epoch(up_to_date.epoch, "up_to_date.epoch")?,
                commit: decode_required(up_to_date.commit, "up_to_date.commit")?,
                full: up_to_date.full,
            },
            Wire::Propose(propose) => Self::Propose {
                epoch: decode_epoch(propose.epoch, "propose.epoch")?,
                entries: decode_repeated(propose.entries)?,
            },
            Wire::Ack(ack) => epoch_txid_from_wire(ack, |epoch, upto| Self::Ack { epoch, upto })?,
            Wire::Commit(commit) => {
                epoch_txid_from_wire(commit, |epoch, upto| Self::Commit { epoch, upto })?
            }
            Wire::Ping(ping) => Self::Ping {
                epoch: decode_epoch(ping.epoch, "ping.epoch")?,
                nonce: ping.nonce,
                commit: decode_required(ping.commit, "ping.commit")?,
                full: ping.full,
            },
            Wire::Alive(alive) => {
                Self::Alive { epoch: decode_epoch(alive.epoch, "alive.epoch")?, work: alive.work }
            }
            Wire::Report(report) => Self::Report { report: payload_from_wire(&report) },
            Wire::Pong(pong) => Self::Pong {
                epoch: decode_epoch(pong.epoch, "pong.epoch")?,
                nonce: pong.nonce,
                room: pong.room,
                full: pong.full,
                activated: pong.activated_membership.map_or(Ok(Txid::ZERO), Txid::try_from)?,
            },
            Wire::Forward(forward) => {
                Self::Forward { requests: decode_repeated(forward.requests)? }
            }
            Wire::ForwardRefused(refused) => Self::ForwardRefused {
                seqs: decode_repeated(refused.origins)?,
                why: refuse_reason_from_wire(refused.why)?.into(),
            },
            Wire::LeaderTransfer(transfer) => Self::LeaderTransfer {
                epoch: decode_epoch(transfer.epoch, "leader_transfer.epoch")?,
                successor: decode_node_id(transfer.successor, "leader_transfer.successor")?,
            },
            Wire::Probe(_) | Wire::ProbeReply(_) | Wire::KeyExchange(_) => {
                return Err(DecodeError::Invalid("message"));
            }
            Wire::ReadIndex(request) => Self::ReadIndex { id: request.id },
            Wire::ReadIndexAck(ack) => Self::ReadIndexAck {
                id: ack.id,
                index: decode_required(ack.index, "read_index_ack.index")?,
            },
        })
    }
}

fn epoch_txid_to_wire(epoch: Epoch, txid: Txid) -> wire::EpochTxid {
    wire::EpochTxid { epoch: epoch.get(), txid: Some(txid.into()) }
}

fn epoch_txid_from_wire(
    wire: wire::EpochTxid,
    make_message: impl FnOnce(Epoch, Txid) -> Message,
) -> Result<Message, DecodeError> {
    Ok(make_message(decode_epoch(wire.epoch, "epoch")?, decode_required(wire.txid, "txid")?))
}

impl From<&FollowerInfo> for wire::FollowerInfo {
    fn from(info: &FollowerInfo) -> Self {
        Self {
            node: info.node.get(),
            cluster: info.cluster.map(ClusterId::get),
            list: info.list.get(),
            incarnation: info.incarnation.get(),
            accepted: info.accepted.get(),
            membership: Some(info.membership.into()),
            versions: Some(info.versions.into()),
            client_addr: info.client_addr.clone(),
            lives: Some((&info.lives).into()),
        }
    }
}

impl TryFrom<wire::FollowerInfo> for FollowerInfo {
    type Error = DecodeError;

    fn try_from(wire: wire::FollowerInfo) -> Result<Self, DecodeError> {
        Ok(Self {
            node: decode_node_id(wire.node, "follower_info.node")?,
            cluster: wire.cluster.map(ClusterId::new),
            list: MemberListDigest::new(wire.list),
            incarnation: Incarnation::new(wire.incarnation),
            accepted: Epoch::new(wire.accepted),
            membership: decode_required(wire.membership, "follower_info.membership")?,
            versions: decode_required(wire.versions, "follower_info.versions")?,
            client_addr: wire.client_addr,
            lives: decode_required(wire.lives, "follower_info.lives")?,
        })
    }
}

impl From<EpochAck> for wire::EpochAck {
    fn from(ack: EpochAck) -> Self {
        Self {
            epoch: ack.epoch.get(),
            counted: ack.counted,
            current: ack.current.get(),
            last: Some(ack.last.into()),
            base: Some(ack.base.into()),
            commit: Some(ack.commit.into()),
            staged: ack.staged.map(|staged| wire::Staged {
                at: Some(staged.at.into()),
                received: staged.received,
                whole: staged.whole,
            }),
        }
    }
}

impl TryFrom<wire::EpochAck> for EpochAck {
    type Error = DecodeError;

    fn try_from(wire: wire::EpochAck) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: decode_epoch(wire.epoch, "epoch_ack.epoch")?,
            counted: wire.counted,
            current: Epoch::new(wire.current),
            last: decode_required(wire.last, "epoch_ack.last")?,
            base: decode_required(wire.base, "epoch_ack.base")?,
            commit: decode_required(wire.commit, "epoch_ack.commit")?,
            staged: wire.staged.map(SnapshotResumePoint::try_from).transpose()?,
        })
    }
}

impl TryFrom<wire::Staged> for SnapshotResumePoint {
    type Error = DecodeError;

    fn try_from(wire: wire::Staged) -> Result<Self, DecodeError> {
        let at = decode_required(wire.at, "staged.at")?;
        Ok(Self { at, received: wire.received, whole: wire.whole })
    }
}

impl From<&SnapshotHeader> for wire::SnapshotHead {
    fn from(head: &SnapshotHeader) -> Self {
        Self {
            at: Some(head.at.into()),
            membership: Some((&*head.membership).into()),
            digest: head.digest.get(),
            bytes: head.bytes,
        }
    }
}

impl TryFrom<wire::SnapshotHead> for SnapshotHeader {
    type Error = DecodeError;

    fn try_from(wire: wire::SnapshotHead) -> Result<Self, DecodeError> {
        Ok(Self {
            at: decode_required(wire.at, "snapshot.at")?,
            membership: decode_required(wire.membership, "snapshot.membership")?,
            digest: Digest::new(wire.digest),
            bytes: wire.bytes,
        })
    }
}

impl From<&ForwardedWrite> for payloads::Forwarded {
    fn from(forwarded: &ForwardedWrite) -> Self {
        Self { origin: Some(forwarded.origin.into()), body: Some(forwarded.body.clone()) }
    }
}

impl TryFrom<payloads::Forwarded> for ForwardedWrite {
    type Error = DecodeError;

    fn try_from(wire: payloads::Forwarded) -> Result<Self, DecodeError> {
        Ok(Self {
            origin: decode_required::<_, RequestOrigin>(wire.origin, "forwarded.origin")?,
            body: wire.body.unwrap_or_else(|| Payload::from(Vec::new())),
        })
    }
}
