//! One connection of a client: its unanswered requests, and the interpretation of replies.
//!
//! An accepted connection does not prove that the node works. So the client first asks for the
//! node's status, and sends no other request before the reply arrives. Otherwise, it could send a
//! write to a node that hangs, and the result of the write would be unknown.
//!
//! A client with a token sends it directly before this request, on every connection.

use crate::api::{Op, Query, Refusal, RequestResult, Response, Token, WatchStatus};
use alloc::collections::{BTreeSet, VecDeque};
use zabkeeper_core::types::{ClusterId, Micros};

/// Timeout sent to a node with the first request on a connection. The client itself gives up after
/// [`Config::connect_timeout`](super::Config::connect_timeout), which is shorter by default.
pub const HANDSHAKE_TIMEOUT: Micros = Micros::millis(1_000);

/// The meaning of [`Refusal::Unsupported`] in [`ReplyAction::Refused`]. Requests end with this text
/// in [`RequestResult::Invalid`] if no node accepts tokens.
pub const USERS_UNSUPPORTED_MESSAGE: &str =
    "this node does not support users; upgrade it, or connect without a token";

/// State of a connection, from the first request to the last reply.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    /// True once the node has answered the first request.
    is_open: bool,
    /// True until the node has accepted the token, if there is one.
    is_authenticating: bool,
    ensemble: NodeEnsemble,
    /// Requests without a reply, oldest first.
    unanswered_ids: VecDeque<u64>,
    /// Requests that have set a watch. Each of them can get any number of replies.
    watch_ids: BTreeSet<u64>,
}

/// A node's ensemble, according to its first reply on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NodeEnsemble {
    /// The node has not reported its ensemble.
    Unknown,
    /// The node does not belong to an ensemble yet, and only answers requests about itself.
    Unformed,
    /// The node belongs to this ensemble, and serves clients.
    Serving(ClusterId),
    /// According to its disk, the node belongs to this ensemble, but it does not serve clients at
    /// the moment. It may have been started with the wrong disk.
    Idle(ClusterId),
}

impl NodeEnsemble {
    /// Returns how a client that was connected to the ensemble `known` must treat the node. An idle
    /// node of another ensemble is treated like a node without an ensemble: only a node that serves
    /// clients proves that the known ensemble was replaced.
    pub(super) fn for_client_of(self, known: Option<ClusterId>) -> Self {
        match self {
            Self::Idle(node_cluster) if known.is_some_and(|known| known != node_cluster) => {
                Self::Unformed
            }
            Self::Idle(node_cluster) => Self::Serving(node_cluster),
            other => other,
        }
    }
}

/// What the runtime must do with a node's reply.
#[derive(Clone, PartialEq, Debug)]
pub enum ReplyAction {
    /// The connection is open: pass [`Event::Connected`](super::Event::Connected) to the client.
    Open,
    /// The node does not accept the client. Close the connection, and pass the reason to
    /// [`AnyClient::on_handshake_refused`](super::AnyClient::on_handshake_refused).
    Refused(Refusal),
    /// The node has sent the result of a request, or a report of a watch. The caller must pass it
    /// to the client as [`Event::Received`](super::Event::Received).
    Deliver(RequestResult<Response>),
}

/// True if the operation sets a watch, which can get any number of replies.
pub(super) const fn is_watch(op: &Op) -> bool {
    matches!(op, Op::Read { query: Query::Watch { .. }, .. })
}

/// The result for the caller, if a node has refused the handshake for a reason that lies with the
/// client's credentials. `None` for reasons that pass.
pub(super) fn handshake_denial_result<R>(reason: Refusal) -> Option<RequestResult<R>> {
    match reason {
        Refusal::Unsupported => Some(RequestResult::Invalid(USERS_UNSUPPORTED_MESSAGE.into())),
        Refusal::PermissionDenied | Refusal::AuthenticationRequired | Refusal::TlsRequired => {
            Some(RequestResult::Refused(reason))
        }
        _ => None,
    }
}

/// The reason in a result that denies the client or its credentials.
pub(super) fn denial_reason(result: &RequestResult<Response>) -> Option<Refusal> {
    match result {
        RequestResult::Done { response: Response::PermissionDenied, .. } => {
            Some(Refusal::PermissionDenied)
        }
        RequestResult::Invalid(text) if text == USERS_UNSUPPORTED_MESSAGE => {
            Some(Refusal::Unsupported)
        }
        RequestResult::Refused(
            reason @ (Refusal::PermissionDenied
            | Refusal::AuthenticationRequired
            | Refusal::TlsRequired),
        ) => Some(*reason),
        _ => None,
    }
}

impl ClientConnection {
    /// Begins a connection, and returns its first request. The caller must send this request with
    /// the id `handshake_id`, and use the id for no other request.
    pub fn start_handshake(handshake_id: u64) -> (Self, Op) {
        let connection = Self {
            is_open: false,
            is_authenticating: false,
            ensemble: NodeEnsemble::Unknown,
            unanswered_ids: [handshake_id].into(),
            watch_ids: BTreeSet::new(),
        };
        (connection, Op::Status)
    }

