//! Applies `RequestHosts` to new connections, without waiting for a name server.

use crate::config::request_hosts::HostPattern;
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::zab::Membership;

/// Short, because a restarted container has a new address, and is refused until the next lookup.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// The addresses of a name are looked up this rarely while all connections match one of them.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Clones share the patterns, and the addresses of the names.
#[derive(Clone, Debug)]
pub struct HostFilter {
    patterns: Arc<Mutex<Vec<HostPattern>>>,
    names: Arc<Mutex<BTreeMap<String, ResolvedName>>>,
}

#[derive(Debug, Default)]
struct ResolvedName {
    addrs: Vec<IpAddr>,
    is_looking_up: bool,
    looked_up_at: Option<Instant>,
}

impl HostFilter {
    pub(crate) fn new(patterns: &[HostPattern]) -> Self {
        let filter = Self { patterns: Arc::default(), names: Arc::default() };
        filter.replace(&[], patterns);
        filter
    }

    /// Removes one occurrence of each pattern in `old`, since the operator may have listed it too.
    pub fn replace(&self, old: &[HostPattern], new: &[HostPattern]) {
        let mut patterns = self.patterns.lock().unwrap_or_else(PoisonError::into_inner);
        for pattern in old {
            if let Some(index) = patterns.iter().position(|known| known == pattern) {
                patterns.remove(index);
            }
        }
        patterns.extend_from_slice(new);
        for pattern in new {
            if let HostPattern::Name(name) = pattern {
                self.addrs_of(name, MIN_LOOKUP_INTERVAL);
            }
        }
    }

    /// This machine and the members may always connect. The error is a line for the log.
    pub(crate) fn check(
        &self,
        from: IpAddr,
        to: Option<IpAddr>,
        members: &Membership,
    ) -> Result<(), String> {
        let is_known = |max_age| {
            let matches = |pattern: &HostPattern| match pattern {
                HostPattern::Name(name) => self.addrs_of(name, max_age).contains(&from),
                HostPattern::Network(network) => network.contains(from),
            };
            let addresses = members.members().values().map(|member| member.message_addr());
            let mut member_hosts =
                addresses.filter_map(|it| HostPattern::parse(it.rsplit_once(':')?.0));
            self.patterns.lock().unwrap_or_else(PoisonError::into_inner).iter().any(matches)
                || member_hosts.any(|host| matches(&host))
        };
        if from.is_loopback()
            || to.is_some_and(|to| to.to_canonical() == from)
            || is_known(REFRESH_INTERVAL)
            || is_known(MIN_LOOKUP_INTERVAL)
        {
            return Ok(());
        }
        Err(format!(
            "audit: refused a connection from {from} to the native port; if that is a node or an \
             operator, add the address to RequestHosts. If only the servers use their network, add \
             that network, which also admits their replacements"
        ))
    }

    /// The last known addresses. Starts a lookup if they are older than `max_age`.
    fn addrs_of(&self, name: &str, max_age: Duration) -> Vec<IpAddr> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = names.entry(name.to_owned()).or_default();
        if !entry.is_looking_up && entry.looked_up_at.is_none_or(|at| at.elapsed() >= max_age) {
            let (filter, name) = (self.clone(), name.to_owned());
            let builder = thread::Builder::new().name("lookup".to_owned());
            entry.is_looking_up = builder.spawn(move || filter.look_up(name)).is_ok();
        }
        entry.addrs.clone()
    }

    fn look_up(&self, name: String) {
        let result = (name.as_str(), 0).to_socket_addrs();
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = names.entry(name).or_default();
        (entry.is_looking_up, entry.looked_up_at) = (false, Some(Instant::now()));
        // The name server may be down, so a failure keeps the addresses.
        if let Ok(addrs) = result {
            entry.addrs = addrs.map(|addr| addr.ip().to_canonical()).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::NodeId;
    use zabkeeper_core::zab::Member;

    #[test]
    fn host_of_a_removed_line_is_refused_unless_the_operator_has_listed_it_too() {
        let hosts = |hosts: &[&str]| -> Vec<_> {
            hosts.iter().map(|host| HostPattern::parse(host).unwrap()).collect()
        };
        let filter = HostFilter::new(&hosts(&["10.0.0.2", "10.0.0.2", "10.0.0.3"]));
        filter.clone().replace(&hosts(&["10.0.0.2", "10.0.0.3"]), &hosts(&["10.0.0.4"]));
        let members = Membership::initial([].into());
        let passes = |from: &str| filter.check(from.parse().unwrap(), None, &members).is_ok();
        assert_eq!(["10.0.0.2", "10.0.0.3", "10.0.0.4"].map(passes), [true, false, true]);
    }

    #[test]
    fn only_listed_hosts_members_and_this_machine_pass() {
        let filter = HostFilter::new(&[HostPattern::parse("10.1.0.0/16").unwrap()]);
        let member = Member::initial("10.0.0.2:1".to_owned(), "10.0.0.2:2".to_owned());
        let members = Membership::initial([(NodeId::new(1), member)].into());
        let passes = |from: &str| {
            filter.check(from.parse().unwrap(), "::ffff:10.0.0.1".parse().ok(), &members).is_ok()
        };
        assert!(["127.0.0.1", "::1", "10.0.0.1", "10.0.0.2", "10.1.2.3"].into_iter().all(passes));
        assert!(!passes("10.0.0.3"));
    }
}
