//! Starts a node in the place of a ZooKeeper server. docs/internals/decisions/0015-takeover.md has
//! the protocol and its reasons.

mod check;
mod decision;
mod members;
mod poller;
mod report;
mod start;
mod stored;

pub use check::check_servers;
pub use members::spawn_member_setup;
pub use report::{Position, ServerLine, ServerList, StoredData};
pub use start::{ZooKeeperFiles, has_finished_data, prepare};

#[cfg(test)]
mod tests;
