//! What the handlers of all requests for keys need.

use super::body::{self, BodyLimit};
use super::errors;
use super::service::{OPEN_TIMEOUT, ServiceConnection};
use super::target::KeyParams;
use crate::admin_port::access::Permit;
use crate::admin_port::budget::MemoryReservation;
use crate::admin_port::response::{HttpError, HttpResponse};
use crate::admin_port::state::AdminPortState;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use serde_json::Value;
use std::sync::Arc;
use tokio::time::timeout;
use zabkeeper_tree::api::{Path, Permissions, VerifiedIdentity};

/// A request that has passed the admin port's checks.
pub(super) struct KeyRequest<'a> {
    pub(super) state: &'a Arc<AdminPortState>,
    pub(super) permit: &'a Permit<'a>,
    pub(super) head: &'a Parts,
    pub(super) params: KeyParams,
}

impl KeyRequest<'_> {
    pub(super) async fn connect(&self) -> Result<ServiceConnection, HttpError> {
        ServiceConnection::open(self.state, self.permit).await
    }

    /// Which of WRITE and DELETE the sender has for a key.
    pub(super) async fn write_permissions(&self, path: Path) -> Result<Permissions, HttpError> {
        if !self.state.has_key_api || self.permit.has_node_token() {
            return Ok(Permissions::NONE);
        }
        let identity = self.permit.identity().unwrap_or(VerifiedIdentity::Anonymous);
        if let Some(node) = self.state.node.attached_node()
            && let Ok(Ok(permissions)) =
                timeout(OPEN_TIMEOUT, node.handle.write_permissions(identity, path)).await
        {
            return Ok(permissions);
        }
        Err(errors::unavailable("the node is stopping or blocked; try another node"))
    }

    pub(super) async fn read_body(
        &self,
        body: &mut Incoming,
        limit: BodyLimit,
    ) -> Result<(Vec<u8>, MemoryReservation), HttpError> {
        body::read(&self.state.key_budget.requests, body, limit).await
    }

    /// The response to a read, whose JSON has at most `max_bytes`.
    pub(super) async fn json_response(
        &self,
        max_bytes: usize,
        render: impl FnOnce() -> Value + Send + 'static,
    ) -> Result<HttpResponse, HttpError> {
        let budget = &self.state.key_budget;
        let reservation = budget.responses.reserve(max_bytes).await?;
        let bytes = budget.offload(max_bytes, || body::encode_json(&render())).await;
        let bytes = bytes.ok_or_else(|| errors::unavailable("the node is stopping"))?;
        Ok(body::reserved_response("application/json", bytes, reservation))
    }
}
