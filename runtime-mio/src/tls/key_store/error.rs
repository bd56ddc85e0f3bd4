//! The reasons why a store cannot be used.

use super::store::{MAX_PASSWORD_BYTES, MAX_STORE_BYTES, StoreSettings};
use crate::tls::error::TlsError;
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StoreProblem {
    Unreadable(String),
    TooLarge,
    UnreadablePassword(PathBuf, String),
    PasswordTooLarge(PathBuf),
}

impl StoreProblem {
    /// Names the setting, the file, the cause and the remedy.
    pub(super) fn describe(&self, path: &Path, settings: StoreSettings) -> TlsError {
        let password = settings.password;
        let text = match self {
            Self::Unreadable(error) => format!(
                "cannot be read: {error}; check the path, and that this user may read the file"
            ),
            Self::TooLarge => {
                format!(
                    "is too large, with more than {} MiB; check the path",
                    MAX_STORE_BYTES >> 20
                )
            }
            Self::UnreadablePassword(file, error) => format!(
                "its password cannot be read from {}: {error}; check {password}, and that this \
                 user may read the file",
                file.display()
            ),
            Self::PasswordTooLarge(file) => format!(
                "its password in {} has more than {MAX_PASSWORD_BYTES} bytes; check {password}",
                file.display()
            ),
        };
        TlsError::new(settings.location, format_args!("{}: {text}", path.display()))
    }
}
