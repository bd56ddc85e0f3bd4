//! Single requests to one node, each on a connection of its own.

use std::io;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Client, ClientError, Operations, Options};
use zabkeeper_core::api::{Op, OperatorRequest, RequestResult, Response};
use zabkeeper_core::zab::Status;

/// The error with which release 0.1.0 answers a request that it does not know.
pub(crate) const UNKNOWN_REQUEST_ERROR: &str = "request.op is missing";
/// The error with which release 0.2.0 answers an operator's request that it does not know.
pub(super) const UNKNOWN_ADMIN_REQUEST_ERROR: &str =
    "request.admin has a value that it cannot have";

/// A longer timeout could exceed the range of `Instant`.
pub(super) const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
/// The pause between two attempts to send a request.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The maximum time to wait for an answer from one node.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries the status of the node at `endpoint`. The error does not name the endpoint.
pub(crate) fn query_status(
    connector: &Connector,
    endpoint: &str,
    timeout: Duration,
) -> Result<Status, String> {
    request_status(connector, endpoint, timeout).map_err(|error| describe_cause(&error))
}

/// Like [`query_status`], with the error of the client library.
pub(crate) fn request_status(
    connector: &Connector,
    endpoint: &str,
    timeout: Duration,
) -> Result<Status, ClientError> {
    let options = Options::from_endpoints(vec![endpoint.to_owned()]).timeout(timeout).fail_fast();
    let result = Client::open(options.connector(connector.clone()))?.status();
    let has_failed_to_connect =
        matches!(result, Err(ClientError::Tls(_) | ClientError::Unreachable(_)));
    // The node may have no certificate yet, and a `Client` never falls back to plain text.
    if has_failed_to_connect && connector.allows_plain_text(endpoint) {
        match connector.request_once(endpoint, Op::Status, timeout) {
            Ok(RequestResult::Done { response: Response::Status(status), .. }) => {
                return Ok(*status);
            }
            Ok(RequestResult::Refused(refusal)) => return Err(refusal.into()),
            _ => {}
        }
    }
    result
}

/// The cause of a failed request to one node, without the client library's advice.
pub(crate) fn describe_cause(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable(failures)
        | ClientError::Timeout(_, failures)
        | ClientError::Tls(failures) => {
            failures.0.last().map_or("no answer".to_owned(), |(_, reason)| reason.clone())
        }
        error => error.to_string(),
    }
}

/// Never repeats the request: after an error, it may have been executed.
pub(crate) fn send_operator_request(
    connector: &Connector,
    address: &str,
    request: OperatorRequest,
    timeout: Duration,
) -> io::Result<RequestResult<Response>> {
    connector.request_once(address, Op::Operator(Box::new(request)), timeout)
}
