//! The recorder, `history` and `--at`.

mod bad_input;
mod changed_files;
mod changes;
mod disk_writes;
mod faults;
mod floods;
mod past;
mod retention;
mod slow_disk;
pub(crate) mod support;
