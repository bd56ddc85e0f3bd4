//! The configuration of rustls for each listener. Everything in which they differ is in this file.

use super::verifiers::{TrustPolicy, Verifier};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::Ticketer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use std::fmt;
use std::sync::{Arc, LazyLock};
use zabkeeper_client::parts::tls::provider;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Listener {
    Messages,
    Requests,
    Admin,
    Frontend(ClientAuth),
}

impl Listener {
    /// Java and proxies such as nginx often offer only TLS 1.2. Our own programs never do.
    const fn allows_tls12(self) -> bool {
        matches!(self, Self::Admin | Self::Frontend(_))
    }

    /// Commands and HTTP clients connect often. Nodes and a frontend's clients stay connected.
    const fn resumes_sessions(self) -> bool {
        matches!(self, Self::Requests | Self::Admin)
    }

    const fn client_auth(self) -> ClientAuth {
        match self {
            Self::Messages => ClientAuth::Need,
            Self::Requests | Self::Admin => ClientAuth::Want,
            Self::Frontend(client_auth) => client_auth,
        }
    }

    /// Each configuration has new keys for session tickets, so that tickets do not outlive their CA.
    #[doc(hidden)]
    pub fn accept_config(
        self,
        key: &Arc<CertifiedKey>,
        trust: impl TrustPolicy,
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but builds faster")]
        static TLS12_PROVIDER: LazyLock<Arc<CryptoProvider>> =
            LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
        let builder = if self.allows_tls12() {
            ServerConfig::builder_with_provider(Arc::clone(&TLS12_PROVIDER))
                .with_protocol_versions(&[&TLS13, &TLS12])?
        } else {
            ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?
        };
        let builder = match self.client_auth() {
            ClientAuth::None => builder.with_no_client_auth(),
            client_auth => {
                let verifier = Verifier::new(trust, client_auth == ClientAuth::Need);
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let resolver = SingleCertAndKey::from(Arc::clone(key));
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        if self.resumes_sessions() {
            config.ticketer = Ticketer::new()?;
            config.send_tls13_tickets = 1;
        }
        Ok(Arc::new(config))
    }
}

/// Whether clients need a certificate, like ZooKeeper's `ssl.clientAuth`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ClientAuth {
    /// Every client must present a trusted certificate.
    Need,
    /// A client may present none, but not an untrusted one.
    Want,
    /// The listener asks for no certificate.
    None,
}

impl ClientAuth {
    #[doc(hidden)]
    pub const ALL: [Self; 3] = [Self::Need, Self::Want, Self::None];

    /// The name in the configuration file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Need => "need",
            Self::Want => "want",
            Self::None => "none",
        }
    }
}

impl fmt::Display for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
