//! The errors of the certificate authority.

use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The reason why a certificate could not be issued, read or written.
#[derive(Debug)]
#[non_exhaustive]
pub enum CertsError {
    /// A name or a validity is invalid. The text names the cause and the remedy.
    InvalidInput(String),
    /// A file has other contents than the authority writes. The text says what is wrong.
    InvalidFile(PathBuf, String),
    /// A file could not be read.
    Read(PathBuf, io::Error),
    /// A file or directory could not be written.
    Write(PathBuf, io::Error),
    /// A key could not be generated, or a certificate could not be signed.
    Signing(String),
}

impl CertsError {
    pub(super) fn invalid_file(file: &Path, problem: impl fmt::Display) -> Self {
        Self::InvalidFile(file.to_owned(), problem.to_string())
    }

    pub(super) fn signing(error: rcgen::Error) -> Self {
        Self::Signing(error.to_string())
    }
}

impl fmt::Display for CertsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidInput(problem) => f.write_str(problem),
            Self::InvalidFile(file, problem) => write!(f, "{}: {problem}", file.display()),
            Self::Read(file, error) => write!(f, "cannot read {}: {error}", file.display()),
            Self::Write(file, error) => write!(f, "cannot write {}: {error}", file.display()),
            Self::Signing(error) => write!(f, "cannot make the certificate: {error}"),
        }
    }
}

impl std::error::Error for CertsError {}
