//! The TLS listener of the ZooKeeper port. It serves clients that another PKI may have issued, so
//! it can have its own certificate and CAs, and it also allows TLS 1.2.

mod client_trust;
mod config;
mod credentials;
mod key;
mod listener;
mod refusal;
mod subject;

pub use config::{ClientAuth, ZooKeeperTlsConfig};
pub use credentials::ZooKeeperCertificate;
pub(crate) use listener::ZooKeeperTls;
pub(super) use refusal::{PLAIN_TEXT_REFUSAL, describe_refusal};
pub(super) use subject::x509_id;
