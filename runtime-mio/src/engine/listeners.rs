//! Accepts the connections of all TCP ports.

use super::context::Context;
use super::ports::{LISTENER_CONN_ID, Port};
use crate::host_filter::HostFilter;
use crate::metrics::Counter;
use crate::net::canonical_addr;
use log::Level;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

pub(crate) struct Listeners {
    listeners: Vec<PortListener>,
    host_filter: Option<HostFilter>,
}

struct PortListener {
    port: Port,
    socket: TcpListener,
    state: AcceptState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AcceptState {
    /// No connection waits to be accepted. An event will report the next one.
    Idle,
    /// Connections may be waiting.
    Ready,
    /// A connection could not be accepted yet. The node tries again at the next regular check of the
    /// connections.
    Paused,
    /// Connections may be waiting, but the handshake thread cannot take more now.
    Throttled,
}

pub(super) enum AcceptResult {
    Connection(TcpStream, SocketAddr),
    /// No connection was accepted, because none is waiting, or it was refused, or an error occurred.
    Nothing,
    /// A connection waits, but there is no free descriptor for it.
    NoDescriptor,
}

impl Listeners {
    pub(super) fn register(
        bound: Vec<(Port, std::net::TcpListener)>,
        host_filter: Option<HostFilter>,
        registry: &Registry,
    ) -> io::Result<Self> {
        let mut listeners = Vec::new();
        for (port, listener) in bound {
            listener.set_nonblocking(true)?;
            let mut socket = TcpListener::from_std(listener);
            registry.register(&mut socket, port.token(LISTENER_CONN_ID), Interest::READABLE)?;
            listeners.push(PortListener { port, socket, state: AcceptState::Idle });
        }
        Ok(Self { listeners, host_filter })
    }

    /// Records that connections may be waiting at a port.
    pub(super) fn mark_ready(&mut self, port: Port) {
        for listener in self.listeners.iter_mut().filter(|listener| listener.port == port) {
            listener.state = AcceptState::Ready;
        }
    }

    /// Accepts the next connection of a port, or pauses the port unless `is_accepting` is true.
    pub(super) fn accept(
        &mut self,
        cx: &mut Context,
        port: Port,
        is_accepting: bool,
    ) -> AcceptResult {
        let is_ready = |listener: &&mut PortListener| {
            listener.port == port && listener.state == AcceptState::Ready
        };
        let Some(listener) = self.listeners.iter_mut().find(is_ready) else {
            return AcceptResult::Nothing;
        };
        if !is_accepting {
            listener.state = AcceptState::Paused;
            return AcceptResult::Nothing;
        }
        if !has_handshake_capacity(cx, port) {
            listener.state = AcceptState::Throttled;
            return AcceptResult::Nothing;
        }
        let error = match listener.socket.accept() {
            Ok((stream, from)) => {
                let from = canonical_addr(from);
                if let Some(filter) = self.host_filter.as_ref().filter(|_| port == Port::Requests)
                    && let to = stream.local_addr().ok().map(|addr| addr.ip())
                    && let Err(text) = filter.check(from.ip(), to, cx.latest_members())
                {
                    cx.telemetry.log_and_count(
                        Counter::ClientUnknownHost,
                        Level::Warn,
                        cx.now,
                        &text,
                    );
                    return AcceptResult::Nothing;
                }
                return AcceptResult::Connection(stream, from);
            }
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::WouldBlock => listener.state = AcceptState::Idle,
            // Keep the state `Ready`, because other connections may be waiting.
            ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
            _ => {
                listener.state = AcceptState::Paused;
                let text = format!("cannot accept connections: {error}");
                cx.telemetry.log_and_count(Counter::AcceptFailed, Level::Error, cx.now, &text);
                if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) {
                    return AcceptResult::NoDescriptor;
                }
            }
        }
        AcceptResult::Nothing
    }

    /// True if connections may be waiting.
    pub(super) fn has_pending_accepts(&self) -> bool {
        self.listeners.iter().any(|it| it.state == AcceptState::Ready)
    }

    /// True if a port could not accept a connection, and must try again later.
    pub(super) fn is_paused(&self) -> bool {
        self.listeners.iter().any(|it| it.state == AcceptState::Paused)
    }

    /// Lets throttled ports accept again if the handshake thread has caught up.
    pub(super) fn resume_after_handshakes(&mut self, cx: &Context) {
        for listener in &mut self.listeners {
            if listener.state == AcceptState::Throttled && has_handshake_capacity(cx, listener.port)
            {
                listener.state = AcceptState::Ready;
            }
        }
    }

    /// Lets ports that could not accept a connection try again.
    pub(super) fn resume(&mut self) {
        for listener in
            self.listeners.iter_mut().filter(|listener| listener.state == AcceptState::Paused)
        {
            listener.state = AcceptState::Ready;
        }
    }
}

fn has_handshake_capacity(cx: &Context, port: Port) -> bool {
    match (&cx.handshakes, cx.port_tls(port)) {
        (Some(handshakes), Some(tls)) => handshakes.has_capacity(tls.class()),
        _ => true,
    }
}
