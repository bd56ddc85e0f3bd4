//! Election datagrams.
//!
//! ```text
//! 0          4          8        9        10
//! +----------+----------+--------+--------+---------------------------+
//! | "Zabk"   | checksum | oldest | newest | Datagram of election.proto|
//! +----------+----------+--------+--------+---------------------------+
//! ```
//!
//! The checksum is the big-endian CRC32C of everything after it. A release can read the datagram if
//! it supports a version from `oldest` to `newest`. A release that only adds fields must keep 1 as
//! the oldest version, so that earlier releases can read its datagrams.

use crate::convert::{decode_epoch, decode_node_id, decode_required, member_kind_to_wire};
use crate::error::DecodeError;
use crate::wire;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    ClusterId, Epoch, Incarnation, MemberListDigest, Micros, NodeId, Round, Version, VersionRange,
};
use zabkeeper_core::zab::{
    Addresses, Candidate, MemberKind, Membership, PeerState, Rejection, ReplayStamp, Vote,
};

/// The datagram versions that this release can read. The headers of its own datagrams contain the
/// same range.
pub const DATAGRAM_VERSIONS: VersionRange = VersionRange::upto(Version::FIRST);

/// Maximum size of a datagram that contains a vote, in bytes.
pub const MAX_VOTE_BYTES: usize = 512;

/// Maximum size of a datagram in bytes. Datagrams of this size are normally not fragmented.
pub const MAX_DATAGRAM_BYTES: usize = 1200;

const MAGIC: [u8; 4] = *b"Zabk";
const HEADER_BYTES: usize = 10;

/// A message that nodes send over UDP.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::large_enum_variant, reason = "it is handled at once, and most are votes")]
pub enum Datagram {
    /// A vote in the election.
    Vote(Vote),
    /// The sender refuses to talk to the receiver.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Rejected {
        from: NodeId,
        reason: Rejection,
        /// Number of members that the encoder has removed from the list in `reason` to shorten the
        /// datagram. Senders pass 0, and the encoder replaces it with the real number.
        omitted_members: u32,
    },
}

impl Datagram {
    /// Like [`encode_datagram`], but never omits the receiver `to` from a list of members. A
    /// receiver that does not know its ensemble's id yet accepts only lists that contain the
    /// receiver itself.
    pub fn encode_for(&self, to: NodeId) -> Vec<u8> {
        encode(self, Some(to))
    }
}

/// Encodes a datagram in at most [`MAX_DATAGRAM_BYTES`] bytes. If a list of members is too long,
/// this function first omits the details that are not needed to find the members. If that is not
/// enough, it omits learners, and then the oldest voters, which the receiver probably knows. The
/// datagram contains the number of omitted members.
pub fn encode_datagram(datagram: &Datagram) -> Vec<u8> {
    encode(datagram, None)
}

fn encode(datagram: &Datagram, to: Option<NodeId>) -> Vec<u8> {
    let mut message = wire::Datagram::from(datagram);
    let is_too_long =
        |message: &wire::Datagram| HEADER_BYTES + message.encoded_len() > MAX_DATAGRAM_BYTES;
    if is_too_long(&message) {
        omit_member_details(&mut message);
    }
    while is_too_long(&message) && omit_one_member(&mut message, to) {}
    let versions = [DATAGRAM_VERSIONS.oldest().get(), DATAGRAM_VERSIONS.newest().get()];
    let body = message.encode_to_vec();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&versions), &body);
    [&MAGIC, &checksum.to_be_bytes(), versions.as_slice(), &body].concat()
}

/// Decodes a datagram. [`DecodeError::Version`] means that the sender runs an incompatible release.
/// The caller should count and ignore all invalid datagrams.
pub fn decode_datagram(bytes: &[u8]) -> Result<Datagram, DecodeError> {
    if bytes.len() > MAX_DATAGRAM_BYTES {
        return Err(DecodeError::TooLong { len: bytes.len(), limit: MAX_DATAGRAM_BYTES });
    }
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(DecodeError::TooShort(bytes.len()));
    };
    let [m0, m1, m2, m3, c0, c1, c2, c3, oldest, newest] = *header;
    if [m0, m1, m2, m3] != MAGIC {
        return Err(DecodeError::BadMagic);
    }
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&[oldest, newest]), body);
    if checksum != u32::from_be_bytes([c0, c1, c2, c3]) {
        return Err(DecodeError::Checksum);
    }
    let [oldest, newest] = [oldest, newest].map(Version::new);
    let versions = VersionRange::new(oldest, newest).ok_or(DecodeError::Invalid("versions"))?;
    if DATAGRAM_VERSIONS.common(versions).is_none() {
        return Err(DecodeError::Version { got: newest, supported: DATAGRAM_VERSIONS });
    }
    wire::Datagram::decode(body)?.try_into()
}

