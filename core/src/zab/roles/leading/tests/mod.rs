//! The rules of discovery and replication, without the rest of the node.

mod discovery;
mod forward_queue;
mod progress;
