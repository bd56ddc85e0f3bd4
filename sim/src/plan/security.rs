//! Options of a run with TLS, users and roles.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Options of a run with TLS, users and roles. The requests of the users and of the admin follow
/// from the seed of the plan. Times are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SecurityOptions {
    /// Number of clients that try requests regardless of their permissions.
    pub user_clients: u32,
    /// Mean time between two bursts of requests from the same client.
    pub burst_interval: u64,
    /// Mean time between two changes of users, roles or the access mode.
    pub change_interval: u64,
    /// True if the nodes refuse clients without a certificate or token.
    pub requires_authentication: bool,
    /// True if votes need a key from a connection between the two processes.
    pub has_vote_keys: bool,
}
