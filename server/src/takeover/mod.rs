//! Starts a node in the place of a ZooKeeper server, and takes over its data.
//! docs/internals/decisions/0015-takeover.md has the protocol and its reasons.
//!
//! `startup` and `decision` decide without I/O, and `start` performs their actions. Once the node
//! runs, `server_lines` lets the members follow the lines `server.N`.

mod check;
pub(super) mod decision;
pub(super) mod own_host;
mod ports;
mod promise;
mod room;
mod start;
pub(super) mod startup;

pub use super::server_lines::advice::ServerPaths;
pub use super::server_lines::native_ports::NativePorts;
pub use super::server_lines::old_directory::set_aside;
pub use super::server_lines::planner::{
    is_planned_change, is_planned_role_change, is_planner_active,
};
pub use super::server_lines::reconciler_thread::ReconcilerThread;
pub use super::server_lines::record::founder_config;
pub use super::server_lines::reloader::Reloader;
pub use super::server_lines::report::{
    DataSize, Position, ServerLine, ServerList, StoredData, origin_in,
};
pub use check::check_servers;
pub use ports::learn_native_ports;
pub use promise::has_promised_empty_ensemble;
pub use room::check_room;
pub use start::{ZooKeeperFiles, has_finished_data, prepare};

#[cfg(test)]
mod tests;
