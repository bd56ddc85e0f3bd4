//! The error for TLS settings and files that a node cannot use.

use std::fmt;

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
