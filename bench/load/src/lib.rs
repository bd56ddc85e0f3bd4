//! A load generator for Zabkeeper and other systems. All of them get the same load, so the results
//! are comparable.
//! It depends on `zabkeeper-client` and the protocols, but on no node. Begin with [`Engine`].
//!
//! An [`Engine`] runs on one thread, which polls all connections. It works with any system: for
//! each connection, a [`Driver`] encodes the requests and decodes the answers.
//!
//! [`Engine::create_keys`] writes the keys. [`Engine::measure`] runs a load on these keys and
//! returns a [`Measurement`]. [`Engine::measure_write_outage`] measures how long a failure
//! interrupts writes. The crate has drivers for Zabkeeper's native protocol and for ZooKeeper's
//! protocol, which both `zabkeeper bench` and `bench/` use.

mod conn;
mod driver;
mod engine;
mod error;
mod keys;
mod measure;
mod preparation;
mod protocols;
mod schedule;
mod socket;
mod stats;
mod usage;
mod values;
mod workload;

pub use driver::{ConnError, Driver, Op, RequestOutcome, ServerMessage};
pub use engine::{Engine, LoadPlan};
pub use error::Error;
pub use keys::{KEYS_PER_GROUP, KeySpace, ROOT_PATH};
pub use measure::{Measurement, MeasurementTiming, NodeProcess, NodeUsage};
pub use protocols::{ConnSetup, DriverConfig, NativeDriver, ReadMode, ZooKeeperDriver};
pub use socket::LoadTls;
pub use stats::{ErrorCounts, PERCENTILES, RequestStats};
pub use usage::{own_cpu_time, process_cpu_time};
pub use values::{ValueContent, ValuePool};
pub use workload::OpMix;
