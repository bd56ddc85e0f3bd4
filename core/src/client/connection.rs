//! One connection of a client: its unanswered requests, and the interpretation of replies.
//!
//! An accepted connection does not prove that the node works. So the client first asks for the
//! node's status, and sends no other request before the reply arrives. Otherwise, it could send a
//! write to a node that hangs, and the result of the write would be unknown.

use crate::api::{Op, Query, Refusal, RequestResult, Response, WatchStatus};
use crate::types::{ClusterId, Micros};
use alloc::collections::{BTreeSet, VecDeque};

/// Timeout sent to a node with the first request on a connection. The client itself gives up after
/// [`Config::connect_timeout`](super::Config::connect_timeout), which is shorter by default.
pub const HANDSHAKE_TIMEOUT: Micros = Micros::millis(1_000);

/// State of a connection, from the first request to the last reply.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    /// True once the node has answered the first request.
    is_open: bool,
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
    /// The node accepts no clients at the moment. Close the connection, and pass
    /// [`Event::ConnectFailed`](super::Event::ConnectFailed) to the client.
    Refused(Refusal),
    /// The node has sent the result of a request, or a report of a watch. The caller must pass it
    /// to the client as [`Event::Received`](super::Event::Received).
    Deliver(RequestResult<Response>),
}

/// True if the operation sets a watch, which can get any number of replies.
pub(super) const fn is_watch(op: &Op) -> bool {
    matches!(op, Op::Read { query: Query::Watch { .. }, .. })
}

impl ClientConnection {
    /// Begins a connection, and returns its first request. The caller must send this request with
    /// the id `handshake_id`, and use the id for no other request.
    pub fn start_handshake(handshake_id: u64) -> (Self, Op) {
        let connection = Self {
            is_open: false,
            ensemble: NodeEnsemble::Unknown,
            unanswered_ids: [handshake_id].into(),
            watch_ids: BTreeSet::new(),
        };
        (connection, Op::Status)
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
    use crate::types::{ReadLevel, Revision};
    use alloc::vec::Vec;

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
        let watch = Watch { path: Path::root(), reach: WatchScope::Node, values: false };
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
