//! Nodes that run from `zoo.cfg`, with files that ZooKeeper has written.

mod check;
mod closed;
mod data;
mod lines;
pub(crate) mod machine;
mod settings;
mod way_back;
