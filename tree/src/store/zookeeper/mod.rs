//! Execution of the requests of ZooKeeper's clients, on the same tree as those of native clients.

pub(super) mod cost;
mod read;
pub(super) mod recent_lists;
mod stat;
pub(super) mod system_nodes;
mod write;
