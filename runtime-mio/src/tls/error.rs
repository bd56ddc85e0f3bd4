//! The errors for TLS settings and files that a node cannot use, and for refused certificates.

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error, OtherError};
use std::sync::Arc;
use std::{fmt, io};
use zabkeeper_client::parts::tls::{TlsFailure, describe_error};

/// Stands for the host of any server, where rustls wants the one name that was expected.
const ANY_SERVER: &str = "server.N";

/// The reason why a node cannot use its TLS settings or files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsError {
    field: &'static str,
    message: String,
}

impl TlsError {
    #[doc(hidden)]
    pub fn new(field: &'static str, message: impl fmt::Display) -> Self {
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

/// The error for a certificate, with the reason and the remedy that [`describe_refusal`] shows.
pub fn refuse_certificate(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(RefusalReason(reason)))).into()
}

/// Refuses a certificate that only lacks the host of a server. This error has an alert of its own,
/// by which a new server knows that it must wait for the lines of the others.
pub fn refuse_unlisted(names: String) -> Error {
    let expected = ServerName::try_from(ANY_SERVER).expect("the constant is a valid name");
    CertificateError::NotValidForNameContext { expected, presented: vec![names] }.into()
}

/// True if the other node has answered with the alert of [`refuse_unlisted`].
pub fn is_refused_as_unlisted(error: &io::Error) -> bool {
    let alert = Error::AlertReceived(AlertDescription::BadCertificate);
    TlsFailure::of(error) == Some(&TlsFailure::Protocol(alert))
}

/// `None` unless the error comes from [`refuse_unlisted`].
pub(super) fn describe_unlisted(error: &Error) -> Option<String> {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected,
            presented,
        }) if expected.to_str() == ANY_SERVER => Some(format!(
            "the certificate for {} names the host of no server; if it is a server's, write one of \
             these in its line server.N, or issue it again",
            presented.concat()
        )),
        _ => None,
    }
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
pub fn describe_refusal(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.is::<RefusalReason>() =>
        {
            other.0.to_string()
        }
        error => describe_unlisted(error).unwrap_or_else(|| describe_error(error)),
    }
}

/// Like [`describe_refusal`], for a listener that also allows TLS 1.2.
pub fn describe_refusal_with_tls12(error: &Error) -> String {
    match error {
        Error::PeerIncompatible(reason) => format!(
            "it offers neither TLS 1.3, nor TLS 1.2 with ECDHE and AES-GCM or ChaCha20 for the key \
             type of the listener ({reason:?}); check its protocols and cipher suites"
        ),
        error => describe_refusal(error),
    }
}
