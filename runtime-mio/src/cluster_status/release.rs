//! Finds out which release each node runs.

use super::summary::ClusterStatus;
use crate::admin_client::transport::{UNKNOWN_REQUEST_ERROR, send_operator_request};
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::api::{OperatorRequest, RequestResult};
use zabkeeper_core::types::Version;
use zabkeeper_core::zab::Status;

const FIRST_RELEASE: &str = "0.1.0";
const SECOND_RELEASE: &str = "0.2.0";

impl ClusterStatus {
    /// The release that a node runs, such as `0.3.0`. `None` if the node did not say.
    pub fn release(&self, status: &Status) -> Option<&str> {
        Some(self.details.get(&status.incarnation)?.release.as_str()).filter(|it| !it.is_empty())
    }

    /// Describes the problem if a node's release is too old for the ensemble's feature level.
    pub fn outdated_release_warning(&self, status: &Status) -> Option<String> {
        let level = self.statuses().map(|other| other.membership.level()).max()?;
        (level > Version::FIRST && self.release(status) == Some(FIRST_RELEASE)).then(|| {
            format!(
                "release {FIRST_RELEASE} does not support the ensemble's feature level {level}: \
                 install the current release there"
            )
        })
    }
}

/// The first two releases do not name themselves, but only the second knows operators' requests.
pub(super) fn detect_early_release(
    connector: &Connector,
    address: &str,
    timeout: Duration,
) -> Option<&'static str> {
    let result = send_operator_request(connector, address, OperatorRequest::Identify, timeout);
    Some(match result.ok()? {
        RequestResult::Invalid(reason) if reason == UNKNOWN_REQUEST_ERROR => FIRST_RELEASE,
        _ => SECOND_RELEASE,
    })
}
