//! Forwards the events of a watch to its client, for as long as the client may have them.

use super::encoder::{EventEncoder, KEEPALIVE_COMMENT, end_event};
use super::watch::NodeWatch;
use crate::admin_port::access::{HttpClient, Operation};
use crate::admin_port::health::require_status;
use crate::admin_port::keys::errors;
use crate::admin_port::response::HttpError;
use crate::admin_port::state::AdminPortState;
use crate::admin_port::streams::{OutputClosed, StreamOutput};
use hyper::StatusCode;
use hyper::http::request::Parts;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use zabkeeper_tree::api::{KeyValue, Refusal, VerifiedIdentity, total_effect_bytes};
use zabkeeper_tree::client::WatchEvent;

/// A node with a leader sends a heartbeat every 2 s. So this time passes only after a missed one,
/// and a stream survives an ordinary election.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
const CREDENTIAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The request that has opened a stream.
pub(super) struct Subscriber {
    pub(super) state: Arc<AdminPortState>,
    pub(super) client: HttpClient,
    pub(super) head: Parts,
    pub(super) identity: Option<VerifiedIdentity>,
}

impl Subscriber {
    /// The client service enforces changes of users and roles at once. It does not know of expired
    /// certificates, or of a new token in `AdminTokenFile`.
    async fn check_credentials(&self) -> Result<(), HttpError> {
        let AdminPortState { access, node, .. } = &*self.state;
        let permit = access.authorize(node, &self.client, &self.head, Operation::Keys).await?;
        if permit.identity() != self.identity {
            let text = "the credentials of this stream are no longer valid";
            return Err(HttpError::new(StatusCode::UNAUTHORIZED, text));
        }
        Ok(())
    }

    async fn check_node(&self) -> Result<(), HttpError> {
        let node_state = self.state.node.current_state().await;
        if !require_status(&node_state)?.role.is_serving() {
            return Err(errors::refusal(Refusal::NoLeader));
        }
        Ok(())
    }
}

enum StreamEnd {
    OutputClosed,
    Failed(HttpError),
}

impl From<OutputClosed> for StreamEnd {
    fn from(_: OutputClosed) -> Self {
        Self::OutputClosed
    }
}

impl From<HttpError> for StreamEnd {
    fn from(error: HttpError) -> Self {
        Self::Failed(error)
    }
}

pub(super) struct EventStream {
    pub(super) subscriber: Subscriber,
    pub(super) watch: NodeWatch,
    pub(super) encoder: EventEncoder,
    pub(super) output: StreamOutput,
}

impl EventStream {
    pub(super) async fn run(mut self, first_events: Vec<WatchEvent>) {
        let Err(StreamEnd::Failed(error)) = self.forward_events(first_events).await else { return };
        let Self { subscriber, watch, output, .. } = self;
        drop(watch);
        // The node closes the connection of a deleted user without giving a reason.
        let denial = subscriber.check_credentials().await.err().filter(HttpError::is_denial);
        let _ = output.send(end_event(&denial.unwrap_or(error)), || {}).await;
    }

    async fn forward_events(&mut self, first_events: Vec<WatchEvent>) -> Result<(), StreamEnd> {
        self.send_events(self.encoder.preamble(), first_events).await?;
        let mut checked_at = Instant::now();
        loop {
            let events = self.next_events().await?;
            if checked_at.elapsed() >= CREDENTIAL_CHECK_INTERVAL {
                self.subscriber.check_credentials().await?;
                checked_at = Instant::now();
            }
            self.send_events(String::new(), events).await?;
        }
    }

    async fn next_events(&mut self) -> Result<Vec<WatchEvent>, StreamEnd> {
        let mut events = pin!(self.watch.next_events());
        loop {
            if let Ok(events) = timeout(HEARTBEAT_TIMEOUT, events.as_mut()).await {
                return Ok(events?);
            }
            // If the node serves clients, its reply only waits for memory.
            self.subscriber.check_node().await?;
            self.output.send(KEEPALIVE_COMMENT.to_owned(), || {}).await?;
        }
    }

    async fn send_events(
        &mut self,
        mut text: String,
        events: Vec<WatchEvent>,
    ) -> Result<(), StreamEnd> {
        let mut encoder = self.encoder;
        let bytes = events.iter().map(event_bytes).sum();
        let is_whole = events.contains(&WatchEvent::Whole);
        let protected_keys =
            if is_whole { self.watch.protected_keys().to_vec() } else { Vec::new() };
        let encode = move || {
            for event in events {
                encoder.encode(event, &protected_keys, &mut text);
            }
            (encoder, text)
        };
        let encoded = self.subscriber.state.key_budget.offload(bytes, encode).await;
        let (encoder, mut text) = encoded.ok_or(OutputClosed)?;
        self.encoder = encoder;
        if text.is_empty() {
            text.push_str(KEEPALIVE_COMMENT);
        }
        Ok(self.output.send(text, || self.watch.release_reply_memory()).await?)
    }
}

fn event_bytes(event: &WatchEvent) -> usize {
    let entry_bytes = |entry: &KeyValue| {
        let value_bytes = entry.value.as_ref().map_or(0, |value| value.len());
        size_of::<KeyValue>() + entry.path.as_str().len() + value_bytes
    };
    match event {
        WatchEvent::Changes(changes) => total_effect_bytes(&changes.effects),
        WatchEvent::State(entries) => entries.iter().map(entry_bytes).sum(),
        WatchEvent::Upto(_) | WatchEvent::Lost(_) | WatchEvent::Whole => 0,
    }
}
