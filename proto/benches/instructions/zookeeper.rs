//! Clients of the ZooKeeper port.

use crate::cluster::{ClientConn, Cluster};
use crate::node::ClientPort;
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, ReplyHeader, Request, Response, split_frame,
};

const SESSION_TIMEOUT_MILLIS: i32 = 30_000;

pub(crate) struct ZooKeeperClients {
    pub(crate) conns: Vec<ClientConn>,
    last_xid: i32,
}

impl ZooKeeperClients {
    pub(crate) fn open_sessions(cluster: &mut Cluster, count: usize) -> Self {
        let conns = cluster.connect(count, ClientPort::ZooKeeper);
        let mut handshake = Vec::new();
        ConnectRequest::new(SESSION_TIMEOUT_MILLIS).encode(&mut handshake);
        cluster.execute(&conns, &vec![handshake; count]);
        for conn in &conns {
            let bytes = cluster.take_bytes(*conn);
            let session = ConnectResponse::decode(split_packet(&bytes).0).expect("a handshake");
            assert_ne!(session.session_id, 0, "the session was refused");
        }
        Self { conns, last_xid: 0 }
    }

    pub(crate) fn encode(&mut self, requests: &[Request]) -> Vec<Vec<u8>> {
        let mut packets = vec![Vec::new(); requests.len()];
        for (request, packet) in requests.iter().zip(&mut packets) {
            self.last_xid += 1;
            request.encode(self.last_xid, packet);
        }
        packets
    }

    /// Decodes the replies that all clients have received since the last call.
    pub(crate) fn take_responses(&self, cluster: &mut Cluster, opcode: Opcode) -> Vec<Response> {
        let bytes: Vec<u8> = self.conns.iter().flat_map(|conn| cluster.take_bytes(*conn)).collect();
        let mut unread = bytes.as_slice();
        let mut responses = Vec::new();
        while !unread.is_empty() {
            let (packet, rest) = split_packet(unread);
            let (header, record) = ReplyHeader::decode(packet).expect("a valid header");
            responses.push(Response::decode(opcode, header, record).expect("a valid reply"));
            unread = rest;
        }
        responses
    }
}

/// Returns the first packet, and the bytes after it.
fn split_packet(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (packet, length) = split_frame(bytes).expect("a valid length").expect("a complete packet");
    (packet, &bytes[length..])
}
