//! A connection to the client port of a node that serves only operators there: one that waits to be
//! added, or one that runs another application than the tree. It never blocks.

use crate::tls::{Established, NodeTls, TlsSession, is_client_hello};
use mio::net::TcpStream;
use rustls::StreamOwned;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use zabkeeper_client::parts::NoSigpipe;
use zabkeeper_core::types::Revision;
use zabkeeper_proto::client::{self, ClientReply};
use zabkeeper_proto::{StatusDetails, encode_status, frame};
use zabkeeper_tree::api::{
    AccessResponse, Authentication, Op, OperatorRequest, Refusal, RequestResult, Response,
    VerifiedIdentity,
};

/// If more clients connect, the oldest connection is closed.
pub(crate) const MAX_CONNECTIONS: usize = 128;
const MAX_REQUEST_BYTES: usize = 32 << 10;
const READ_BYTES: usize = 4096;

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

pub(crate) struct OperatorConn {
    stream: Box<dyn Stream>,
    input: Vec<u8>,
    /// The answer to requests that need a certificate, if the client lacks the right one.
    refusal: Option<Refusal>,
}

impl OperatorConn {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self { stream: Box::new(stream), input: Vec::new(), refusal: Some(Refusal::TlsRequired) }
    }

    /// `is_allowed` judges a client that has presented a certificate.
    pub(crate) fn with_tls(
        Established { stream, session, .. }: Established,
        is_allowed: impl Fn(&VerifiedIdentity) -> bool,
    ) -> Option<Self> {
        let TlsSession { connection, identity, .. } = *session;
        let rustls::Connection::Server(connection) = connection else { return None };
        let refusal = match identity {
            // A token does not count, because the node has no users.
            VerifiedIdentity::Anonymous => Some(Refusal::AuthenticationRequired),
            identity => (!is_allowed(&identity)).then_some(Refusal::PermissionDenied),
        };
        let stream = Box::new(StreamOwned::new(connection, NoSigpipe(stream)));
        Some(Self { stream, input: Vec::new(), refusal })
    }

    /// True if the client has begun a TLS handshake on a plain connection.
    pub(crate) fn has_client_hello(&self) -> bool {
        is_client_hello(&self.input) == Some(true)
    }

    /// Reads once, and answers the complete requests. Returns false if nothing had arrived. After
    /// an error, the connection must be closed. That includes a client that does not read its
    /// replies.
    pub(crate) fn serve(
        &mut self,
        tls: Option<&NodeTls>,
        details: impl Fn() -> StatusDetails,
        mut execute: impl FnMut(Op) -> RequestResult<Response>,
    ) -> io::Result<bool> {
        let mut chunk = [0; READ_BYTES];
        match self.stream.read(&mut chunk) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.input.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }
        let mut output = Vec::new();
        while let Some(request) = frame::parse(&self.input, frame::Kind::Request, MAX_REQUEST_BYTES)
            .map_err(|_| ErrorKind::InvalidData)?
        {
            let op = client::decode_request(&request).map(|request| request.op);
            let refusal = self.refusal.filter(|_| needs_certificate(tls, op.as_ref().ok()));
            let result = match (refusal, op) {
                (Some(refusal), _) => RequestResult::Refused(refusal),
                // The client stays anonymous, and may go on to its request.
                (None, Ok(Op::Authenticate(_))) => {
                    let response = AccessResponse::Authenticated(Authentication::default());
                    let response = Response::Access(Box::new(response));
                    RequestResult::Done { revision: Revision::ZERO, response }
                }
                (None, Ok(op)) => execute(op),
                (None, Err(error)) => RequestResult::Invalid(error.to_string()),
            };
            let id = client::request_id(&request).unwrap_or_default();
            match result {
                RequestResult::Done { response: Response::Status(status), .. } => {
                    encode_status(id, &status, &details(), &mut output);
                }
                result => client::encode_reply(&ClientReply { id, result }, &mut output),
            }
            let consumed = request.encoded_len();
            self.input.drain(..consumed);
        }
        self.stream.write_all(&output)?;
        self.stream.flush().map(|()| true)
    }
}

/// Whoever changes the members can also remove the nodes that TLS protects. So a change needs a
/// certificate as soon as the nodes demand one from each other.
fn needs_certificate(tls: Option<&NodeTls>, op: Option<&Op>) -> bool {
    let Some(mode) = tls.map(NodeTls::mode) else { return false };
    let is_change = match op {
        Some(Op::Operator(request)) => matches!(**request, OperatorRequest::Execute(_)),
        _ => false,
    };
    mode.requires_client_tls() || is_change && mode.requires_node_tls()
}

/// Closes the oldest connection if there are too many.
pub(crate) fn add_connection<T>(connections: &mut VecDeque<T>, connection: T) {
    if connections.len() == MAX_CONNECTIONS {
        connections.pop_front();
    }
    connections.push_back(connection);
}
