//! Single requests to one node, each on a connection of its own.

use crate::client::{Client, ClientError, ClientOptions, Operations};
use crate::net::exchange;
use std::io;
use std::time::Duration;
use zabkeeper_core::store::Answer;
use zabkeeper_core::types::RequestResult;
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client;
use zabkeeper_proto::frame::{Frame, Kind};
use zabkeeper_proto::{AdminCall, DiagnosticRequest, encode_admin, encode_diagnostic};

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

pub(super) fn send_admin(
    address: &str,
    admin_call: &AdminCall,
    timeout: Duration,
) -> io::Result<RequestResult<Answer>> {
    let mut request = Vec::new();
    encode_admin(1, admin_call, &mut request);
    call_node(address, &request, timeout)
}

pub(super) fn send_diagnostic(
    address: &str,
    probe: &DiagnosticRequest,
    timeout: Duration,
) -> io::Result<RequestResult<Answer>> {
    let mut request = Vec::new();
    encode_diagnostic(1, probe, &mut request);
    call_node(address, &request, timeout)
}

fn call_node(
    address: &str,
    request: &[u8],
    timeout: Duration,
) -> io::Result<RequestResult<Answer>> {
    let decode = |frame: &Frame<'_>| client::decode_reply(frame).ok().map(|reply| reply.result);
    exchange(address, request, Kind::Reply, timeout, decode)
}
