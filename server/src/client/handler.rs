//! Connects the event loop to the service in the core, which decides which clients are served and
//! when. See [`zabkeeper_tree::service`].

use super::audit::{AuditLine, AuditLog};
use super::credentials::CertificateChecker;
use super::credentials::verifiers;
use super::load_sampler::SampleRequest;
use super::local_requests::LocalRequests;
use super::native_codec::NativeCodec;
use super::protocol::Protocol;
use super::sockets::{ClientSocket, ClientSockets, InProcessClient};
use super::transport::ClientTransport;
use super::zookeeper::codec::new_codec;
use super::zookeeper::faults::report_missing_x509_id;
use super::zookeeper::kerberos::KerberosLogins;
use super::zookeeper::port::ZooKeeperPort;
use super::zookeeper::stats::SocketStats;
use super::zookeeper::words;
use crate::context::{Context, current_backlog};
use crate::shared::ServerShared;
use log::Level;
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::{ClientRequest, Replica};
use zabkeeper_core::types::{ConnId, Instant, Micros, RequestId, Revision, SessionId};
use zabkeeper_proto::StatusDetails;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::parts::Port;
use zabkeeper_runtime_mio::parts::PortHandler;
use zabkeeper_runtime_mio::tls::TlsMode;
use zabkeeper_runtime_mio::tls::parts::{Established, TlsSession, unix_time};
use zabkeeper_tree::api::{Effect, Op, Query, RequestResult, Response, ZkWatchCounts};
use zabkeeper_tree::service::{InboundRequest, Service};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::words::MonitorReport;

/// Time for which requests from a client may remain unread before a warning is logged.
const OVERLOAD_WARNING_DELAY: Micros = Micros::millis(1_000);
/// If more than this number of clients have unread requests, the event loop sends the messages to
/// peers first, because reading the requests may take long.
const READ_BACKLOG_CLIENT_THRESHOLD: usize = 32;
/// Maximum time per sweep for verifying the certificates of open connections.
const CERTIFICATE_CHECK_BUDGET: Duration = Duration::from_millis(10);

pub(crate) struct ClientHandler {
    service: Service,
    sockets: ClientSockets,
    local_requests: LocalRequests,
    /// Connections whose certificates must be verified again.
    unchecked_conns: Vec<ConnId>,
    audit_log: AuditLog,
}

pub(crate) struct ClientUsage {
    pub(crate) connections: usize,
    pub(crate) watches: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) zookeeper_connections: usize,
    pub(crate) zookeeper_watches: ZkWatchCounts,
}

impl PortHandler<Replica<Store>> for ClientHandler {
    fn accept(&mut self, cx: &mut Context, port: Port, stream: TcpStream, from: SocketAddr) {
        self.open(cx, port, stream, from, None);
    }

    fn accept_tls(&mut self, cx: &mut Context, established: Established) {
        let port = established.frontend_port().map_or(Port::Requests, Port::Frontend);
        let (stream, addr, session) = established.into_parts();
        self.open(cx, port, stream, addr, Some(session));
    }

    fn on_tls_check(&mut self, cx: &mut Context) {
        if let Some(tls) = cx.tls() {
            self.service.set_requires_authentication(tls.mode().requires_client_tls());
            self.service.set_authenticates_members(tls.mode() != TlsMode::Allow);
        }
        let [native_generation, zookeeper_generation] =
            verifiers(cx).map(|tls| tls.map_or(0, |tls| tls.generation()));
        let now = unix_time();
        let unchecked = self.sockets.iter().filter(|socket| {
            let is_zookeeper = socket.protocol.is_zookeeper();
            let generation = if is_zookeeper { zookeeper_generation } else { native_generation };
            socket.certificate.as_ref().is_some_and(|it| it.needs_check(generation, now))
        });
        self.unchecked_conns = unchecked.map(|socket| socket.id).collect();
    }

