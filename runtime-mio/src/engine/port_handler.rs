//! The interface between the event loop and the handlers of its ports.

use super::context::Context;
use super::ports::Port;
use crate::tls::{DialError, Established};
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::net::SocketAddr;
use zabkeeper_core::types::{ConnId, Instant, Micros};

/// The handler of a port, which owns the port's connections and their buffers. It adds events for
/// the node to `Context::pending_events`, and the event loop passes them to the node after each
/// call.
pub trait PortHandler<R> {
    /// Takes over a new plain-text connection to `port`, whatever the TLS mode is.
    fn accept(&mut self, cx: &mut Context<R>, port: Port, stream: TcpStream, from: SocketAddr);

    /// Takes over a new connection whose TLS handshake is complete.
    fn accept_tls(&mut self, _: &mut Context<R>, _: Established) {}

    /// Receives the result of `Context::dial_tls`.
    fn on_dialed(&mut self, _: &mut Context<R>, _: ConnId, _: Result<Established, DialError>) {}

    /// Applies the current TLS mode and certificates to open connections. Called at the start, after
    /// each change, and once per reload interval, because certificates expire.
    fn on_tls_check(&mut self, _: &mut Context<R>) {}

    /// Handles an event of a connection or, for UDP, of the port itself.
    fn on_ready(&mut self, cx: &mut Context<R>, conn: ConnId, event: &PollEvent);

    /// Prepares to read input in a new iteration of the event loop.
    fn begin_iteration(&mut self, cx: &mut Context<R>);

    /// Processes a small part of the input. Returns false if nothing is left for this loop
    /// iteration.
    fn read(&mut self, cx: &mut Context<R>) -> bool;

    /// Writes queued data, as far as the sockets and the time limit of the loop iteration allow.
    fn write(&mut self, cx: &mut Context<R>);

    /// True if the next loop iteration has work to do even if no event arrives.
    fn has_pending_work(&self, cx: &Context<R>) -> bool;

    /// Called before a sweep that is late by `delay`, because the node could not run.
    fn postpone_deadlines(&mut self, _now: Instant, _delay: Micros) {}

    /// Closes connections that are idle or too slow.
    fn sweep_timeouts(&mut self, cx: &mut Context<R>);

    /// The time at which [`Self::sweep_timeouts`] must be called next, or `None` if there is
    /// nothing to check. `next_regular` is the time of the next regular check. If no check is
    /// needed by then, a later time may be returned.
    fn next_sweep_at(&self, next_regular: Instant) -> Option<Instant>;
}
