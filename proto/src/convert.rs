//! Conversions between the core's types and the generated protobuf types, for parts that occur in
//! several messages. Decoding also validates the values.

use crate::error::DecodeError;
use crate::fast_path::payloads;
use crate::wire;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, Digest, Epoch, Incarnation, NodeId, Payload, Revision, Txid, Version,
    VersionRange, WallTime,
};
use zabkeeper_core::zab::{
    Addresses, BootTokens, ChangeStatus, Entry, EntryBody, Member, MemberChanges, MemberKind,
    Membership, Position, RecordedToken, RequestOrigin, TargetRole,
};
use zabkeeper_tree::api::Refusal;

/// The wildcard arm of a `match` on a `#[non_exhaustive]` enum of the core. It is never reached:
/// this crate requires the core of its own release, and every caller denies clippy's
/// `wildcard_enum_match_arm`, which reports a variant that the arm would cover.
pub(crate) fn unknown_variant() -> ! {
    unreachable!("the codec lacks a variant of the core's API")
}

/// Converts a required field from its protobuf form. If it is missing, the error contains `name`.
pub(crate) fn decode_required<W, D>(field: Option<W>, name: &'static str) -> Result<D, DecodeError>
where
    D: TryFrom<W, Error = DecodeError>,
{
    field.ok_or(DecodeError::Missing(name))?.try_into()
}

/// Converts a repeated field from its protobuf form.
pub(crate) fn decode_repeated<W, D>(list: Vec<W>) -> Result<Vec<D>, DecodeError>
where
    D: TryFrom<W, Error = DecodeError>,
{
    list.into_iter().map(D::try_from).collect()
}

/// Decodes a node's id. Fails if it is 0.
pub(crate) fn decode_node_id(raw: u32, name: &'static str) -> Result<NodeId, DecodeError> {
    match raw {
        0 => Err(DecodeError::Invalid(name)),
        raw => Ok(NodeId::new(raw)),
    }
}

/// Decodes the epoch of a leader. Fails if it is 0.
pub(crate) fn decode_epoch(raw: u64, name: &'static str) -> Result<Epoch, DecodeError> {
    match raw {
        0 => Err(DecodeError::Invalid(name)),
        raw => Ok(Epoch::new(raw)),
    }
}

/// Decodes the txid of an entry. Fails if it is zero.
pub(crate) fn decode_entry_txid(
    field: Option<wire::Txid>,
    name: &'static str,
) -> Result<Txid, DecodeError> {
    let txid: Txid = decode_required(field, name)?;
    if txid.is_zero() {
        return Err(DecodeError::Invalid(name));
    }
    Ok(txid)
}

/// Converts a revision from its protobuf value. Returns `None` for impossibly high revisions, so
/// that later calculations cannot overflow.
pub(crate) fn decode_revision(raw: u64) -> Option<Revision> {
    const REVISION_LIMIT: u64 = 1 << 62;
    (raw < REVISION_LIMIT).then_some(Revision::new(raw))
}

/// Converts a payload to the type that prost encodes, without copying the bytes.
pub(crate) fn payload_to_wire(payload: &Payload) -> Bytes {
    struct PayloadOwner(Payload);
    impl AsRef<[u8]> for PayloadOwner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(PayloadOwner(payload.clone()))
}

/// Copies decoded bytes into a payload.
pub(crate) fn payload_from_wire(bytes: &Bytes) -> Payload {
    Payload::from(&**bytes)
}

impl From<Txid> for wire::Txid {
    fn from(txid: Txid) -> Self {
        Self { epoch: txid.epoch().get(), counter: txid.counter() }
    }
}

impl TryFrom<wire::Txid> for Txid {
    type Error = DecodeError;

    fn try_from(wire: wire::Txid) -> Result<Self, DecodeError> {
        Self::new(Epoch::new(wire.epoch), wire.counter).ok_or(DecodeError::Invalid("txid"))
    }
}

impl From<Position> for wire::Position {
    fn from(position: Position) -> Self {
        Self {
            txid: Some(position.txid.into()),
            revision: position.revision.get(),
            time_ms: position.time.as_millis(),
            chain: position.chain.get(),
        }
    }
}

impl TryFrom<wire::Position> for Position {
    type Error = DecodeError;

    fn try_from(wire: wire::Position) -> Result<Self, DecodeError> {
        let txid: Txid = decode_required(wire.txid, "position.txid")?;
        if txid.is_zero() && wire.chain != 0 {
            return Err(DecodeError::Invalid("position.chain"));
        }
        let revision = decode_revision(wire.revision)
            .filter(|revision| txid.is_zero() == (*revision == Revision::ZERO))
            .ok_or(DecodeError::Invalid("position.revision"))?;
        let time = WallTime::from_millis(wire.time_ms);
        Ok(Self { txid, revision, time, chain: Digest::new(wire.chain) })
    }
}

impl From<VersionRange> for wire::Versions {
    fn from(versions: VersionRange) -> Self {
        let [oldest, newest] = [versions.oldest(), versions.newest()].map(version_to_wire);
        Self { oldest, newest }
    }
}

/// Converts a version to the integer type of protobuf fields.
pub(crate) fn version_to_wire(version: Version) -> u32 {
    u32::from(version.get())
}

pub(crate) fn decode_version(raw: u32, field: &'static str) -> Result<Version, DecodeError> {
    match u8::try_from(raw) {
        Ok(raw @ 1..) => Ok(Version::new(raw)),
        _ => Err(DecodeError::Invalid(field)),
    }
}

impl TryFrom<wire::Versions> for VersionRange {
    type Error = DecodeError;

    fn try_from(wire: wire::Versions) -> Result<Self, DecodeError> {
        let oldest = decode_version(wire.oldest, "versions.oldest")?;
        let newest = decode_version(wire.newest, "versions.newest")?;
        Self::new(oldest, newest).ok_or(DecodeError::Invalid("versions"))
    }
}

pub(crate) fn member_kind_to_wire(kind: MemberKind) -> i32 {
    i32::from(match kind {
        MemberKind::Voter => wire::MemberKind::Voter,
        MemberKind::Learner => wire::MemberKind::Learner,
    })
}

pub(crate) fn member_kind_from_wire(value: i32) -> Result<MemberKind, DecodeError> {
    match wire::MemberKind::try_from(value) {
        Ok(wire::MemberKind::Voter) => Ok(MemberKind::Voter),
        Ok(wire::MemberKind::Learner) => Ok(MemberKind::Learner),
        Ok(wire::MemberKind::Unspecified) | Err(_) => {
            Err(DecodeError::Unknown { field: "member.kind", value })
        }
    }
}

pub(crate) fn target_role_to_wire(role: TargetRole) -> i32 {
    i32::from(match role {
        TargetRole::Voter => wire::TargetRole::Voter,
        TargetRole::Learner => wire::TargetRole::Learner,
        TargetRole::Removed => wire::TargetRole::Removed,
    })
}

/// Converts a member's future role from its protobuf value. `None` if the member keeps its role.
pub(crate) fn target_role_from_wire(value: i32) -> Result<Option<TargetRole>, DecodeError> {
    match wire::TargetRole::try_from(value) {
        Ok(wire::TargetRole::Unspecified) => Ok(None),
        Ok(wire::TargetRole::Voter) => Ok(Some(TargetRole::Voter)),
        Ok(wire::TargetRole::Learner) => Ok(Some(TargetRole::Learner)),
        Ok(wire::TargetRole::Removed) => Ok(Some(TargetRole::Removed)),
        Err(_) => Err(DecodeError::Unknown { field: "member.target_role", value }),
    }
}

impl From<(&str, &str)> for wire::Address {
    fn from((purpose, address): (&str, &str)) -> Self {
        Self { purpose: purpose.to_owned(), address: address.to_owned() }
    }
}

pub(crate) fn addresses_from_wire(list: Vec<wire::Address>) -> Result<Addresses, DecodeError> {
    if !list.is_sorted_by(|a, b| a.purpose < b.purpose) {
        return Err(DecodeError::Invalid("member.addresses: their order"));
    }
    if list.first().is_some_and(|first| first.purpose.is_empty()) {
        return Err(DecodeError::Missing("address.purpose"));
    }
    let mut addresses = Addresses::default();
    for wire::Address { purpose, address } in list {
        addresses.set(purpose, address);
    }
    Ok(addresses)
}

impl From<&Membership> for wire::Membership {
    fn from(membership: &Membership) -> Self {
        let members = membership.members().iter();
        let changes = membership.changes();
        let target_role_of =
            |id| changes.targets.get(id).map_or(0, |role| target_role_to_wire(*role));
        Self {
            version: Some(membership.version().into()),
            cluster: membership.cluster().map(ClusterId::get),
            feature_level: match membership.level() {
                Version::FIRST => 0,
                level => level.get().into(),
            },
            max_node_id: changes.last_id.get(),
            change_status: changes.status.as_ref().map(wire::ChangeStatus::from),
            recent_changes: changes.recent.iter().map(wire::MemberChange::from).collect(),
            members: members
                .map(|(id, member)| wire::Member {
                    node: id.get(),
                    kind: member_kind_to_wire(member.kind),
                    incarnation: member.incarnation.map(Incarnation::get),
                    addresses: member.addresses.iter().map(wire::Address::from).collect(),
                    life: member.life.map(wire::Recorded::from),
                    target_role: target_role_of(id),
                })
                .collect(),
        }
    }
}

impl TryFrom<wire::Membership> for Membership {
    type Error = DecodeError;

    fn try_from(wire: wire::Membership) -> Result<Self, DecodeError> {
        if wire.members.is_empty() {
            return Err(DecodeError::Missing("membership.members"));
        }
        let mut members = BTreeMap::new();
        let mut targets = BTreeMap::new();
        for member in wire.members {
            let id = decode_node_id(member.node, "member.node")?;
            if members.last_key_value().is_some_and(|(last, _)| *last >= id) {
                return Err(DecodeError::Invalid("membership.members: their order"));
            }
            if let Some(role) = target_role_from_wire(member.target_role)? {
                targets.insert(id, role);
            }
            let member = Member {
                kind: member_kind_from_wire(member.kind)?,
                addresses: addresses_from_wire(member.addresses)?,
                incarnation: member.incarnation.map(Incarnation::new),
                life: member.life.map(RecordedToken::try_from).transpose()?,
            };
            members.insert(id, member);
        }
        let version: Txid = decode_required(wire.version, "membership.version")?;
        let level = match wire.feature_level {
            0 => Version::FIRST,
            1 => return Err(DecodeError::Invalid("membership.feature_level")),
            // Accept feature levels that this release does not support: the node checks the level
            // when the membership takes effect.
            level => Version::new(u8::try_from(level).unwrap_or(u8::MAX)),
        };
        let last_id = NodeId::new(wire.max_node_id);
        let status = wire.change_status.map(ChangeStatus::try_from).transpose()?;
        let recent = decode_repeated(wire.recent_changes)?;
        let changes = MemberChanges { targets, last_id, recent, status };
        match wire.cluster.map(ClusterId::new) {
            None if version.is_zero() && level == Version::FIRST && changes.is_empty() => {
                Ok(Self::initial(members))
            }
            Some(cluster) if !version.is_zero() => {
                Ok(Self::new(version, cluster, members).with_level(level).with_changes(changes))
            }
            _ => Err(DecodeError::Invalid("membership.cluster")),
        }
    }
}

impl TryFrom<wire::Membership> for Arc<Membership> {
    type Error = DecodeError;

    fn try_from(wire: wire::Membership) -> Result<Self, DecodeError> {
        Membership::try_from(wire).map(Self::new)
    }
}

impl From<RecordedToken> for wire::Recorded {
    fn from(recorded: RecordedToken) -> Self {
        Self { at: Some(recorded.at.into()), life: recorded.life.get() }
    }
}

impl TryFrom<wire::Recorded> for RecordedToken {
    type Error = DecodeError;

    fn try_from(wire: wire::Recorded) -> Result<Self, DecodeError> {
        Ok(Self { at: decode_entry_txid(wire.at, "recorded.at")?, life: BootToken::new(wire.life) })
    }
}

impl From<&BootTokens> for wire::Lives {
    fn from(boot_tokens: &BootTokens) -> Self {
        Self {
            recorded: boot_tokens.recorded.map(wire::Recorded::from),
            drawn: boot_tokens.drawn.iter().map(|boot_token| boot_token.get()).collect(),
        }
    }
}

impl TryFrom<wire::Lives> for BootTokens {
    type Error = DecodeError;

    fn try_from(wire: wire::Lives) -> Result<Self, DecodeError> {
        if wire.drawn.len() > Self::MAX_RECENT {
            return Err(DecodeError::Invalid("lives.drawn: too many"));
        }
        Ok(Self {
            recorded: wire.recorded.map(RecordedToken::try_from).transpose()?,
            drawn: wire.drawn.into_iter().map(BootToken::new).collect(),
        })
    }
}

pub(crate) fn boot_tokens_to_wire(boot_tokens: &[(NodeId, BootToken)]) -> wire::NodeLives {
    let to_wire = |(node, boot_token): &(NodeId, BootToken)| wire::NodeLife {
        node: node.get(),
        life: boot_token.get(),
    };
    wire::NodeLives { lives: boot_tokens.iter().map(to_wire).collect() }
}

fn boot_tokens_from_wire(wire: wire::NodeLives) -> Result<Vec<(NodeId, BootToken)>, DecodeError> {
    let mut boot_tokens: Vec<(NodeId, BootToken)> = Vec::with_capacity(wire.lives.len());
    for node_token in wire.lives {
        let id = decode_node_id(node_token.node, "entry.lives.node")?;
        if boot_tokens.last().is_some_and(|(last, _)| *last >= id) {
            return Err(DecodeError::Invalid("entry.lives: their order"));
        }
        boot_tokens.push((id, BootToken::new(node_token.life)));
    }
    if boot_tokens.is_empty() { Err(DecodeError::Missing("entry.lives")) } else { Ok(boot_tokens) }
}

impl From<RequestOrigin> for wire::Origin {
    fn from(origin: RequestOrigin) -> Self {
        Self { boot: origin.boot, seq: origin.seq }
    }
}

impl TryFrom<wire::Origin> for RequestOrigin {
    type Error = DecodeError;

    fn try_from(wire: wire::Origin) -> Result<Self, DecodeError> {
        Ok(Self { boot: wire.boot, seq: wire.seq })
    }
}

impl TryFrom<payloads::Entry> for Entry {
    type Error = DecodeError;

    fn try_from(wire: payloads::Entry) -> Result<Self, DecodeError> {
        use payloads::Body as Wire;
        let txid = decode_entry_txid(wire.txid, "entry.txid")?;
        let body = match wire.body.ok_or(DecodeError::Missing("entry.body"))? {
            Wire::Command(command) => EntryBody::Command(command),
            Wire::Membership(membership) => EntryBody::Membership(membership.try_into()?),
            Wire::BootTokens(boot_tokens) => EntryBody::Lives(boot_tokens_from_wire(boot_tokens)?),
        };
        if matches!(&body, EntryBody::Membership(membership) if membership.version() != txid) {
            return Err(DecodeError::Invalid("entry.membership.version"));
        }
        let revision = decode_revision(wire.revision)
            .filter(|revision| *revision != Revision::ZERO)
            .ok_or(DecodeError::Invalid("entry.revision"))?;
        Ok(Self {
            txid,
            prev: decode_required(wire.prev, "entry.prev")?,
            revision,
            time: WallTime::from_millis(wire.time_ms),
            origin: wire.origin.map(RequestOrigin::try_from).transpose()?,
            body,
            chain: Digest::new(wire.chain),
        })
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn refuse_reason_to_wire(reason: Refusal) -> i32 {
    use wire::RefuseReason as Wire;
    i32::from(match reason {
        Refusal::NoLeader => Wire::NoLeader,
        Refusal::Busy => Wire::Busy,
        Refusal::TooLarge => Wire::TooLarge,
        Refusal::Stopping => Wire::Stopping,
        Refusal::Full => Wire::Full,
        Refusal::NoSpace => Wire::NoSpace,
        Refusal::TimedOut => Wire::TimedOut,
        Refusal::Unsupported => Wire::Unsupported,
        Refusal::PermissionDenied => Wire::PermissionDenied,
        Refusal::AuthenticationRequired => Wire::AuthenticationRequired,
        Refusal::TlsRequired => Wire::TlsRequired,
        Refusal::Other => Wire::Other,
        _ => unknown_variant(),
    })
}

/// Converts the reason for a refusal from its protobuf value.
pub(crate) fn refuse_reason_from_wire(value: i32) -> Result<Refusal, DecodeError> {
    use wire::RefuseReason as Wire;
    match Wire::try_from(value) {
        Ok(Wire::NoLeader) => Ok(Refusal::NoLeader),
        Ok(Wire::Busy) => Ok(Refusal::Busy),
        Ok(Wire::TooLarge) => Ok(Refusal::TooLarge),
        Ok(Wire::Stopping) => Ok(Refusal::Stopping),
        Ok(Wire::Full) => Ok(Refusal::Full),
        Ok(Wire::NoSpace) => Ok(Refusal::NoSpace),
        Ok(Wire::TimedOut) => Ok(Refusal::TimedOut),
        Ok(Wire::Unsupported) => Ok(Refusal::Unsupported),
        Ok(Wire::PermissionDenied) => Ok(Refusal::PermissionDenied),
        Ok(Wire::AuthenticationRequired) => Ok(Refusal::AuthenticationRequired),
        Ok(Wire::TlsRequired) => Ok(Refusal::TlsRequired),
        Ok(Wire::Other) | Err(_) => Ok(Refusal::Other),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("refuse reason")),
    }
}