    fn on_ready(&mut self, cx: &mut Context, id: ConnId, event: &PollEvent) {
        let Some(socket) = self.sockets.get_mut(id) else { return };
        socket.conn.on_event(event);
        if event.is_writable() {
            self.service.on_writable(id);
        }
        // Check first whether the connection has failed or was closed, because its socket is then
        // also reported as readable.
        if event.is_error() || event.is_read_closed() {
            self.service.on_read_closed(id);
        } else if event.is_readable() {
            self.service.on_readable(cx.now.at, id);
        }
    }

    fn begin_iteration(&mut self, _: &mut Context) {}

    fn read(&mut self, cx: &mut Context) -> bool {
        let now = cx.now.at;
        let backlog = current_backlog(cx);
        self.service.check_clocks(cx.now);
        self.service.read_requests(now, backlog, &mut ClientTransport::new(&mut self.sockets, cx));
        false
    }

    fn write(&mut self, cx: &mut Context) {
        let now = cx.now.at;
        if let Some(sampler) = &mut self.sockets.load_sampler {
            sampler.identify_senders(&self.service);
        }
        self.service.write_replies(now, &mut ClientTransport::new(&mut self.sockets, cx));
        self.sockets.announce_members(cx, &self.service);
        self.write_audit_events(cx);
        if let Some(port) = &mut self.sockets.zookeeper_port {
            port.check_session_passwords(cx);
            port.set_read_only(self.service.is_zookeeper_read_only(), cx);
        }
    }

    fn has_pending_work(&self, cx: &Context) -> bool {
        self.service.has_work(current_backlog(cx))
    }

    fn postpone_deadlines(&mut self, now: Instant, delay: Micros) {
        self.service.postpone_deadlines(now, delay);
    }

    fn sweep_timeouts(&mut self, cx: &mut Context) {
        let now = cx.now.at;
        self.service.sweep(now, &mut ClientTransport::new(&mut self.sockets, cx));
        self.report_overload(cx);
        self.finish_load_sample_if_due(cx);
        self.check_certificates(cx);
        self.check_sasl_users(cx);
        self.write_audit_events(cx);
        self.audit_log.take_summaries(now).iter().for_each(write_audit_line);
        if let Some(port) = &mut self.sockets.zookeeper_port {
            port.check_feature_level(cx);
        }
    }

    fn next_sweep_at(&self, next_regular: Instant) -> Option<Instant> {
        let port = self.sockets.zookeeper_port.as_ref();
        let level_check_at = port.and_then(|port| port.next_level_check_at);
        let certificate_check_at = (!self.unchecked_conns.is_empty()).then_some(next_regular);
        let service_sweep_at = self.service.next_sweep_at(next_regular);
        let summary_at = self.audit_log.next_summary_at().map(|at| at.max(next_regular));
        let sample_end_at = self.sockets.load_sampler.as_ref().map(|sampler| sampler.ends_at());
        Instant::earliest([
            service_sweep_at,
            sample_end_at,
            level_check_at,
            certificate_check_at,
            summary_at,
        ])
    }
}

impl ClientHandler {
    pub(crate) fn new(
        mut service: Service,
        zookeeper_port: Option<ZooKeeperPort>,
        shared: Arc<ServerShared>,
    ) -> Self {
        if let Some(port) = &zookeeper_port {
            service.set_derives_session_passwords(port.derives_session_passwords);
        }
        Self {
            service,
            sockets: ClientSockets::new(zookeeper_port, shared),
            local_requests: LocalRequests::default(),
            unchecked_conns: Vec::new(),
            audit_log: AuditLog::default(),
        }
    }

    /// Starts the thread for Kerberos, if that is configured. After each call of `notify`,
    /// [`Self::resume_kerberos_logins`] must be called.
    pub(crate) fn start_kerberos(&mut self, notify: impl Fn() + Send + 'static) -> io::Result<()> {
        let config = self.sockets.zookeeper_port.as_ref().and_then(|port| port.kerberos.clone());
        self.sockets.kerberos_logins =
            config.map(|config| KerberosLogins::spawn(config, notify)).transpose()?;
        Ok(())
    }

    pub(crate) fn resume_kerberos_logins(&mut self, cx: &Context) {
        while let Some((id, result)) =
            self.sockets.kerberos_logins.as_mut().and_then(KerberosLogins::next_result)
        {
            if let Some(socket) = self.sockets.get_mut(id)
                && let Protocol::ZooKeeper { codec, .. } = &mut socket.protocol
            {
                codec.set_gssapi_result(result);
                self.service.on_readable(cx.now.at, id);
            }
        }
    }

