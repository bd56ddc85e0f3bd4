//! Nodes that run from `zoo.cfg`, with files that ZooKeeper has written.

mod data;
mod machine;
mod settings;
