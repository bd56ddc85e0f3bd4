//! The recorder, `history` and `--at`.

mod bad_input;
mod changes;
mod disk_writes;
mod faults;
mod past;
mod retention;
mod support;
