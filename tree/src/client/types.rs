//! Configuration, events and actions of a client.

use crate::api::RequestResult;
use zabkeeper_core::types::{ConnId, Instant, Micros, RequestId};

/// Maximum number of times that the time limit for connecting is doubled. The client connects to
/// one endpoint at a time. If the time limit grew further, a single dead node could use up the
/// whole timeout of a request.
const MAX_CONNECT_TIMEOUT_DOUBLINGS: usize = 1;

/// Minimum timeout that is sent to a node if there may be other nodes to try, in microseconds.
/// Normally, the timeout is half of the remaining time, so that the client can then try another
/// node. If less time remains than this minimum, the timeout is the whole remaining time.
const MIN_HALVED_TIMEOUT_MICROS: u64 = 1_000_000;
/// Minimum timeout sent to any node, in microseconds. It applies even if less time remains for the
/// request.
const MIN_NODE_TIMEOUT_MICROS: u64 = 1_000;

/// Timeouts and retry intervals of a client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Config {
    /// Number of endpoints, at least 1. They are numbered from 0 and tried in turn.
    pub endpoints: usize,
    /// Maximum time until a new connection is open, including the node's first reply. It doubles
    /// once if all endpoints took too long.
    pub connect_timeout: Micros,
    /// Maximum silence on a connection with unanswered requests. A connection that is silent for
    /// longer gets no new requests, and its reads are retried on another connection.
    pub attempt_timeout: Micros,
    /// Maximum time between the last reply on a connection and its next write. After a longer
    /// pause, the client first opens a new connection, to check that the node is alive. Reads and
    /// repeatable writes use the old connection, unless there is no time for a second attempt.
    pub idle_timeout: Micros,
    /// First pause after a refusal, or after all endpoints have failed. The pause doubles each
    /// time, up to `backoff_max`. Each pause is shortened at random, by up to a half.
    pub backoff_min: Micros,
    /// Maximum pause between retries.
    pub backoff_max: Micros,
    /// The timeout sent to a node ends at least this long before the caller's deadline, so that a
    /// late refusal can still reach the caller. If little time remains, the margin is only an
    /// eighth of that time.
    pub margin: Micros,
}

impl Config {
    /// Default configuration for a client with the given number of endpoints.
    pub const fn new(endpoints: usize) -> Self {
        Self {
            endpoints,
            connect_timeout: Micros::millis(500),
            attempt_timeout: Micros::millis(1000),
            idle_timeout: Micros::millis(2000),
            backoff_min: Micros::millis(20),
            backoff_max: Micros::millis(500),
            margin: Micros::millis(200),
        }
    }

    /// Time limit for opening a connection. `connect_timeouts` is the number of attempts that have
    /// timed out since the last successful one.
    pub(super) fn scaled_connect_timeout(&self, connect_timeouts: usize) -> Micros {
        let doublings = (connect_timeouts / self.endpoints).min(MAX_CONNECT_TIMEOUT_DOUBLINGS);
        Micros::new(self.connect_timeout.get() << doublings)
    }

    /// Returns the timeout to send to a node for a request. `remaining` is the time until the
    /// caller's deadline.
    ///
    /// A node without a leader holds the request until this timeout. With `may_switch`, the timeout
    /// is usually half of the remaining time, so that the client can then try another node.
    pub(super) fn node_timeout(&self, remaining: Micros, may_switch: bool) -> Micros {
        let remaining = remaining.get() - self.margin.get().min(remaining.get() / 8);
        let timeout = if may_switch {
            (remaining / 2).max(remaining.min(MIN_HALVED_TIMEOUT_MICROS))
        } else {
            remaining
        };
        Micros::new(timeout.max(MIN_NODE_TIMEOUT_MICROS))
    }
}

/// An input of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Event<O, R> {
    /// The caller submits a request.
    Submit {
        /// Id of the request. The caller must never reuse it.
        id: RequestId,
        op: O,
        /// Time at which the caller stops waiting.
        deadline: Instant,
    },
    /// A connection requested by [`Action::Connect`] is open: the node has answered on it.
    Connected(ConnId),
    /// A connection requested by [`Action::Connect`] could not be opened.
    ConnectFailed(ConnId),
    /// A reply to the oldest unanswered request on a connection.
    Received {
        conn: ConnId,
        /// The result, according to the node.
        result: RequestResult<R>,
    },
    /// A connection was closed or lost.
    Closed(ConnId),
    /// Time has passed.
    Tick,
}

/// An output of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Action<O, R> {
    /// Open a connection, and use this id for it.
    Connect { conn: ConnId, endpoint: usize },
    /// Send a request.
    Send {
        conn: ConnId,
        id: RequestId,
        op: O,
        /// Timeout to send to the node together with the request.
        timeout: Micros,
    },
    /// Close a connection, or stop opening it. The runtime need not report [`Event::Closed`]
    /// afterwards.
    Close(ConnId),
    /// Report the result to the caller. Each request gets exactly one result, at its deadline at
    /// the latest.
    ///
    /// A refusal contains the last reason that a node gave, or
    /// [`TimedOut`](crate::api::Refusal::TimedOut) if no node gave a reason.
    Done { id: RequestId, result: RequestResult<R> },
}
