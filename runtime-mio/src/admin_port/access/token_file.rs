//! The token in `AdminTokenFile`.

use crate::admin_port::lookup::SharedLookup;
use crate::admin_port::response::HttpError;
use crate::config::AdminConfig;
use hyper::StatusCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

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
            Ok(token) => Some(constant_time_eq(token.as_bytes(), presented)),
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

/// Compares two tokens. For tokens of equal length, this takes constant time, which prevents timing
/// attacks.
pub(super) fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_is_accepted() {
        assert!(constant_time_eq(b"secret", b"secret"));
        assert!(!constant_time_eq(b"secret", b"secre") && !constant_time_eq(b"secret", b"secreT"));
    }
}
