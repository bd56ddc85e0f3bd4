//! The sockets of all clients, each with its codec.

use super::blinded_digest::blinded_digest;
use super::codec::{EncodingCache, InvalidInput, RequestProgress};
use super::credentials::{ClientCertificate, PlainTextClients};
use super::latency::LatencyTracker;
use super::load_sampler::{LoadSampler, RemoteSample, SampleRequest, SampleResult, SampledConn};
use super::protocol::Protocol;
use super::zookeeper::kerberos::KerberosLogins;
use super::zookeeper::port::ZooKeeperPort;
use super::zookeeper::stats::PortStats;
use crate::context::Context;
use crate::settings::AnonymousAccess;
use crate::shared::ServerShared;
use mio::net::TcpStream;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use zabkeeper_client::parts::Conn;
use zabkeeper_core::types::{ConnId, Instant, Txid, slot_index};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;
use zabkeeper_runtime_mio::parts::Port;
use zabkeeper_runtime_mio::parts::status_details;
use zabkeeper_runtime_mio::tls::parts::TlsSession;
use zabkeeper_tree::api::{RequestResult, Response, VerifiedIdentity};
use zabkeeper_tree::service::{AuditEvent, Reply, Service};

/// Size in bytes up to which a reply needs no memory reservation.
const SMALL_REPLY_BYTES: usize = 4 << 10;

/// A client for which the admin port speaks the native protocol.
#[derive(Debug)]
pub(crate) struct InProcessClient {
    /// The node's end of a non-blocking socket pair.
    pub(crate) socket: UnixStream,
    /// The address of the HTTP client, for the limits and the log.
    pub(crate) addr: SocketAddr,
    /// What the admin port has verified. `None` counts as a connection in plain text.
    pub(crate) identity: Option<VerifiedIdentity>,
    /// True if the reads count as monitoring.
    pub(crate) is_console: bool,
}

pub(super) struct ClientSockets {
    pub(super) shared: Arc<ServerShared>,
    /// The socket of each client, at the index that [`slot_index`] returns for its connection.
    slots: Vec<Option<ClientSocket>>,
    encoding_cache: EncodingCache,
    /// The version of the membership of which subscribers were last notified.
    announced_members_version: Txid,
    pub(super) zookeeper_port: Option<ZooKeeperPort>,
    pub(super) zookeeper_stats: PortStats,
    pub(super) kerberos_logins: Option<KerberosLogins>,
    pub(super) load_sampler: Option<Box<LoadSampler>>,
    pub(super) remote_sample: Option<RemoteSample>,
    /// The refusals that the service does not know of.
    pub(super) audit_events: Vec<AuditEvent>,
    /// Stays empty on a node without TLS.
    plain_text_clients: PlainTextClients,
}

pub(super) struct ClientSocket {
    pub(super) id: ConnId,
    pub(super) protocol: Protocol,
    pub(super) conn: Conn,
    pub(super) latency: LatencyTracker,
    pub(super) certificate: Option<Box<ClientCertificate>>,
    is_plain_text: bool,
    is_http: bool,
}

impl ClientSocket {
    fn identity(&self) -> VerifiedIdentity {
        self.certificate.as_ref().map(|it| it.identity.clone()).unwrap_or_default()
    }

    pub(super) fn to_sampled_conn(&self) -> SampledConn {
        let protocol = match self.protocol {
            Protocol::Native(_) if self.is_http => "http",
            Protocol::Native(_) => "native",
            Protocol::ZooKeeper { .. } => "zookeeper",
        };
        SampledConn { id: self.id, addr: self.conn.peer(), protocol }
    }

    /// Decodes the next request, and removes it from the receive buffer.
    pub(super) fn decode_request(&mut self) -> Result<RequestProgress, InvalidInput> {
        let decoded = self.protocol.decode_request(self.conn.unread())?;
        if decoded.consumed_bytes > 0 {
            self.conn.consume(decoded.consumed_bytes);
        }
        Ok(decoded.progress)
    }
}

impl ClientSockets {
    pub(super) fn new(zookeeper_port: Option<ZooKeeperPort>, shared: Arc<ServerShared>) -> Self {
        Self {
            shared,
            slots: Vec::new(),
            encoding_cache: EncodingCache::default(),
            announced_members_version: Txid::default(),
            zookeeper_port,
            zookeeper_stats: PortStats::default(),
            kerberos_logins: None,
            load_sampler: None,
            remote_sample: None,
            audit_events: Vec::new(),
            plain_text_clients: PlainTextClients::default(),
        }
    }

