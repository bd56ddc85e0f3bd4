//! Drivers that send equivalent requests in Zabkeeper's two client protocols.

mod config;
mod native;
mod zookeeper;

pub use config::{ConnSetup, DriverConfig, ReadMode};
pub use native::NativeDriver;
pub use zookeeper::ZooKeeperDriver;
