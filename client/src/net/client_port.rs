//! Connections to the client port of a node. Clients, operators' tools and other nodes all open
//! them with [`dial`].
//!
//! A [`Client`](crate::Client) uses a node only after a handshake, compares its ensemble with that
//! of the other endpoints, and retries refused requests. [`request_once`] does none of this. So it
//! also reaches a node that waits to join, which refuses the handshake, or that belongs to another
//! ensemble, and its caller decides whether a request may be repeated.

use super::blocking::BlockingConn;
use super::conn::Conn;
use mio::{Registry, Token};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{Op, RequestResult, Response};
use zabkeeper_core::types::Incarnation;
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::decode_release;
use zabkeeper_proto::frame::{Frame, Kind};

/// Starts to connect to a client port.
pub(crate) fn dial(addr: SocketAddr, token: Token, registry: &Registry) -> io::Result<Conn> {
    Conn::dial(addr, token, registry)
}

/// Sends one request to the node at `endpoint`, on a connection of its own. After an error, the
/// request may have been executed.
pub fn request_once(
    endpoint: &str,
    op: Op,
    timeout: Duration,
) -> io::Result<RequestResult<Response>> {
    let conn = BlockingConn::connect(endpoint, timeout, dial)?;
    conn.exchange(&encode(op), Kind::Reply, timeout, decode_result)
}

/// The id of a node's data directory, and the node's release. The release is empty before 0.3.0.
pub fn request_release(endpoint: &str, timeout: Duration) -> io::Result<(Incarnation, String)> {
    let conn = BlockingConn::connect(endpoint, timeout, dial)?;
    conn.exchange(&encode(Op::Status), Kind::Reply, timeout, decode_release)
}

/// The status of the node at `addr`, if it arrives before `deadline`.
pub(crate) fn request_status(addr: SocketAddr, deadline: Instant) -> Option<Box<Status>> {
    let conn = BlockingConn::connect_addr(addr, deadline, dial).ok()?;
    let timeout = deadline.checked_duration_since(Instant::now())?;
    match conn.exchange(&encode(Op::Status), Kind::Reply, timeout, decode_result).ok()? {
        RequestResult::Done { response: Response::Status(status), .. } => Some(status),
        _ => None,
    }
}

fn encode(op: Op) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms: 0, op }, &mut bytes);
    bytes
}

fn decode_result(frame: &Frame<'_>) -> Option<RequestResult<Response>> {
    decode_reply(frame).ok().map(|reply| reply.result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockets::tests::serve_with;
    use std::io::{ErrorKind, Read};
    use std::net::TcpListener;
    use std::sync::mpsc::channel;
    use std::thread;
    use zabkeeper_core::api::{OperatorRequest, Refusal};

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
        let result = request_once(&endpoint, identify_op(), TIMEOUT).unwrap();
        assert_eq!(result, RequestResult::Refused(Refusal::Busy));
        assert_eq!(received.iter().collect::<Vec<_>>(), [identify_op()]);
    }

    #[test]
    fn a_connection_that_is_closed_before_the_reply_is_an_error() {
        let (listener, endpoint) = listen();
        thread::spawn(move || {
            let mut request = encode(identify_op());
            listener.accept().unwrap().0.read_exact(&mut request).unwrap();
        });
        let error = request_once(&endpoint, identify_op(), TIMEOUT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_silent_node_times_out() {
        let (_listener, endpoint) = listen();
        let error = request_once(&endpoint, identify_op(), Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }

    #[test]
    fn a_closed_port_is_reported_as_refused() {
        // No other test uses this IP address, so the port stays free.
        let addr = TcpListener::bind("127.0.0.80:0").unwrap().local_addr().unwrap();
        let error = request_once(&addr.to_string(), identify_op(), TIMEOUT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}