    pub(crate) fn zookeeper_report(&self, cx: &Context) -> Option<MonitorReport> {
        words::report(cx, &self.sockets, self.service.zookeeper_watch_counts())
    }

    pub(crate) fn begin_load_sample(&mut self, now: Instant, request: SampleRequest) {
        self.sockets.begin_load_sample(now, request);
    }

    fn finish_load_sample_if_due(&mut self, cx: &Context) {
        let now = cx.now.at;
        if let Some(sampler) = self.sockets.load_sampler.take_if(|it| it.ends_at() <= now) {
            let open_conns = self.sockets.iter().map(ClientSocket::to_sampled_conn);
            sampler.finish(now, &cx.status(), open_conns, &self.service);
        }
    }

    fn open(
        &mut self,
        cx: &mut Context,
        port: Port,
        stream: TcpStream,
        from: SocketAddr,
        session: Option<Box<TlsSession>>,
    ) {
        if self.service.is_stopping() {
            return;
        }
        cx.telemetry.metrics().increment(Counter::ClientAccepted);
        if port.is_frontend() {
            self.service.reclaim_status_slot(from.ip());
        }
        let (id, has_slot) = self.service.on_opened(cx.now.at, from.ip());
        if port.is_frontend() {
            cx.telemetry.metrics().increment(Counter::ZooKeeperAccepted);
            self.service.mark_zookeeper(id);
        }
        if let Some(session) = &session {
            self.service.set_identity(id, session.identity.clone());
            // The first request may have been read with the end of the handshake.
            self.service.on_readable(cx.now.at, id);
        }
        let x509_id = session.as_ref().and_then(|session| session.subject.clone());
        let x509_id = x509_id
            .and_then(|id| id.map_err(|reason| report_missing_x509_id(cx, from, reason)).ok());
        let opened = self
            .new_protocol(cx, port, from, x509_id)
            .and_then(|protocol| self.sockets.open(cx, id, stream, from, protocol, session));
        self.finish_opening(cx, id, from, has_slot, opened);
    }

    /// Returns false if the client was not accepted.
    pub(crate) fn accept_in_process(&mut self, cx: &mut Context, client: InProcessClient) -> bool {
        if self.service.is_stopping() {
            return false;
        }
        cx.telemetry.metrics().increment(Counter::ClientAccepted);
        let from = client.addr;
        let (id, has_slot) = self.service.on_opened(cx.now.at, from.ip());
        if let Some(identity) = &client.identity {
            self.service.set_identity(id, identity.clone());
        }
        let protocol = Protocol::Native(
            NativeCodec::new(self.sockets.shared.max_command_bytes).with_large_replies(),
        );
        let opened = self.sockets.open_in_process(cx, id, client, protocol);
        let is_open = opened.is_ok();
        self.finish_opening(cx, id, from, has_slot, opened);
        is_open
    }

    fn finish_opening(
        &mut self,
        cx: &mut Context,
        id: ConnId,
        from: SocketAddr,
        has_slot: bool,
        opened: io::Result<()>,
    ) {
        if let Err(error) = opened {
            self.service.on_closed(id);
            let text = format!("cannot accept the connection of the client {from}: {error}");
            cx.telemetry.log_and_count(Counter::ClientBroken, Level::Warn, cx.now, &text);
        } else if !has_slot {
            // There are too many clients, so this one can only ask for the node's status, and may
            // soon be disconnected. Read from its connection without waiting for an event, so that
            // a request that has already arrived is still answered.
            self.service.on_readable(cx.now.at, id);
            if self.service.makes_room_for(from.ip()) {
                return;
            }
            let text = format!(
                "too many clients; {from} is redirected to another node. This node serves {} \
                 (Limits.Clients), and {} from one address (Limits.ClientsPerAddress): raise the \
                 limit, or close connections",
                self.service.limits().max_clients,
                self.service.max_clients_per_addr(),
            );
            cx.telemetry.log_and_count(Counter::ClientTooMany, Level::Warn, cx.now, &text);
        }
    }

