//! Simulated clients of ZooKeeper's protocol, and the node's end of their connections. All their
//! traffic passes through the production codec.

pub(crate) mod client;
pub(crate) mod hostile;
mod link;
pub(crate) mod process;
pub(crate) mod socket;
mod wire;
mod workload;
