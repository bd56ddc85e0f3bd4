//! Finds out which release each node runs, and the other details of its status.

use super::reports::NodeReport;
use super::summary::ClusterStatus;
use crate::admin_client::transport::{UNKNOWN_REQUEST_ERROR, send_operator_request};
use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::api::{OperatorRequest, RequestResult};
use zabkeeper_core::types::{Incarnation, Version};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;

const FIRST_RELEASE: &str = "0.1.0";
const SECOND_RELEASE: &str = "0.2.0";

impl ClusterStatus {
    /// The release that a node runs, such as `0.3.0`. `None` if the node did not say.
    pub fn release(&self, status: &Status) -> Option<&str> {
        self.details.get(&status.incarnation).map(|details| details.release.as_str())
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

/// The details of each node that has replied, by the id of its data directory.
pub(super) fn query_details(
    connector: &Connector,
    reports: &[NodeReport],
    timeout: Duration,
) -> BTreeMap<Incarnation, StatusDetails> {
    thread::scope(|scope| {
        let reached = reports.iter().filter(|report| report.said.is_ok());
        let threads: Vec<_> = reached
            .map(|report| scope.spawn(move || query_node(connector, &report.addr, timeout)))
            .collect();
        threads.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
    })
}

fn query_node(
    connector: &Connector,
    address: &str,
    timeout: Duration,
) -> Option<(Incarnation, StatusDetails)> {
    let (incarnation, mut details) = connector.request_details(address, timeout).ok()?;
    // The first two releases do not name themselves, but only the second knows operators' requests.
    if details.release.is_empty() {
        let result = send_operator_request(connector, address, OperatorRequest::Identify, timeout);
        let release = match result.ok()? {
            RequestResult::Invalid(reason) if reason == UNKNOWN_REQUEST_ERROR => FIRST_RELEASE,
            _ => SECOND_RELEASE,
        };
        release.clone_into(&mut details.release);
    }
    Some((incarnation, details))
}
