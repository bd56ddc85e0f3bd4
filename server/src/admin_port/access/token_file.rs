//! The token in `AdminTokenFile`.

use crate::admin_port::lookup::SharedLookup;
use crate::admin_port::response::HttpError;
use crate::settings::AdminConfig;
use hyper::StatusCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;

/// Any client can cause an error about the token file, so these errors must not flood the log.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct TokenFile {
    config: AdminConfig,
    token: SharedLookup<String>,
    error_logged_at: Mutex<Option<Instant>>,
}

impl TokenFile {
    /// `None` if the node has no token file.
    pub(super) fn new(config: &AdminConfig) -> Option<Self> {
        config.token_file.is_some().then(|| Self {
            config: config.clone(),
            token: SharedLookup::default(),
            error_logged_at: Mutex::default(),
        })
    }

    /// `None` if the file is unusable. It is read each time, so that the token can be replaced
    /// while the node runs.
    pub(super) async fn contains(&self, presented: &[u8]) -> Option<bool> {
        let config = self.config.clone();
        let read_token = move || {
            config.read_token().map_err(|error| HttpError::new(StatusCode::FORBIDDEN, error))
        };
        match self.token.run(read_token).await {
            Ok(token) => Some(token.as_bytes().ct_eq(presented).into()),
            Err(problem) => {
                self.log_error(&problem.message);
                None
            }
        }
    }

    fn log_error(&self, text: &str) {
        let mut logged_at = self.error_logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            log::error!("the admin port refuses changes and backups: {text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_is_accepted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "secret").unwrap();
        let config = AdminConfig { token_file: Some(file.path().into()), ..AdminConfig::new("") };
        let token_file = TokenFile::new(&config).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let accepts = |token: &[u8]| runtime.block_on(token_file.contains(token)).unwrap();
        assert!(accepts(b"secret"));
        assert!(!accepts(b"secre") && !accepts(b"secreT"));
    }
}