    /// Adds the socket of a new client.
    pub(super) fn open(
        &mut self,
        cx: &Context,
        id: ConnId,
        stream: TcpStream,
        addr: SocketAddr,
        mut protocol: Protocol,
        session: Option<Box<TlsSession>>,
    ) -> io::Result<()> {
        let mut conn = Conn::new(stream, addr, Port::Requests.token(id), cx.registry())?;
        conn.set_socket_options()?;
        let mut certificate = None;
        if let Some(session) = session {
            let TlsSession { connection, identity, generation, expires_at, .. } = *session;
            conn.start_tls(connection);
            if protocol.is_zookeeper() {
                conn.end_records_with_packets();
            }
            certificate = expires_at
                .map(|expires_at| Box::new(ClientCertificate { identity, generation, expires_at }));
        }
        let is_plain_text = conn.tls().is_none();
        let is_anonymous =
            certificate.as_ref().is_none_or(|it| it.identity == VerifiedIdentity::Anonymous);
        if let Protocol::Native(codec) = &mut protocol {
            codec.is_anonymous = is_anonymous;
            codec.awaits_login =
                is_anonymous && self.shared.anonymous_access != AnonymousAccess::Open;
        }
        self.insert(cx, id, conn, protocol, certificate, is_plain_text);
        Ok(())
    }

    pub(super) fn open_in_process(
        &mut self,
        cx: &Context,
        id: ConnId,
        client: InProcessClient,
        protocol: Protocol,
    ) -> io::Result<()> {
        // `Conn` only reads and writes this socket, which works for every stream socket.
        let stream = TcpStream::from_std(OwnedFd::from(client.socket).into());
        let conn = Conn::new(stream, client.addr, Port::Requests.token(id), cx.registry())?;
        self.insert(cx, id, conn, protocol, None, client.identity.is_none());
        if let Some(socket) = self.get_mut(id) {
            socket.latency.is_console = client.is_console;
            socket.is_http = true;
        }
        Ok(())
    }

    fn insert(
        &mut self,
        cx: &Context,
        id: ConnId,
        conn: Conn,
        protocol: Protocol,
        certificate: Option<Box<ClientCertificate>>,
        is_plain_text: bool,
    ) {
        if is_plain_text && cx.tls().is_some() {
            self.plain_text_clients.add(conn.peer().ip(), protocol.is_zookeeper());
        }
        let index = slot_index(id);
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        if let Some(slot) = self.slots.get_mut(index) {
            let latency = LatencyTracker::default();
            let socket = slot.insert(ClientSocket {
                id,
                protocol,
                conn,
                latency,
                certificate,
                is_plain_text,
                is_http: false,
            });
            if socket.protocol.is_zookeeper()
                && let Some(port) = &mut self.zookeeper_port
            {
                self.zookeeper_stats.connections += 1;
                port.identities.add(socket.identity());
            }
        }
    }

