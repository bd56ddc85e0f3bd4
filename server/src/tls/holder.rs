//! Finds the certificate that belongs to the key of a key store.

use super::key_store::KeyAndChain;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::fmt;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::{CertificateInfo, load_key};

/// A key with its certificate, which may be self-signed, and needs no particular name.
pub(super) struct CertificateHolder {
    /// Its chain begins with [`Self::certificate`].
    pub(super) key: CertifiedKey,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) info: CertificateInfo,
    /// The other certificates of the chain.
    pub(super) issuers: Vec<CertificateInfo>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum HolderError {
    UnsupportedKey,
    KeyMismatch,
}

impl CertificateHolder {
    pub(super) fn find(KeyAndChain { key, chain }: KeyAndChain) -> Result<Self, HolderError> {
        let (mut chain, mut issuers): (Vec<_>, Vec<_>) = chain.into_iter().unzip();
        let key = load_key(&key, &chain).ok_or(HolderError::UnsupportedKey)?;
        let has_key = |der: &CertificateDer<'_>| {
            let pair = parse_x509_certificate(der).ok().zip(key.public_key());
            pair.is_some_and(|((_, parsed), key)| parsed.public_key().raw == key.as_ref())
        };
        let index = chain.iter().position(has_key).ok_or(HolderError::KeyMismatch)?;
        let certificate = chain.remove(index);
        chain.insert(0, certificate.clone());
        let info = issuers.remove(index);
        Ok(Self { key: CertifiedKey::new(chain, key), certificate, info, issuers })
    }
}

impl fmt::Display for HolderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnsupportedKey => {
                "the key is damaged, or of an unsupported type; use P-256, P-384, Ed25519, or RSA \
                 with 2048 to 4096 bits"
            }
            Self::KeyMismatch => {
                "the key does not match the certificate; copy both from the same source"
            }
        })
    }
}
