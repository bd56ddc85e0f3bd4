//! The TLS listener of the ZooKeeper port. It serves clients that another PKI may have issued, so
//! it can have its own certificate and CAs.

mod client_trust;
mod config;
mod credentials;
mod listener;
mod refusal;
mod refused_clients;
mod subject;

pub(crate) use config::ListenerStores;
pub use config::ZooKeeperTlsConfig;
pub use credentials::ZooKeeperCertificate;
pub(crate) use listener::ZooKeeperTls;
