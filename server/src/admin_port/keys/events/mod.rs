//! Watches as server-sent events: `GET /v1/kv/KEY?watch`.

mod encoder;
mod event_id;
mod stream;
mod watch;

use super::errors;
use super::request::KeyRequest;
use super::service::ServiceConnection;
use crate::admin_port::response::{self, HttpError, HttpResponse};
use encoder::{EventEncoder, StreamStart};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;
use stream::{EventStream, Subscriber};
use tokio::time::timeout;
use watch::NodeWatch;
use zabkeeper_core::types::{ClusterId, ReadLevel};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::{Op, Path, Query, Refusal, Response, Watch, WatchScope};
use zabkeeper_tree::client::Position;

/// Time limit for the node's first reply, which may have to wait for memory.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Responds only after the node has accepted the watch, so that the status code shows a refusal,
/// and the stream contains every write that begins after the response.
pub(super) async fn get_watch(
    request: &KeyRequest<'_>,
    path: Path,
) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["watch", "only", "initial", "from"])?;
    let scope = if request.params.flag("only") { WatchScope::Node } else { WatchScope::Subtree };
    let watch = Watch { path, scope, values: true };
    let start = parse_start(request)?;
    let streams = &request.state.streams;
    let slot = streams.acquire_slot()?;

    let mut connection = request.connect().await?.with_reply_pool(streams.replies.clone());
    let ensemble = wait_until_serving(request, &mut connection, &watch, start).await?;
    let mut watch = NodeWatch::start(connection, ensemble, watch, start).await?;
    let first_events = timeout(FIRST_REPLY_TIMEOUT, watch.next_events()).await;
    let first_events = first_events.map_err(|_| errors::refusal(Refusal::TimedOut))??;

    let subscriber = Subscriber {
        state: Arc::clone(request.state),
        client: request.permit.client().clone(),
        head: request.head.clone(),
        identity: request.permit.identity(),
    };
    let encoder = EventEncoder::new(ensemble, start);
    let body = streams
        .spawn(|output| EventStream { subscriber, watch, encoder, output }.run(first_events));
    Ok(response::event_stream(body.boxed(), slot))
}

/// `Last-Event-ID` has priority, because a browser reconnects with its original URL.
fn parse_start(request: &KeyRequest<'_>) -> Result<StreamStart, HttpError> {
    let parse = |name: &str, text: &str| {
        let id = text.parse().map_err(|reason| HttpError::invalid(format!("{name}: {reason}")));
        id.map(StreamStart::After)
    };
    let start = match (request.params.text("from"), request.params.flag("initial")) {
        (Some(_), true) => return Err(HttpError::invalid("use either from or initial, not both")),
        (Some(from), false) => parse("from", from)?,
        (None, true) => StreamStart::CurrentState,
        (None, false) => StreamStart::NextChange,
    };
    match request.head.headers.get("last-event-id").filter(|id| !id.is_empty()) {
        Some(id) => parse("Last-Event-ID", &String::from_utf8_lossy(id.as_bytes())),
        None => Ok(start),
    }
}

/// Waits until the node has a leader and has reached `start`, and returns its ensemble. A node
/// would accept a resumed watch without a leader, but the client is better off at another node.
async fn wait_until_serving(
    request: &KeyRequest<'_>,
    connection: &mut ServiceConnection,
    watch: &Watch,
    start: StreamStart,
) -> Result<ClusterId, HttpError> {
    let position = match start {
        StreamStart::After(id) => Some(id.position),
        StreamStart::NextChange | StreamStart::CurrentState => None,
    };
    let mut status = read_status(connection).await?;
    if !status.role.is_serving() || position.is_some_and(|it| is_ahead(it, &status)) {
        // Any linearizable query would do, but the user may have no other permission.
        let query = Query::Watch { watch: watch.clone(), after: None };
        let read = Op::Read { query, level: ReadLevel::Linearizable };
        match request.connect().await?.execute(read).await?.response {
            Response::Changes(_) => status = read_status(connection).await?,
            other => return Err(errors::failed_read(&other)),
        }
    }
    if let Some(position) = position.filter(|it| is_ahead(*it, &status)) {
        return Err(HttpError::invalid(format!(
            "cannot resume at {position}: the ensemble is only at revision {}. If it was set up \
             again since then, use initial instead",
            status.revision.get()
        )));
    }
    status.membership.cluster().ok_or_else(|| errors::refusal(Refusal::NoLeader))
}

fn is_ahead(position: Position, status: &Status) -> bool {
    let is_same_ensemble =
        position.ensemble().is_none_or(|id| Some(id) == status.membership.cluster());
    is_same_ensemble && position.revision() > status.revision
}

async fn read_status(connection: &mut ServiceConnection) -> Result<Box<Status>, HttpError> {
    match connection.execute(Op::Status).await?.response {
        Response::Status(status) => Ok(status),
        other => Err(errors::failed_read(&other)),
    }
}
