//! The part of a node that does not depend on its application: the event loop, elections, peers
//! and the disk.
//!
//! The event loop owns the node and all sockets. The storage threads own the disk. The two sides
//! only share queues, and never wait for each other. The event loop has these parts:
//!
//! - `event_loop`: the order of work in an iteration, and the execution of the node's actions
//! - `ports`: the table of ports, whose handlers are in `election`, `peer` and the frontend
//! - `frontend`: the interface to the clients of the application
//! - `node_tls`: the interface to the threads for TLS handshakes and reloads
//! - `vote_auth`: the keys and MACs of votes
//! - `disk`: the interface to the storage threads
//! - `job_thread`: the thread for long work of a user's application
//! - `monitoring`: log lines, metrics and status for the operator
//! - `context`: the context that all parts share

pub(crate) mod address_change;
pub(crate) mod bound_node;
pub(crate) mod context;
pub(crate) mod default_dir;
pub(crate) mod diagnostics;
mod disk;
mod election;
mod event_loop;
pub(crate) mod exit_reason;
pub(crate) mod frontend;
pub(crate) mod frontend_port;
pub(crate) mod handle;
mod job_thread;
pub(crate) mod join;
mod listeners;
pub(crate) mod monitoring;
mod node_tls;
pub mod operator;
pub(crate) mod operator_conn;
mod peer;
pub(crate) mod peer_policy;
pub(crate) mod port_handler;
pub(crate) mod ports;
pub(crate) mod protocol_error;
pub(crate) mod replica;
pub(crate) mod resources;
pub(crate) mod shared;
mod shutdown;
pub(crate) mod sockets;
pub(crate) mod start;
pub(crate) mod start_error;
pub(crate) mod thread;
mod vote_auth;
