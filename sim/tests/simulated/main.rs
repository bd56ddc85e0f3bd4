//! Tests of the simulated cluster, of arbitrary schedules and of the exhaustive searches.

mod catch_up;
mod cluster;
mod explore;
mod explore_sessions;
mod machine_depth;
mod machines;
#[cfg(feature = "cli")]
mod output;
mod overload;
mod read_only;
#[cfg(feature = "cli")]
mod readme;
mod schedules;
mod slow_disk;
