//! Invariants of the ZooKeeper port. Replies and events are compared with a model of the tree,
//! which follows the committed log and does not use the store's code for ZooKeeper's requests.

pub(crate) mod connection;
pub(crate) mod model;
pub(crate) mod tree;
mod undelete;
pub(crate) mod watches;
mod writes;
