//! The node's end of a ZooKeeper connection: the production codec, and the bytes that wait for it.

use std::net::IpAddr;
use std::sync::Arc;
use zabkeeper_core::types::Rng;
use zabkeeper_tree::api::{MIN_SESSION_MILLIS, Secret};
use zabkeeper_tree::service::{InboundRequest, Reply};
use zabkeeper_zookeeper::{Codec, CodecConfig, Decoded, ProtocolError};

/// The next request of a connection, as far as the process has read it.
pub(crate) enum NextPacket {
    /// The request, and the size of its packet in bytes.
    Request(InboundRequest, usize),
    /// The minimum size of the packet in bytes.
    Partial(usize),
}

#[derive(Debug)]
pub(crate) struct ZkSocket {
    codec: Codec,
    /// Bytes that the kernel has received, and the process has not read.
    pub(crate) unread: Vec<u8>,
    /// Bytes that the process has read, and the codec has not consumed.
    pub(crate) buffer: Vec<u8>,
    /// False if the codec has found no complete request in `buffer`.
    may_have_request: bool,
}

impl ZkSocket {
    pub(crate) fn new(address: IpAddr, rng: &mut Rng) -> Self {
        let mut config = CodecConfig::default();
        config.min_session_millis = MIN_SESSION_MILLIS;
        config.allows_read_only = true;
        let password = Secret::new(std::array::from_fn(|_| rng.next_u64() as u8));
        Self {
            codec: Codec::new(Arc::new(config), address, password),
            unread: Vec::new(),
            buffer: Vec::new(),
            may_have_request: false,
        }
    }

    /// Reads up to `max_bytes` bytes from the kernel, and returns their number.
    pub(crate) fn read(&mut self, max_bytes: usize) -> usize {
        let bytes = max_bytes.min(self.unread.len());
        self.buffer.extend(self.unread.drain(..bytes));
        self.may_have_request |= bytes > 0;
        bytes
    }

    pub(crate) fn next_packet(&mut self) -> Result<NextPacket, ProtocolError> {
        Ok(match self.codec.decode(&self.buffer)? {
            Decoded::Request { request, consumed_bytes, .. } => {
                self.buffer.drain(..consumed_bytes);
                self.may_have_request = !self.buffer.is_empty();
                NextPacket::Request(request, consumed_bytes)
            }
            Decoded::Partial { min_bytes } => {
                self.may_have_request = false;
                NextPacket::Partial(min_bytes)
            }
        })
    }

    pub(crate) fn encode(&mut self, reply: Reply<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.codec.encode(reply, &mut bytes);
        bytes
    }

    /// The timeout of the connection's session, once the handshake is answered.
    pub(crate) fn session_timeout_millis(&self) -> Option<u64> {
        self.codec.session().map(|(_, millis)| millis)
    }

    /// True if the service has taken every request that has arrived.
    pub(crate) fn is_drained(&self) -> bool {
        self.unread.is_empty() && !self.may_have_request
    }
}
