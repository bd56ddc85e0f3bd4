//! The hosts whose certificates count as those of nodes, for a node that uses `ssl.quorum.*`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The reason why a host counts as that of a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HostSource {
    /// A line `server.N` of this node's `zoo.cfg` has it.
    Lines,
    /// A member of the ensemble has it.
    Members,
}

/// A host counts as long as any source lists it. All generations of a node's credentials share one
/// value.
#[derive(Debug, Default)]
pub struct ServerHosts(Mutex<BTreeMap<HostSource, BTreeSet<String>>>);

impl ServerHosts {
    pub fn of_lines(hosts: &[String]) -> Self {
        let server_hosts = Self::default();
        server_hosts.replace(HostSource::Lines, hosts);
        server_hosts
    }

    /// Returns true if the hosts of all sources together have changed.
    pub(super) fn replace(
        &self,
        source: HostSource,
        hosts: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> bool {
        let hosts = hosts.into_iter().filter_map(|host| normalize_host(host.as_ref())).collect();
        let mut sources = self.lock();
        let before = union_of(&sources);
        sources.insert(source, hosts);
        union_of(&sources) != before
    }

    pub(super) fn add(&self, source: HostSource, host: &str) {
        self.lock().entry(source).or_default().extend(normalize_host(host));
    }

    /// The hosts of all sources, in the form of [`normalize_host`].
    pub fn all(&self) -> BTreeSet<String> {
        union_of(&self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<HostSource, BTreeSet<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn union_of(sources: &BTreeMap<HostSource, BTreeSet<String>>) -> BTreeSet<String> {
    sources.values().flatten().cloned().collect()
}

/// The form in which hosts are compared. `None` for `0.0.0.0` and `::`, which name no machine.
pub fn normalize_host(host: &str) -> Option<String> {
    let unbracketed = host.strip_circumfix('[', ']');
    if let Ok(ip) = unbracketed.unwrap_or(host).parse::<IpAddr>() {
        let ip = ip.to_canonical();
        return (!ip.is_unspecified()).then(|| ip.to_string());
    }
    let name = host.trim_suffix('.');
    (!name.is_empty()).then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_counts_until_no_source_lists_it() {
        let hosts = ServerHosts::of_lines(&["ZK1.example.", "[::1]", "0.0.0.0"].map(String::from));
        assert_eq!(Vec::from_iter(hosts.all()), ["::1", "zk1.example"]);
        assert!(!hosts.replace(HostSource::Members, ["zk1.example"]));
        assert!(hosts.replace(HostSource::Lines, ["zk2.example"]));
        assert_eq!(Vec::from_iter(hosts.all()), ["zk1.example", "zk2.example"]);
        assert!(hosts.replace(HostSource::Members, ["zk2.example"]));
        assert_eq!(Vec::from_iter(hosts.all()), ["zk2.example"]);
    }
}
