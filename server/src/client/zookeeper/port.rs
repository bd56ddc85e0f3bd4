//! The settings of an open ZooKeeper port, and its warnings about them.

use super::budgets::MemorySettings;
use super::host::Host;
use super::identities::ClientIdentities;
use super::sasl_reload::spawn_sasl_reloader;
use crate::context::Context;
use crate::kerberos::KerberosConfig;
use crate::settings::ZooKeeperConfig;
use std::io;
use std::sync::Arc;
use zabkeeper_core::types::{Instant, Micros, Version};
use zabkeeper_core::zab::Limits;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::parts::ReloadFailures;
use zabkeeper_tree::api::{
    AccessMode, DERIVED_PASSWORDS_FEATURE_LEVEL, LARGE_VALUES_FEATURE_LEVEL,
    ZOOKEEPER_FEATURE_LEVEL,
};
use zabkeeper_tree::service::Service;
use zabkeeper_tree::store::MAX_VALUE_BYTES;
use zabkeeper_zookeeper::words::{Settings, Whitelist};
use zabkeeper_zookeeper::{CodecConfig, MAX_PACKET_BYTES, SaslUsers};

const LEVEL_CHECK_INTERVAL: Micros = Micros::millis(1_000);
const LEVEL_REMINDER_INTERVAL: Micros = Micros::millis(60_000);

/// What the connections of the port share.
pub(crate) struct ZooKeeperPort {
    pub(crate) codec_config: Arc<CodecConfig>,
    pub(crate) sasl_reload_failures: Arc<ReloadFailures>,
    pub(crate) identities: ClientIdentities,
    pub(crate) kerberos: Option<KerberosConfig>,
    pub(crate) derives_session_passwords: bool,
    pub(crate) memory: MemorySettings,
    pub(super) whitelist: Whitelist,
    pub(super) settings: Settings,
    pub(super) log_dir: Option<String>,
    pub(super) host: Host,
    pub(super) started_at: Instant,
    /// `None` once the ensemble has the feature level that the port's settings need.
    pub(crate) next_level_check_at: Option<Instant>,
    pub(crate) is_read_only: bool,
    was_serving_at_last_check: bool,
    was_access_on: bool,
    checked_sasl_users: Option<Arc<SaslUsers>>,
}

/// The port numbers and the backlog of a node's sockets.
pub(crate) struct BoundPorts {
    pub(crate) zookeeper: Option<u16>,
    pub(crate) zookeeper_tls: Option<u16>,
    pub(crate) election: u16,
    pub(crate) message: u16,
    pub(crate) listen_backlog: i32,
}

impl ZooKeeperPort {
    pub(crate) fn new(
        config: &ZooKeeperConfig,
        mut codec_config: CodecConfig,
        node: &ServerConfig,
        service: &Service,
        memory: MemorySettings,
        ports: &BoundPorts,
        now: Instant,
    ) -> io::Result<Self> {
        let timeouts = &node.core.timeouts;
        let mut settings = Settings {
            server_id: node.node.get(),
            client_port: ports.zookeeper,
            secure_client_port: ports.zookeeper_tls,
            election_port: ports.election,
            quorum_port: ports.message,
            data_dir: node.data_dir.display().to_string(),
            max_clients_per_address: service.max_clients_per_addr(),
            listen_backlog: ports.listen_backlog,
            min_session_millis: config.min_session_millis,
            max_session_millis: config.max_session_millis,
            tick_millis: timeouts.ping.get() / 1000,
            init_millis: timeouts.init.get() / 1000,
            sync_millis: timeouts.sync.get() / 1000,
        };
        if let Some(zoo_cfg) = &config.zoo_cfg {
            zoo_cfg.apply_to(&mut settings);
        }
        if node.net.value_bytes > MAX_VALUE_BYTES {
            codec_config.max_packet_bytes = node.net.value_bytes + Limits::COMMAND_OVERHEAD;
        }
        let codec_config = Arc::new(codec_config);
        let sasl_reload_failures = Arc::default();
        if let Some(file) = config.users_file() {
            spawn_sasl_reloader(&codec_config, file, Arc::clone(&sasl_reload_failures))?;
        }
        Ok(Self {
            codec_config,
            sasl_reload_failures,
            identities: ClientIdentities::new(config.user.clone()),
            kerberos: config.kerberos.clone(),
            derives_session_passwords: config.derives_session_passwords,
            memory,
            whitelist: config.words.clone(),
            settings,
            log_dir: config.zoo_cfg.as_ref().and_then(|zoo_cfg| zoo_cfg.log_dir.clone()),
            host: Host::inspect(),
            started_at: now,
            next_level_check_at: Some(now),
            is_read_only: false,
            was_serving_at_last_check: false,
            was_access_on: false,
            checked_sasl_users: None,
        })
    }

