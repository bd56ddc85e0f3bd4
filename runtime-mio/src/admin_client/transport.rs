//! Single requests to one node, each on a connection of its own.

use crate::client::{Client, ClientError, ClientOptions, Operations};
use crate::net::exchange;
use std::io;
use std::time::Duration;
use zabkeeper_core::api::{Op, OperatorRequest, RequestResult, Response};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{self, ClientRequest};
use zabkeeper_proto::frame::{Frame, Kind};

/// Queries the status of the node at `endpoint`. The error does not name the endpoint.
pub(crate) fn query_status(endpoint: &str, timeout: Duration) -> Result<Status, String> {
    let mut options = ClientOptions::new(vec![endpoint.to_owned()]);
    options.timeout = timeout;
    options.fail_fast = true;
    let status = Client::connect(options).and_then(|mut client| client.status());
    status.map_err(|error| describe_cause(&error))
}

/// The cause of a failed request to one node, without the client library's advice.
pub(crate) fn describe_cause(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable(failures) | ClientError::Timeout(_, failures) => {
            failures.0.last().map_or("no answer".to_owned(), |(_, why)| why.clone())
        }
        error => error.to_string(),
    }
}

pub(super) fn send_operator_request(
    address: &str,
    request: OperatorRequest,
    timeout: Duration,
) -> io::Result<RequestResult<Response>> {
    let mut bytes = Vec::new();
    let op = Op::Operator(Box::new(request));
    client::encode_request(&ClientRequest { id: 1, timeout_ms: 0, op }, &mut bytes);
    let decode = |frame: &Frame<'_>| client::decode_reply(frame).ok().map(|reply| reply.result);
    exchange(address, &bytes, Kind::Reply, timeout, decode)
}
