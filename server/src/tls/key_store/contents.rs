//! One version of a store, and the key and certificates in it.

use super::entries::{Certificates, KeyAndChain};
use super::error::StoreProblem;
use super::format::{BinaryFormat, detect};
use super::readers;
use super::settings::StoreSettings;
use rustls::pki_types::PrivateKeyDer;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use zabkeeper_client::parts::tls::{TlsFile, TlsFileError};
use zabkeeper_runtime_mio::tls::TlsError;

const ENCRYPTED_KEY_START: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";

/// The bytes of a store, and its password. Comparing two shows whether either has changed.
#[derive(Clone)]
pub(crate) struct StoreContents(Arc<StoreVersion>);

struct StoreVersion {
    path: PathBuf,
    settings: StoreSettings,
    bytes: Vec<u8>,
    /// Plain PEM needs no password, so it works even if that cannot be read.
    password: Result<String, StoreProblem>,
    key: OnceLock<Result<KeyAndChain, TlsError>>,
    trusted: OnceLock<Result<Certificates, TlsError>>,
}

impl StoreContents {
    pub(super) fn new(
        path: &Path,
        settings: StoreSettings,
        bytes: Vec<u8>,
        password: Result<String, StoreProblem>,
    ) -> Self {
        Self(Arc::new(StoreVersion {
            path: path.to_owned(),
            settings,
            bytes,
            password,
            key: OnceLock::new(),
            trusted: OnceLock::new(),
        }))
    }

    /// The only private key of a key store, with its certificates.
    pub(crate) fn key_and_chain(&self) -> Result<KeyAndChain, TlsError> {
        self.0.key.get_or_init(|| self.0.without_panic(StoreVersion::decode_key)).clone()
    }

    /// The certificates that ZooKeeper trusts if this is its trust store.
    pub(crate) fn trusted_certificates(&self) -> Result<Certificates, TlsError> {
        self.0.trusted.get_or_init(|| self.0.without_panic(StoreVersion::decode_trusted)).clone()
    }

    /// An error that names the setting and the file.
    pub(crate) fn error(&self, message: impl fmt::Display) -> TlsError {
        let StoreVersion { path, settings, .. } = &*self.0;
        TlsError::new(settings.location, format_args!("{}: {message}", path.display()))
    }

    /// The setting with which the user has named the store.
    pub(crate) fn setting(&self) -> &'static str {
        self.0.settings.location
    }

    #[cfg(test)]
    pub(super) fn is_decoded(&self) -> bool {
        self.0.key.get().is_some()
    }
}

impl StoreVersion {
    fn decode_key(&self) -> Result<KeyAndChain, TlsError> {
        if let Some(format) = self.format()? {
            let key = readers::key(format, &self.bytes, self.password()?);
            return key.map_err(|problem| self.describe(&problem));
        }
        let file = self.as_pem();
        let chain = file.certificates().map_err(|error| self.pem_error(&error))?;
        let key = file.private_key().or_else(|error| self.decrypt_pem_key(&error))?;
        Ok(KeyAndChain { key, chain })
    }

    /// `error` is the reason why the file has no plain key.
    fn decrypt_pem_key(&self, error: &TlsFileError) -> Result<PrivateKeyDer<'static>, TlsError> {
        let text = String::from_utf8_lossy(&self.bytes);
        let (_, rest) =
            text.split_once(ENCRYPTED_KEY_START).ok_or_else(|| self.pem_error(error))?;
        let base64 = rest.split('-').next().unwrap_or(rest);
        readers::pem_key(base64, self.password()?).map_err(|problem| self.describe(&problem))
    }

    fn decode_trusted(&self) -> Result<Certificates, TlsError> {
        match self.format()? {
            Some(format) => readers::trusted(format, &self.bytes, self.password()?)
                .map_err(|problem| self.describe(&problem)),
            None => self.as_pem().certificates().map_err(|error| self.pem_error(&error)),
        }
    }

    /// A defect in a parser of certificates must not end the node, or the thread that reloads.
    fn without_panic<T>(&self, decode: fn(&Self) -> Result<T, TlsError>) -> Result<T, TlsError> {
        catch_unwind(AssertUnwindSafe(|| decode(self)))
            .unwrap_or_else(|_| Err(self.describe(&StoreProblem::Damaged)))
    }

    fn format(&self) -> Result<Option<BinaryFormat>, TlsError> {
        detect(&self.bytes).map_err(|problem| self.describe(&problem))
    }

    fn password(&self) -> Result<&str, TlsError> {
        self.password.as_deref().map_err(|problem| self.describe(problem))
    }

    fn as_pem(&self) -> TlsFile {
        TlsFile::from_bytes(&self.path, self.bytes.clone())
    }

    fn describe(&self, problem: &StoreProblem) -> TlsError {
        problem.describe(&self.path, self.settings)
    }

    fn pem_error(&self, error: &TlsFileError) -> TlsError {
        TlsError::new(self.settings.location, error)
    }
}

impl PartialEq for StoreContents {
    fn eq(&self, other: &Self) -> bool {
        let (own, other) = (&self.0, &other.0);
        own.path == other.path && own.bytes == other.bytes && own.password == other.password
    }
}

impl Eq for StoreContents {}

impl fmt::Debug for StoreContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreContents").field("path", &self.0.path).finish_non_exhaustive()
    }
}

/// Counts the certificates of a file as a key store, and as a trust store. It lets panics through.
pub fn decode_store(path: &Path, bytes: &[u8], password: &str) -> [Result<usize, TlsError>; 2] {
    let settings = StoreSettings { location: "location", password: "password" };
    let store = StoreContents::new(path, settings, bytes.to_vec(), Ok(password.to_owned())).0;
    [store.decode_key().map(|key| key.chain.len()), store.decode_trusted().map(|all| all.len())]
}
