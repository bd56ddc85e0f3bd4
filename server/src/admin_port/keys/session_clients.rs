//! Finds the clients of a page of sessions, on this node and on the others.

use super::errors;
use super::service::ServiceConnection;
use crate::admin_port::api::query_cluster_status;
use crate::admin_port::health::require_status;
use crate::admin_port::response::HttpError;
use crate::admin_port::state::AdminPortState;
use crate::cluster_status::SessionClients;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::{Op, Response};

const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The other nodes are asked with this node's certificate, so `sessions` must be those that the
/// service has listed on `connection`.
pub(super) async fn find(
    state: &Arc<AdminPortState>,
    connection: &mut ServiceConnection,
    sessions: Vec<SessionId>,
) -> Result<SessionClients, HttpError> {
    let mut found = SessionClients::default();
    let own_clients =
        match connection.execute(Op::SessionClients(sessions[..].into())).await?.response {
            Response::SessionClients(clients) => clients,
            other => return Err(errors::failed_read(&other)),
        };
    if !sessions.is_empty() {
        match query_other_nodes(state, sessions).await {
            Ok(clients) => found = clients,
            Err(error) => found.warn("the other nodes", &error.message),
        }
    }
    found.add(own_clients);
    Ok(found)
}

async fn query_other_nodes(
    state: &Arc<AdminPortState>,
    sessions: Vec<SessionId>,
) -> Result<SessionClients, HttpError> {
    // Any user may list sessions, which must not take the threads of probes and changes.
    static THREAD: Semaphore = Semaphore::const_new(1);
    let own_node = require_status(&state.node.current_state().await)?.node;
    let connector = state.node.attached_node().map(|node| node.connector()).unwrap_or_default();
    let cluster = query_cluster_status(state).await?;
    let permit = timeout(QUEUE_TIMEOUT, THREAD.acquire())
        .await
        .map_err(|_| errors::unavailable("too many requests are waiting for them"))?;
    // The thread continues if the client disconnects, so it must hold the permit itself.
    let work = move || {
        let _permit = permit;
        SessionClients::query(&cluster, &connector, &sessions, Some(own_node))
    };
    spawn_blocking(work).await.map_err(|_| errors::unavailable("the node is stopping"))
}
