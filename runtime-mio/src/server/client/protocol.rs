//! The protocol that a client speaks on its socket.

use super::native_codec::NativeCodec;
use super::zookeeper::codec::decode_request;
use super::zookeeper::stats::SocketStats;
use crate::metrics::Counter;
use std::io::{self, ErrorKind};
use zabkeeper_core::service::{InboundRequest, Reply};
use zabkeeper_proto::{ReplyEncoder, StatusDetails};
use zabkeeper_zookeeper::Codec;

/// Translates between the bytes of one connection and the service's requests and replies.
///
/// A codec should leave received bytes in the socket's buffer until a request is complete: only
/// that buffer counts towards the memory budget.
pub(super) enum Protocol {
    Native(NativeCodec),
    ZooKeeper { codec: Box<Codec>, stats: Box<SocketStats> },
}

impl Protocol {
    pub(super) const fn is_zookeeper(&self) -> bool {
        matches!(self, Self::ZooKeeper { .. })
    }

    /// Decodes the first request in `input`, which contains all bytes that were not consumed yet.
    pub(super) fn decode_request(&mut self, input: &[u8]) -> Result<DecodedRequest, InvalidInput> {
        match self {
            Self::Native(codec) => codec.decode_request(input),
            Self::ZooKeeper { codec, .. } => decode_request(codec, input),
        }
    }

    /// Appends a reply, or the report of a watch, to `output`.
    pub(super) fn encode_reply(
        &mut self,
        reply: Reply<'_>,
        cache: &mut EncodingCache,
        output: &mut Vec<u8>,
    ) {
        match self {
            Self::Native(_) => NativeCodec::encode_reply(reply, cache, output),
            Self::ZooKeeper { codec, .. } => codec.encode(reply, output),
        }
    }

    /// A client that exits with unread data resets its connection. For ZooKeeper's clients, that
    /// counts as the end of their input, because the requests before it may include closeSession.
    pub(super) fn is_end_of_input(&self, error: &io::Error) -> bool {
        self.is_zookeeper()
            && matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
    }
}

#[derive(Debug)]
pub(super) struct DecodedRequest {
    /// Number of bytes to remove from the start of the input.
    pub(super) consumed_bytes: usize,
    pub(super) progress: RequestProgress,
}

#[derive(PartialEq, Debug)]
pub(super) enum RequestProgress {
    Complete(InboundRequest),
    /// `min_bytes` is the minimum size of the whole request, or 0 if no part of it has arrived. The
    /// service reserves that much memory before it reads a large request.
    Partial {
        min_bytes: usize,
    },
}

/// Input after which the connection must be closed.
#[derive(Debug)]
pub(super) struct InvalidInput {
    pub(super) counter: Counter,
    /// The text for the log.
    pub(super) reason: String,
    /// Bytes to send before the connection is closed. May be empty.
    pub(super) final_reply: Vec<u8>,
}

/// State that the codecs of all sockets share, so that a change which many clients watch is encoded
/// only once.
#[derive(Default)]
pub(super) struct EncodingCache {
    pub(super) native: ReplyEncoder,
    /// What accompanies the status. It is updated whenever the service requests a status.
    pub(super) status_details: StatusDetails,
}
