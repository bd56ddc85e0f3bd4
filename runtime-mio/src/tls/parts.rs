//! What `zabkeeper-server` needs for further ports with TLS, and for other sources of certificates.

pub use super::credentials::PemIdentity;
pub use super::error::{
    describe_refusal, describe_refusal_with_tls12, is_refused_as_unlisted, refuse_certificate,
    refuse_unlisted,
};
pub use super::handshake::HANDSHAKE_RESERVED_FDS;
pub use super::handshake::outcome::{Established, TlsSession};
pub use super::issuers::{Issuers, TrustedCa, ca_names};
pub use super::lifetime::{Deadline, Lifetime, describe_remaining};
pub use super::listener::Listener;
pub use super::names::{host_names, quote};
pub use super::node::node_connector;
pub use super::port::{FrontendTls, ListenerTls, PortTls};
pub use super::server_hosts::{HostSource, ServerHosts, normalize_host};
pub use super::settings::{DEFAULT_RELOAD_INTERVAL, MIN_RELOAD_INTERVAL};
pub use super::sniff::{LATE_CLIENT_HELLO, UNEXPECTED_CLIENT_HELLO, is_client_hello};
pub use super::source::{CredentialSource, NodeIdentity, NodeTrust, SourceFiles, SourceSettings};
pub use super::trust::{CaTrust, unix_time};
pub use super::verifiers::{
    MIN_RSA_KEY_BITS, TrustPolicy, Verdict, check_supported, significant_bits,
};
