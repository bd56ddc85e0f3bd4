//! The types that the codecs of all protocols share.

use zabkeeper_proto::{ReplyEncoder, StatusDetails};
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_tree::service::InboundRequest;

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
