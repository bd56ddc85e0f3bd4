//! The interface between a client's socket and the protocol that the client speaks.

use crate::metrics::Counter;
use zabkeeper_core::api::{RequestResult, Response};
use zabkeeper_core::service::{InboundRequest, Reply};
use zabkeeper_proto::{ReplyEncoder, StatusDetails};

/// Translates between the bytes of one connection and the service's requests and replies.
///
/// Each socket has its own instance, which may keep state, such as the progress of a handshake. A
/// codec should leave received bytes in the socket's buffer until a request is complete: only that
/// buffer counts towards the memory budget.
pub(super) trait ClientCodec: Send {
    /// Decodes the first request in `input`, which contains all bytes that were not consumed yet.
    fn decode_request(&mut self, input: &[u8]) -> Result<DecodedRequest, InvalidInput>;

    /// Appends a reply, or the report of a watch, to `output`.
    fn encode_reply(&mut self, reply: Reply<'_>, cache: &mut EncodingCache, output: &mut Vec<u8>);

    /// Appends a notification of new members to `output`, if the client has subscribed to them.
    /// `status` is the result that a status request would get.
    fn encode_members_change(
        &mut self,
        status: &RequestResult<Response>,
        cache: &mut EncodingCache,
        output: &mut Vec<u8>,
    );

    /// The codec itself, if it is ZooKeeper's.
    fn as_zookeeper(&self) -> Option<&zabkeeper_zookeeper::Codec> {
        None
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
