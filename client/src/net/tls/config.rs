//! The algorithms of all connections, and the check of a node's certificate.

use super::certificate::CertificateInfo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, OtherError,
    RootCertStore, SignatureScheme,
};
use std::fmt;
use std::sync::{Arc, LazyLock};

/// Maximum number of certificates that the other side may present, including its own.
const MAX_CHAIN_CERTIFICATES: usize = 5;

/// Must precede the verification of a chain. The search for a path to a CA tries every order of the
/// intermediates, so a stranger could otherwise keep the verifier busy for seconds.
pub fn check_chain_length(intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
    if intermediates.len() < MAX_CHAIN_CERTIFICATES {
        return Ok(());
    }
    Err(CertificateError::Other(OtherError(Arc::new(ChainTooLong))).into())
}

struct ChainTooLong;

impl fmt::Display for ChainTooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the chain has more than {MAX_CHAIN_CERTIFICATES} certificates; keep only the \
             intermediate CAs that it needs"
        )
    }
}

/// rustls displays such errors with `Debug`.
impl fmt::Debug for ChainTooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for ChainTooLong {}

/// The algorithms of `ring` for TLS 1.3. Key exchange does not offer P-384, which takes four times
/// as long as X25519.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but builds faster")]
        let mut provider = rustls::crypto::ring::default_provider();
        // rustls may have TLS 1.2, which only the ZooKeeper and admin ports allow.
        provider.cipher_suites.retain(|suite| suite.tls13().is_some());
        provider.kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// Begins the configuration for connections to nodes. A node's certificate must come from one of
/// `roots`, and list the expected name itself: a wildcard does not count.
///
/// # Panics
/// If `roots` is empty.
pub fn client_config_builder(
    roots: Arc<RootCertStore>,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
    let verifier = ExactNameVerifier(verifier.expect("there is a CA"));
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider supports TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

/// Accepts only what the verifier of rustls accepts, and no name that matches through a wildcard.
#[derive(Debug)]
struct ExactNameVerifier(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for ExactNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_chain_length(intermediates)?;
        let result =
            self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        let info = CertificateInfo::parse(end_entity).ok_or(CertificateError::BadEncoding)?;
        let has_wrong_name = match (&result, server_name) {
            (Ok(_), ServerName::DnsName(name)) => {
                !info.has_dns_name(name.as_ref().trim_end_matches('.'))
            }
            (Err(Error::InvalidCertificate(error)), _) => {
                matches!(error, CertificateError::NotValidForNameContext { .. })
            }
            _ => false,
        };
        if !has_wrong_name {
            return result;
        }
        let addresses = info.ip_addresses.iter().map(ToString::to_string);
        let presented = info.names.into_iter().chain(addresses).collect();
        let expected = server_name.to_owned();
        Err(CertificateError::NotValidForNameContext { expected, presented }.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
