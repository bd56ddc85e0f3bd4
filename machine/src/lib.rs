//! [`Machine`], the trait for your own replicated state. `zabkeeper_runtime_mio::Node` runs it on an
//! ensemble, and `zabkeeper_sim::Simulation` tests it under faults. The guide is the module
//! `zabkeeper_runtime_mio::guide`.
//! Of Zabkeeper's crates, this one depends only on `zabkeeper-core`, and has no I/O.

pub mod adapter;
mod app;
mod cbor;
mod encoding;
mod machine;
mod proposal;
mod response_digest;
mod responses;
mod state;
mod task;
#[cfg(test)]
mod tests;
mod trailer;
mod unknown_fields;

pub use machine::Machine;
pub use proposal::ProposalId;
#[doc(no_inline)]
pub use zabkeeper_core::types::{EntryMeta, Revision, WallTime};
