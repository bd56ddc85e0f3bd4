//! Three nodes with a simulated clock, whose network and disks have no delay.

use crate::node::{ClientPort, Node};
use std::mem;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, Instant, NodeId, Now, WallTime};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_proto::client::{self, ClientReply};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_tree::api::VerifiedIdentity;

pub(crate) const NODE_COUNT: usize = 3;
const START_WALL_MILLIS: u64 = 1_800_000_000_000;
const MAX_ELECTION_MILLIS: u64 = 10_000;

pub(crate) struct Cluster {
    nodes: Vec<Node>,
    elapsed_millis: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct ClientConn {
    node_index: usize,
    id: ConnId,
}

impl Cluster {
    /// Starts the nodes, and runs them until all of them serve clients.
    pub(crate) fn start() -> Self {
        let ids = (1..).map(NodeId::new).take(NODE_COUNT);
        let members = ids.clone().map(|id| (id, Member::initial(id.to_string(), id.to_string())));
        let membership = Arc::new(Membership::initial(members.collect()));
        let mut cluster = Self { nodes: Vec::new(), elapsed_millis: 1 };
        cluster.nodes = ids.map(|id| Node::start(id, &membership, cluster.now())).collect();
        while !cluster.nodes.iter().all(Node::is_serving) {
            assert!(cluster.elapsed_millis < MAX_ELECTION_MILLIS, "no leader was elected");
            cluster.run_until_idle();
        }
        cluster
    }

    /// Opens `count` connections, spread evenly over the nodes.
    pub(crate) fn connect(&mut self, count: usize, port: ClientPort) -> Vec<ClientConn> {
        let now = self.now();
        let node_indexes = (0..NODE_COUNT).cycle().take(count);
        let connect = |node_index: usize| ClientConn {
            node_index,
            id: self.nodes[node_index].accept_client(now, port),
        };
        node_indexes.map(connect).collect()
    }

    /// Like [`Self::connect`], for native clients with a certificate.
    pub(crate) fn connect_as(
        &mut self,
        count: usize,
        identity: &VerifiedIdentity,
    ) -> Vec<ClientConn> {
        let clients = self.connect(count, ClientPort::Native);
        for client in &clients {
            self.nodes[client.node_index].set_identity(client.id, identity.clone());
        }
        self.run_until_idle();
        clients
    }

    pub(crate) fn disconnect(&mut self, client: ClientConn) {
        let now = self.now();
        self.nodes[client.node_index].disconnect_client(now, client.id);
        self.run_until_idle();
    }

    /// Sends encoded requests in rounds. In each round, every client sends one request and waits
    /// for the reply.
    pub(crate) fn execute(&mut self, clients: &[ClientConn], requests: &[Vec<u8>]) {
        for round in requests.chunks(clients.len()) {
            let now = self.now();
            for (client, request) in clients.iter().zip(round) {
                self.nodes[client.node_index].receive_request(now, client.id, request);
            }
            self.run_until_idle();
        }
    }

    /// Returns the bytes that a client has received since the last call.
    pub(crate) fn take_bytes(&mut self, client: ClientConn) -> Vec<u8> {
        self.nodes[client.node_index].take_replies(client.id)
    }

    /// Like [`Self::take_bytes`], but decodes the replies of the native port.
    pub(crate) fn take_replies(&mut self, client: ClientConn) -> Vec<ClientReply> {
        let bytes = self.take_bytes(client);
        let mut unread = bytes.as_slice();
        let mut replies = Vec::new();
        while !unread.is_empty() {
            let parsed = frame::parse(unread, Kind::Reply, frame::MAX_REPLY_BODY);
            let frame = parsed.expect("a valid frame").expect("a complete frame");
            replies.push(client::decode_reply(&frame).expect("a valid reply"));
            unread = &unread[frame.encoded_len()..];
        }
        replies
    }

    fn now(&self) -> Now {
        Now {
            at: Instant::from_micros(self.elapsed_millis * 1_000),
            wall: WallTime::from_millis(START_WALL_MILLIS + self.elapsed_millis),
        }
    }

    /// Runs the nodes until none has work left, then advances the clock by a millisecond.
    fn run_until_idle(&mut self) {
        let now = self.now();
        while self.nodes.iter().any(|node| node.has_work(now)) {
            for node in self.nodes.iter_mut().filter(|node| node.has_work(now)) {
                node.run_iteration(now);
            }
            for sender in 0..NODE_COUNT {
                for (to, packet) in mem::take(&mut self.nodes[sender].outbox) {
                    self.nodes[to.get() as usize - 1].inbox.push(packet);
                }
            }
        }
        self.elapsed_millis += 1;
    }
}
