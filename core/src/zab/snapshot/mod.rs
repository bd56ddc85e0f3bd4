//! The transfer of snapshots: their byte stream, and how a follower receives and installs them.

pub(crate) mod install;
pub(crate) mod receive;
pub mod stream;
