//! The thread that reads a node's certificates and TLS settings again, and warns of their expiry.
//! It compares contents, not timestamps, because orchestrators replace symbolic links.

use super::credentials::{CredentialFiles, Credentials};
use super::error::TlsError;
use super::node::NodeTls;
use super::settings::TlsSettings;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, thread};
use zabkeeper_proto::TlsMode;

/// Interval at which a warning is repeated while its cause lasts.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// The configuration file from which settings came.
#[derive(Clone)]
pub(super) struct SettingsSource {
    /// Settings are adopted only when they change in the file, so that a reload does not undo what
    /// the program has set.
    last_adopted: TlsSettings,
    read: Arc<dyn Fn() -> Result<TlsSettings, String> + Send + Sync + RefUnwindSafe>,
}

impl SettingsSource {
    pub(super) fn new(
        settings: TlsSettings,
        read: impl Fn() -> Result<TlsSettings, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        Self { last_adopted: settings, read: Arc::new(read) }
    }
}

impl fmt::Debug for SettingsSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsSource").finish_non_exhaustive()
    }
}

/// Starts the thread. It ends one interval after the last clone of `tls` is dropped.
pub(super) fn spawn(
    tls: &NodeTls,
    settings: TlsSettings,
    source: Option<SettingsSource>,
) -> Result<(), TlsError> {
    let mut reloader = Reloader::new(settings, source);
    reloader.remind(tls);
    let weak = tls.downgrade();
    let run = move || {
        loop {
            thread::sleep(reloader.settings.reload_interval);
            let Some(tls) = weak.upgrade() else { return };
            reloader.reload(&tls);
        }
    };
    match thread::Builder::new().name("tls reload".to_owned()).spawn(run) {
        Ok(_) => Ok(()),
        Err(error) => Err(TlsError::new("Tls", format_args!("cannot start a thread: {error}"))),
    }
}

pub(super) struct Reloader {
    /// The settings from which the current credentials were built.
    settings: TlsSettings,
    source: Option<SettingsSource>,
    failure: Reminder,
    expiry: Reminder,
    migration: Reminder,
}

impl Reloader {
    pub(super) fn new(settings: TlsSettings, source: Option<SettingsSource>) -> Self {
        let [failure, expiry, migration] = Default::default();
        Self { settings, source, failure, expiry, migration }
    }

    pub(super) fn reload(&mut self, tls: &NodeTls) {
        // A mistake in the configuration file must not keep a renewed certificate from being used.
        let settings_result = self.reload_settings(tls);
        let files_result = load_if_changed(tls, &self.settings, false);
        let problem = settings_result.and(files_result.map_err(|error| error.to_string())).err();
        if problem.is_some() {
            tls.count_failed_reload();
        }
        self.failure.update(problem.map(|problem| {
            format!("cannot reload TLS, so the previous files or settings stay in use: {problem}")
        }));
        self.remind(tls);
        tls.request_check();
    }

    fn reload_settings(&mut self, tls: &NodeTls) -> Result<(), String> {
        let Some(source) = &mut self.source else { return Ok(()) };
        let settings = (source.read)()?;
        if settings.mode != source.last_adopted.mode {
            tls.set_mode(settings.mode).map_err(|error| error.to_string())?;
            source.last_adopted.mode = settings.mode;
        }
        if settings != source.last_adopted {
            load_if_changed(tls, &settings, true).map_err(|error| error.to_string())?;
            source.last_adopted = settings.clone();
            self.settings = settings;
        }
        Ok(())
    }

    fn remind(&mut self, tls: &NodeTls) {
        self.expiry.update(tls.credentials().summary.expiry_warning());
        let text = "Tls.Mode is allow, which is only for migration: nodes and clients may use \
                    plain text. Set require-internode when `zabkeeper status` shows that all \
                    nodes use TLS";
        self.migration.update((tls.mode() == TlsMode::Allow).then(|| text.to_owned()));
    }
}

fn load_if_changed(
    tls: &NodeTls,
    settings: &TlsSettings,
    has_new_settings: bool,
) -> Result<(), TlsError> {
    let current = tls.credentials();
    let files = CredentialFiles::read(settings)?;
    if has_new_settings || files != current.files {
        // A certificate of another ensemble must not move the node there.
        let credentials = Credentials::new(files, settings, Some(&current.summary.ensemble))?;
        log::info!("reloaded TLS: {}", credentials.summary);
        tls.replace_credentials(credentials);
    }
    Ok(())
}

/// A warning that is logged when it appears or changes, and then once per [`REMINDER_INTERVAL`].
#[derive(Default)]
pub(super) struct Reminder {
    text: Option<String>,
    logged_at: Option<Instant>,
}

impl Reminder {
    pub(super) fn update(&mut self, text: Option<String>) {
        if let Some(text) = self.due_text(text, Instant::now()) {
            log::warn!("{text}");
        }
    }

    fn due_text(&mut self, text: Option<String>, now: Instant) -> Option<&str> {
        let is_recent = self.logged_at.is_some_and(|at| now < at + REMINDER_INTERVAL);
        if text == self.text && is_recent {
            return None;
        }
        self.text = text;
        self.logged_at = Some(now);
        self.text.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_is_logged_when_it_changes_and_every_hour() {
        let start = Instant::now();
        let mut reminder = Reminder::default();
        let mut is_logged = |text: Option<&str>, minutes: u64| {
            let now = start + Duration::from_secs(60 * minutes);
            reminder.due_text(text.map(str::to_owned), now).is_some()
        };
        assert!(is_logged(Some("a"), 0));
        assert!(!is_logged(Some("a"), 59));
        assert!(is_logged(Some("a"), 60));
        assert!(is_logged(Some("b"), 61));
        assert!(!is_logged(None, 62));
        assert!(is_logged(Some("b"), 63));
    }
}
