//! The settings of an open ZooKeeper port, and its reminder of the feature level.

use super::host::Host;
use super::identities::ClientIdentities;
use super::sasl_reload::spawn_reloader;
use crate::config::{ServerConfig, ZooKeeperConfig};
use crate::metrics::Counter;
use crate::reload::ReloadFailures;
use crate::server::context::Context;
use std::io;
use std::sync::Arc;
use zabkeeper_core::api::ZOOKEEPER_FEATURE_LEVEL;
use zabkeeper_core::service::Service;
use zabkeeper_core::types::{Instant, Micros};
use zabkeeper_zookeeper::CodecConfig;
use zabkeeper_zookeeper::words::{Settings, Whitelist};

const LEVEL_CHECK_INTERVAL: Micros = Micros::millis(1_000);
const LEVEL_REMINDER_INTERVAL: Micros = Micros::millis(60_000);

/// What the connections of the port share.
pub(crate) struct ZooKeeperPort {
    pub(crate) codec_config: Arc<CodecConfig>,
    pub(crate) sasl_reload_failures: Arc<ReloadFailures>,
    pub(crate) identities: ClientIdentities,
    pub(super) whitelist: Whitelist,
    pub(super) settings: Settings,
    pub(super) host: Host,
    pub(super) started_at: Instant,
    /// `None` once the ensemble has the port's feature level.
    pub(crate) next_level_check_at: Option<Instant>,
    was_serving_at_last_check: bool,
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
        codec_config: CodecConfig,
        node: &ServerConfig,
        service: &Service,
        ports: &BoundPorts,
        now: Instant,
    ) -> io::Result<Self> {
        let timeouts = &node.core.timeouts;
        let settings = Settings {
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
        let codec_config = Arc::new(codec_config);
        let sasl_reload_failures = Arc::default();
        if let Some(file) = &config.sasl_users_file {
            spawn_reloader(&codec_config, file.clone(), Arc::clone(&sasl_reload_failures))?;
        }
        Ok(Self {
            codec_config,
            sasl_reload_failures,
            identities: ClientIdentities::new(config.user.clone()),
            whitelist: config.words.clone(),
            settings,
            host: Host::inspect(),
            started_at: now,
            next_level_check_at: Some(now),
            was_serving_at_last_check: false,
        })
    }

    /// Warns once a minute while the ensemble's feature level keeps the port from serving.
    pub(crate) fn check_feature_level(&mut self, cx: &mut Context) {
        if self.next_level_check_at.is_none_or(|at| cx.now.at < at) {
            return;
        }
        if has_feature_level(cx) {
            self.next_level_check_at = None;
            return;
        }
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
                "{}: the ZooKeeper port refuses clients, because it needs feature level {}, and the \
                 ensemble has {}; update all nodes, then run `zabkeeper upgrade --raise`",
                cx.shared.node,
                ZOOKEEPER_FEATURE_LEVEL.get(),
                cx.replica.app().feature_level().get(),
            );
            cx.telemetry.log_warning(Counter::ZooKeeperAccepted, cx.now, &text);
        }
    }
}

pub(super) fn has_feature_level(cx: &Context) -> bool {
    cx.replica.app().feature_level() >= ZOOKEEPER_FEATURE_LEVEL
}
