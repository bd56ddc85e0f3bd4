//! Reads the file with the SASL users again.

use crate::settings::sasl_users::SaslUsersFile;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_runtime_mio::parts::{ReloadFailures, spawn_reloader};
use zabkeeper_zookeeper::{CodecConfig, SharedSaslUsers};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The thread ends one interval after `config` is dropped.
pub(super) fn spawn_sasl_reloader(
    config: &Arc<CodecConfig>,
    file: SaslUsersFile,
    failures: Arc<ReloadFailures>,
) -> io::Result<()> {
    let mut reloader = UsersReloader { file, last_error: None };
    let weak = Arc::downgrade(config);
    spawn_reloader("sasl reload", RELOAD_INTERVAL, move || {
        reloader.reload(weak.upgrade()?.sasl_users.as_ref()?);
        failures.record(reloader.last_error.clone());
        Some(RELOAD_INTERVAL)
    })
}

struct UsersReloader {
    file: SaslUsersFile,
    last_error: Option<String>,
}

impl UsersReloader {
    fn reload(&mut self, shared: &SharedSaslUsers) {
        let users = match self.file.read() {
            Ok(users) => users,
            Err(error) => {
                self.last_error = Some(format!("{error}. The previous users stay in use"));
                return;
            }
        };
        let has_recovered = self.last_error.take().is_some();
        if has_recovered || *shared.current() != users {
            let count = users.count();
            shared.replace(users);
            log::info!(
                "reloaded the SASL users in {}: there are {count}",
                self.file.path.display()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use zabkeeper_zookeeper::SaslUsers;

    #[test]
    fn invalid_or_missing_file_keeps_the_previous_users() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("users");
        let shared = SharedSaslUsers::from(SaslUsers::parse(b"#").unwrap());
        let mut reloader = UsersReloader {
            file: SaslUsersFile { path: file.clone(), is_jaas: false },
            last_error: None,
        };
        for (content, expected_count) in [
            (Some("a:1"), 1),
            (Some("a:1\nb:2\nc"), 1),
            (None, 1),
            (Some("a:1\nb:2"), 2),
            (Some(""), 2),
            (Some("#a:1\n#b:2"), 0),
        ] {
            content.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
            reloader.reload(&shared);
            assert_eq!(shared.current().count(), expected_count);
        }
    }
}
