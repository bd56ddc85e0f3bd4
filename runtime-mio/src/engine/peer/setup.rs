//! Opens and accepts the connections between nodes, and closes those that TLS no longer allows.

use super::conn::{PeerConn, PeerStage};
use super::handler::PeerHandler;
use super::unidentified::choose_conn_to_evict;
use crate::engine::context::Context;
use crate::engine::ports::Port;
use crate::metrics::Counter;
use crate::net::Conn;
use crate::tls::{DialError, Established};
use log::Level;
use mio::net::TcpStream;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use zabkeeper_core::types::{ConnId, NodeId};
use zabkeeper_core::zab::{Event, Member};

impl PeerHandler {
    /// Starts to connect to a member. The node receives the result as an event.
    pub(crate) fn connect(&mut self, cx: &mut Context, to: NodeId) {
        let Some(addr) = cx.resolve_member(to, Member::message_addr) else {
            cx.pending_events.push_back(Event::ConnectFailed(to));
            return;
        };
        if self.tls.is_none() {
            return self.dial_plain_text(cx, to, addr);
        }
        let id = self.next_conn_id();
        self.tls_dials.insert(id, (to, addr));
        cx.dial_tls(id, addr);
    }

    fn dial_plain_text(&mut self, cx: &mut Context, to: NodeId, addr: SocketAddr) {
        let id = self.next_conn_id();
        match Conn::dial(addr, Port::Messages.token(id), cx.registry()) {
            Ok(conn) => {
                self.conns.insert(id, PeerConn::new(conn, PeerStage::Connecting(to), cx.now.at));
            }
            Err(error) => {
                log::debug!("{}: cannot connect to {to} at {addr}: {error}", cx.shared.node);
                cx.pending_events.push_back(match error.kind() {
                    ErrorKind::ConnectionRefused => Event::ConnectRefused(to),
                    _ => Event::ConnectFailed(to),
                });
            }
        }
    }

    pub(super) fn finish_tls_dial(
        &mut self,
        cx: &mut Context,
        id: ConnId,
        result: Result<Established, DialError>,
    ) {
        let (Some(tls), Some((to, addr))) = (&self.tls, self.tls_dials.remove(&id)) else { return };
        let stage = PeerStage::Connecting(to);
        match result.map(|established| PeerConn::with_tls(cx, id, established, stage)) {
            Ok(Ok(peer)) => {
                tls.on_tls_dialed(to);
                self.conns.insert(id, peer);
                self.mark_readable(id);
            }
            Err(DialError::NoTls) if tls.may_fall_back(to) => self.dial_plain_text(cx, to, addr),
            Err(DialError::NoTls) => {
                let text = format!(
                    "{to} at {addr} closed the connection without a TLS handshake; if it has no \
                     Tls settings, add them, or restart this node with Tls.Mode allow"
                );
                cx.telemetry.log_and_count(Counter::PeerPlainText, Level::Warn, cx.now, &text);
                // After a refusal, the node soon prefers another leader.
                cx.pending_events.push_back(Event::ConnectRefused(to));
            }
            Err(DialError::Refused) => cx.pending_events.push_back(Event::ConnectRefused(to)),
            Ok(Err(_)) | Err(DialError::Failed) => {
                cx.pending_events.push_back(Event::ConnectFailed(to));
            }
        }
    }

    pub(super) fn accept_plain_text(
        &mut self,
        cx: &mut Context,
        stream: TcpStream,
        from: SocketAddr,
    ) {
        if self.tls.as_ref().is_some_and(|tls| !tls.allows_plain_text()) {
            // Health checks and the nodes of a takeover test the port, and close without a byte.
            if stream
                .peek(&mut [0])
                .map_or_else(|error| error.kind() != ErrorKind::WouldBlock, |count| count == 0)
            {
                return;
            }
            let text = format!(
                "audit: refused the peer connection of {from}: it does not use TLS, which \
                 Tls.Mode requires; if it is a node, give it Tls settings"
            );
            cx.telemetry.log_and_count(Counter::PeerPlainText, Level::Warn, cx.now, &text);
            return;
        }
        let id = self.next_conn_id();
        let accepted = Conn::new(stream, from, Port::Messages.token(id), cx.registry())
            .map(|conn| PeerConn::new(conn, PeerStage::Unidentified, cx.now.at))
            .and_then(|peer| peer.set_socket_options().map(|()| peer));
        self.add_accepted(cx, id, from, accepted);
    }

    /// Closes the connections that the mode forbids, and those whose turn to be replaced has come.
    pub(super) fn enforce_tls(&mut self, cx: &mut Context) {
        let Some(tls) = &self.tls else { return };
        let mut closing = Vec::new();
        for (id, peer) in &mut self.conns {
            tls.schedule_replacement(cx, peer);
            if peer.conn.tls().is_none() && !tls.allows_plain_text() {
                let addr = peer.conn.peer();
                let text = format!("closed the peer connection with {addr}: Tls.Mode requires TLS");
                cx.telemetry.log_and_count(Counter::PeerPlainText, Level::Warn, cx.now, &text);
                closing.push(*id);
            } else if peer.replace_at.is_some_and(|at| at <= cx.now.at) {
                cx.telemetry.metrics().increment(Counter::PeerReplaced);
                closing.push(*id);
            }
        }
        tls.list_plain_text_members(cx, self.conns.values());
        for id in closing {
            self.close_and_notify(cx, id);
        }
    }

    pub(super) fn add_accepted(
        &mut self,
        cx: &mut Context,
        id: ConnId,
        from: SocketAddr,
        accepted: io::Result<PeerConn>,
    ) {
        if let Some(oldest) = self.unidentified_conn_to_evict() {
            let text = "too many unknown peer connections; closed the oldest of the address that \
                        has the most of them";
            cx.telemetry.log_and_count(Counter::PeerTooMany, Level::Warn, cx.now, text);
            self.close_and_notify(cx, oldest);
        }
        match accepted {
            Ok(peer) => {
                self.conns.insert(id, peer);
                cx.pending_events.push_back(Event::Accepted(id));
            }
            Err(error) => {
                let text = format!("cannot accept the peer connection of {from}: {error}");
                cx.telemetry.log_and_count(Counter::PeerBroken, Level::Warn, cx.now, &text);
            }
        }
    }

    /// The unidentified connection to close before another one is accepted. `None` if no connection
    /// needs to be closed.
    fn unidentified_conn_to_evict(&self) -> Option<ConnId> {
        let unidentified =
            self.conns.iter().filter(|(_, peer)| peer.stage == PeerStage::Unidentified);
        choose_conn_to_evict(unidentified.map(|(id, peer)| (*id, peer.conn.peer().ip())))
    }
}
