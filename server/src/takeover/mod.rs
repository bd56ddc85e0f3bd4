//! Starts a node in the place of a ZooKeeper server, and takes over its data.
//! docs/internals/decisions/0015-takeover.md has the protocol and its reasons.
//!
//! `startup` and `decision` decide without I/O, and `start` performs their actions. Once the node
//! runs, `server_lines` lets the members follow the lines `server.N`.

mod check;
pub(crate) mod decision;
pub(crate) mod own_host;
mod ports;
mod promise;
mod room;
mod start;
pub(crate) mod startup;

pub use crate::server_lines::advice::ServerPaths;
pub use crate::server_lines::native_ports::NativePorts;
pub use crate::server_lines::old_directory::set_aside;
pub use crate::server_lines::planner::{
    is_planned_change, is_planned_role_change, is_planner_active,
};
pub use crate::server_lines::reconciler_thread::ReconcilerThread;
pub use crate::server_lines::record::founder_config;
pub use crate::server_lines::reloader::Reloader;
pub use crate::server_lines::report::{
    DataSize, Position, ServerLine, ServerList, StoredData, origin_in,
};
pub use check::check_servers;
pub use ports::learn_native_ports;
pub use promise::has_promised_empty_ensemble;
pub use room::check_room;
pub use start::{ZooKeeperFiles, has_finished_data, prepare};

#[cfg(test)]
mod tests;
