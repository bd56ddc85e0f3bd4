//! Finds out which release each node runs.

use super::reports::NodeReport;
use super::summary::ClusterStatus;
use crate::admin_client::transport::{UNKNOWN_REQUEST_ERROR, send_operator_request};
use crate::net::request_release;
use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;
use zabkeeper_core::api::{OperatorRequest, RequestResult};
use zabkeeper_core::types::{Incarnation, Version};
use zabkeeper_core::zab::Status;

const FIRST_RELEASE: &str = "0.1.0";
const SECOND_RELEASE: &str = "0.2.0";

impl ClusterStatus {
    /// The release that a node runs, such as `0.3.0`. `None` if the node did not say.
    pub fn release(&self, status: &Status) -> Option<&str> {
        self.releases.get(&status.incarnation).map(String::as_str)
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

/// The release of each node that has replied, by the id of its data directory.
pub(super) fn query_releases(
    reports: &[NodeReport],
    timeout: Duration,
) -> BTreeMap<Incarnation, String> {
    thread::scope(|scope| {
        let reached = reports.iter().filter(|report| report.said.is_ok());
        let threads: Vec<_> = reached
            .map(|report| scope.spawn(move || query_release(&report.addr, timeout)))
            .collect();
        threads.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
    })
}

fn query_release(address: &str, timeout: Duration) -> Option<(Incarnation, String)> {
    let (incarnation, release) = request_release(address, timeout).ok()?;
    if !release.is_empty() {
        return Some((incarnation, release));
    }
    // The first two releases do not name themselves, but only the second knows operators' requests.
    let release = match send_operator_request(
        &Default::default(),
        address,
        OperatorRequest::Identify,
        timeout,
    )
    .ok()?
    {
        RequestResult::Invalid(reason) if reason == UNKNOWN_REQUEST_ERROR => FIRST_RELEASE,
        _ => SECOND_RELEASE,
    };
    Some((incarnation, release.to_owned()))
}
