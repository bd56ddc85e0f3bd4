//! Asks a node that waits to be added for its identity.

use super::error::AdminError;
use super::transport::{MAX_TIMEOUT, NODE_TIMEOUT, RETRY_PAUSE, send_operator_request};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::tls::TlsFailure;
use zabkeeper_client::parts::{Connector, StatusError, is_misconfiguration};
use zabkeeper_core::zab::Membership;
use zabkeeper_tree::api::{OperatorRequest, Refusal, RequestResult, Response};

/// Queries a node that is waiting to be added to an ensemble. Returns a membership whose only
/// member is the queried node. Retries for up to `timeout`, because the node may still be starting.
pub fn identify(address: &str, timeout: Duration) -> Result<Arc<Membership>, AdminError> {
    identify_with(&Connector::default(), address, timeout)
}

pub(super) fn identify_with(
    connector: &Connector,
    address: &str,
    timeout: Duration,
) -> Result<Arc<Membership>, AdminError> {
    let deadline = Instant::now() + timeout.min(MAX_TIMEOUT);
    let result = loop {
        let request = OperatorRequest::Identify;
        let result = send_operator_request(connector, address, request, NODE_TIMEOUT.min(timeout));
        if result.as_ref().err().is_none_or(is_misconfiguration) || Instant::now() >= deadline {
            break result;
        }
        thread::sleep(RETRY_PAUSE);
    };
    match result {
        Ok(RequestResult::Done { response: Response::Status(status), .. }) => Ok(status.membership),
        Ok(RequestResult::Invalid(reason)) => {
            Err(AdminError::Refused(format!("{address}: {reason}")))
        }
        Ok(RequestResult::Refused(Refusal::AuthenticationRequired)) => {
            Err(AdminError::Unauthenticated(format!(
                "{address} does not accept this client: a new node knows no users or tokens yet, \
                 so use the certificate of admin"
            )))
        }
        Ok(RequestResult::Refused(
            refusal @ (Refusal::TlsRequired | Refusal::PermissionDenied),
        )) => {
            let error =
                AdminError::from_status_error(address, &StatusError::Client(refusal.into()));
            Err(error.unwrap_or_else(|| not_waiting(address)))
        }
        Ok(_) => Err(not_waiting(address)),
        Err(error) if TlsFailure::of(&error).is_some() => {
            Err(AdminError::Unauthenticated(format!(
                "no TLS connection to {address} ({error}): start the new node with the files from \
             `zabkeeper certs node`, in Tls or --tls"
            )))
        }
        Err(error) => Err(AdminError::Refused(format!(
            "{address} does not answer ({error}): start the new node there with Join or --join"
        ))),
    }
}

fn not_waiting(address: &str) -> AdminError {
    AdminError::Refused(format!("{address} does not wait to be added"))
}
