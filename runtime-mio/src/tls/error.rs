//! The errors for TLS settings and files that a node cannot use, and for refused certificates.

use rustls::{CertificateError, Error, OtherError};
use std::fmt;
use std::sync::Arc;
use zabkeeper_client::parts::tls::describe_error;

/// The reason why a node cannot use its TLS settings or files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsError {
    field: &'static str,
    message: String,
}

impl TlsError {
    pub(super) fn new(field: &'static str, message: impl fmt::Display) -> Self {
        Self { field, message: message.to_string() }
    }

    /// The setting with the error, such as `Tls.Cert`.
    pub const fn field(&self) -> &'static str {
        self.field
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

impl std::error::Error for TlsError {}

/// The reason why a certificate is refused, where rustls has no error for it.
struct RefusalReason(String);

pub(super) fn refuse_certificate(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(RefusalReason(reason)))).into()
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// rustls displays such errors with `Debug`.
impl fmt::Debug for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RefusalReason {}

/// The cause of a failed handshake, and its remedy.
pub(super) fn describe_refusal(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.is::<RefusalReason>() =>
        {
            other.0.to_string()
        }
        error => describe_error(error),
    }
}

/// Like [`describe_refusal`], for a listener that also allows TLS 1.2.
pub(crate) fn describe_refusal_with_tls12(error: &Error) -> String {
    match error {
        Error::PeerIncompatible(reason) => format!(
            "it offers neither TLS 1.3, nor TLS 1.2 with ECDHE and AES-GCM or ChaCha20 for the key \
             type of the listener ({reason:?}); check its protocols and cipher suites"
        ),
        error => describe_refusal(error),
    }
}
