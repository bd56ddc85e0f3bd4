//! The sockets of all clients, each with its codec.

use super::codec::{ClientCodec, EncodingCache, InvalidInput, RequestProgress};
use super::latency::LatencyTracker;
use super::zookeeper::port::ZooKeeperPort;
use super::zookeeper::stats::{PortStats, SocketStats};
use crate::net::Conn;
use crate::server::context::Context;
use crate::server::ports::Port;
use mio::net::TcpStream;
use std::io;
use std::net::SocketAddr;
use zabkeeper_core::api::{RequestResult, Response};
use zabkeeper_core::service::Reply;
use zabkeeper_core::types::{ConnId, Txid, slot_index};

/// Size in bytes up to which a reply needs no memory reservation.
const SMALL_REPLY_BYTES: usize = 4 << 10;

pub(super) struct ClientSockets {
    /// The socket of each client, at the index that [`slot_index`] returns for its connection.
    slots: Vec<Option<ClientSocket>>,
    encoding_cache: EncodingCache,
    /// The version of the membership of which subscribers were last notified.
    announced_members_version: Txid,
    pub(super) zookeeper_port: Option<ZooKeeperPort>,
    pub(super) zookeeper_stats: PortStats,
}

pub(super) struct ClientSocket {
    id: ConnId,
    pub(super) codec: Box<dyn ClientCodec>,
    pub(super) conn: Conn,
    pub(super) latency: LatencyTracker,
    /// `None` on the request port.
    pub(super) zookeeper_stats: Option<Box<SocketStats>>,
}

impl ClientSocket {
    /// Decodes the next request, and removes it from the receive buffer.
    pub(super) fn decode_request(&mut self) -> Result<RequestProgress, InvalidInput> {
        let decoded = self.codec.decode_request(self.conn.unread())?;
        if decoded.consumed_bytes > 0 {
            self.conn.consume(decoded.consumed_bytes);
        }
        Ok(decoded.progress)
    }
}

impl ClientSockets {
    pub(super) fn new(zookeeper_port: Option<ZooKeeperPort>) -> Self {
        Self {
            slots: Vec::new(),
            encoding_cache: EncodingCache::default(),
            announced_members_version: Txid::default(),
            zookeeper_port,
            zookeeper_stats: PortStats::default(),
        }
    }

    /// Adds the socket of a new client.
    pub(super) fn open(
        &mut self,
        cx: &Context,
        id: ConnId,
        stream: TcpStream,
        addr: SocketAddr,
        codec: Box<dyn ClientCodec>,
    ) -> io::Result<()> {
        let conn = Conn::new(stream, addr, Port::Requests.token(id), cx.registry())?;
        conn.set_socket_options()?;
        let index = slot_index(id);
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        if let Some(slot) = self.slots.get_mut(index) {
            let zookeeper_stats =
                codec.as_zookeeper().map(|_| self.zookeeper_stats.on_opened(cx.now.wall));
            let latency = LatencyTracker::default();
            *slot = Some(ClientSocket { id, codec, conn, latency, zookeeper_stats });
        }
        Ok(())
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut ClientSocket> {
        find_socket(&mut self.slots, id)
    }

    /// A socket, and the statistics to which it adds if it belongs to the ZooKeeper port.
    pub(super) fn get_with_stats(
        &mut self,
        id: ConnId,
    ) -> Option<(&mut ClientSocket, &mut PortStats)> {
        Some((find_socket(&mut self.slots, id)?, &mut self.zookeeper_stats))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ClientSocket> {
        self.slots.iter().flatten()
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<ClientSocket> {
        let socket = self.slots.get_mut(slot_index(id))?.take_if(|socket| socket.id == id)?;
        if let Some(stats) = &socket.zookeeper_stats {
            self.zookeeper_stats.on_closed(stats);
        }
        Some(socket)
    }

    /// Appends a reply to the send buffer of a socket, and returns what [`Self::get_with_stats`]
    /// does.
    pub(super) fn encode_reply(
        &mut self,
        id: ConnId,
        reply: Reply<'_>,
    ) -> Option<(&mut ClientSocket, &mut PortStats)> {
        let socket = find_socket(&mut self.slots, id)?;
        append_without_spare_capacity(socket.conn.output(), |output| {
            socket.codec.encode_reply(reply, &mut self.encoding_cache, output);
        });
        Some((socket, &mut self.zookeeper_stats))
    }

    /// Sends the node's status to all subscribers if the membership has changed. All nodes that a
    /// client knows may be removed before it would ask for the members again.
    pub(super) fn announce_members(&mut self, cx: &Context) {
        let version = cx.replica.node().ensemble().committed().version();
        if version == self.announced_members_version {
            return;
        }
        self.announced_members_version = version;
        let status = cx.status();
        let result = RequestResult::Done {
            revision: status.revision,
            response: Response::Status(Box::new(status)),
        };
        for ClientSocket { codec, conn, .. } in self.slots.iter_mut().flatten() {
            // The service writes to a connection only if it knows of a backlog.
            let had_backlog = conn.unsent_len() > 0;
            codec.encode_members_change(&result, &mut self.encoding_cache, conn.output());
            if !had_backlog && conn.unsent_len() > 0 {
                // If the connection is broken, the service notices it at the next read.
                let _ = conn.write();
            }
        }
    }
}

fn find_socket(slots: &mut [Option<ClientSocket>], id: ConnId) -> Option<&mut ClientSocket> {
    slots.get_mut(slot_index(id))?.as_mut().filter(|socket| socket.id == id)
}

/// Appends a reply to a send buffer. A growing buffer doubles its capacity, so a large reply could
/// occupy twice its reservation, and use up the memory that is kept for small requests.
fn append_without_spare_capacity(buffer: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let old_len = buffer.len();
    let old_capacity = buffer.capacity();
    encode(buffer);
    // Shrinking may copy the buffer, so it pays only if the reply is a large part of it.
    let is_large = buffer.len() - old_len > SMALL_REPLY_BYTES.max(old_len / 2);
    if is_large && buffer.capacity() > old_capacity {
        buffer.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reply_leaves_no_spare_capacity() {
        let mut buffer = Vec::new();
        append_without_spare_capacity(&mut buffer, |buffer| {
            buffer.extend(vec![0; 1 << 20]);
            buffer.extend(b"stat");
        });
        assert_eq!(buffer.capacity(), buffer.len());
    }
}
