//! Records that an operator has created an ensemble with `restore` or `recover`, so that servers
//! which return with earlier data give way to it.

use serde::{Deserialize, Serialize};

/// JSON in the data directory.
pub(crate) const RESTORE_POINT_FILE: &str = "restored-from";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RestorePoint {
    /// The new ensemble.
    pub(crate) cluster: u64,
    /// Comes from the clock, so it exceeds the revisions of all earlier ensembles.
    pub(crate) first_revision: u64,
    /// The ensemble from which the data comes, if any, and how far that had come.
    pub(crate) source_cluster: Option<u64>,
    pub(crate) source_epoch: u64,
    pub(crate) source_revision: u64,
}
