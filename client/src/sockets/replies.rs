//! Passes the replies of nodes to the state machine, and reports a connection as open once its node
//! has been accepted.

use super::admission::{Candidate, Verdict};
use super::probe::label;
use super::{Event, News, Sockets};
use crate::endpoints::Trouble;
use crate::error::refused;
use crate::member_cache::NodeReport;
use crate::socket::{GREETING, MEMBERS_NOTIFICATION};
use crate::trace::Traced;
use std::iter;
use zabkeeper_core::client::{NodeEnsemble, Told};
use zabkeeper_core::store::Answer;
use zabkeeper_core::words::{ConnId, End};
use zabkeeper_proto::client::{ClientReply, decode_reply};
use zabkeeper_proto::frame::{self, Kind};

impl Sockets {
    /// Processes all complete replies. Returns false if a reply has ended the connection.
    pub(super) fn take_replies(&mut self, conn: ConnId) -> bool {
        loop {
            match self.take_reply(conn) {
                Ok(true) => {}
                Ok(false) => return self.conns.contains_key(&conn),
                Err(trouble) => {
                    self.end(conn, trouble);
                    return false;
                }
            }
        }
    }

    /// Processes the next reply. Returns false if there is none.
    fn take_reply(&mut self, conn: ConnId) -> Result<bool, Trouble> {
        let Some(socket) = self.conns.get_mut(&conn) else { return Ok(false) };
        let frame = frame::parse(socket.conn.unread(), Kind::Reply, frame::MAX_REPLY_BODY);
        let Some(frame) = frame.map_err(|error| Trouble::Invalid(error.to_string()))? else {
            return Ok(false);
        };
        let reply = decode_reply(&frame).map_err(|error| Trouble::Invalid(error.to_string()));
        let ClientReply { id, end } = reply?;
        let size = frame.consumed();
        socket.conn.consume(size);
        self.trace.counters.bytes_received.add(size);
        let endpoint = socket.endpoint;
        let mut report = None;
        if let (GREETING | MEMBERS_NOTIFICATION, End::Done { answer: Answer::Status(status), .. }) =
            (id, &end)
        {
            socket.is_serving = status.role.is_serving();
            report =
                NodeReport::new(label(self.endpoints.used(endpoint), socket.conn.peer()), status);
        }
        if let Some(report) = &report {
            self.cache.update(report);
            // The cache ignores an ensemble until its first node is accepted.
            if let Some((_, candidate)) = self.candidate.as_mut().filter(|(id, _)| *id == conn) {
                candidate.report.clone_from(report);
            }
        }
        if id == MEMBERS_NOTIFICATION {
            return Ok(true);
        }
        socket.answered();
        let Some(talk) = &mut socket.talk else { return Ok(false) };
        match talk.hear(id, end) {
            None => return Err(Trouble::Invalid("an answer to another question".to_owned())),
            Some(Told::TurnedAway(why)) => return Err(Trouble::Lost(refused(why).to_owned())),
            Some(Told::Reply(_)) if id == GREETING => {}
            Some(Told::Reply(end)) => self.news.push(News::Event(Event::Received { conn, end })),
            Some(Told::Open) => self.opened(conn, report),
        }
        self.endpoints.works(endpoint);
        Ok(true)
    }

    /// Handles the first answer on a connection. `report` is `None` if the node belongs to no
    /// ensemble.
    fn opened(&mut self, conn: ConnId, report: Option<NodeReport>) {
        let Some(socket) = self.conns.get(&conn) else { return };
        let addr = socket.conn.peer();
        // The other addresses may be dead. Record them last, so that the next attempt does not
        // begin with them.
        for tried in iter::once(addr).chain(socket.rivals()) {
            self.endpoints.tried(socket.endpoint, tried);
        }
        match report {
            Some(report) => {
                let name = self.endpoints.used(socket.endpoint).to_owned();
                self.candidate = Some((conn, Candidate { report, name, addr }));
            }
            None => self.accept(conn, None),
        }
    }

    /// Decides about the node that waits to be accepted, if there is one.
    pub(super) fn admit(&mut self) {
        let Some((conn, candidate)) = &self.candidate else { return };
        let conn = *conn;
        match self.admission.verdict(candidate, &self.endpoints, &self.names) {
            Verdict::Wait => {}
            Verdict::Accept => self.accept(conn, None),
            Verdict::StatusOnly => self.accept(conn, Some(NodeEnsemble::Unformed)),
            Verdict::Skip(why) => self.end(conn, Trouble::Lost(why)),
            Verdict::Refuse(nodes) => {
                self.news.push(News::MixedEnsembles(nodes));
                let why = "it belongs to another ensemble than other endpoints".to_owned();
                self.end(conn, Trouble::Lost(why));
            }
        }
    }

    /// Reports a connection as open. `ensemble` replaces the ensemble that the node has reported.
    fn accept(&mut self, conn: ConnId, ensemble: Option<NodeEnsemble>) {
        self.candidate = None;
        let Some(socket) = self.conns.get(&conn) else { return };
        let Some(talk) = &socket.talk else { return };
        self.news.push(News::Connected(conn, ensemble.unwrap_or(talk.ensemble())));
        self.trace.tell(Traced::Connected { endpoint: self.endpoints.used(socket.endpoint) });
    }
}
