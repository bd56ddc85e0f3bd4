//! The state of the node that the admin port reports on, as last observed.

use crate::metrics::Span;
use crate::server::{ExitReason, Handle, Observation};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// Time for which an observation is reused, so that frequent requests do not burden the node.
const FRESH: Duration = Duration::from_millis(250);
/// Time limit for the node's answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// The node that the admin port observes, if it is attached, and the last attempt to observe it.
#[derive(Debug, Default)]
pub(super) struct Node {
    running: OnceLock<Running>,
    last: Arc<Mutex<Option<Last>>>,
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) handle: Handle,
    /// The address at which the node serves clients.
    pub(super) endpoint: String,
    pub(super) attached: Instant,
}

/// The last attempt to observe the node.
#[derive(Debug)]
struct Last {
    tried: Instant,
    /// The time at which the node answered. If it did not answer, the time at which its silence
    /// began.
    answered: Instant,
    /// Number of turns (iterations) that the node's event loop had completed by the end of the
    /// attempt.
    turns: u64,
    seen: Option<Arc<Observation>>,
}

/// The state of the node.
#[derive(Clone, Debug)]
pub(super) enum Seen {
    /// The node is starting, or waits to be added to an ensemble.
    Starting,
    Running(Arc<Observation>),
    /// The node has not answered for this duration.
    Silent(Duration),
    /// The node is stopping, and may still write to the disk.
    Stopping,
    Ended(ExitReason),
}

impl Node {
    pub(super) fn attach(&self, handle: Handle, endpoint: String) {
        // Ignore further calls, as `AdminPort::attach` documents.
        let _ = self.running.set(Running { handle, endpoint, attached: Instant::now() });
    }

    pub(super) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// The state of the node. Simultaneous calls share one observation.
    pub(super) async fn look(&self) -> Seen {
        let Some(running) = self.running() else { return Seen::Starting };
        if let Some(reason) = running.handle.exited() {
            return Seen::Ended(reason);
        }
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if last.as_ref().is_none_or(|last| last.tried.elapsed() >= FRESH) {
            let handle = running.handle.clone();
            // The thread continues if the request is dropped, so it must hold the lock itself.
            let refresh = spawn_blocking(move || {
                *last = Some(observe(&handle, last.as_ref()));
                last
            });
            match refresh.await {
                Ok(refreshed) => last = refreshed,
                // The admin port is being closed.
                Err(_) => return Seen::Stopping,
            }
        }
        match last.as_ref() {
            Some(Last { seen: Some(seen), .. }) => Seen::Running(Arc::clone(seen)),
            Some(_) if running.handle.is_closing() => Seen::Stopping,
            Some(last) => Seen::Silent(last.answered.elapsed()),
            None => Seen::Starting,
        }
    }
}

fn observe(handle: &Handle, previous: Option<&Last>) -> Last {
    let asked = Instant::now();
    let seen = handle.observe(PATIENCE);
    let now = Instant::now();
    // The period without an answer begins with the first unanswered request. If the event loop has
    // completed a turn since the last attempt, the node is not stuck, so a new period begins.
    let turns = handle.metrics().spans(Span::Turn).count();
    let silent = previous.filter(|last| last.seen.is_none() && last.turns == turns);
    let before = silent.map_or(asked, |last| last.answered);
    let answered = if seen.is_some() { now } else { before };
    Last { tried: now, answered, turns, seen: seen.map(Arc::new) }
}
