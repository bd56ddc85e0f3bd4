//! Bodies of requests and responses, within the memory budget.

use crate::admin_port::budget::{MAX_UNRESERVED_BYTES, MemoryPool, MemoryReservation};
use crate::admin_port::client_timer::wait_for_client;
use crate::admin_port::response::{self, HttpError, HttpResponse};
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use serde_json::Value;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use zabkeeper_tree::api::KeyValue;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// hyper copies each chunk into a buffer of its own, which no reservation covers.
const CHUNK_BYTES: usize = 16 << 10;
/// JSON needs up to six bytes for one, as in `\u0001`.
pub(super) const MAX_JSON_EXPANSION: usize = 6;
/// Maximum size of the JSON of a key or session, apart from names and values.
pub(super) const MAX_METADATA_JSON_BYTES: usize = 400;

/// The limits for the body of a request.
#[derive(Clone, Copy)]
pub(in crate::admin_port) struct BodyLimit {
    /// What the body contains, for the error message.
    pub(in crate::admin_port) subject: &'static str,
    pub(in crate::admin_port) max_bytes: usize,
    /// The memory that the request needs for each byte of its body.
    pub(in crate::admin_port) memory_factor: usize,
}

/// Reads the body of a request. The caller must keep the reservation until the request has ended.
pub(in crate::admin_port) async fn read(
    pool: &MemoryPool,
    body: &mut Incoming,
    limit: BodyLimit,
) -> Result<(Vec<u8>, MemoryReservation), HttpError> {
    let declared_bytes = body.size_hint().exact().map(|it| it.try_into().unwrap_or(usize::MAX));
    let max_bytes = declared_bytes.unwrap_or(limit.max_bytes);
    if max_bytes > limit.max_bytes {
        return Err(too_large(limit));
    }
    let mut bytes = Vec::new();
    // A small body in chunks must not wait for the memory that the largest one would need.
    if declared_bytes.is_none() && read_up_to(body, MAX_UNRESERVED_BYTES, &mut bytes).await? {
        let reservation = pool.reserve(bytes.len() * limit.memory_factor).await?;
        return Ok((bytes, reservation));
    }
    let mut reservation = pool.reserve(max_bytes * limit.memory_factor).await?;
    bytes.reserve_exact(declared_bytes.unwrap_or(0));
    if !read_up_to(body, max_bytes, &mut bytes).await? {
        return Err(too_large(limit));
    }
    reservation.shrink_to(bytes.len() * limit.memory_factor);
    bytes.shrink_to_fit();
    Ok((bytes, reservation))
}

/// Appends to `bytes`. Returns false as soon as they are more than `max_bytes`.
async fn read_up_to(
    body: &mut Incoming,
    max_bytes: usize,
    bytes: &mut Vec<u8>,
) -> Result<bool, HttpError> {
    let read = async {
        while bytes.len() <= max_bytes {
            let Some(frame) = body.frame().await else { return Ok(true) };
            let frame = frame
                .map_err(|error| HttpError::invalid(format!("cannot read the request: {error}")))?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Ok(false)
    };
    let incomplete = || HttpError::new(StatusCode::REQUEST_TIMEOUT, "the request is incomplete");
    wait_for_client(BODY_TIMEOUT, read).await.ok_or_else(incomplete)?
}

fn too_large(limit: BodyLimit) -> HttpError {
    let text = format!("{} may have at most {} bytes", limit.subject, limit.max_bytes);
    HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text).with_code("too_large")
}

/// An upper bound for the size of a key's JSON.
pub(super) fn max_json_bytes(entry: &KeyValue) -> usize {
    let value_bytes = entry.value.as_ref().map_or(0, |value| value.len());
    // A large value is in base64 if it has control characters. Other escapes replace at least
    // two bytes.
    let value_expansion = if value_bytes > MAX_VALUE_BYTES { 3 } else { MAX_JSON_EXPANSION };
    MAX_METADATA_JSON_BYTES
        + MAX_JSON_EXPANSION * entry.path.as_str().len()
        + value_expansion * value_bytes
}

pub(super) fn encode_json(value: &Value) -> Vec<u8> {
    let mut bytes = (crate::formats::escape::escape_json(value) + "\n").into_bytes();
    bytes.shrink_to_fit();
    bytes
}

/// A response that keeps its reservation until the client has read it, or has left.
pub(super) fn reserved_response(
    content_type: &'static str,
    bytes: Vec<u8>,
    mut reservation: MemoryReservation,
) -> HttpResponse {
    reservation.shrink_to(bytes.len());
    let body = ReservedBody { rest: bytes.into(), _reservation: reservation };
    response::with_body(StatusCode::OK, content_type, body.boxed())
}

struct ReservedBody {
    rest: Bytes,
    _reservation: MemoryReservation,
}

impl Body for ReservedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let chunk_bytes = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready((chunk_bytes > 0).then(|| Ok(Frame::data(self.rest.split_to(chunk_bytes)))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
