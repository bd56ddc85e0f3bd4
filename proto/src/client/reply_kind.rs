//! Decodes only the id and the kind of a reply. The message types in this file declare only a few
//! fields, so that prost skips all others.

use crate::error::DecodeError;
use crate::wire::Empty;
use prost::{Message, Oneof};

/// The kind of a reply, for programs that only count replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ReplyKind {
    /// A command was executed.
    Written,
    /// A command was committed to the log, but failed, for example because its key already exists.
    Failed,
    /// A key was read.
    Found,
    /// The key does not exist.
    Missing,
    /// The request was not executed: see `RequestResult::Refused`.
    Refused,
    /// The request may have been executed: see `RequestResult::Unknown`.
    Unknown,
    /// Any other reply, such as a listing.
    Other,
}

#[derive(Clone, PartialEq, Message)]
struct PartialReply {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(oneof = "Outcome", tags = "10, 11, 13, 14")]
    outcome: Option<Outcome>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Outcome {
    #[prost(message, tag = "10")]
    Written(PartialWriteResult),
    #[prost(message, tag = "11")]
    Read(PartialReadResult),
    #[prost(int32, tag = "13")]
    Refused(i32),
    #[prost(message, tag = "14")]
    Unknown(Empty),
}

#[derive(Clone, PartialEq, Message)]
struct PartialWriteResult {
    #[prost(message, optional, tag = "2")]
    stat: Option<Empty>,
    #[prost(int32, optional, tag = "3")]
    error: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialReadResult {
    #[prost(message, optional, tag = "2")]
    node: Option<Empty>,
    #[prost(message, optional, tag = "3")]
    no_node: Option<Empty>,
}

/// Decodes the id and the kind of a reply.
pub(crate) fn decode(body: &[u8]) -> Result<(u64, ReplyKind), DecodeError> {
    let PartialReply { id, outcome } = PartialReply::decode(body)?;
    let kind = match outcome {
        Some(Outcome::Written(PartialWriteResult { stat: Some(_), error: None })) => {
            ReplyKind::Written
        }
        Some(Outcome::Written(PartialWriteResult { stat: None, error: Some(_) })) => {
            ReplyKind::Failed
        }
        Some(Outcome::Read(PartialReadResult { node: Some(_), no_node: None })) => ReplyKind::Found,
        Some(Outcome::Read(PartialReadResult { node: None, no_node: Some(_) })) => {
            ReplyKind::Missing
        }
        Some(Outcome::Refused(_)) => ReplyKind::Refused,
        Some(Outcome::Unknown(_)) => ReplyKind::Unknown,
        _ => ReplyKind::Other,
    };
    Ok((id, kind))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{decode_reply_kind, encode_reply};
    use crate::frame::{self, Kind};
    use crate::strategies;
    use proptest::prelude::*;
    use zabkeeper_tree::api::{RequestResult, Response};

    proptest! {
        #[test]
        fn reply_kind_matches_fully_decoded_reply(reply in strategies::reply()) {
            let mut bytes = Vec::new();
            encode_reply(&reply, &mut bytes);
            let frame = frame::parse(&bytes, Kind::Reply, frame::MAX_REPLY_BODY).unwrap().unwrap();
            let expected = match &reply.result {
                RequestResult::Done { response: Response::Written(Ok(_)), .. } => ReplyKind::Written,
                RequestResult::Done { response: Response::Written(Err(_)), .. } => ReplyKind::Failed,
                RequestResult::Done { response: Response::KeyValue(Some(_)), .. } => ReplyKind::Found,
                RequestResult::Done { response: Response::KeyValue(None), .. } => ReplyKind::Missing,
                RequestResult::Refused(_) => ReplyKind::Refused,
                RequestResult::Unknown => ReplyKind::Unknown,
                RequestResult::Done { .. } | RequestResult::Invalid(_) => ReplyKind::Other,
            };
            prop_assert_eq!(decode_reply_kind(&frame), Ok((reply.id, expected)));
        }
    }
}
