//! Tests of the public interface of the storage, on real file systems.

mod backlog;
mod corruption;
mod directory;
mod disk_full;
mod power_cut;
mod support;