/// Shortens a rejection by removing the history of membership changes, and the addresses that
/// clients connect to.
fn omit_member_details(message: &mut wire::Datagram) {
    let Some((membership, _)) = rejection_membership_mut(message) else { return };
    membership.recent_changes.clear();
    for member in &mut membership.members {
        member.addresses.retain(|address| {
            matches!(address.purpose.as_str(), Addresses::ELECTION | Addresses::MESSAGE)
        });
    }
}

/// Removes the least useful member from the list of members in a rejection that is sent to the node
/// `to`. Returns false if there is no member to remove.
fn omit_one_member(message: &mut wire::Datagram, to: Option<NodeId>) -> bool {
    let Some((membership, omitted)) = rejection_membership_mut(message) else { return false };
    let voter = member_kind_to_wire(MemberKind::Voter);
    let least_useful = membership.members.iter().enumerate().min_by_key(|(_, member)| {
        (to == Some(NodeId::new(member.node)), member.kind == voter, member.node)
    });
    let Some(index) = least_useful.map(|(index, _)| index) else { return false };
    membership.members.remove(index);
    *omitted = omitted.saturating_add(1);
    true
}

/// The list of members in a rejection, and the number of members that were omitted from it.
fn rejection_membership_mut(
    message: &mut wire::Datagram,
) -> Option<(&mut wire::Membership, &mut u32)> {
    use wire::rejection::Why::{Redirect, WrongCluster};
    let Some(wire::datagram::Datagram::Rejected(rejected)) = &mut message.datagram else {
        return None;
    };
    let Some(wire::Rejection { why: Some(WrongCluster(membership) | Redirect(membership)) }) =
        &mut rejected.why
    else {
        return None;
    };
    Some((membership, &mut rejected.omitted))
}

impl From<&Datagram> for wire::Datagram {
    fn from(datagram: &Datagram) -> Self {
        use wire::datagram::Datagram as Kind;
        let datagram = match datagram {
            Datagram::Vote(vote) => Kind::Vote(vote.into()),
            Datagram::Rejected { from, reason, omitted_members: omitted } => {
                Kind::Rejected(wire::Rejected {
                    from: from.get(),
                    why: Some(reason.into()),
                    omitted: *omitted,
                })
            }
        };
        Self { datagram: Some(datagram) }
    }
}

impl TryFrom<wire::Datagram> for Datagram {
    type Error = DecodeError;

    fn try_from(wire: wire::Datagram) -> Result<Self, DecodeError> {
        use wire::datagram::Datagram as Kind;
        match wire.datagram.ok_or(DecodeError::Missing("datagram"))? {
            Kind::Vote(vote) => Ok(Self::Vote(vote.try_into()?)),
            Kind::Rejected(rejected) => Ok(Self::Rejected {
                from: decode_node_id(rejected.from, "rejected.from")?,
                reason: decode_required(rejected.why, "rejected.why")?,
                omitted_members: rejected.omitted,
            }),
        }
    }
}

impl From<&Vote> for wire::Vote {
    fn from(vote: &Vote) -> Self {
        use wire::vote::Stance as Kind;
        let epoch_to_wire =
            |epoch: Option<Epoch>| wire::Established { epoch: epoch.map(Epoch::get) };
        Self {
            from: vote.from.get(),
            cluster: vote.cluster.map(ClusterId::get),
            list: vote.list.get(),
            incarnation: vote.incarnation.get(),
            round: vote.round.get(),
            candidate: Some((&vote.candidate).into()),
            membership: Some(vote.membership.into()),
            own: Some((&vote.own).into()),
            abstains: vote.abstains,
            hears: vote.hears,
            stamp: Some(wire::Stamp {
                boot: vote.stamp.boot,
                seq: vote.stamp.seq,
                asks: vote.stamp.asks,
                answers: vote.stamp.answers,
            }),
            stance: Some(match vote.stance {
                PeerState::Looking => Kind::Looking(wire::Empty {}),
                PeerState::Following(epoch) => Kind::Following(epoch_to_wire(epoch)),
                PeerState::Leading(epoch) => Kind::Leading(epoch_to_wire(epoch)),
            }),
            lives: Some((&vote.lives).into()),
        }
    }
}

impl TryFrom<wire::Vote> for Vote {
    type Error = DecodeError;

