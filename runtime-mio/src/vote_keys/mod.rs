//! The keys that authenticate election datagrams. This module uses neither sockets nor clocks, and
//! is public only for fuzzing. `docs/internals/wire.md` describes the protocol.

mod key;
mod replay_window;
mod schedule;
mod table;
#[cfg(test)]
mod tests;

pub use key::{KeyId, OpenError, SECRET_BYTES, Side, VoteKey};
pub use table::{KeyTable, Opened};
