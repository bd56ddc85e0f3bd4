//! Snapshots and checkpoints: reading the tree while it changes, and loading it again.

pub(crate) mod checkpoint;
pub(crate) mod format;
pub(crate) mod frozen;
pub(crate) mod load;
