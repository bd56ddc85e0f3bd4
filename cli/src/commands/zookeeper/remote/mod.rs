//! Reads and probes a running server of ZooKeeper's protocol: ZooKeeper 3.4 to 3.9, or Zabkeeper.

mod args;
mod connection;
mod copy;
mod error;
mod node;
mod server_trust;
mod session;
mod tls;
mod walk;

pub(super) use args::{RemoteArgs, SIDE_A, SIDE_B, SecurityArgs};
pub(super) use copy::copy_tree;
pub(super) use node::{CREDENTIALS_REMEDY, NodeRead, RemoteNode, Unreadable, child_creations};
pub(super) use session::Session;
pub(super) use walk::{Subtree, TreeWalk, Visit};
