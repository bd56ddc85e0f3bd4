//! Asks one node for its status.

use super::client_port::{authenticate, decode_details, decode_result, encode};
use super::connector::Connector;
use crate::client::Client;
use crate::error::ClientError;
use crate::operations::Operations;
use crate::options::Options;
use std::time::Duration;
use std::{fmt, mem};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;
use zabkeeper_proto::frame::{Frame, Kind};
use zabkeeper_tree::api::{Op, OperatorRequest, Refusal, RequestResult, Response};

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
    /// The status of the node at `endpoint`, and its details.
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
}
