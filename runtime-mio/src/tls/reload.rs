//! Reads a node's certificates and TLS settings again, and warns of their expiry.

use super::credentials::{Credentials, NodeFiles};
use super::error::TlsError;
use super::node::NodeTls;
use super::settings::TlsSettings;
use super::trust::unix_time;
use crate::reload::{Reminder, spawn_reloader};
use rustls::pki_types::UnixTime;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use zabkeeper_proto::TlsMode;

type ReadSettings = Arc<dyn Fn() -> Result<TlsSettings, String> + Send + Sync + RefUnwindSafe>;

/// The configuration file from which settings came.
#[derive(Clone)]
pub(super) struct SettingsSource {
    /// Settings are adopted only when they change in the file, so that a reload does not undo what
    /// the program has set.
    last_adopted: TlsSettings,
    read: ReadSettings,
    /// Loads the whole configuration as a start does, because other settings can exclude these.
    pub(super) load: Option<ReadSettings>,
}

impl SettingsSource {
    pub(super) fn new(
        settings: TlsSettings,
        read: impl Fn() -> Result<TlsSettings, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        Self { last_adopted: settings, read: Arc::new(read), load: None }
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
    let interval = reloader.settings.reload_interval;
    let reload = move || {
        reloader.reload(&weak.upgrade()?);
        Some(reloader.settings.reload_interval)
    };
    spawn_reloader("tls reload", interval, reload)
        .map_err(|error| TlsError::new("Tls", format_args!("cannot start a thread: {error}")))
}

pub(super) struct Reloader {
    /// The settings from which the current credentials were built.
    settings: TlsSettings,
    source: Option<SettingsSource>,
    cas_checked_at: UnixTime,
    expiry: Reminder,
    migration: Reminder,
}

impl Reloader {
    pub(super) fn new(settings: TlsSettings, source: Option<SettingsSource>) -> Self {
        let [expiry, migration] = Default::default();
        Self { settings, source, cas_checked_at: UnixTime::now(), expiry, migration }
    }

    pub(super) fn reload(&mut self, tls: &NodeTls) {
        // A mistake in the configuration file must not keep a renewed certificate from being used.
        let settings_result = self.reload_settings(tls);
        let files_result = load_if_changed(tls, &self.settings);
        let problem = settings_result.and(files_result.map_err(|error| error.to_string())).err();
        tls.reload_failures().record(problem.map(|problem| {
            format!("cannot reload TLS, so the previous files or settings stay in use: {problem}")
        }));
        self.remind(tls);
        let now = UnixTime::now();
        if tls.credentials().trust.have_valid_cas_changed(self.cas_checked_at, now) {
            tls.begin_generation();
        }
        self.cas_checked_at = now;
        tls.request_check();
    }

    fn reload_settings(&mut self, tls: &NodeTls) -> Result<(), String> {
        let Some(source) = &mut self.source else { return Ok(()) };
        let settings = (source.read)()?;
        if settings == source.last_adopted {
            return Ok(());
        }
        let settings = match &source.load {
            Some(load) => load()?,
            None => settings,
        };
        // Nothing takes effect before all checks have passed.
        let credentials = NodeFiles::read(&settings)
            .and_then(|files| check_files(files, &settings, &tls.credentials()))
            .map_err(|error| error.to_string())?;
        let only_new_mode = TlsSettings { mode: settings.mode, ..source.last_adopted.clone() };
        if settings.mode != source.last_adopted.mode {
            tls.set_mode(settings.mode).map_err(|error| error.to_string())?;
        }
        if settings != only_new_mode {
            adopt(tls, credentials);
            self.settings = settings.clone();
        }
        source.last_adopted = settings;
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

pub(super) fn load_if_changed(tls: &NodeTls, settings: &TlsSettings) -> Result<(), TlsError> {
    let current = tls.credentials();
    let files = NodeFiles::read(settings)?;
    if files != current.files {
        adopt(tls, check_files(files, settings, &current)?);
    }
    Ok(())
}

fn check_files(
    files: NodeFiles,
    settings: &TlsSettings,
    current: &Credentials,
) -> Result<Credentials, TlsError> {
    let credentials = Credentials::new(files, settings, Some(current))?;
    credentials.summary.lifetime.ca.check_replaces(
        &current.summary.lifetime.ca,
        credentials.summary.ca_setting(),
        "the CA of the node's certificate",
        unix_time(),
    )?;
    Ok(credentials)
}

fn adopt(tls: &NodeTls, credentials: Credentials) {
    tls.replace_credentials(credentials);
    log::info!("reloaded TLS: {}", tls.credentials().summary);
}
