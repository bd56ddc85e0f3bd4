//! Clients of the ZooKeeper port.

use crate::cluster::{ClientConn, Cluster};
use crate::node::ClientPort;
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, ReplyHeader, Request, Response, split_frame,
};
use zabkeeper_zookeeper::{EVENT_XID, Opcode};

const SESSION_TIMEOUT_MILLIS: i32 = 30_000;

pub(crate) struct ZooKeeperClients {
    conns: Vec<ClientConn>,
    /// The opcodes of all requests so far. The first has the xid 1.
    opcodes: Vec<Opcode>,
}

/// At most one request for each client. They are sent at the same time.
pub(crate) type Round = Vec<Request>;

#[derive(Default)]
pub(crate) struct Received {
    pub(crate) responses: Vec<Response>,
    pub(crate) event_count: usize,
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
        Self { conns, opcodes: Vec::new() }
    }

    /// Calls `measure` with a function that does only the work of the nodes.
    pub(crate) fn execute(
        &mut self,
        cluster: &mut Cluster,
        rounds: &[Round],
        measure: impl FnOnce(&mut dyn FnMut()),
    ) -> Received {
        let packets: Vec<_> = rounds.iter().map(|round| self.encode(round)).collect();
        measure(&mut || packets.iter().for_each(|round| cluster.execute(&self.conns, round)));
        let received = self.receive(cluster);
        assert_eq!(received.responses.len(), rounds.iter().map(Vec::len).sum::<usize>());
        received
    }

    fn encode(&mut self, requests: &[Request]) -> Vec<Vec<u8>> {
        let mut packets = vec![Vec::new(); requests.len()];
        for (request, packet) in requests.iter().zip(&mut packets) {
            self.opcodes.push(request.opcode());
            request.encode(self.opcodes.len() as i32, packet);
        }
        packets
    }

    fn receive(&self, cluster: &mut Cluster) -> Received {
        let bytes: Vec<u8> = self.conns.iter().flat_map(|conn| cluster.take_bytes(*conn)).collect();
        let mut unread = bytes.as_slice();
        let mut received = Received::default();
        while !unread.is_empty() {
            let (packet, rest) = split_packet(unread);
            let (header, record) = ReplyHeader::decode(packet).expect("a valid header");
            if header.xid == EVENT_XID {
                received.event_count += 1;
            } else {
                let opcode = self.opcodes[header.xid as usize - 1];
                let response = Response::decode(opcode, header, record).expect("a valid reply");
                received.responses.push(response);
            }
            unread = rest;
        }
        received
    }
}

/// Returns the first packet, and the bytes after it.
fn split_packet(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (packet, length) = split_frame(bytes).expect("a valid length").expect("a complete packet");
    (packet, &bytes[length..])
}
