//! The two roles of an elected node. The node first claims an epoch, and begins to lead once a
//! quorum has promised that epoch.

mod base;
mod discovery;
mod forward_queue;
mod latency;
mod leader;
mod log_reader;
mod progress;
pub(crate) mod read_index;
mod snapshot_sender;

pub(crate) use discovery::Discovering;
pub(crate) use leader::Leading;

#[cfg(test)]
mod tests;
