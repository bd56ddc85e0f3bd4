//! Single requests to the client port of a node, for operators' tools and other nodes.
//!
//! A [`Client`] uses a node only after a handshake, compares its ensemble with that
//! of the other endpoints, and retries refused requests. [`Connector::request_once`] does none of
//! this. So it also reaches a node that waits to join, which refuses the handshake, or that belongs
//! to another ensemble, and its caller decides whether a request may be repeated.

use super::blocking::BlockingConn;
use super::connector::Connector;
use crate::{Client, ClientError, Operations, Options};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{fmt, io, mem};
use zabkeeper_core::api::{
    AccessResponse, Op, OperatorRequest, Refusal, RequestResult, Response, Token,
};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{Frame, Kind};
use zabkeeper_proto::{StatusDetails, decode_status_details};

/// The reason why a node has not shown its status.
#[derive(Debug)]
pub enum StatusError {
    /// The node waits to be added to an ensemble.
    NotJoined,
    /// Any other failure.
    Client(ClientError),
}

impl From<ClientError> for StatusError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// Names neither the endpoint nor a remedy.
impl fmt::Display for StatusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotJoined => f.write_str("it waits to be added to an ensemble"),
            Self::Client(
                ClientError::Unreachable(failures)
                | ClientError::Timeout(_, failures)
                | ClientError::Tls(failures),
            ) => f.write_str(failures.0.last().map_or("no answer", |(_, reason)| reason)),
            Self::Client(error) => error.fmt(f),
        }
    }
}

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

    /// The status of the node at `endpoint`, and its details, which are empty before 0.3.0.
    pub fn request_status(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> Result<(Status, StatusDetails), StatusError> {
        // Only a `Client` notices that the addresses of a name belong to different ensembles.
        let options = Options::from_endpoints(vec![endpoint.to_owned()]).timeout(timeout);
        let mut client = Client::open(options.fail_fast().connector(self.clone()))?;
        let mut error = match client.status() {
            Ok(status) => return Ok((status, mem::take(&mut client.sockets.status_details))),
            Err(error) => error,
        };
        let mut refusal = client.sockets.endpoints().handshake_refusal();
        // The node may have no certificate yet, and a `Client` never falls back to plain text.
        if matches!(error, ClientError::Tls(_) | ClientError::Unreachable(_))
            && self.allows_plain_text(endpoint)
        {
            let decode = |frame: &Frame<'_>| Some((decode_result(frame)?, decode_details(frame)));
            let connected = self.connect_with_token(endpoint, timeout);
            match connected.and_then(|(mut conn, token)| {
                authenticate(&mut conn, token, timeout)?;
                conn.exchange(&encode(Op::Status, timeout), Kind::Reply, timeout, decode)
            }) {
                Ok((RequestResult::Done { response: Response::Status(status), .. }, details)) => {
                    return Ok((*status, details));
                }
                Ok((RequestResult::Refused(reason), _)) => {
                    (error, refusal) = (reason.into(), Some(reason));
                }
                _ => {}
            }
        }
        // A member also refuses with `NoLeader`, if it cannot look up the client's user.
        let identify = Op::Operator(Box::new(OperatorRequest::Identify));
        let is_joining = refusal == Some(Refusal::NoLeader)
            && matches!(
                self.request_once(endpoint, identify, timeout),
                Ok(RequestResult::Done { .. })
            );
        Err(if is_joining { StatusError::NotJoined } else { error.into() })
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
fn authenticate(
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
fn encode(op: Op, timeout: Duration) -> Vec<u8> {
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms, op }, &mut bytes);
    bytes
}

fn decode_result(frame: &Frame<'_>) -> Option<RequestResult<Response>> {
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
