//! Client of an ensemble. Like a node, it is a pure state machine that turns events into actions.
//!
//! - On one connection, requests are sent in the order of their submission, and answered in the
//!   same order. There is no guarantee about the order of requests on different connections.
//! - A write that was sent and not answered ends as
//!   [`Unknown`](crate::api::RequestResult::Unknown). The client does not send it again, because it
//!   could then take effect twice.
//! - Commands that can safely be repeated, such as the end of a session, are retried at other
//!   endpoints until their deadline. The same applies to reads, unsent writes and refused requests.
//! - After a refusal, the client opens a new connection even if it has a single endpoint, because
//!   several nodes may be behind that endpoint.
//! - A connection that is silent for [`Config::attempt_timeout`] gets no new requests. Its reads
//!   are retried on other connections, and its writes continue to wait for their replies. A slow
//!   transfer does not count as silence, because a retry would have to start it again. The only
//!   exception is the transfer of a write that is never retried. It counts as silence, so that
//!   later requests use another connection instead of waiting for the write.
//! - If a repeatable write was answered only after a long silence, the ensemble is slow. For a
//!   while, the client then waits longer before it sends such writes again.
//! - A connection that was unused for [`Config::idle_timeout`] is replaced before the next write
//!   that cannot be repeated. If the node hangs, the result of the write would otherwise be
//!   unknown.
//! - A request that sets a watch ends with its first reply. The client sends no other request
//!   after it on the same connection, and closes the connection after this reply. Otherwise, later
//!   reports of the watch would be mistaken for replies to other requests. To get all reports, use
//!   a [`Watcher`].
//! - [`PermissionDenied`](crate::api::Refusal::PermissionDenied) ends a request at once. If a node
//!   refuses the client's credentials, the client tries each other endpoint once, and then ends its
//!   requests with that reason.
//! - Revisions are only valid within one ensemble. If another ensemble answers at the same
//!   endpoints, the client refuses requests that contain a revision of the earlier ensemble.
//!
//! Operations and replies are opaque to the client: the runtime encodes them, and owns the sockets.

mod adaptive_timeout;
mod any_client;
mod backoff;
mod connection;
mod position;
mod session;
mod sessionless;
#[cfg(test)]
mod tests;
mod types;
mod watch;

pub use any_client::AnyClient;
pub use connection::{
    ClientConnection, HANDSHAKE_TIMEOUT, NodeEnsemble, ReplyAction, USERS_UNSUPPORTED_MESSAGE,
};
pub use position::{Position, PositionError};
pub use session::{Session, SessionConfig, SessionState};
pub use sessionless::Client;
pub use sessionless::ensemble::ENSEMBLE_REPLACED_MESSAGE;
pub use types::{Action, Config, Event};
#[doc(hidden)]
pub use watch::MAX_PROTECTED_KEYS;
pub use watch::{WatchEvent, Watcher};
