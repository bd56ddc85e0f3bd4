//! Serves one HTTP or HTTPS connection, and limits its duration.

use super::access::HttpClient;
use super::client_timer::{ClientTimer, wait_for_client};
use super::handshake::starts_with_handshake;
use super::response::{self, HttpError, HttpResponse, StreamSlot};
use super::socket::HttpSocket;
use super::state::AdminPortState;
use super::{console, keys, routes};
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::header::{HOST, TRANSFER_ENCODING};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// Time limit for the head of a request. It also limits how long a connection may be idle.
/// The time is uncommon on purpose: a client that repeats a request at exactly this interval would
/// sometimes send it while the connection closes.
const HEADER_TIMEOUT: Duration = Duration::from_secs(13);
const MAX_HEADER_BYTES: usize = 16 << 10;
/// Maximum time for which a client may read nothing of a response.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum age at which a connection still accepts requests.
const MAX_KEEPALIVE_AGE: Duration = Duration::from_secs(300);
/// Additional time for a request that is still running at this age, such as a large backup.
const IN_FLIGHT_REQUEST_GRACE_PERIOD: Duration = Duration::from_hours(24);
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Longer than [`DISCONNECT_CHECK_INTERVAL`], because hundreds of streams may be open all day.
const STREAM_DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Decides whether the listener may replace a connection.
#[derive(Clone, Debug)]
pub(super) struct EvictionProtection {
    client_addr: SocketAddr,
    is_serving_probe: Arc<AtomicBool>,
    is_event_stream: Arc<AtomicBool>,
    has_key_slot: Arc<AtomicBool>,
    /// The client of the latest backup. All connections of the port share this value.
    backup_client: Arc<Mutex<Option<SocketAddr>>>,
}

impl EvictionProtection {
    pub(super) fn new(
        client_addr: SocketAddr,
        backup_client: Arc<Mutex<Option<SocketAddr>>>,
    ) -> Self {
        Self {
            client_addr,
            is_serving_probe: Arc::default(),
            is_event_stream: Arc::default(),
            has_key_slot: Arc::default(),
            backup_client,
        }
    }

    /// Clients cannot use this protection to occupy the port: a probe is answered within a second,
    /// and only one backup runs at a time.
    pub(super) fn is_protected(&self) -> bool {
        let backup = *self.backup_client.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_serving_probe.load(Ordering::Relaxed) || backup == Some(self.client_addr)
    }

    pub(super) fn is_event_stream(&self) -> bool {
        self.is_event_stream.load(Ordering::Relaxed)
    }

    pub(super) fn has_key_slot(&self) -> bool {
        self.has_key_slot.load(Ordering::Relaxed)
    }

    fn protect_for_backup(&self) {
        *self.backup_client.lock().unwrap_or_else(PoisonError::into_inner) = Some(self.client_addr);
    }
}

pub(super) async fn serve(
    stream: TcpStream,
    protection: EvictionProtection,
    state: Arc<AdminPortState>,
) {
    // The last chunk of a response must not wait for an acknowledgement. A failure only costs time.
    let _ = stream.set_nodelay(true);
    let stream = Arc::new(stream);
    let socket = HttpSocket::new(Arc::clone(&stream), WRITE_TIMEOUT);
    let client = HttpClient::new(protection.client_addr, stream.local_addr().ok());
    let mut connection = HttpConnection {
        state: &state,
        stream: &stream,
        protection,
        client,
        stream_slot: OnceLock::new(),
        key_slot: Mutex::default(),
        has_had_request: AtomicBool::new(false),
        may_have_unread_input: AtomicBool::new(false),
    };
    let Some(handshakes) = state.handshakes.get() else {
        return connection.serve_requests(socket).await;
    };
    match wait_for_client(HEADER_TIMEOUT, starts_with_handshake(&stream)).await {
        Some(true) => match handshakes.accept(socket).await {
            Ok(socket) => {
                let chain = socket.get_ref().1.peer_certificates().unwrap_or_default();
                connection.client.certificates = Some(chain.to_vec());
                connection.serve_requests(socket).await;
            }
            Err(error) => {
                state.access.audit_failed_handshake(&state.node, connection.client.addr, &error);
                if error.kind() == io::ErrorKind::InvalidData {
                    HttpSocket::close_gracefully(&stream).await;
                }
            }
        },
        Some(false) => connection.serve_requests(socket).await,
        None => {}
    }
}

pub(super) fn http_builder() -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(ClientTimer).header_read_timeout(HEADER_TIMEOUT).max_buf_size(MAX_HEADER_BYTES);
    // Tools such as `nc -N` close their sending side after the request.
    http.half_close(true);
    http
}

struct HttpConnection<'a> {
    state: &'a Arc<AdminPortState>,
    stream: &'a TcpStream,
    protection: EvictionProtection,
    client: HttpClient,
    stream_slot: OnceLock<StreamSlot>,
    key_slot: Mutex<Option<OwnedSemaphorePermit>>,
    has_had_request: AtomicBool,
    may_have_unread_input: AtomicBool,
}

