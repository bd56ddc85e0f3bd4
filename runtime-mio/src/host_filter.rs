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

/// Clones share the addresses of the names.
#[derive(Clone, Debug)]
pub(crate) struct HostFilter {
    patterns: Vec<HostPattern>,
    names: Arc<Mutex<BTreeMap<String, ResolvedName>>>,
}

#[derive(Debug, Default)]
struct ResolvedName {
    addrs: Vec<IpAddr>,
    /// `None` during a lookup.
    next_lookup_at: Option<Instant>,
}

impl HostFilter {
    pub(crate) fn new(patterns: &[HostPattern]) -> Self {
        let filter = Self { patterns: patterns.to_vec(), names: Arc::default() };
        for pattern in patterns {
            if let HostPattern::Name(name) = pattern {
                filter.addrs_of(name);
            }
        }
        filter
    }

    /// This machine and the members may always connect. The error is a line for the log.
    pub(crate) fn check(
        &self,
        from: IpAddr,
        to: Option<IpAddr>,
        members: &Membership,
    ) -> Result<(), String> {
        let matches = |pattern: &HostPattern| match pattern {
            HostPattern::Name(name) => self.addrs_of(name).contains(&from),
            HostPattern::Network(network) => network.contains(from),
        };
        let addresses = members.members().values().map(|member| member.message_addr());
        let mut member_hosts =
            addresses.filter_map(|it| HostPattern::parse(it.rsplit_once(':')?.0));
        if from.is_loopback()
            || to.is_some_and(|to| to.to_canonical() == from)
            || self.patterns.iter().any(matches)
            || member_hosts.any(|host| matches(&host))
        {
            return Ok(());
        }
        Err(format!(
            "audit: refused a connection from {from} to the native port; if that is a node or an \
             operator, add the address to RequestHosts"
        ))
    }

    /// The last known addresses. Starts a lookup if one is due.
    fn addrs_of(&self, name: &str) -> Vec<IpAddr> {
        let now = Instant::now();
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let new_entry = ResolvedName { addrs: Vec::new(), next_lookup_at: Some(now) };
        let entry = names.entry(name.to_owned()).or_insert(new_entry);
        if entry.next_lookup_at.is_some_and(|at| at <= now) {
            let (filter, name) = (self.clone(), name.to_owned());
            let builder = thread::Builder::new().name("lookup".to_owned());
            if builder.spawn(move || filter.look_up(name)).is_ok() {
                entry.next_lookup_at = None;
            }
        }
        entry.addrs.clone()
    }

    fn look_up(&self, name: String) {
        let result = (name.as_str(), 0).to_socket_addrs();
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = names.entry(name).or_default();
        entry.next_lookup_at = Some(Instant::now() + MIN_LOOKUP_INTERVAL);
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
