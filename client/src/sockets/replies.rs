//! Passes the replies of nodes to the state machine, and reports a connection as open once its node
//! has been accepted.

use super::admission::{AdmissionVerdict, CandidateNode};
use super::endpoints::EndpointFailure;
use super::node_socket::{HANDSHAKE_ID, MEMBERS_NOTIFICATION_ID};
use super::probe::node_label;
use super::{Event, SocketEvent, SocketSet};
use crate::member_cache::NodeReport;
use crate::net::client_port::decode_details;
use crate::trace::TraceEvent;
use std::iter;
use zabkeeper_core::types::ConnId;
use zabkeeper_proto::client::{ClientReply, decode_reply};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_tree::api::{RequestResult, Response};
use zabkeeper_tree::client::{NodeEnsemble, ReplyAction};

impl SocketSet {
    /// Processes all complete replies. Returns false if a reply has ended the connection.
    pub(super) fn process_replies(&mut self, conn: ConnId) -> bool {
        loop {
            match self.process_next_reply(conn) {
                Ok(true) => {}
                Ok(false) => return self.conns.contains_key(&conn),
                Err(failure) => {
                    self.close_with_failure(conn, failure);
                    return false;
                }
            }
        }
    }

    /// Processes the next reply. Returns false if there is none.
    fn process_next_reply(&mut self, conn: ConnId) -> Result<bool, EndpointFailure> {
        let Some(socket) = self.conns.get_mut(&conn) else { return Ok(false) };
        let frame = frame::parse(socket.conn.unread(), Kind::Reply, frame::MAX_REPLY_BODY);
        let Some(frame) = frame.map_err(|error| EndpointFailure::Invalid(error.to_string()))?
        else {
            return Ok(false);
        };
        let reply =
            decode_reply(&frame).map_err(|error| EndpointFailure::Invalid(error.to_string()));
        let ClientReply { id, result } = reply?;
        if !matches!(id, HANDSHAKE_ID | MEMBERS_NOTIFICATION_ID)
            && matches!(result, RequestResult::Done { response: Response::Status(_), .. })
        {
            self.status_details = decode_details(&frame);
        }
        if let Some(filter) = &self.admission.connector.node_filter
            && let RequestResult::Done { response: Response::Status(status), .. } = &result
            && !socket.is_open()
        {
            filter(status, &decode_details(&frame).takeover_report)
                .map_err(EndpointFailure::Invalid)?;
        }
        let size = frame.encoded_len();
        socket.conn.consume(size);
        self.tracer.counters.bytes_received.add(size);
        let endpoint = socket.endpoint_index;
        let mut report = None;
        if let (
            HANDSHAKE_ID | MEMBERS_NOTIFICATION_ID,
            RequestResult::Done { response: Response::Status(status), .. },
        ) = (id, &result)
        {
            socket.is_serving = status.role.is_serving();
            report = NodeReport::new(
                node_label(self.endpoints.last_target_address(endpoint), socket.conn.peer()),
                status,
            );
        }
        if let Some(report) = &report {
            self.cache.update(report);
            // The cache ignores an ensemble until its first node is accepted.
            if let Some(candidate) = &mut self.candidate
                && candidate.conn == conn
            {
                candidate.report.clone_from(report);
            }
        }
        if id == MEMBERS_NOTIFICATION_ID {
            return Ok(true);
        }
        socket.clear_transfer_progress();
        let Some(protocol) = &mut socket.protocol else { return Ok(false) };
        match protocol.on_reply(id, result) {
            None => {
                return Err(EndpointFailure::Invalid("an answer to another question".to_owned()));
            }
            Some(ReplyAction::Refused(reason)) => {
                return Err(EndpointFailure::from_refusal(reason));
            }
            Some(ReplyAction::Deliver(_)) if !protocol.is_open() => return Ok(true),
            Some(ReplyAction::Deliver(_)) if id == HANDSHAKE_ID => {}
            Some(ReplyAction::Deliver(result)) => {
                let result = self.own_node.on_result(endpoint, result);
                self.pending_events.push(SocketEvent::Event(Event::Received { conn, result }))
            }
            Some(ReplyAction::Open) => self.on_handshake_reply(conn, report),
        }
        self.endpoints.record_success(endpoint);
        Ok(true)
    }

    /// Handles the first reply on a connection. `report` is `None` if the node belongs to no
    /// ensemble.
    fn on_handshake_reply(&mut self, conn: ConnId, report: Option<NodeReport>) {
        let Some(socket) = self.conns.get(&conn) else { return };
        let addr = socket.conn.peer();
        self.endpoints.forget_denials();
        // The other addresses may be dead. Record them last, so that the next attempt does not
        // begin with them.
        for tried_addr in iter::once(addr).chain(socket.other_attempt_addrs()) {
            self.endpoints.record_attempt(socket.endpoint_index, tried_addr);
        }
        match report {
            Some(report) => {
                let name = self.endpoints.last_target_address(socket.endpoint_index).to_owned();
                self.candidate = Some(CandidateNode { conn, report, name, addr });
            }
            None => self.admit_connection(conn, None),
        }
    }

    /// Decides about the node that waits to be accepted, if there is one.
    pub(super) fn decide_node_admission(&mut self) {
        let Some(candidate) = &self.candidate else { return };
        let conn = candidate.conn;
        match self.admission.decide(candidate, &self.endpoints, &self.resolver) {
            AdmissionVerdict::Wait => {}
            AdmissionVerdict::Accept => self.admit_connection(conn, None),
            AdmissionVerdict::StatusOnly => {
                self.admit_connection(conn, Some(NodeEnsemble::Unformed))
            }
            AdmissionVerdict::Skip(reason) => {
                self.close_with_failure(conn, EndpointFailure::Lost(reason))
            }
            AdmissionVerdict::Refuse(nodes) => {
                self.pending_events.push(SocketEvent::MixedEnsembles(nodes));
                let reason = "it belongs to another ensemble than other endpoints".to_owned();
                self.close_with_failure(conn, EndpointFailure::Lost(reason));
            }
        }
    }

    /// Reports a connection as open. `ensemble` replaces the ensemble that the node has reported.
    fn admit_connection(&mut self, conn: ConnId, ensemble: Option<NodeEnsemble>) {
        self.candidate = None;
        let Some(socket) = self.conns.get(&conn) else { return };
        let Some(protocol) = &socket.protocol else { return };
        self.pending_events
            .push(SocketEvent::Connected(conn, ensemble.unwrap_or(protocol.ensemble())));
        self.tracer.emit(TraceEvent::Connected {
            endpoint: self.endpoints.last_target_address(socket.endpoint_index),
        });
    }
}
