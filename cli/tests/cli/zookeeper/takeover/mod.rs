//! Nodes that run from `zoo.cfg`, with files that ZooKeeper has written.

mod data;
mod lines;
pub(crate) mod machine;
mod settings;
