//! The protocol that a client speaks on its socket.

use super::codec::{DecodedRequest, EncodingCache, InvalidInput};
use super::native_codec::NativeCodec;
use super::zookeeper::codec::decode_request;
use super::zookeeper::stats::SocketStats;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use zabkeeper_tree::service::Reply;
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

    /// True while the codec consumes no input, which must therefore stay in the socket.
    pub(super) fn is_paused(&self) -> bool {
        matches!(self, Self::ZooKeeper { codec, .. } if codec.awaits_gssapi_result())
    }

    /// Decodes the first request in `input`, which contains all bytes that were not consumed yet.
    pub(super) fn decode_request(&mut self, input: &[u8]) -> Result<DecodedRequest, InvalidInput> {
        match self {
            Self::Native(codec) => codec.decode_request(input),
            Self::ZooKeeper { codec, .. } => decode_request(codec, input),
        }
    }

    /// Appends a reply, or the report of a watch, to `output`.
    /// Returns shared bytes that were left out, and the number of bytes that follow their place.
    pub(super) fn encode_reply<'a>(
        &mut self,
        reply: Reply<'a>,
        cache: &mut EncodingCache,
        output: &mut Vec<u8>,
    ) -> Option<(&'a Arc<Vec<u8>>, usize)> {
        match self {
            Self::Native(codec) => {
                codec.on_reply(reply.result);
                codec.encode_reply(reply, cache, output);
                None
            }
            Self::ZooKeeper { codec, .. } => codec.encode_sharing(reply, output),
        }
    }

    /// A client that exits with unread data resets its connection. For ZooKeeper's clients, that
    /// counts as the end of their input, because the requests before it may include closeSession.
    pub(super) fn is_end_of_input(&self, error: &io::Error) -> bool {
        self.is_zookeeper()
            && matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
    }
}
