//! What a store holds.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zabkeeper_client::parts::tls::CertificateInfo;

/// At least one certificate.
pub(crate) type Certificates = Vec<(CertificateDer<'static>, CertificateInfo)>;

/// The key of a key store. Nothing has checked yet that it matches a certificate.
pub(crate) struct KeyAndChain {
    pub(crate) key: PrivateKeyDer<'static>,
    /// The holder's certificate is the first, except in a PEM file, whose order is kept.
    pub(crate) chain: Certificates,
}

impl Clone for KeyAndChain {
    fn clone(&self) -> Self {
        Self { key: self.key.clone_key(), chain: self.chain.clone() }
    }
}
