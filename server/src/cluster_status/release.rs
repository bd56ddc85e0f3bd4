//! The release that each node runs.

use super::summary::ClusterStatus;
use zabkeeper_core::zab::Status;

impl ClusterStatus {
    /// The release that a node runs, such as `0.12.0`. `None` if the node did not say.
    pub fn release(&self, status: &Status) -> Option<&str> {
        Some(self.details.get(&status.incarnation)?.release.as_str()).filter(|it| !it.is_empty())
    }
}