    pub(super) fn begin_load_sample(&mut self, now: Instant, request: SampleRequest) {
        if let Some(running) = self.load_sampler.as_ref().filter(|it| !it.is_abandoned()) {
            let remaining = running.ends_at().since(now);
            let _ = request.reply_sender.send(SampleResult::Busy { remaining });
        } else {
            self.load_sampler = Some(Box::new(LoadSampler::new(request, now)));
        }
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut ClientSocket> {
        find_socket(&mut self.slots, id)
    }

    /// A socket, and the statistics to which it adds if it belongs to the ZooKeeper port.
    pub(super) fn get_with_stats(
        &mut self,
        id: ConnId,
    ) -> Option<(&mut ClientSocket, &mut PortStats)> {
        Some((find_socket(&mut self.slots, id)?, &mut self.zookeeper_stats))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ClientSocket> {
        self.slots.iter().flatten()
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<ClientSocket> {
        let socket = self.slots.get_mut(slot_index(id))?.take_if(|socket| socket.id == id)?;
        if let Protocol::ZooKeeper { stats, .. } = &socket.protocol {
            self.zookeeper_stats.on_closed(stats);
            if let Some(logins) = &mut self.kerberos_logins {
                logins.on_closed(id);
            }
            if let Some(port) = &mut self.zookeeper_port {
                port.identities.remove(&socket.identity());
            }
        }
        if let Some(sampler) = &mut self.load_sampler {
            sampler.on_closed(socket.to_sampled_conn());
        }
        if socket.is_plain_text {
            self.plain_text_clients.remove(socket.conn.peer().ip(), socket.protocol.is_zookeeper());
        }
        Some(socket)
    }

    pub(super) fn status_details(&self, cx: &Context) -> StatusDetails {
        let mut details = status_details(cx);
        details.blinded_digest = blinded_digest(cx);
        details.access_mode = cx.replica.app().access().mode();
        details.takeover_report.clone_from(&self.shared.published.lock().report);
        if let Some(storage) = &mut details.storage {
            storage.keys = cx.replica.app().len() as u64;
            storage.sessions = cx.replica.app().session_count() as u64;
        }
        if let Some(status) = &mut details.tls {
            status.plain_text_clients = self.plain_text_clients.total();
            status.plain_text_client_addrs = self.plain_text_clients.some_addrs();
            status.plain_text_zookeeper_clients = self.plain_text_clients.zookeeper_total();
        }
        if let Some(tls) = &self.shared.zookeeper_tls {
            details.expiry_warnings.extend(tls.certificate().expiry_warning());
            details.refused_reloads.extend(tls.reload_failures().current());
        }
        if let Some(port) = &self.zookeeper_port {
            details.is_read_only = port.is_read_only;
            details.refused_reloads.extend(port.sasl_reload_failures.current());
            if cx.tls().is_some() {
                let table = cx.replica.app().access();
                details.zookeeper_clients_without_user = port.identities.count_without_user(table);
            }
        }
        details
    }

    pub(super) fn update_status_details(&mut self, cx: &Context) {
        self.encoding_cache.status_details = self.status_details(cx);
    }

    /// Appends a reply to the send buffer of a socket, and returns what [`Self::get_with_stats`]
    /// does.
    pub(super) fn encode_reply(
        &mut self,
        id: ConnId,
        reply: Reply<'_>,
    ) -> Option<(&mut ClientSocket, &mut PortStats)> {
        let socket = find_socket(&mut self.slots, id)?;
        let mut omitted = None;
        append_without_spare_capacity(socket.conn.output(), |output| {
            omitted = socket.protocol.encode_reply(reply, &mut self.encoding_cache, output);
        });
        if let Some((shared, tail_len)) = omitted {
            socket.conn.insert_shared(shared, tail_len);
        }
        Some((socket, &mut self.zookeeper_stats))
    }

    /// Sends the node's status to all subscribers if the membership has changed. All nodes that a
    /// client knows may be removed before it would ask for the members again.
    pub(super) fn announce_members(&mut self, cx: &Context, service: &Service) {
        let version = cx.replica.node().ensemble().committed().version();
        if version == self.announced_members_version {
            return;
        }
        self.announced_members_version = version;
        let status = Status { digest: Status::WITHHELD_DIGEST, ..cx.status() };
        let result = RequestResult::Done {
            revision: status.revision,
            response: Response::Status(Box::new(status)),
        };
        for ClientSocket { id, protocol, conn, .. } in self.slots.iter_mut().flatten() {
            // ZooKeeper's clients keep their configured addresses.
            let Protocol::Native(codec) = protocol else { continue };
            // The codec records a subscription even if the service refuses its request.
            if !service.may_see_status(*id) {
                continue;
            }
            // The service writes to a connection only if it knows of a backlog.
            let had_backlog = conn.unsent_len() > 0;
            codec.encode_members_change(&result, &mut self.encoding_cache, conn.output());
            if !had_backlog && conn.unsent_len() > 0 {
                // If the connection is broken, the service notices it at the next read.
                let _ = conn.write();
            }
        }
    }
}

fn find_socket(slots: &mut [Option<ClientSocket>], id: ConnId) -> Option<&mut ClientSocket> {
    slots.get_mut(slot_index(id))?.as_mut().filter(|socket| socket.id == id)
}

/// Appends a reply to a send buffer. A growing buffer doubles its capacity, so a large reply could
/// occupy twice its reservation, and use up the memory that is kept for small requests.
fn append_without_spare_capacity(buffer: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let old_len = buffer.len();
    let old_capacity = buffer.capacity();
    encode(buffer);
    // Shrinking may copy the buffer, so it pays only if the reply is a large part of it.
    let is_large = buffer.len() - old_len > SMALL_REPLY_BYTES.max(old_len / 2);
    if is_large && buffer.capacity() > old_capacity {
        buffer.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reply_leaves_no_spare_capacity() {
        let mut buffer = Vec::new();
        append_without_spare_capacity(&mut buffer, |buffer| {
            buffer.extend(vec![0; 1 << 20]);
            buffer.extend(b"stat");
        });
        assert_eq!(buffer.capacity(), buffer.len());
    }
}
