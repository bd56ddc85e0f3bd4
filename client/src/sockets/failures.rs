//! Handles connections that have failed, or could not be opened.

use super::endpoints::EndpointFailure;
use super::node_socket::NodeSocket;
use super::{Event, SocketEvent, SocketSet};
use crate::trace::TraceEvent;
use zabkeeper_core::types::ConnId;

impl SocketSet {
    pub(super) fn close_with_failure(&mut self, conn: ConnId, failure: EndpointFailure) {
        let Some(socket) = self.conns.remove(&conn) else {
            return;
        };
        if !socket.is_open() {
            if socket.attempt_count() > 1 || !socket.untried_addrs.is_empty() {
                let reason = failure.reason().to_owned();
                if failure.refusal().is_some() {
                    self.pending_denial = Some((conn, failure));
                }
                return self.try_remaining_addrs(conn, socket, reason);
            }
            return self.report_connect_failure(conn, socket.endpoint_index, failure);
        }
        self.record_failure(socket.endpoint_index, failure);
        // If the state machine has not been told yet that the connection is open, tell it that the
        // attempt to connect has failed. No request was sent on this connection.
        let unreported_index = self.pending_events.iter().position(
            |event| matches!(event, SocketEvent::Connected(connected, _) if *connected == conn),
        );
        if let Some(index) = unreported_index {
            self.pending_events.remove(index);
        }
        let was_candidate = self.drop_candidate_node(conn);
        let was_reported_open = unreported_index.is_none() && !was_candidate;
        let event =
            if was_reported_open { Event::Closed(conn) } else { Event::ConnectFailed(conn) };
        self.pending_events.push(SocketEvent::Event(event));
    }

    /// Continues with the remaining attempts and addresses after an attempt has failed.
    pub(super) fn try_remaining_addrs(
        &mut self,
        conn: ConnId,
        mut socket: NodeSocket,
        reason: String,
    ) {
        if socket.replace_failed_attempt() {
            self.conns.insert(conn, socket);
        } else {
            self.connect_next_addr(conn, socket.endpoint_index, socket.untried_addrs, Some(reason))
        }
    }

    /// Reports that no address of an endpoint has worked. `last_failure` is that of the last one.
    pub(super) fn report_connect_failure(
        &mut self,
        conn: ConnId,
        endpoint: usize,
        last_failure: EndpointFailure,
    ) {
        let failure = self.take_pending_denial(conn).unwrap_or(last_failure);
        let event = match failure.refusal() {
            Some(reason) => SocketEvent::Denied(conn, reason),
            None => SocketEvent::Event(Event::ConnectFailed(conn)),
        };
        self.own_node.on_failure(endpoint);
        self.record_failure(endpoint, failure);
        self.pending_events.push(event);
    }

    pub(super) fn take_pending_denial(&mut self, conn: ConnId) -> Option<EndpointFailure> {
        self.pending_denial.take_if(|(denied, _)| *denied == conn).map(|(_, failure)| failure)
    }

    pub(super) fn record_failure(&mut self, endpoint: usize, failure: EndpointFailure) {
        if !self.suppress_failure_reports {
            let target = self.endpoints.last_target_address(endpoint);
            self.tracer
                .emit(TraceEvent::ConnectionFailed { endpoint: target, reason: failure.reason() });
        }
        self.endpoints.record_failure(endpoint, failure);
    }
}