    /// Like [`Self::start_handshake`], for a client with a token. The caller must send both requests
    /// in order, each with the id `handshake_id`, and only over TLS.
    ///
    /// The reply that accepts the token is a [`ReplyAction::Deliver`] with this id. Clients ignore
    /// it, because the connection is not open yet.
    pub fn start_handshake_with_token(handshake_id: u64, token: Token) -> (Self, [Op; 2]) {
        let (mut connection, status) = Self::start_handshake(handshake_id);
        connection.is_authenticating = true;
        connection.unanswered_ids.push_back(handshake_id);
        (connection, [Op::Authenticate(Some(token)), status])
    }

    /// True once the node has answered the first request.
    pub const fn is_open(&self) -> bool {
        self.is_open
    }

    /// True if a request has no reply yet.
    pub fn has_unanswered_requests(&self) -> bool {
        !self.unanswered_ids.is_empty()
    }

    /// The node's ensemble, according to its first reply. Pass it to the client with
    /// `on_connected`.
    pub const fn ensemble(&self) -> NodeEnsemble {
        self.ensemble
    }

    /// Registers a request, so that its reply is recognized. The caller must call this for every
    /// request it sends, except for the first one.
    pub fn register_request(&mut self, id: u64, op: &Op) {
        self.unanswered_ids.push_back(id);
        if is_watch(op) {
            self.watch_ids.insert(id);
        }
    }

    /// Interprets a reply. `None` if the reply belongs to no request, or arrives out of order.
    /// The caller must then close the connection.
    pub fn on_reply(&mut self, id: u64, result: RequestResult<Response>) -> Option<ReplyAction> {
        let is_oldest = self.unanswered_ids.front() == Some(&id);
        if is_oldest {
            self.unanswered_ids.pop_front();
        }
        let watch_status = match &result {
            RequestResult::Done { response: Response::Changes(changes), .. } => {
                Some(changes.status)
            }
            _ => None,
        };
        let is_watch_report = watch_status.is_some() && self.watch_ids.contains(&id);
        let ends_watch = match watch_status {
            None | Some(WatchStatus::MustResume) => true,
            Some(WatchStatus::Live | WatchStatus::ChangesLost) => false,
        };
        if ends_watch {
            self.watch_ids.remove(&id);
        }
        if !is_oldest && !is_watch_report {
            return None;
        }
        Some(match result {
            result if self.is_open => ReplyAction::Deliver(result),
            RequestResult::Refused(reason) => ReplyAction::Refused(reason),
            result @ RequestResult::Done { response: Response::Access(_), .. }
                if self.is_authenticating =>
            {
                self.is_authenticating = false;
                ReplyAction::Deliver(result)
            }
            _ if self.is_authenticating => ReplyAction::Refused(Refusal::Unsupported),
            result => {
                if let RequestResult::Done { response: Response::Status(status), .. } = result {
                    self.ensemble = match status.membership.cluster() {
                        None => NodeEnsemble::Unformed,
                        Some(cluster) if status.role.is_serving() => NodeEnsemble::Serving(cluster),
                        Some(cluster) => NodeEnsemble::Idle(cluster),
                    };
                }
                self.is_open = true;
                ReplyAction::Open
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Path, Watch, WatchReport, WatchScope};
    use alloc::vec::Vec;
    use zabkeeper_core::types::{ReadLevel, Revision};

    fn changes(watch_status: WatchStatus) -> RequestResult<Response> {
        let response = Response::Changes(WatchReport { changes: Vec::new(), status: watch_status });
        RequestResult::Done { revision: Revision::new(1), response }
    }

    #[test]
    fn connection_opens_after_handshake_reply() {
        let (mut connection, op) = ClientConnection::start_handshake(7);
        assert_eq!((op, connection.is_open()), (Op::Status, false));
        let refused = connection.clone().on_reply(7, RequestResult::Refused(Refusal::Full));
        assert_eq!(refused, Some(ReplyAction::Refused(Refusal::Full)));
        assert_eq!(connection.on_reply(7, RequestResult::Unknown), Some(ReplyAction::Open));
        assert!(connection.is_open());
    }

    #[test]
    fn reply_must_match_oldest_request_or_a_watch() {
        let (mut connection, _) = ClientConnection::start_handshake(0);
        connection.on_reply(0, RequestResult::Unknown);
        let watch = Watch { path: Path::root(), scope: WatchScope::Node, values: false };
        let query = Query::Watch { watch, after: None };
        connection
            .register_request(1, &Op::Read { query, level: ReadLevel::Local(Revision::ZERO) });
        connection.register_request(2, &Op::Status);
        assert_eq!(
            connection.clone().on_reply(2, RequestResult::Unknown),
            None,
            "another one comes first"
        );
        assert_eq!(
            connection.on_reply(1, changes(WatchStatus::Live)),
            Some(ReplyAction::Deliver(changes(WatchStatus::Live)))
        );
        assert!(connection.on_reply(1, changes(WatchStatus::Live)).is_some(), "a further report");
        assert!(connection.on_reply(2, RequestResult::Unknown).is_some());
        assert!(connection.on_reply(1, changes(WatchStatus::MustResume)).is_some());
        assert_eq!(connection.on_reply(1, changes(WatchStatus::Live)), None, "the watch has ended");
    }
}
