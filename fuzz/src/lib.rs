//! Fuzz targets: functions that take bytes, and panic if they find an error. `cargo fuzz`, the
//! program `mutate` and the corpus test call them.
//! It may depend on every library. Begin with the list in [`targets`].
//!
//! Randomly changed inputs rarely have a valid checksum. So for many targets, the first byte
//! decides whether the target adds a correct checksum to the other bytes.

pub mod corpus;
mod events;
mod input;
pub mod mutation;
mod pki;
pub mod targets;
mod zookeeper_node;
