//! What `zabkeeper-server` needs to create data directories from backups, and from ZooKeeper's files.

pub use super::create::{
    InitialState, check_dir_unused, create_data_dir, snapshot_parts, write_unfinished_dir,
};
pub use super::replay::apply_entry;
pub use super::restore_point::{EpochSummary, RESTORE_POINT_FILE, RestorePoint};
