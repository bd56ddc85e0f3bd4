//! The reasons why a certificate, key or token cannot be read.

use super::token::TokenFormatError;
use std::fmt;
use std::path::{Path, PathBuf};

/// A file with certificates, a key or a token cannot be used. The message names the file, the cause
/// and the remedy, and never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFileError {
    path: PathBuf,
    problem: FileProblem,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum FileProblem {
    Unreadable(String),
    TooLarge,
    Empty,
    Der,
    Pkcs12,
    Base64,
    DamagedPem,
    DamagedCertificate,
    NoCertificate,
    NoKey,
    EncryptedKey,
    UnsupportedKey,
    KeyMismatch { certificate: PathBuf },
    NotAuthority,
    AuthorityAsHolder,
    NoAlternativeName,
    MissingUsage(&'static str),
    InvalidToken,
    NoDirectory,
}

impl TlsFileError {
    pub(super) fn new(path: &Path, problem: FileProblem) -> Self {
        Self { path: path.to_owned(), problem }
    }

    /// The file or directory that is at fault.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl fmt::Display for TlsFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.problem)
    }
}

impl std::error::Error for TlsFileError {}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Unreadable(error) => &format!(
                "cannot be read: {error}; check the path, and that this user may read the file"
            ),
            Self::TooLarge => "is too large for a certificate, key or token; check the path",
            Self::Empty => "is empty; copy the file again",
            Self::Der => {
                "is binary (DER), not PEM; convert a certificate with `openssl x509 -inform der \
                 -in FILE`, and a key with `openssl pkey -inform der -in FILE`"
            }
            Self::Pkcs12 => {
                "is a PKCS#12 archive, not PEM; convert it with `openssl pkcs12 -nodes -in FILE`"
            }
            Self::Base64 => "is PEM that was encoded once more; decode it with `base64 -d FILE`",
            Self::DamagedPem => "has a PEM block that is damaged or cut off; copy the file again",
            Self::DamagedCertificate => "has a certificate that is not valid X.509; copy it again",
            Self::NoCertificate => {
                "has no block that starts with BEGIN CERTIFICATE; check that it is the \
                 certificate, and not a key, a signing request or PKCS#7"
            }
            Self::NoKey => {
                "has no private key in PKCS#8, PKCS#1 or SEC1 form; check that it is the key, and \
                 not the certificate or a public key"
            }
            Self::EncryptedKey => {
                "the key is encrypted; decrypt it with `openssl pkey -in FILE`, and protect the \
                 result with mode 0600"
            }
            Self::UnsupportedKey => {
                "the key is damaged, or of an unsupported type; use P-256, P-384, Ed25519, or RSA \
                 with 2048 to 4096 bits"
            }
            Self::KeyMismatch { certificate } => &format!(
                "the key does not match the certificate in {}; copy both from the same source",
                certificate.display()
            ),
            Self::NotAuthority => {
                "has no certificate of a CA (CA:TRUE); use that of the CA that issued the nodes' \
                 certificates"
            }
            Self::AuthorityAsHolder => {
                "is the certificate of a CA (CA:TRUE); use one that this CA has issued"
            }
            Self::NoAlternativeName => {
                "the certificate has no DNS name or URI as a subject alternative name, and a name \
                 in the CN does not count; issue it again with a subjectAltName"
            }
            Self::MissingUsage(usage) => &format!(
                "the certificate lacks the extended key usage {usage}; issue it again: a node \
                 needs serverAuth and clientAuth, a client needs clientAuth"
            ),
            Self::InvalidToken => &TokenFormatError.to_string(),
            Self::NoDirectory => {
                "is not a directory; name the directory that has ca.crt, and a certificate or token"
            }
        };
        f.write_str(text)
    }
}
