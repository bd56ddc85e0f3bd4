//! The recorder, `history` and `--at`.

mod bad_input;
mod changes;
mod disk_writes;
mod faults;
mod linked_segments;
mod past;
mod retention;
mod slow_disk;
mod support;
