//! The TLS of a node: its certificate, whom it trusts, and its handshakes.
//!
//! ```no_run
//! use zabkeeper_runtime_mio::config::ServerOptions;
//! use zabkeeper_runtime_mio::server::Server;
//! use zabkeeper_runtime_mio::tls::{TlsConfig, TlsMode};
//!
//! let tls = TlsConfig::from_dir("certs/node".as_ref()).with_mode(TlsMode::Allow);
//! let options = ServerOptions::load("node.json".as_ref())?.with_tls(tls.clone());
//! let server = Server::start_with_options(options)?;
//! // Later, when all nodes and clients use TLS:
//! tls.open()?.set_mode(TlsMode::Require)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod config;
mod credentials;
mod error;
mod handshake;
mod holder;
mod host_names;
mod issuers;
pub(crate) mod key_store;
mod lifetime;
mod listener;
mod names;
mod node;
mod own_trust;
mod port;
mod quorum_settings;
mod quorum_stores;
mod quorum_trust;
mod reload;
mod server_hosts;
mod settings;
mod sniff;
mod trust;
mod verifiers;
mod zookeeper;

pub use config::TlsConfig;
pub use credentials::CertificateSummary;
pub use error::TlsError;
pub use listener::ClientAuth;
pub use node::NodeTls;
#[doc(no_inline)]
pub use zabkeeper_proto::{TlsMode, TlsStatus};
pub use zookeeper::{ZooKeeperCertificate, ZooKeeperTlsConfig};

pub(crate) use error::{describe_refusal_with_tls12, is_refused_as_unlisted};
pub(crate) use handshake::{
    DialError, Established, Failure, HANDSHAKE_RESERVED_FDS, Handshakes, Outcome, TlsSession,
};
pub(crate) use node::node_connector;
pub(crate) use port::PortTls;
pub(crate) use server_hosts::HostSource;
pub(crate) use settings::{TlsSettings, ZOOKEEPER_PORT_CONFLICT};
pub(crate) use sniff::{LATE_CLIENT_HELLO, UNEXPECTED_CLIENT_HELLO, is_client_hello};
pub(crate) use trust::unix_time;
pub(crate) use zookeeper::{ListenerStores, ZooKeeperTls};

/// The readers of key stores, and what a connection passes before it reaches the event loop. Public
/// only for fuzzing.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::tls::handshake::exchange::{ExchangeError, PendingHandshake};
    pub use crate::tls::key_store::decode_store;
    pub use crate::tls::sniff::{SNIFF_BYTES, is_client_hello};
}

#[cfg(test)]
mod tests;
