//! Single requests to the client port of a node, for operators' tools and other nodes.
//!
//! A `Client` uses a node only after a handshake, compares its ensemble with that
//! of the other endpoints, and retries refused requests. [`Connector::request_once`] does none of
//! this. So it also reaches a node that waits to join, which refuses the handshake, or that belongs
//! to another ensemble, and its caller decides whether a request may be repeated.

use super::blocking::BlockingConn;
use super::connector::Connector;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{Frame, Kind};
use zabkeeper_proto::{StatusDetails, decode_status_details};
use zabkeeper_tree::api::{AccessResponse, Op, Refusal, RequestResult, Response, Token};

impl Connector {
    /// Sends one request to the node at `endpoint`, on a connection of its own. After an error, the
    /// request may have been executed.
    pub fn request_once(
        &self,
        endpoint: &str,
        op: Op,
        timeout: Duration,
    ) -> io::Result<RequestResult<Response>> {
        let (mut conn, token) = self.connect_with_token(endpoint, timeout)?;
        if let Some(refusal) = authenticate(&mut conn, token, timeout)? {
            return Ok(RequestResult::Refused(refusal));
        }
        conn.exchange(&encode(op, timeout), Kind::Reply, timeout, decode_result)
    }

    /// The status of the node at `addr`, which is an address of `endpoint`, if it arrives before
    /// `deadline`.
    pub(crate) fn probe(
        &self,
        endpoint: &str,
        addr: SocketAddr,
        deadline: Instant,
    ) -> Option<Box<Status>> {
        let remaining_time = || deadline.checked_duration_since(Instant::now());
        let (mut conn, token) = self.connect_addr(endpoint, addr, deadline).ok()?;
        authenticate(&mut conn, token, remaining_time()?).ok()?;
        let request = encode(Op::Status, remaining_time()?);
        match conn.exchange(&request, Kind::Reply, remaining_time()?, decode_result).ok()? {
            RequestResult::Done { response: Response::Status(status), .. } => Some(status),
            _ => None,
        }
    }
}

/// Sends the token, if there is one. Returns the reason if the node has not accepted it.
pub(super) fn authenticate(
    conn: &mut BlockingConn,
    token: Option<Token>,
    timeout: Duration,
) -> io::Result<Option<Refusal>> {
    if token.is_none() {
        return Ok(None);
    }
    match conn.exchange(
        &encode(Op::Authenticate(token), timeout),
        Kind::Reply,
        timeout,
        decode_result,
    )? {
        RequestResult::Done { response: Response::Access(response), .. }
            if matches!(*response, AccessResponse::Authenticated(_)) =>
        {
            Ok(None)
        }
        RequestResult::Refused(refusal) => Ok(Some(refusal)),
        _ => Ok(Some(Refusal::AuthenticationRequired)),
    }
}

/// The node needs the timeout, because it asks the leader about a user that it does not know yet.
pub(super) fn encode(op: Op, timeout: Duration) -> Vec<u8> {
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms, op }, &mut bytes);
    bytes
}

pub(super) fn decode_result(frame: &Frame<'_>) -> Option<RequestResult<Response>> {
    decode_reply(frame).ok().map(|reply| reply.result)
}

pub(crate) fn decode_details(frame: &Frame<'_>) -> StatusDetails {
    decode_status_details(frame).map(|(_, details)| details).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockets::tests::serve_with;
    use std::io::{ErrorKind, Read};
    use std::net::TcpListener;
    use std::sync::mpsc::channel;
    use std::thread;
    use zabkeeper_tree::api::OperatorRequest;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn identify_op() -> Op {
        Op::Operator(Box::new(OperatorRequest::Identify))
    }

    fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        (listener, endpoint)
    }

    #[test]
    fn a_refused_request_is_sent_once_and_without_a_handshake() {
        let (listener, endpoint) = listen();
        let (sender, received) = channel();
        thread::spawn(move || {
            serve_with(listener.accept().unwrap().0, |op| {
                sender.send(op.clone()).unwrap();
                Some(RequestResult::Refused(Refusal::Busy))
            });
        });
        let result = Connector::default().request_once(&endpoint, identify_op(), TIMEOUT).unwrap();
        assert_eq!(result, RequestResult::Refused(Refusal::Busy));
        assert_eq!(received.iter().collect::<Vec<_>>(), [identify_op()]);
    }

    #[test]
    fn a_connection_that_is_closed_before_the_reply_is_an_error() {
        let (listener, endpoint) = listen();
        thread::spawn(move || {
            let mut request = encode(identify_op(), TIMEOUT);
            listener.accept().unwrap().0.read_exact(&mut request).unwrap();
        });
        let error =
            Connector::default().request_once(&endpoint, identify_op(), TIMEOUT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_silent_node_times_out() {
        let (_listener, endpoint) = listen();
        let error = Connector::default()
            .request_once(&endpoint, identify_op(), Duration::from_millis(50))
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }

    #[test]
    fn a_closed_port_is_reported_as_refused() {
        // No other test uses this IP address, so the port stays free.
        let addr = TcpListener::bind("127.0.0.80:0").unwrap().local_addr().unwrap();
        let error = Connector::default()
            .request_once(&addr.to_string(), identify_op(), TIMEOUT)
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}
