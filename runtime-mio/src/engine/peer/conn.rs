//! One connection between nodes.

use super::send_queue::{LongFrame, MAX_SOCKET_BACKLOG_BYTES, SendQueue};
use crate::engine::context::Context;
use crate::engine::ports::Port;
use crate::net::Conn;
use crate::tls::Established;
use crate::vote_keys::KeyId;
use std::io;
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId, Version};
use zabkeeper_proto::fragments::Reassembler;

/// A connection to another node.
pub(super) struct PeerConn {
    pub(super) conn: Conn,
    send_queue: SendQueue,
    /// The fragments of a long message that have arrived so far.
    pub(super) reassembler: Reassembler,
    /// The protocol version for messages to the node at the other end of the connection.
    pub(super) version: Version,
    pub(super) stage: PeerStage,
    /// True if the connection is in the list of connections with data to write.
    pub(super) is_dirty: bool,
    opened_at: Instant,
    /// The node that was dialled, or that has identified itself.
    pub(super) node: Option<NodeId>,
    pub(super) is_dialed: bool,
    /// The generation of the TLS files with which the other node's certificate was last verified.
    pub(super) tls_generation: u64,
    /// The key of a key exchange that the other node has not confirmed yet.
    pub(super) unconfirmed_key: Option<KeyId>,
    /// The time at which the connection is closed, so that a new one replaces it.
    pub(super) replace_at: Option<Instant>,
}

/// The progress in setting up a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerStage {
    /// This node is trying to connect.
    Connecting(NodeId),
    /// The other side has connected, but has not sent a message yet.
    Unidentified,
    Open,
}

impl PeerConn {
    pub(super) fn new(conn: Conn, stage: PeerStage, opened_at: Instant) -> Self {
        let node = match stage {
            PeerStage::Connecting(to) => Some(to),
            PeerStage::Unidentified | PeerStage::Open => None,
        };
        Self {
            conn,
            send_queue: SendQueue::default(),
            reassembler: Reassembler::default(),
            version: Version::FIRST,
            stage,
            is_dirty: false,
            opened_at,
            node,
            is_dialed: node.is_some(),
            tls_generation: 0,
            unconfirmed_key: None,
            replace_at: None,
        }
    }

    /// Registers a connection whose TLS handshake is complete.
    pub(super) fn with_tls(
        cx: &Context,
        id: ConnId,
        established: Established,
        stage: PeerStage,
    ) -> io::Result<Self> {
        let Established { stream, addr, session, .. } = established;
        let mut conn = Conn::new(stream, addr, Port::Messages.token(id), cx.registry())?;
        conn.start_tls(session.connection);
        let peer = Self { tls_generation: session.generation, ..Self::new(conn, stage, cx.now.at) };
        peer.set_socket_options()?;
        Ok(peer)
    }

    /// Sets the options that only a connected socket accepts.
    pub(super) fn set_socket_options(&self) -> io::Result<()> {
        self.conn.set_socket_options()?;
        self.conn.limit_kernel_backlog(MAX_SOCKET_BACKLOG_BYTES)
    }

    /// Returns false while the attempt to connect is still in progress.
    pub(super) fn try_finish_connect(&self) -> io::Result<bool> {
        if self.conn.poll_connect()?.is_none() {
            return Ok(false);
        }
        self.set_socket_options()?;
        Ok(true)
    }

    /// Number of bytes that wait to be written to the socket.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.conn.unsent_len() + self.send_queue.len()
    }

    /// Queues a frame without fragmenting it, ahead of others if `is_urgent` is true.
    pub(super) fn enqueue(&mut self, frame: &[u8], is_urgent: bool) {
        self.send_queue.push(&mut self.conn, frame, is_urgent);
    }

    /// Queues the fragments of a long frame.
    pub(super) fn enqueue_long(&mut self, frame: &LongFrame) {
        self.send_queue.push_long(frame);
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self) -> io::Result<()> {
        self.send_queue.write(&mut self.conn)
    }

    /// True if the connection has not reached [`PeerStage::Open`] within `timeout`.
    pub(super) fn is_handshake_overdue(&self, now: Instant, timeout: Micros) -> bool {
        self.stage != PeerStage::Open && now.since(self.opened_at) > timeout
    }
}
