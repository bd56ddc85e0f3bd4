//! Reads `--config`, which names a JSON file or a `zoo.cfg`, and translates ZooKeeper's settings
//! into those of a node.

mod credentials;
pub(crate) mod drop_in;
pub(crate) mod empty_start;
pub(crate) mod file;
pub(crate) mod flags;
pub(crate) mod members;
pub(crate) mod node_config;
pub(crate) mod own_ensemble;
mod realm;
pub(crate) mod remarks;
pub(crate) mod server_config;
