//! Snapshots and checkpoints: reading the tree while it changes, and loading it again.

mod change_encoder;
pub(super) mod checkpoint;
pub(super) mod format;
pub(super) mod frozen;
mod load;
pub(super) mod size;
