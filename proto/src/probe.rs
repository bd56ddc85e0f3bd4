//! Probes, with which a node finds out to which ensemble another node belongs. A probe and its
//! reply are the only messages on their connection.

use crate::convert::decode_required;
use crate::frame::{self, Frame, Kind};
use crate::wire;
use crate::wire::peer_message::Message as Wire;
use prost::Message as _;
use zabkeeper_core::types::{ClusterId, Incarnation, Revision, Version};
use zabkeeper_core::zab::{Probe, ProbeReply, SenderRecord};

/// Appends the probe to `out` as a complete frame.
pub fn encode(probe: &Probe, out: &mut Vec<u8>) {
    let election = probe.election_addr.clone();
    write_peer_message(
        Wire::Probe(wire::Probe { election, incarnation: probe.incarnation.get() }),
        out,
    );
}

/// The probe in a frame. `None` if the frame contains anything else.
pub fn decode(frame: &Frame<'_>) -> Option<Probe> {
    let Wire::Probe(probe) = decode_peer_message(frame)? else { return None };
    Some(Probe { election_addr: probe.election, incarnation: Incarnation::new(probe.incarnation) })
}

/// Appends the reply to `out` as a complete frame.
pub fn encode_reply(reply: &ProbeReply, out: &mut Vec<u8>) {
    let reply = wire::ProbeReply {
        cluster: reply.cluster.map(ClusterId::get),
        membership: Some(reply.membership_version.into()),
        revision: reply.revision.get(),
        serving: reply.serving,
        same_disk: match reply.sender {
            SenderRecord::Unknown => None,
            SenderRecord::SameDisk => Some(true),
            SenderRecord::OtherDisk => Some(false),
        },
    };
    write_peer_message(Wire::ProbeReply(reply), out);
}

/// The reply in a frame. `None` if the frame contains anything else.
pub fn decode_reply(frame: &Frame<'_>) -> Option<ProbeReply> {
    let Wire::ProbeReply(reply) = decode_peer_message(frame)? else { return None };
    Some(ProbeReply {
        cluster: reply.cluster.map(ClusterId::new),
        membership_version: decode_required(reply.membership, "probe_reply.membership").ok()?,
        revision: Revision::new(reply.revision),
        serving: reply.serving,
        sender: match reply.same_disk {
            None => SenderRecord::Unknown,
            Some(true) => SenderRecord::SameDisk,
            Some(false) => SenderRecord::OtherDisk,
        },
    })
}

pub(crate) fn write_peer_message(message: Wire, out: &mut Vec<u8>) {
    let frame_start = frame::begin(out, Kind::Peer, Version::FIRST);
    wire::PeerMessage { message: Some(message) }.encode_raw(out);
    frame::finish(out, frame_start);
}

pub(crate) fn decode_peer_message(frame: &Frame<'_>) -> Option<Wire> {
    wire::PeerMessage::decode(frame.body()).ok()?.message
}
