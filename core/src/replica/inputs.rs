//! Inputs of a replica.

use crate::types::{Instant, Payload, ReadLevel, RequestId};
use crate::zab::Event;
use alloc::vec::Vec;

/// A client's request.
#[derive(Clone, PartialEq, Debug)]
pub enum Request<Q> {
    /// Replicate a command.
    Write(Payload),
    /// Read the application's state.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Read { query: Q, level: ReadLevel },
}

/// A client's request, with its id and deadline.
#[derive(Clone, PartialEq, Debug)]
pub struct ClientRequest<Q> {
    /// The id of the request, chosen by the caller. It must never be reused.
    pub ticket: RequestId,
    /// Time at which the client stops waiting.
    pub deadline: Instant,
    /// The write or read that the client requests.
    pub request: Request<Q>,
}

/// An input of a replica.
#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "it is handled at once, and most are events")]
pub enum Input<Q> {
    /// An event for the consensus node.
    Event(Event),
    /// Client requests, in order.
    Requests(Vec<ClientRequest<Q>>),
}
