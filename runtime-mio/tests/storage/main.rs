//! Tests of the public interface of the storage, on real file systems.

mod backlog;
mod corruption;
mod directory;
mod disk_full;
mod engines;
mod power_cut;
mod support;