    /// Follows the service into and out of read-only mode.
    pub(crate) fn set_read_only(&mut self, is_read_only: bool, cx: &Context) {
        if is_read_only && !self.is_read_only {
            log::warn!(
                "{}: read-only mode: until it finds a leader, this node serves reads at zxid {:#x} \
                 to the ZooKeeper clients that accept this mode; see `zabkeeper status`",
                cx.node_id(),
                cx.replica.applied_revision().get()
            );
        }
        self.is_read_only = is_read_only;
    }

    /// True once after each reload that has changed the SASL users.
    pub(crate) fn has_new_sasl_users(&mut self) -> bool {
        let Some(users) = &self.codec_config.sasl_users else { return false };
        let current = users.current();
        let checked = self.checked_sasl_users.replace(Arc::clone(&current));
        checked.is_none_or(|checked| !Arc::ptr_eq(&checked, &current))
    }

    /// Warns whenever access is turned on while session passwords can be computed.
    pub(crate) fn check_session_passwords(&mut self, cx: &Context) {
        let is_access_on = cx.replica.app().access().mode() == AccessMode::On;
        if self.derives_session_passwords && is_access_on && !self.was_access_on {
            log::warn!(
                "{}: access is on, but ZooKeeper.SessionPasswords is zookeeper, so whoever knows a \
                 session's id can take it over; set it to random once you no longer need the way \
                 back to ZooKeeper",
                cx.node_id()
            );
        }
        self.was_access_on = is_access_on;
    }

    /// What does not work at the ensemble's feature level, and the level that it needs.
    fn missing_feature(&self, level: Version) -> Option<(&'static str, Version)> {
        let has_large_values = self.codec_config.max_packet_bytes > MAX_PACKET_BYTES;
        if level < ZOOKEEPER_FEATURE_LEVEL {
            Some(("the ZooKeeper port refuses clients", ZOOKEEPER_FEATURE_LEVEL))
        } else if self.derives_session_passwords && level < DERIVED_PASSWORDS_FEATURE_LEVEL {
            Some(("ZooKeeper.SessionPasswords has no effect", DERIVED_PASSWORDS_FEATURE_LEVEL))
        } else if has_large_values && level < LARGE_VALUES_FEATURE_LEVEL {
            Some(("Limits.ValueBytes above 1 MiB has no effect", LARGE_VALUES_FEATURE_LEVEL))
        } else {
            None
        }
    }

    /// Warns once a minute while the ensemble's feature level is too low for the port's settings.
    pub(crate) fn check_feature_level(&mut self, cx: &mut Context) {
        if self.next_level_check_at.is_none_or(|at| cx.now.at < at) {
            return;
        }
        let level = cx.replica.app().feature_level();
        let Some((problem, needed_level)) = self.missing_feature(level) else {
            self.next_level_check_at = None;
            return;
        };
        // A node that has only just begun to serve may not have applied the level yet.
        let node = cx.replica.node();
        let has_formed = node.ensemble().committed().cluster().is_some();
        let is_serving = has_formed && node.is_serving();
        let should_warn = is_serving && self.was_serving_at_last_check;
        self.was_serving_at_last_check = is_serving;
        let pause = if should_warn { LEVEL_REMINDER_INTERVAL } else { LEVEL_CHECK_INTERVAL };
        self.next_level_check_at = Some(cx.now.at.after(pause));
        if should_warn {
            let text = format!(
                "{}: {problem}, because it needs feature level {}, and the ensemble has {}; update \
                 all nodes, then run `zabkeeper upgrade --raise`",
                cx.node_id(),
                needed_level.get(),
                level.get(),
            );
            cx.telemetry.log_warning(Counter::ZooKeeperAccepted, cx.now, &text);
        }
    }
}

pub(super) fn has_feature_level(cx: &Context) -> bool {
    cx.replica.app().feature_level() >= ZOOKEEPER_FEATURE_LEVEL
}
