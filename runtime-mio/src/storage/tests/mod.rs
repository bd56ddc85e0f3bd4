//! Tests of the journal on a disk that loses and damages data, and comparisons of the stored state
//! with a model.

mod archive;
mod barrier;
mod compaction;
mod compression;
mod crash_fs;
mod golden;
mod journal;
mod progress;
mod random;
mod record_cache;
mod sled_space;
mod state;
