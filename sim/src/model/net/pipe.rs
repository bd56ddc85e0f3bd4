//! Connections between machines: their ends, and the packets in transit to each.

use crate::model::size::{ITEM_OVERHEAD_BYTES, message_bytes};
use std::collections::VecDeque;
use std::fmt::Debug;
use zabkeeper_core::types::{ConnId, NodeId, Version};
use zabkeeper_core::zab::Message;
use zabkeeper_proto::client::{ClientReply, ClientRequest};

/// Packet in transit to one end of a connection.
#[derive(Clone, Debug)]
pub enum Packet {
    /// The connection is open. This is the first packet that the dialling side receives.
    Open,
    /// Message between nodes, with its sequence number.
    Message(u64, Message),
    /// Request of a client.
    Request(Box<ClientRequest>),
    /// Reply to a client.
    Reply(Box<ClientReply>),
    /// A part of the byte stream of a ZooKeeper connection.
    Bytes(Vec<u8>),
    /// The connection is closed or broken. This is the last packet that an end receives.
    Fin,
}

/// One end of a connection.
#[derive(Clone, Debug)]
pub struct PipeEnd {
    /// Machine at this end.
    pub node: NodeId,
    /// Start number of the process that holds this end, as in `Host::boot_count`; 0 for a client.
    pub boot: u64,
    /// Machine at the other end.
    pub peer: NodeId,
    /// Connection id at this end.
    pub conn: ConnId,
    /// Protocol version of the messages that this end sends.
    pub version: Version,
    /// False once the process has closed the connection, has learnt that it is closed, or has
    /// ended.
    pub open: bool,
    pub(crate) inbox: VecDeque<(u64, Packet)>,
    /// Bytes of messages in transit to this end, excluding forwarded requests.
    pub(crate) bytes_in_flight: u64,
    pub(crate) arrival_scheduled: bool,
    pub(crate) last_arrival_at: u64,
    /// Time at which the link will have carried all bytes sent from this end.
    pub(crate) busy_until: u64,
}

impl PipeEnd {
    /// Copies this end of a connection, but not the packets in transit to it.
    pub(crate) fn without_inbox(&self) -> Self {
        Self { inbox: VecDeque::new(), ..*self }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Pipe {
    pub ends: [PipeEnd; 2],
    pub broken: bool,
}

/// Lowest id of a machine that runs a client.
const FIRST_CLIENT_MACHINE: u32 = 1_000_000;

/// Machine of a client.
pub fn machine_of(client: u32) -> NodeId {
    NodeId::new(FIRST_CLIENT_MACHINE + client)
}

/// Client that runs on a machine, or `None` for the machine of a node.
pub fn client_of(machine: NodeId) -> Option<u32> {
    machine.get().checked_sub(FIRST_CLIENT_MACHINE)
}

/// Number of bytes of a packet that count towards the limit for data in transit to a peer.
/// Forwarded requests have their own limit, and the fixed overhead of a packet does not count.
pub(crate) fn flow_control_bytes(packet: &Packet) -> u64 {
    match packet {
        Packet::Message(_, Message::Forward { .. }) => 0,
        packet => packet_bytes(packet).saturating_sub(ITEM_OVERHEAD_BYTES),
    }
}

/// Size of a packet on a connection between nodes. Client traffic does not use up bandwidth, so its
/// size is 0.
pub fn packet_bytes(packet: &Packet) -> u64 {
    match packet {
        Packet::Message(_, message) => message_bytes(message),
        Packet::Open | Packet::Request(_) | Packet::Reply(_) | Packet::Bytes(_) | Packet::Fin => 0,
    }
}

/// Adds the sequence numbers of lost messages to `lost`. Does nothing if `lost` is `None`.
pub(super) fn record_lost(lost: &mut Option<Vec<u64>>, packets: impl IntoIterator<Item = Packet>) {
    if let Some(lost) = lost {
        lost.extend(packets.into_iter().filter_map(|packet| match packet {
            Packet::Message(seq, _) => Some(seq),
            Packet::Open
            | Packet::Request(_)
            | Packet::Reply(_)
            | Packet::Bytes(_)
            | Packet::Fin => None,
        }));
    }
}