impl HttpConnection<'_> {
    async fn serve_requests(&self, socket: impl AsyncRead + AsyncWrite + Unpin) {
        let mut http = pin!(self.run_http(socket));
        let mut disconnect = pin!(self.wait_for_stream_disconnect());
        poll_fn(|cx| match http.as_mut().poll(cx) {
            Poll::Pending if self.stream_slot.get().is_some() => disconnect.as_mut().poll(cx),
            progress => progress,
        })
        .await;
        if self.may_have_unread_input.load(Ordering::Relaxed) {
            self.set_key_slot(None);
            HttpSocket::close_gracefully(self.stream).await;
        }
    }

    /// hyper would notice the end of an idle stream only when a later write fails.
    async fn wait_for_stream_disconnect(&self) {
        while !HttpSocket::is_closed_by_client(self.stream).await {
            sleep(STREAM_DISCONNECT_CHECK_INTERVAL).await;
        }
    }

    async fn run_http(&self, mut socket: impl AsyncRead + AsyncWrite + Unpin) {
        let service = service_fn(|request| self.respond(request));
        let http = http_builder();
        let result = {
            let mut connection = pin!(http.serve_connection(TokioIo::new(&mut socket), service));
            match timeout(MAX_KEEPALIVE_AGE, connection.as_mut()).await {
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    timeout(IN_FLIGHT_REQUEST_GRACE_PERIOD, connection).await
                }
                ended => ended,
            }
        };
        match result {
            // hyper has refused the head of a request.
            Ok(Err(error)) if error.is_parse() => {
                self.may_have_unread_input.store(true, Ordering::Relaxed);
            }
            // hyper leaves an idle connection without `close_notify`, which looks like a truncation.
            Ok(Err(error)) if error.is_timeout() => {
                let _ = poll_fn(|cx| Pin::new(&mut socket).poll_shutdown(cx)).await;
            }
            // Other errors affect only this client, which notices them itself.
            _ => {}
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> io::Result<HttpResponse> {
        let (head, mut body) = request.into_parts();
        let mut reply = self.build_response(&head, &mut body).await?;
        // hyper does not tell whether a body in chunks has ended.
        let is_body_unread = match body.size_hint().exact() {
            Some(remaining_bytes) => remaining_bytes > 0,
            None => !reply.status().is_success(),
        };
        if is_body_unread {
            response::close_connection(&mut reply);
            self.may_have_unread_input.store(true, Ordering::Relaxed);
        }
        Ok(reply)
    }

    async fn build_response(&self, head: &Parts, body: &mut Incoming) -> io::Result<HttpResponse> {
        if let Err(error) = check_framing(head) {
            return Ok(response::json(Err(error)));
        }
        let is_for_keys = self.state.has_key_api && keys::is_key_path(head.uri.path());
        if is_for_keys && !self.acquire_key_slot() {
            return Ok(keys::refuse_as_busy());
        }
        // Clients that send many requests at once take turns with the others. They are not
        // protected meanwhile, or they would be protected all the time. The first request does not
        // wait, because under load a probe could be replaced before its turn.
        if self.has_had_request.swap(true, Ordering::Relaxed) {
            yield_now().await;
        }
        let needs_client = !head.method.is_safe() || head.uri.path() == routes::TOP_PATH;
        let mut response = pin!(self.authorize_and_route(head, body));
        loop {
            if let Ok(mut reply) = timeout(DISCONNECT_CHECK_INTERVAL, response.as_mut()).await {
                // Clients with keep-alive must take turns with those that have no slot.
                if self.protection.has_key_slot() && self.state.key_slots.available_permits() == 0 {
                    response::close_connection(&mut reply);
                }
                return Ok(reply);
            }
            // A change must not begin long after its client has given up, and an abandoned
            // measurement must not block the next one.
            if needs_client && HttpSocket::is_closed_by_client(self.stream).await {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
    }

    /// Returns false if the connection has no slot, and none is free.
    fn acquire_key_slot(&self) -> bool {
        if !self.protection.has_key_slot() {
            self.set_key_slot(Arc::clone(&self.state.key_slots).try_acquire_owned().ok());
        }
        self.protection.has_key_slot()
    }

    fn set_key_slot(&self, slot: Option<OwnedSemaphorePermit>) {
        self.protection.has_key_slot.store(slot.is_some(), Ordering::Relaxed);
        *self.key_slot.lock().unwrap_or_else(PoisonError::into_inner) = slot;
    }

    async fn authorize_and_route(&self, head: &Parts, body: &mut Incoming) -> HttpResponse {
        let path = head.uri.path();
        // The check of credentials can wait for a leader, so it must not count as a probe.
        let permit = match routes::authorize(self.state, &self.client, head).await {
            Ok(permit) => permit,
            Err(error) => {
                // Strangers must not keep the slots of users.
                self.set_key_slot(None);
                return console::refusal(head, error);
            }
        };
        let is_serving_probe = &self.protection.is_serving_probe;
        is_serving_probe.store(routes::PROBE_PATHS.contains(&path), Ordering::Relaxed);
        let reply = routes::route_request(self.state, &permit, head, body).await;
        is_serving_probe.store(false, Ordering::Relaxed);
        if path == routes::BACKUP_PATH && reply.status().is_success() {
            self.protection.protect_for_backup();
        }
        if let Some(slot) = reply.extensions().get::<StreamSlot>() {
            self.stream_slot.get_or_init(|| slot.clone());
            self.protection.is_event_stream.store(true, Ordering::Relaxed);
            self.set_key_slot(None);
        }
        reply
    }
}

/// Refuses what hyper passes on, although a proxy or the client could mean something else by it.
fn check_framing(head: &Parts) -> Result<(), HttpError> {
    if head.headers.get_all(HOST).iter().count() > 1 {
        return Err(HttpError::invalid("send the header Host only once"));
    }
    let mut codings = head.headers.get_all(TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(coding), None) if coding.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(HttpError::invalid("the only supported Transfer-Encoding is chunked")),
    }
}
