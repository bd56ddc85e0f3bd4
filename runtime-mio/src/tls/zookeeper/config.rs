//! The values of the field `ZooKeeper.Tls` in a configuration file.

use crate::tls::listener::ClientAuth;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of the ZooKeeper port's TLS listener. All files are in PEM format.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ZooKeeperTlsConfig {
    /// The address to listen on, as `host:port`.
    pub addr: String,
    /// The listener's certificate with any intermediate CAs. The default is the node's.
    pub cert: Option<PathBuf>,
    /// The private key of [`Self::cert`]. By default, it is in the same file.
    pub key: Option<PathBuf>,
    /// The trusted CAs, and individually trusted certificates of clients. By default, the listener
    /// accepts the same certificates as the node's client port.
    pub ca: Option<PathBuf>,
    /// Whether clients need a certificate.
    pub client_auth: ClientAuth,
    /// How often the files are read again. The default is the node's interval, or 10 s.
    pub reload_interval: Option<Duration>,
    /// True if the port for plain text accepts TLS too. [`Self::addr`] may then be that port's.
    pub has_port_unification: bool,
}

impl ZooKeeperTlsConfig {
    /// Creates a configuration that uses the node's files, and requires certificates.
    pub fn new(addr: impl Into<String>) -> Self {
        Self {
            addr: addr.into(),
            cert: None,
            key: None,
            ca: None,
            client_auth: ClientAuth::Need,
            reload_interval: None,
            has_port_unification: false,
        }
    }
}
