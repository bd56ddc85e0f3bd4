//! Simulation of Zabkeeper: the production core under injected faults, in virtual time.
//!
//! A run depends only on its [`plan::Plan`], and a plan only on its seed. The simulation uses
//! one thread, one event queue, no real clock and no unordered map. The same seed therefore gives
//! the same run, down to the hash of its trace.
//!
//! There are three ways to use it:
//!
//! - [`Simulation`] tests your own state machine.
//! - The program `zabkeeper-sim` generates plans from seeds, runs thousands of them, and shrinks
//!   those that fail.
//! - [`Cluster`] is an ensemble inside a unit test, without ports, threads or waiting.
//!
//! ```
//! use std::time::Duration;
//! use zabkeeper_sim::Cluster;
//!
//! let mut cluster = Cluster::new(3, 7);
//! let leader = cluster.wait_for_leader(Duration::from_secs(5)).expect("an election");
//! cluster.set(leader, "jobs/next", b"42").expect("a quorum is up");
//!
//! // Up to thirty simulated seconds of failover take about a millisecond of real time.
//! cluster.crash(leader);
//! let other = cluster.wait_for_leader(Duration::from_secs(30)).expect("a new leader");
//! assert_ne!(other, leader);
//! assert_eq!(cluster.get(other, "jobs/next").expect("served"), Some(b"42".to_vec()));
//! ```

pub mod check;
pub mod clients;
pub mod cluster;
pub mod explore;
pub mod generate;
mod machine;
pub mod model;
pub mod mutants;
pub mod panics;
pub mod plan;
pub mod report;
mod rng;
pub mod run;
mod v0_1;
mod variants;
pub mod violation;
pub mod world;

pub use cluster::{CallId, Cluster, Failure, Via};
pub use machine::{Simulation, SimulationFailure};
#[doc(no_inline)]
pub use zabkeeper_core::types::{Rng, RngExt};
