//! The kinds of frames.

use std::fmt;

/// The kind of a frame's content.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Kind {
    /// A message between nodes.
    Peer = 1,
    /// A client's request.
    Request = 2,
    /// A reply to a client.
    Reply = 3,
    /// A fragment of a long message between nodes; see [`fragments`](crate::fragments).
    Fragment = 4,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Peer => "message between nodes",
            Self::Request => "client's request",
            Self::Reply => "reply to a client",
            Self::Fragment => "piece of a message between nodes",
        })
    }
}
