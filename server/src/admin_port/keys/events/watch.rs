//! Runs the watch of a stream, with the state machine that all other clients use.
//!
//! Unlike their watches, this one never reconnects. It ends, and the HTTP client chooses a node.

use super::encoder::StreamStart;
use super::event_id::EventId;
use crate::admin_port::keys::errors;
use crate::admin_port::keys::service::ServiceConnection;
use crate::admin_port::response::HttpError;
use std::time::Duration;
use zabkeeper_core::types::{ClusterId, ConnId, Instant};
use zabkeeper_tree::api::{Op, Path, Refusal, RequestResult, Response, Watch};
use zabkeeper_tree::client::{Action, Config, Event, NodeEnsemble, WatchEvent, Watcher};

/// The state machine needs no clock, because only its reconnections depend on time.
const FROZEN_TIME: Instant = Instant::from_micros(0);

#[derive(Debug)]
pub(super) struct NodeWatch {
    connection: ServiceConnection,
    watcher: Watcher,
    conn_id: ConnId,
}

impl NodeWatch {
    /// Sends the request that sets the watch. The first reply shows whether the node accepts it.
    pub(super) async fn start(
        connection: ServiceConnection,
        ensemble: ClusterId,
        watch: Watch,
        start: StreamStart,
    ) -> Result<Self, HttpError> {
        let resume = |watch, id: EventId| {
            Watcher::resume(Config::new(1), watch, id.position, 0, FROZEN_TIME)
        };
        let mut watcher = match start {
            StreamStart::NextChange => Watcher::new(Config::new(1), watch, None, 0, FROZEN_TIME),
            StreamStart::CurrentState => resume(watch, EventId::CURRENT_STATE),
            StreamStart::After(id) => resume(watch, id),
        };
        let mut actions = Vec::new();
        watcher.handle(FROZEN_TIME, Event::Tick, &mut actions, &mut Vec::new());
        let Some(Action::Connect { conn: conn_id, .. }) = actions.pop() else {
            return Err(disconnected());
        };
        let ensemble = NodeEnsemble::Serving(ensemble);
        watcher.on_connected(FROZEN_TIME, conn_id, ensemble, &mut actions, &mut Vec::new());
        let mut watch = Self { connection, watcher, conn_id };
        watch.execute(actions).await?;
        Ok(watch)
    }

    /// The events in the node's next reply. There are none in a heartbeat without progress.
    pub(super) async fn next_events(&mut self) -> Result<Vec<WatchEvent>, HttpError> {
        let reply = self.connection.receive().await.map_err(|_| disconnected())?;
        let received = Event::Received { conn: self.conn_id, result: reply.result };
        let mut actions = Vec::new();
        let mut events = Vec::new();
        self.watcher.handle(FROZEN_TIME, received, &mut actions, &mut events);
        self.execute(actions).await?;
        Ok(events)
    }

    pub(super) fn protected_keys(&self) -> &[Path] {
        self.watcher.protected_keys()
    }

    pub(super) fn release_reply_memory(&mut self) {
        self.connection.release_reply_memory();
    }

    async fn execute(&mut self, actions: Vec<Action<Op, Response>>) -> Result<(), HttpError> {
        for action in actions {
            let Action::Send { op, timeout, .. } = action else { return Err(self.refusal()) };
            // If the node has closed the connection, the next call of `receive` fails. The events
            // that have already arrived are still valid.
            let _ = self.connection.send(op, Duration::from_micros(timeout.get())).await;
        }
        Ok(())
    }

    fn refusal(&self) -> HttpError {
        match self.watcher.last_refusal() {
            Some(RequestResult::Refused(refusal)) => errors::refusal(*refusal),
            Some(RequestResult::Invalid(reason)) => HttpError::invalid(reason),
            Some(RequestResult::Done { response, .. }) => errors::failed_read(response),
            Some(RequestResult::Unknown) | None => errors::refusal(Refusal::TimedOut),
        }
    }
}

fn disconnected() -> HttpError {
    errors::unavailable("the node is stopping, or has dropped a slow client; resume at any node")
}