    /// Closes connections whose certificates have expired, or are no longer trusted.
    fn check_certificates(&mut self, cx: &mut Context) {
        if self.unchecked_conns.is_empty() {
            return;
        }
        let (mut checker, verifiers) = (CertificateChecker::default(), verifiers(cx));
        let deadline = Clock::coarse_now() + CERTIFICATE_CHECK_BUDGET;
        while Clock::coarse_now() < deadline
            && let Some(id) = self.unchecked_conns.pop()
        {
            let Some(socket) = self.sockets.get_mut(id) else { continue };
            let is_zookeeper = socket.protocol.is_zookeeper();
            let Some(tls) = &verifiers[usize::from(is_zookeeper)] else { continue };
            let Some(certificate) = &mut socket.certificate else { continue };
            let chain = socket.conn.tls().and_then(|tls| tls.peer_certificates());
            if let Err(reason) =
                checker.check(is_zookeeper, tls, certificate, chain.unwrap_or_default())
            {
                let text =
                    format!("audit: disconnected the client {}: {reason}", socket.conn.peer());
                cx.telemetry.log_and_count(Counter::TlsClientClosed, Level::Warn, cx.now, &text);
                if is_zookeeper {
                    cx.telemetry.metrics().increment(Counter::ZooKeeperCloseRefused);
                }
                socket.conn.deregister(cx.registry());
                self.sockets.remove(id);
                self.service.on_closed(id);
            }
        }
    }

    /// Closes the connections of SASL users who were removed, or have got another password.
    fn check_sasl_users(&mut self, cx: &mut Context) {
        if !self.sockets.zookeeper_port.as_mut().is_some_and(ZooKeeperPort::has_new_sasl_users) {
            return;
        }
        let is_revoked = |socket: &&ClientSocket| match &socket.protocol {
            Protocol::ZooKeeper { codec, .. } => codec.has_revoked_login(),
            Protocol::Native(_) => false,
        };
        let revoked: Vec<_> = self.sockets.iter().filter(is_revoked).map(|it| it.id).collect();
        for id in revoked {
            let Some(mut socket) = self.sockets.remove(id) else { continue };
            let text = format!(
                "audit: disconnected the client {}: its SASL user was removed, or has another password",
                socket.conn.peer()
            );
            cx.telemetry.log_and_count(Counter::ZooKeeperCloseRefused, Level::Warn, cx.now, &text);
            socket.conn.deregister(cx.registry());
            self.service.on_closed(id);
        }
    }

    pub(crate) fn status_details(&self, cx: &Context) -> StatusDetails {
        self.sockets.status_details(cx)
    }

    fn new_protocol(
        &self,
        cx: &Context,
        port: Port,
        from: SocketAddr,
        x509_id: Option<String>,
    ) -> io::Result<Protocol> {
        match &self.sockets.zookeeper_port {
            Some(zookeeper) if port.is_frontend() => Ok(Protocol::ZooKeeper {
                codec: new_codec(Arc::clone(&zookeeper.codec_config), from.ip(), x509_id)?,
                stats: Box::new(SocketStats::new(cx.now.wall)),
            }),
            _ => Ok(Protocol::Native(NativeCodec::new(self.sockets.shared.max_command_bytes))),
        }
    }

    /// True if more than [`READ_BACKLOG_CLIENT_THRESHOLD`] clients have unread requests. The
    /// messages to peers should then be sent before these requests are read.
    pub(crate) fn has_large_read_backlog(&self) -> bool {
        self.connections_with_unread_requests() > READ_BACKLOG_CLIENT_THRESHOLD
    }

    pub(crate) fn usage(&self) -> ClientUsage {
        let (connections, watches) = self.service.conn_and_watch_counts();
        ClientUsage {
            connections,
            watches,
            memory_bytes: self.service.used_bytes(),
            zookeeper_connections: self.sockets.zookeeper_stats.connections,
            zookeeper_watches: self.service.zookeeper_watch_counts(),
        }
    }

