//! Runs a node in the place of a ZooKeeper server: takes over its data, and then lets the members
//! follow the lines `server.N`. docs/internals/decisions/0015-takeover.md has the protocol and its
//! reasons.
//!
//! `decision`, `planner`, `readiness` and `advice` decide without I/O. `start`, `waiting` and
//! `reconciler` carry their decisions out.

mod advice;
mod check;
mod decision;
mod old_directory;
mod planner;
mod poller;
mod readiness;
mod reconciler;
mod record;
mod reloader;
mod report;
mod room;
mod start;
mod stored;
mod survey;
mod target;
mod waiting;

pub use advice::ServerPaths;
pub use check::check_servers;
pub use old_directory::set_aside;
pub use planner::{is_planned_change, is_planned_role_change, is_planner_active};
pub use reconciler::ReconcilerThread;
pub use record::founder_config;
pub(crate) use record::keep_lines;
pub use reloader::Reloader;
pub use report::{DataSize, Position, ServerLine, ServerList, StoredData, origin_in};
pub use room::check_room;
pub use start::{has_finished_data, prepare};
pub use waiting::ZooKeeperFiles;

#[cfg(test)]
mod tests;
