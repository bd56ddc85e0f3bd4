//! A load generator for Zabkeeper and other systems. All of them get the same load, so the results
//! are comparable.
//!
//! An [`Engine`] runs on one thread, which polls all connections. It works with any system: for
//! each connection, a [`Driver`] encodes the requests and decodes the answers.
//!
//! [`Engine::create_keys`] writes the keys. [`Engine::measure`] runs a load on these keys and
//! returns an [`Measurement`]. [`Engine::measure_write_outage`] measures how long a failure
//! interrupts writes. `zabkeeper bench` uses this crate for Zabkeeper, and `peers/` uses it for the
//! other systems.

mod conn;
mod driver;
mod engine;
mod measure;
mod schedule;
mod stats;
mod usage;
mod workload;

pub use driver::{ConnError, Driver, Op, RequestOutcome, ServerMessage, generate_value};
pub use engine::{Engine, LoadPlan};
pub use measure::{Measurement, MeasurementTiming, NodeProcess, NodeUsage};
pub use stats::{ErrorCounts, PERCENTILES, RequestStats};
pub use usage::{own_cpu_time, process_cpu_time};

use std::time::Duration;
use std::{fmt, io};

/// The reason why a load ended early.
#[derive(Debug)]
pub enum Error {
    /// The operating system has reported an error while the generator waited for sockets or timers.
    Poll(io::Error),
    /// An answer does not match the driver's protocol. The text describes the problem.
    ProtocolViolation(String),
    /// A stop was requested before all keys were written.
    Stopped,
    /// No key could be written within this time, because of these errors.
    NoProgress(Duration, ErrorCounts),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Poll(error) => write!(f, "cannot wait for sockets: {error}"),
            Self::ProtocolViolation(reason) => {
                write!(f, "an answer of a node makes no sense: {reason}")
            }
            Self::Stopped => f.write_str("stopped before all keys were written"),
            Self::NoProgress(duration, errors) => {
                write!(f, "no key could be written for {duration:?} ({})", errors.summary())
            }
        }
    }
}

impl std::error::Error for Error {}
