//! Says what the servers wait for, and what an operator can do about it.

mod differences;
mod ensembles;
mod lost_quorum;
mod mounts;
mod paths;
mod waiting;

pub(super) use differences::describe_differences;
pub(super) use ensembles::{
    describe_minority, describe_other_ensembles, describe_outdated_host, describe_reset_ensemble,
};
pub(crate) use ensembles::{describe_minority_recovery, describe_replacement, describe_suspension};
pub(super) use lost_quorum::describe_lost_quorum;
pub use paths::ServerPaths;
pub(super) use waiting::describe_missing_majority;
pub(crate) use waiting::{
    describe_copy, describe_lost_data, describe_missing_writes, describe_obstacle,
    describe_other_host, describe_waiting,
};
