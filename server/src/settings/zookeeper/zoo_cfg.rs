//! The settings of a `zoo.cfg` for which JSON has no field.

use zabkeeper_core::types::Micros;
use zabkeeper_zookeeper::words::Settings;
use zabkeeper_zookeeper::zoo_cfg::ZooConfig;

/// ZooKeeper's default for `maxClientCnxns`.
const DEFAULT_CLIENTS_PER_ADDRESS: usize = 60;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ZooCfgSettings {
    /// How long the clients with a session wait for a leader.
    pub(crate) sync_limit: Option<Micros>,
    /// The number of connections for which a full node makes room for each address.
    pub(crate) fair_share: Option<usize>,
    pub(crate) log_dir: Option<String>,
    pub(crate) container_delay_millis: Option<u64>,
    pub(crate) has_read_only_mode: bool,
    data_dir: String,
    tick_millis: u64,
    init_millis: Option<u64>,
    sync_millis: Option<u64>,
    listen_backlog: Option<i32>,
    /// `maxClientCnxns`, unless it is absent or the operator's settings replace it.
    max_clients_per_address: Option<usize>,
}

impl ZooCfgSettings {
    /// The other arguments are the node's own, which the operator's settings may have changed.
    pub(crate) fn new(
        config: &ZooConfig,
        address_limit: Option<usize>,
        max_session_millis: u64,
    ) -> Self {
        let to_millis = |ticks: u64| ticks * config.tick_millis;
        let sync_millis = config.sync_ticks.map(to_millis);
        // A single ZooKeeper server never gives up, and its clients have no other one to turn to.
        let wait_millis = if config.servers.len() > 1 { sync_millis } else { Some(u64::MAX) };
        let limit_in_file = config.max_clients_per_address.map(|count| count as usize);
        let is_limit_from_file =
            config.has_max_clients_per_address && address_limit == limit_in_file;
        Self {
            sync_limit: wait_millis.map(|millis| Micros::millis(millis.min(max_session_millis))),
            fair_share: (!config.has_max_clients_per_address && address_limit.is_none())
                .then_some(DEFAULT_CLIENTS_PER_ADDRESS),
            log_dir: config.log_dir.as_ref().map(|property| property.value.clone()),
            data_dir: config.data_dir.value.clone(),
            container_delay_millis: config.container_delay_millis,
            has_read_only_mode: config.has_read_only_mode,
            tick_millis: config.tick_millis,
            init_millis: config.init_ticks.map(to_millis),
            sync_millis,
            listen_backlog: config.listen_backlog,
            max_clients_per_address: is_limit_from_file.then_some(limit_in_file.unwrap_or(0)),
        }
    }

    /// Makes the word `conf` repeat the file, because monitoring compares the two.
    pub(crate) fn apply_to(&self, settings: &mut Settings) {
        settings.data_dir.clone_from(&self.data_dir);
        settings.tick_millis = self.tick_millis;
        settings.init_millis = self.init_millis.unwrap_or(settings.init_millis);
        settings.sync_millis = self.sync_millis.unwrap_or(settings.sync_millis);
        settings.listen_backlog = self.listen_backlog.unwrap_or(settings.listen_backlog);
        settings.max_clients_per_address =
            self.max_clients_per_address.unwrap_or(settings.max_clients_per_address);
    }
}
