//! The thread that reads `ZooKeeper.SaslUsersFile` again. It compares contents, not timestamps,
//! because orchestrators replace symbolic links.

use crate::config::sasl_users::read_sasl_users;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};
use zabkeeper_zookeeper::CodecConfig;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The settings for new connections. A connection keeps those with which it was accepted.
pub(crate) struct SharedCodecConfig(Mutex<Arc<CodecConfig>>);

impl SharedCodecConfig {
    /// Starts the thread if there is a file. It ends one interval after the result is dropped.
    pub(crate) fn start(config: CodecConfig, users_file: Option<PathBuf>) -> io::Result<Arc<Self>> {
        let shared = Arc::new(Self(Mutex::new(Arc::new(config))));
        let Some(file) = users_file else { return Ok(shared) };
        let mut reloader = UsersReloader { file, last_error: None };
        let weak = Arc::downgrade(&shared);
        thread::Builder::new().name("sasl reload".to_owned()).spawn(move || {
            loop {
                thread::sleep(RELOAD_INTERVAL);
                let Some(shared) = weak.upgrade() else { return };
                reloader.reload(&shared);
            }
        })?;
        Ok(shared)
    }

    pub(crate) fn current(&self) -> Arc<CodecConfig> {
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn replace(&self, config: Arc<CodecConfig>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = config;
    }
}

struct UsersReloader {
    file: PathBuf,
    /// An error is logged only when it appears or changes.
    last_error: Option<String>,
}

impl UsersReloader {
    fn reload(&mut self, shared: &SharedCodecConfig) {
        let users = match read_sasl_users(&self.file) {
            Ok(users) => users,
            Err(error) => {
                let error = error.to_string();
                if self.last_error.as_ref() != Some(&error) {
                    log::warn!("{error}. The previous users stay in use");
                }
                self.last_error = Some(error);
                return;
            }
        };
        let current = shared.current();
        let has_recovered = self.last_error.take().is_some();
        if has_recovered || current.sasl_users.as_ref() != Some(&users) {
            let count = users.count();
            let mut config = CodecConfig::clone(&current);
            config.sasl_users = Some(users);
            shared.replace(Arc::new(config));
            log::info!("reloaded the SASL users in {}: there are {count}", self.file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn invalid_or_missing_file_keeps_the_previous_users() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("users");
        let shared = SharedCodecConfig::start(CodecConfig::default(), None).unwrap();
        let mut reloader = UsersReloader { file: file.clone(), last_error: None };
        for (content, expected_count) in
            [(Some("a:1"), 1), (Some("a:1\nb:2\nc"), 1), (None, 1), (Some("a:1\nb:2"), 2)]
        {
            content.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
            reloader.reload(&shared);
            assert_eq!(shared.current().sasl_users.as_ref().unwrap().count(), expected_count);
        }
    }
}
