//! Keeps the hosts up to date whose certificates count as those of nodes with `sslQuorum`.
//!
//! These are the hosts in the node's own lines, and those of its ensemble. The latter come from the
//! node's own log, and from the newer logs of servers that it trusts already, but never from the
//! holder of an unknown certificate.

use super::record::Record;
use super::report::ServerList;
use super::survey::Survey;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use zabkeeper_core::zab::{ChangeStage, Membership, Status};
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_runtime_mio::tls::parts::HostSource;

/// A removed node exits only when a majority has confirmed its removal, for which it needs new
/// connections. The time is limited, because its certificate must not depend on its cooperation.
const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The host of a server that runs alone. The certificates of many clients name it too, so it counts
/// only if several servers share it. A node always accepts its own certificate.
const LOOPBACK_HOST: &str = "127.0.0.1";

pub(crate) fn trust_lines(tls: Option<&NodeTls>, servers: &ServerList) {
    if let Some(tls) = tls {
        let hosts = servers.lines.values().filter_map(|line| line.host.as_deref());
        let hosts = hosts.filter(|host| servers.lines.len() > 1 || *host != LOOPBACK_HOST);
        tls.set_server_hosts(HostSource::Lines, hosts);
    }
}

/// For a node that does not run yet.
pub(crate) fn trust_members<'a>(
    tls: Option<&NodeTls>,
    memberships: impl IntoIterator<Item = &'a Membership>,
) {
    if let Some(tls) = tls {
        tls.set_server_hosts(HostSource::Members, memberships.into_iter().flat_map(hosts_of));
    }
}

/// The hosts of the members, and of the lines on which a majority of the voters has agreed. The log
/// records these lines before a new server is added, or a member moves.
fn hosts_of(members: &Membership) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for member in members.members().values() {
        if let Some((host, _port)) = member.message_addr().rsplit_once(':') {
            hosts.insert(host.to_owned());
        }
    }
    let lines = Record::read(members).unwrap_or_default().lines;
    let is_alone = members.members().len() == 1 && lines.len() <= 1;
    hosts.extend(lines.into_values().filter_map(|line| line.host));
    if is_alone {
        hosts.remove(LOOPBACK_HOST);
    }
    hosts
}

/// The hosts of the ensemble of a running node.
pub(super) struct EnsembleHosts {
    /// With the last time at which each was needed.
    needed_at: BTreeMap<String, Instant>,
}

impl EnsembleHosts {
    /// `first_members` are those with which the node has started. They may be uncommitted.
    pub(super) fn new(first_members: Option<&Membership>, now: Instant) -> Self {
        let hosts = first_members.into_iter().flat_map(hosts_of);
        Self { needed_at: hosts.map(|host| (host, now)).collect() }
    }

    pub(super) fn update(&mut self, status: &Status, survey: &Survey, now: Instant) {
        let own = &status.membership;
        // The log of a node that has just joined names no ensemble.
        let newer = survey.memberships().filter(|members| {
            members.version() > own.version()
                && (own.cluster().is_none() || members.cluster() == own.cluster())
        });
        for members in newer.chain([own]) {
            self.needed_at.extend(hosts_of(members).into_iter().map(|host| (host, now)));
        }
        let progress = own.changes().status.as_ref();
        let is_activating = progress.is_some_and(|change| change.stage == ChangeStage::Activating);
        if is_activating || !status.role.is_serving() {
            // A removal may be incomplete, so no host is dropped.
            for needed_at in self.needed_at.values_mut() {
                *needed_at = now;
            }
        }
        self.needed_at.retain(|_, needed_at| now.duration_since(*needed_at) < REMOVAL_GRACE_PERIOD);
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.needed_at.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::NodeId;
    use zabkeeper_core::zab::Member;

    #[test]
    fn loopback_counts_only_if_several_servers_share_it() {
        let on_loopback = |count: u32| {
            let members = (1..=count).map(|id| {
                let member =
                    Member::initial(format!("127.0.0.1:1{id}"), format!("127.0.0.1:2{id}"));
                (NodeId::new(id), member)
            });
            hosts_of(&Membership::initial(members.collect()))
        };
        assert!(on_loopback(1).is_empty());
        assert!(on_loopback(2).contains(LOOPBACK_HOST));
    }
}
