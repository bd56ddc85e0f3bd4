//! One version of a store, and the key and certificates in it.

use super::store::StoreSettings;
use crate::tls::error::TlsError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_client::parts::tls::{CertificateInfo, TlsFile};

/// At least one certificate.
pub(crate) type Certificates = Vec<(CertificateDer<'static>, CertificateInfo)>;

/// The key of a key store. Nothing has checked yet that it matches a certificate.
pub(crate) struct KeyAndChain {
    pub(crate) key: PrivateKeyDer<'static>,
    /// The holder's certificate is the first, except in a PEM file, whose order is kept.
    pub(crate) chain: Certificates,
}

/// The bytes of a store, and its password. Comparing two shows whether either has changed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct StoreContents {
    path: PathBuf,
    settings: StoreSettings,
    bytes: Arc<[u8]>,
    password: String,
}

impl StoreContents {
    pub(super) fn new(
        path: &Path,
        settings: StoreSettings,
        bytes: Vec<u8>,
        password: String,
    ) -> Self {
        Self { path: path.to_owned(), settings, bytes: bytes.into(), password }
    }

    /// The only private key of a key store, with its certificates.
    pub(crate) fn key_and_chain(&self) -> Result<KeyAndChain, TlsError> {
        let file = self.as_pem();
        let chain = file.certificates().map_err(|error| self.error(error))?;
        Ok(KeyAndChain { key: file.private_key().map_err(|error| self.error(error))?, chain })
    }

    /// The certificates that ZooKeeper trusts if this is its trust store.
    pub(crate) fn trusted_certificates(&self) -> Result<Certificates, TlsError> {
        self.as_pem().certificates().map_err(|error| self.error(error))
    }

    fn as_pem(&self) -> TlsFile {
        TlsFile::from_bytes(&self.path, self.bytes.to_vec())
    }

    fn error(&self, message: impl fmt::Display) -> TlsError {
        TlsError::new(self.settings.location, message)
    }
}

impl fmt::Debug for StoreContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreContents").field("path", &self.path).finish_non_exhaustive()
    }
}
