//! Serves ZooKeeper's clients, with the slots, memory budget and back-pressure of all clients.
//!
//! 1. Every request passes through the replica, even a ping. Writes are sequenced commands, and
//!    reads keep their place among them. So the replica reports all results and changes in the
//!    order in which the client must see them.
//! 2. A watch is set when its read is answered, so no change can fall between the two.
//! 3. If a request has no certain result, the connection is closed after the replies to the earlier
//!    requests. Applications act on error codes, so an invented one would be worse.
//! 4. Without a leader, no request starts. Otherwise, a client could rely on a session that the
//!    other nodes have ended. The exception is read-only mode, whose connections have no session.

pub(super) mod availability;
mod connections;
mod events;
mod lease;
pub(super) mod lists;
mod read_only;
mod renewal;
pub(super) mod requests;
mod results;
pub(super) mod watches;