    /// The number of connections with unread requests.
    pub(crate) fn connections_with_unread_requests(&self) -> usize {
        let (count, _) = self.service.read_queue_status();
        count
    }

    /// Accepts a request from a caller in this process.
    pub(crate) fn submit_local_request(
        &mut self,
        cx: &mut Context,
        op: Op,
        timeout: Micros,
        reply_sender: SyncSender<RequestResult<Response>>,
    ) {
        let request = InboundRequest {
            id: self.local_requests.add(reply_sender),
            timeout,
            bytes: 0,
            op: Ok(op),
        };
        self.service.refresh_access(&mut ClientTransport::new(&mut self.sockets, cx));
        self.service.submit_local(cx.now.at, request, || cx.status());
    }

    /// Passes results to callers in this process.
    pub(crate) fn complete_local_requests(&mut self) {
        while let Some((id, result)) = self.service.next_local_reply() {
            self.local_requests.complete(id, result);
        }
    }

    /// Takes the requests that clients have sent to the node in this iteration of the event loop.
    pub(crate) fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.service.take_requests()
    }

    /// Takes the requests that the node should forget, because their clients no longer wait.
    pub(crate) fn take_cancelled_requests(&mut self) -> Vec<RequestId> {
        self.service.take_cancelled()
    }

    /// Takes the sessions that the node should keep alive, because their clients have sent
    /// something.
    pub(crate) fn take_keepalives(&mut self) -> Vec<SessionId> {
        self.service.take_keepalives()
    }

    pub(crate) fn on_result(&mut self, request_id: RequestId, result: RequestResult<Response>) {
        self.service.on_result(request_id, result);
    }

    pub(crate) fn on_applied(&mut self, revision: Revision, effects: &[Effect]) {
        self.service.on_applied(revision, effects);
    }

    pub(crate) fn on_snapshot_installed(&mut self, revision: Revision) {
        self.service.on_snapshot_installed(revision);
    }

    pub(crate) fn begin_shutdown(&mut self) {
        self.service.begin_shutdown();
    }

    /// True if no client is connected.
    pub(crate) fn is_empty(&self) -> bool {
        self.service.is_empty()
    }

    /// True if every request is answered, and every reply is completely sent.
    pub(crate) fn is_drained(&self) -> bool {
        self.service.is_drained()
    }

    /// Frees a file descriptor by disconnecting the client that has made no progress for the
    /// longest time. Returns false if there is no client to disconnect.
    pub(crate) fn evict_stalest_client(&mut self, cx: &mut Context) -> bool {
        let has_closed =
            self.service.close_stalest(&mut ClientTransport::new(&mut self.sockets, cx));
        if has_closed {
            let text = "disconnected a client: there are no file descriptors left";
            cx.telemetry.log_and_count(Counter::ClientShed, Level::Warn, cx.now, text);
        }
        has_closed
    }

    fn write_audit_events(&mut self, cx: &Context) {
        let events = self.service.take_audit_events().into_iter();
        for event in events.chain(self.sockets.audit_events.drain(..)) {
            if let Some(line) = self.audit_log.record(cx.now.at, event, cx.telemetry.metrics()) {
                write_audit_line(&line);
            }
        }
    }

    /// Logs a warning if requests from clients have remained unread for too long.
    fn report_overload(&self, cx: &mut Context) {
        let (waiting, Some(oldest_at)) = self.service.read_queue_status() else { return };
        let waited = cx.now.at.since(oldest_at);
        if waited > OVERLOAD_WARNING_DELAY {
            let text = format!(
                "{}: overloaded: the oldest of {waiting} waiting clients has waited for {} ms. {} bytes wait \
                 for the disk, {} reads for the tree. The longest turn took {}",
                cx.node_id(),
                waited.get() / 1000,
                current_backlog(cx).disk_bytes,
                current_backlog(cx).deferred_reads,
                cx.telemetry.longest_iteration(),
            );
            cx.telemetry.log_and_count(Counter::ClientUnread, Level::Warn, cx.now, &text);
        }
    }
}

fn write_audit_line(line: &AuditLine) {
    log::log!(line.level, "{}", line.text);
}
