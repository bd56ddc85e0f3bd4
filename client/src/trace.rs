//! Reports the work of a client, with counters that any thread can read, and with a hook that is
//! called for each event.

use crate::error::ClientError;
use crate::results::Completion;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use zabkeeper_core::types::RequestId;
use zabkeeper_tree::api::Op;

/// A counter that never decreases.
#[derive(Default)]
pub struct Counter(AtomicU64);

/// The counters of a client since its creation. They are updated one by one, so values that are
/// read together may not match exactly.
#[derive(Debug, Default)]
pub struct Counters {
    /// Number of requests that have begun.
    pub begun: Counter,
    /// Number of requests that have ended, with any result.
    pub ended: Counter,
    /// Number of requests that have ended with an error.
    pub failed: Counter,
    /// Number of times that a request was sent again, because the connection was lost, or the node
    /// refused the request or took too long.
    pub retries: Counter,
    /// Number of new connections on which a node has answered. It also grows without failures:
    /// before a write, the client replaces a connection that was idle for two seconds.
    pub connections: Counter,
    /// Number of failed attempts to reach an endpoint, and of lost connections.
    pub troubles: Counter,
    /// Number of bytes in all requests.
    pub bytes_sent: Counter,
    /// Number of bytes in all replies.
    pub bytes_received: Counter,
}

/// An event in a client's work.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum TraceEvent<'a> {
    /// A request has begun.
    Started {
        /// Identifies the request in later events.
        request_id: RequestId,
        op: &'a Op,
    },
    /// A request was sent again.
    Retried {
        request_id: RequestId,
        /// Number of times that the request was sent, which is at least 2.
        send_count: u32,
    },
    /// A request has ended.
    Ended {
        request_id: RequestId,
        elapsed: Duration,
        /// The result. If a command was rejected, for example because its key already exists, this
        /// is `Ok`, and the response contains the reason.
        result: &'a Result<Completion, ClientError>,
    },
    /// A node has answered on a new connection.
    Connected { endpoint: &'a str },
    /// An endpoint could not be reached, or its connection was lost.
    ConnectionFailed { endpoint: &'a str, reason: &'a str },
}

/// A function that is called for each event of a client, in order. The client waits until the
/// function returns. So the function must neither block nor use the same client.
///
/// If the client has its own thread, it ignores panics of the function.
#[derive(Clone)]
pub struct Hook(Arc<dyn Fn(TraceEvent<'_>) + Send + Sync>);

/// The hook and the counters that all parts of a client share.
#[derive(Clone, Debug, Default)]
pub(super) struct Tracer {
    pub(super) hook: Option<Hook>,
    pub(super) counters: Arc<Counters>,
}

impl Counter {
    /// The current value of the counter. Other threads may increase it at any time.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Ordering::Relaxed);
    }
}

impl fmt::Debug for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl Hook {
    /// Creates a hook that calls `callback` for each event.
    pub fn from_fn(callback: impl Fn(TraceEvent<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(callback))
    }

    pub(super) fn ignoring_panics(self) -> Self {
        Self::from_fn(move |event| {
            // The panic was already reported on stderr, so ignore it here.
            let _ = catch_unwind(AssertUnwindSafe(|| (self.0)(event)));
        })
    }
}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

impl Tracer {
    /// Makes the client ignore panics of the hook, which would otherwise end the client's thread.
    pub(super) fn catch_hook_panics(&mut self) {
        self.hook = self.hook.take().map(Hook::ignoring_panics);
    }

    /// Counts an event, and calls the hook.
    pub(super) fn emit(&self, event: TraceEvent<'_>) {
        let counters = &self.counters;
        match event {
            TraceEvent::Started { .. } => counters.begun.add(1),
            TraceEvent::Retried { .. } => counters.retries.add(1),
            TraceEvent::Ended { result, .. } => {
                counters.ended.add(1);
                if result.is_err() {
                    counters.failed.add(1);
                }
            }
            TraceEvent::Connected { .. } => counters.connections.add(1),
            TraceEvent::ConnectionFailed { .. } => counters.troubles.add(1),
        }
        if let Some(Hook(callback)) = &self.hook {
            callback(event);
        }
    }
}
