//! TLS as ZooKeeper configures it: Java's key stores, `ssl.quorum.*` between the nodes, and the
//! listener of the ZooKeeper port.

mod holder;
mod host_names;
mod key_store;
mod own_trust;
mod quorum_settings;
mod quorum_stores;
mod quorum_trust;
mod zookeeper;

pub use host_names::other_hosts_warning;
pub use key_store::decode_store;
pub use quorum_stores::quorum_tls_config;
pub(crate) use zookeeper::{ListenerStores, ZooKeeperTls};
pub use zookeeper::{ZooKeeperCertificate, ZooKeeperTlsConfig};
