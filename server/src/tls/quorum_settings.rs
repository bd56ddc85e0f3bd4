//! The settings of a node that uses ZooKeeper's `ssl.quorum.*`.

use super::key_store::{KeyStore, StoreSettings};
use zabkeeper_zookeeper::zoo_cfg::ZooConfig;

pub(super) const KEY_STORE: StoreSettings = StoreSettings {
    location: "ssl.quorum.keyStore.location",
    password: "ssl.quorum.keyStore.password or .passwordPath",
};
pub(super) const TRUST_STORE: StoreSettings = StoreSettings {
    location: "ssl.quorum.trustStore.location",
    password: "ssl.quorum.trustStore.password or .passwordPath",
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QuorumSettings {
    pub(super) key_store: KeyStore,
    pub(super) trust_store: KeyStore,
    pub(super) verifies_hosts: bool,
    /// The hosts in the lines `server.N` when the node starts.
    pub(super) hosts: Vec<String>,
    /// `None` if the server is alone, or if its line has `0.0.0.0`.
    pub(super) own_host: Option<String>,
}

impl QuorumSettings {
    /// `None` unless the file has `sslQuorum=true`, and names both stores.
    pub(super) fn from_zoo_cfg(config: &ZooConfig, own_id: u32) -> Option<Self> {
        let tls = config.quorum_tls.as_ref()?;
        let own_line = config.servers.iter().find(|server| server.id == own_id);
        let own_line = own_line.filter(|line| config.servers.len() > 1 && !line.host.is_wildcard());
        Some(Self {
            key_store: KeyStore::from_zoo_cfg(tls.key_store.as_ref()?, KEY_STORE),
            trust_store: KeyStore::from_zoo_cfg(tls.trust_store.as_ref()?, TRUST_STORE),
            verifies_hosts: tls.verifies_hosts,
            hosts: config.servers.iter().map(|server| server.host.to_string()).collect(),
            own_host: own_line.map(|line| line.host.to_string()),
        })
    }
}