    fn try_from(wire: wire::Vote) -> Result<Self, DecodeError> {
        use wire::vote::Stance as Kind;
        let epoch_from_wire = |established: wire::Established| {
            established.epoch.map(|raw| decode_epoch(raw, "vote.stance.epoch")).transpose()
        };
        Ok(Self {
            from: decode_node_id(wire.from, "vote.from")?,
            cluster: wire.cluster.map(ClusterId::new),
            list: MemberListDigest::new(wire.list),
            incarnation: Incarnation::new(wire.incarnation),
            stance: match wire.stance.ok_or(DecodeError::Missing("vote.stance"))? {
                Kind::Looking(wire::Empty {}) => PeerState::Looking,
                Kind::Following(state) => PeerState::Following(epoch_from_wire(state)?),
                Kind::Leading(state) => PeerState::Leading(epoch_from_wire(state)?),
            },
            round: Round::new(wire.round),
            candidate: decode_required(wire.candidate, "vote.candidate")?,
            membership: decode_required(wire.membership, "vote.membership")?,
            lives: decode_required(wire.lives, "vote.lives")?,
            own: decode_required(wire.own, "vote.own")?,
            abstains: wire.abstains,
            hears: wire.hears,
            stamp: decode_required(wire.stamp, "vote.stamp")?,
        })
    }
}

impl TryFrom<wire::Stamp> for ReplayStamp {
    type Error = DecodeError;

    fn try_from(wire: wire::Stamp) -> Result<Self, DecodeError> {
        let wire::Stamp { boot, seq, asks, answers } = wire;
        if boot == 0 {
            Err(DecodeError::Invalid("stamp.boot"))
        } else {
            Ok(Self { boot, seq, asks, answers })
        }
    }
}

impl From<&Candidate> for wire::Candidate {
    fn from(candidate: &Candidate) -> Self {
        Self {
            epoch: candidate.epoch.get(),
            txid: Some(candidate.txid.into()),
            node: candidate.node.get(),
        }
    }
}

impl TryFrom<wire::Candidate> for Candidate {
    type Error = DecodeError;

    fn try_from(wire: wire::Candidate) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: Epoch::new(wire.epoch),
            txid: decode_required(wire.txid, "candidate.txid")?,
            node: decode_node_id(wire.node, "candidate.node")?,
        })
    }
}

impl From<&Rejection> for wire::Rejection {
    fn from(reason: &Rejection) -> Self {
        use wire::rejection::Why;
        Self {
            why: Some(match reason {
                Rejection::WrongCluster { members } => Why::WrongCluster((&**members).into()),
                Rejection::WrongDisk => Why::WrongDisk(wire::Empty {}),
                Rejection::NotMember { version } => Why::NotMember((*version).into()),
                Rejection::NotBefore { epoch, wait } => {
                    Why::NotBefore(wire::NotBefore { epoch: epoch.get(), wait: wait.get() })
                }
                Rejection::Redirect { members } => Why::Redirect((&**members).into()),
                Rejection::OldDisk => Why::OldDisk(wire::Empty {}),
                Rejection::Version { speaks: supported } => Why::Version((*supported).into()),
            }),
        }
    }
}

impl TryFrom<wire::Rejection> for Rejection {
    type Error = DecodeError;

    fn try_from(wire: wire::Rejection) -> Result<Self, DecodeError> {
        use wire::rejection::Why;
        Ok(match wire.why.ok_or(DecodeError::Missing("rejection.why"))? {
            // An empty list of members is valid: only members may see the list, so other nodes get
            // an empty one.
            Why::WrongCluster(membership) if membership.members.is_empty() => {
                Self::WrongCluster { members: Arc::new(Membership::initial(BTreeMap::new())) }
            }
            Why::WrongCluster(membership) => {
                Self::WrongCluster { members: Arc::new(Membership::try_from(membership)?) }
            }
            Why::WrongDisk(wire::Empty {}) => Self::WrongDisk,
            Why::NotMember(version) => Self::NotMember { version: version.try_into()? },
            Why::NotBefore(not_before) => Self::NotBefore {
                epoch: decode_epoch(not_before.epoch, "rejection.not_before.epoch")?,
                wait: Micros::new(not_before.wait),
            },
            Why::Redirect(members) => {
                Self::Redirect { members: Arc::new(Membership::try_from(members)?) }
            }
            Why::OldDisk(wire::Empty {}) => Self::OldDisk,
            Why::Version(versions) => Self::Version { speaks: versions.try_into()? },
        })
    }
}
