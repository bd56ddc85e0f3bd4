//! Authenticates connections, and decides what the store cannot.
//!
//! 1. The store checks every command and query. The service only adds the connection's caller,
//!    or its credential if that can be revoked.
//! 2. The service checks the requests that never reach the store, and what outlasts a request:
//!    watches, and the session for which a connection's data counts as a keepalive.
//! 3. After a change of users, roles or settings, it checks all connections again before it reads
//!    or sends anything.
//! 4. A connection whose client may do nothing has no slot and almost no memory, and is soon
//!    closed. So strangers cannot displace other clients.
//! 5. Until the node has caught up, its own state decides nothing.

mod audit;
pub(super) mod audit_queue;
mod catch_up;
mod change_text;
mod estimates;
pub(super) mod operations;
mod preview;
mod refresh;
pub(super) mod requests;
mod session_clients;
mod settings;
pub(super) mod state;
mod unauthenticated;
mod zookeeper;
