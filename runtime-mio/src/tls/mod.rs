//! The TLS of a node: its certificate, whom it trusts, and its handshakes.
//!
//! ```no_run
//! use zabkeeper_runtime_mio::config::ServerOptions;
//! use zabkeeper_runtime_mio::tls::{TlsConfig, TlsMode};
//!
//! let tls = TlsConfig::from_dir("certs/node".as_ref()).with_mode(TlsMode::Allow);
//! let options = ServerOptions::load("node.json".as_ref())?.with_tls(tls.clone());
//! // Start a node with these options. Later, when all nodes and clients use TLS:
//! tls.open()?.set_mode(TlsMode::Require)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod config;
mod credentials;
mod error;
#[doc(hidden)]
mod handshake;
#[doc(hidden)]
mod issuers;
#[doc(hidden)]
mod lifetime;
mod listener;
#[doc(hidden)]
mod names;
mod node;
#[doc(hidden)]
pub mod parts;
#[doc(hidden)]
mod port;
mod reload;
#[doc(hidden)]
mod server_hosts;
#[doc(hidden)]
mod settings;
mod sniff;
#[doc(hidden)]
mod source;
#[doc(hidden)]
mod trust;
#[doc(hidden)]
mod verifiers;

pub use config::TlsConfig;
pub use credentials::CertificateSummary;
pub use error::TlsError;
pub use listener::ClientAuth;
pub use node::NodeTls;
#[doc(no_inline)]
pub use zabkeeper_proto::{TlsMode, TlsStatus};

pub(crate) use handshake::{DialError, Established, Failure, Handshakes, Outcome, TlsSession};
pub(crate) use node::node_connector;
pub(crate) use port::{FrontendTls, ListenerTls, PortTls};
pub(crate) use settings::TlsSettings;
pub(crate) use sniff::{LATE_CLIENT_HELLO, UNEXPECTED_CLIENT_HELLO, is_client_hello};
pub(crate) use trust::unix_time;

/// What a connection passes before it reaches the event loop. Public only for fuzzing.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::tls::handshake::exchange::{ExchangeError, PendingHandshake};
    pub use crate::tls::sniff::{SNIFF_BYTES, is_client_hello};
}

#[cfg(test)]
mod tests;
