//! The client's end of a ZooKeeper connection: framing, xids and the limit on open requests.

use super::wire;
use crate::check::zookeeper::connection::{ConnectionChecker, PendingRequest};
use crate::check::zookeeper::model::ZkModel;
use crate::violation::{Violation, fail};
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{AclScheme, ZkEvent, ZkId, ZkRead, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{ConnectRequest, ConnectResponse, ReplyHeader, split_frame};
use zabkeeper_zookeeper::{AUTH_XID, EVENT_XID, PING_XID, SET_WATCHES_XID};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LinkState {
    Dialling,
    Handshaking,
    Established,
}

/// A decoded packet from the node.
#[derive(Debug)]
pub(super) enum InboundPacket {
    Handshake(ConnectResponse),
    /// With its zxid.
    Event((ZkEvent, i64)),
    Reply {
        pending: PendingRequest,
        zxid: Revision,
        response: ZkResponse,
    },
}

#[derive(Debug)]
pub(super) struct Link {
    /// No two connections have the same address.
    pub(super) address: Ipv4Addr,
    pub(super) state: LinkState,
    /// The connection's ids, including those of queued auth packets.
    ids: Vec<ZkId>,
    pub(super) checker: ConnectionChecker,
    /// Requests that are not sent yet.
    pub(super) queue: VecDeque<ZkRequest>,
    pub(super) last_sent_at: u64,
    pub(super) last_received_at: u64,
    pub(super) input: Vec<u8>,
    pub(super) output: Vec<u8>,
    last_xid: i32,
}

impl Link {
    pub(super) fn new(address: Ipv4Addr, now: u64) -> Self {
        let ids = vec![ZkId { scheme: AclScheme::Ip, id: address.to_string() }];
        Self {
            address,
            state: LinkState::Dialling,
            checker: ConnectionChecker::new(ids.clone().into()),
            ids,
            queue: VecDeque::new(),
            last_sent_at: now,
            last_received_at: now,
            input: Vec::new(),
            output: Vec::new(),
            last_xid: 0,
        }
    }

    pub(super) fn send_handshake(&mut self, request: &ConnectRequest, now: u64) {
        request.encode(&mut self.output);
        self.state = LinkState::Handshaking;
        self.last_sent_at = now;
    }

    pub(super) fn queue_auth(&mut self, user: ZkId) {
        if !self.ids.contains(&user) {
            self.ids.push(user);
            self.queue.push_back(ZkRequest::SetIds(self.ids.clone().into()));
        }
    }

    /// Sends queued requests until `max_pending` are unanswered.
    pub(super) fn send_queued(&mut self, max_pending: usize, now: u64, model: &mut ZkModel) {
        while self.checker.pending.len() < max_pending
            && let Some(request) = self.queue.pop_front()
        {
            self.send(request, now, model);
        }
    }

    pub(super) fn send(&mut self, request: ZkRequest, now: u64, model: &mut ZkModel) {
        let xid = match &request {
            ZkRequest::Read { read: ZkRead::Nothing, .. } => PING_XID,
            ZkRequest::Read { read: ZkRead::SetWatches { .. }, .. } => SET_WATCHES_XID,
            ZkRequest::SetIds(_) => AUTH_XID,
            _ => {
                self.last_xid += 1;
                self.last_xid
            }
        };
        wire::to_request(&request).encode(xid, &mut self.output);
        self.checker.on_sent(xid, request, now, model);
        self.last_sent_at = now;
    }

    /// Takes the next complete packet from the input.
    pub(super) fn next_inbound(&mut self) -> Result<Option<InboundPacket>, Violation> {
        let packet = match split_frame(&self.input) {
            Ok(None) => return Ok(None),
            Ok(Some((packet, consumed_bytes))) => {
                let packet = packet.to_vec();
                self.input.drain(..consumed_bytes);
                packet
            }
            Err(_) => fail!("ZooKeeperReply (80)", "{:?} has an invalid length", self.input),
        };
        match self.decode(&packet) {
            Some(inbound) => Ok(Some(inbound)),
            None => fail!(
                "ZooKeeperReply (80)",
                "{packet:?} is neither an event nor the reply to {:?}",
                self.checker.pending.front()
            ),
        }
    }

    fn decode(&mut self, packet: &[u8]) -> Option<InboundPacket> {
        if self.state != LinkState::Established {
            self.state = LinkState::Established;
            return ConnectResponse::decode(packet).ok().map(InboundPacket::Handshake);
        }
        let (header, record) = ReplyHeader::decode(packet).ok()?;
        if header.xid == EVENT_XID {
            return Some(InboundPacket::Event((wire::decode_event(record)?, header.zxid)));
        }
        let oldest = self.checker.pending.front().filter(|pending| pending.xid == header.xid)?;
        let response = wire::decode_reply(&oldest.request, header, record)?;
        let zxid = Revision::new(header.zxid.try_into().ok()?);
        Some(InboundPacket::Reply { pending: self.checker.pending.pop_front()?, zxid, response })
    }
}
