//! Queries the status of all nodes of an ensemble.
//!
//! ```no_run
//! use std::time::Duration;
//! use zabkeeper_runtime_mio::client::ClientOptions;
//! use zabkeeper_runtime_mio::survey::Survey;
//!
//! let survey = Survey::make(&ClientOptions::new(vec!["10.0.0.1:5003".into()]))?;
//! println!("{} leads", survey.leader().map_or("nobody".into(), |leader| leader.node.to_string()));
//! # Ok::<(), zabkeeper_runtime_mio::client::ClientError>(())
//! ```

mod json;
mod lost_data;
mod release;
mod split_brain;
mod text;

pub use json::members_json;
pub use text::{describe_issue, role_name};

use crate::admin_client::identify;
use crate::client::{Client, ClientError, ClientOptions, Operations};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ClusterId, Digest, Incarnation, NodeId, RefuseReason, Txid};
use zabkeeper_core::zab::{HealthIssue, RoleStatus, Status};

#[doc(hidden)]
pub use crate::v0_1::aliases::cluster_status::*;

/// Maximum time to wait for a node. A healthy node replies immediately.
const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two requests to an address that several nodes share.
const SHARED_ADDRESS_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of rounds of status requests. The first round queries the endpoints, and each
/// later round queries the nodes that earlier replies have named.
const MAX_DISCOVERY_ROUNDS: usize = 3;
/// The error for a member that did not reply and whose address is unknown.
pub const NO_ADDRESS_ERROR: &str = "it did not answer, and its client address is not known";
/// The error for an address at which a node of another ensemble replies.
const FOREIGN_NODE_ERROR: &str = "a node of another ensemble answers there";
/// The error for a node that does not belong to an ensemble yet.
const NOT_JOINED_ERROR: &str = "it waits to be added to an ensemble";

/// The result of querying one address.
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// The address that was queried, as `host:port`.
    pub addr: String,
    /// The node's status, or the reason why the query failed.
    pub said: Result<Status, String>,
}

/// The result of querying all nodes of an ensemble.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    reports: Vec<NodeReport>,
    missing_members: Vec<NodeId>,
    releases: BTreeMap<Incarnation, String>,
}

impl ClusterStatus {
    /// Queries every endpoint, and every node that the replies name.
    pub fn query(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::query_cluster(None, Vec::new(), options)
    }

    /// Queries the other members of a node whose status is known. `addr` is its client address.
    pub(crate) fn query_from_member(addr: String, status: Status) -> Result<Self, ClientError> {
        let membership = status.membership.clone();
        let members = membership.members().values().map(|member| member.client_addr().to_owned());
        let mut endpoints: Vec<_> = members.chain([addr.clone()]).collect();
        let own_report = NodeReport { addr, said: Ok(status) };
        endpoints.extend(advertised_addresses(&own_report));
        endpoints.retain(|endpoint| !endpoint.is_empty());
        Self::query_cluster(membership.cluster(), vec![own_report], &ClientOptions::new(endpoints))
    }

    /// Like [`Self::query`]. But if `cluster` is given, a reply from another ensemble counts as an
    /// error. The addresses in `reports` are not queried again.
    fn query_cluster(
        cluster: Option<ClusterId>,
        mut reports: Vec<NodeReport>,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let query_checked = |addrs: &[String]| {
            let mut replies = query_all(addrs, options.timeout.min(MAX_NODE_TIMEOUT));
            for reply in &mut replies {
                let reported_cluster =
                    reply.said.as_ref().ok().and_then(|status| status.membership.cluster());
                if reported_cluster.is_some() && cluster.is_some() && reported_cluster != cluster {
                    reply.said = Err(FOREIGN_NODE_ERROR.to_owned());
                }
            }
            replies
        };
        // Return an error if an endpoint is invalid. This call does not contact any node.
        Client::connect(options.clone())?;
        let mut next_addrs = options.endpoints.clone();
        for _ in 0..MAX_DISCOVERY_ROUNDS {
            let known: BTreeSet<_> = reports.iter().map(|report| report.addr.clone()).collect();
            next_addrs.retain(|addr| !known.contains(addr));
            next_addrs.sort_unstable();
            next_addrs.dedup();
            if next_addrs.is_empty() {
                break;
            }
            reports.extend(query_checked(&next_addrs));
            next_addrs = reports.iter().flat_map(advertised_addresses).collect();
        }
        // If several nodes share one address, each connection can reach a different node. So
        // connect again until the leader replies.
        let deadline = Instant::now() + options.timeout.min(MAX_NODE_TIMEOUT);
        while let Some(addr) =
            unreached_leader_address(&reports).filter(|_| Instant::now() < deadline)
        {
            thread::sleep(SHARED_ADDRESS_RETRY_PAUSE);
            let retried = query_checked(&[addr]);
            reports.extend(retried.into_iter().filter(|retried| retried.said.is_ok()));
        }
        // Finally, query the other members at their addresses in the newest membership. Another
        // ensemble may have taken over such an address, so reject replies from its nodes. Accept a
        // reply from a node without an ensemble if it has the member's id, because it may be this
        // member after the loss of its disk.
        let cluster = newest_status(&reports).map(|status| status.membership.cluster());
        let is_queried =
            |addr: &&str| addr.is_empty() || reports.iter().any(|report| report.addr == **addr);
        let unqueried = absent_members(&reports).into_iter().filter(|(_, addr)| !is_queried(addr));
        let unqueried: Vec<_> = unqueried.map(|(node, addr)| (node, addr.to_owned())).collect();
        let addrs: Vec<_> = unqueried.iter().map(|(_, addr)| addr.clone()).collect();
        let replies = query_checked(&addrs);
        reports.extend(unqueried.into_iter().zip(replies).map(|((node, _), reply)| NodeReport {
            said: reply.said.and_then(|status| match status.membership.cluster() {
                None if status.node != node => Err("a node without data answers there".to_owned()),
                reported_cluster
                    if reported_cluster.is_none() || Some(reported_cluster) == cluster =>
                {
                    Ok(status)
                }
                _ => Err(FOREIGN_NODE_ERROR.to_owned()),
            }),
            ..reply
        }));
        // The replies were sent at different times, so a change of the leader can look like two
        // leaders.
        let leaders: Vec<_> = reports
            .iter()
            .filter(|report| is_leader(report))
            .map(|report| report.addr.clone())
            .collect();
        if leaders.len() > 1 {
            reports.retain(|report| !is_leader(report));
            reports.extend(query_checked(&leaders));
        }
        let mut cluster_status = Self::from_reports(reports);
        cluster_status.releases =
            release::query_releases(&cluster_status.reports, options.timeout.min(MAX_NODE_TIMEOUT));
        Ok(cluster_status)
    }

    fn from_reports(reports: Vec<NodeReport>) -> Self {
        let mut seen_nodes = BTreeSet::new();
        // A node may have replied at two addresses, so keep only its first reply.
        let mut reports: Vec<_> = reports
            .into_iter()
            .filter(|report| {
                report
                    .said
                    .as_ref()
                    .map_or(true, |status| seen_nodes.insert((status.node, status.incarnation)))
            })
            .collect();
        reports.sort_by_key(|report| {
            let node = report.said.as_ref().map(|status| status.node).ok();
            (node.is_none(), node, report.addr.clone())
        });
        let missing = absent_members(&reports).into_iter().map(|(node, _)| node).collect();
        Self { reports, missing_members: missing, releases: BTreeMap::new() }
    }

    /// The status of each node that replied.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.reports.iter().filter_map(|report| report.said.as_ref().ok())
    }

    /// The member with this client address, according to the newest known membership.
    pub fn node_at(&self, addr: &str) -> Option<NodeId> {
        let mut members = newest_status(&self.reports)?.membership.members().iter();
        members.find(|(_, member)| member.client_addr() == addr).map(|(node, _)| *node)
    }

    /// The established leader of the newest epoch.
    pub fn leader(&self) -> Option<&Status> {
        self.statuses()
            .filter(|status| status.role == RoleStatus::Leading { established: true })
            .max_by_key(|status| status.current)
    }

    /// The reason why no leader was found.
    pub fn no_leader_reason(&self) -> &'static str {
        if self.statuses().next().is_none() {
            return "no node replied; if other nodes are running, name one with --endpoints";
        }
        if self.lost_data_warning().is_some() {
            return "some nodes have lost their data: start those that still have it; if too few \
                    are left, see `zabkeeper recover --help`";
        }
        if self.statuses().any(|status| status.role.is_serving()) {
            return "a node leads, but its client port cannot be reached from here";
        }
        let issues = self.statuses().flat_map(|status| &status.obstacles);
        match issues.into_iter().any(|it| matches!(it, HealthIssue::Forming { .. })) {
            true => {
                "the ensemble has not formed yet; the first time, all its nodes must be present: \
                 start those that are missing, or correct their addresses"
            }
            false => "no node leads with a majority behind it; start the nodes that are down",
        }
    }

    /// The number of log entries that a node lacks. `None` if no leader was found, or if the node
    /// is not one of the leader's followers.
    pub fn lag(&self, status: &Status) -> Option<u64> {
        let leader =
            self.leader().filter(|leader| split_brain::is_same_ensemble(leader, status))?;
        if leader.node == status.node {
            return Some(0);
        }
        let mut followers = leader.followers.iter();
        followers.find(|follower| follower.node == status.node).map(|follower| follower.lag)
    }

    /// True if a node's state equals that of all other nodes that have applied the same entries.
    /// `None` if there are no such nodes.
    pub fn has_matching_digest(&self, status: &Status) -> Option<bool> {
        let mut digests: BTreeMap<Txid, Vec<Digest>> = BTreeMap::new();
        for other in self.statuses().filter(|other| split_brain::is_same_ensemble(other, status)) {
            digests.entry(other.applied).or_default().push(other.digest);
        }
        let same_position = digests.get(&status.applied)?;
        (same_position.len() > 1)
            .then(|| same_position.iter().all(|digest| *digest == status.digest))
    }

    /// All nodes that were queried, sorted by id. Nodes that did not reply come last.
    pub fn reports(&self) -> &[NodeReport] {
        &self.reports
    }

    /// Members that did not reply and whose address is unknown.
    pub fn missing_members(&self) -> &[NodeId] {
        &self.missing_members
    }
}

fn is_leader(report: &NodeReport) -> bool {
    report.said.as_ref().is_ok_and(|it| it.role == RoleStatus::Leading { established: true })
}

/// The client addresses of the leader and of the followers, as reported in a node's status.
fn advertised_addresses(report: &NodeReport) -> Vec<String> {
    let Ok(status) = &report.said else {
        return Vec::new();
    };
    let followers = status.followers.iter().map(|follower| &follower.client_addr);
    let all = followers.chain([&status.leader_addr]);
    all.filter(|addr| !addr.is_empty()).cloned().collect()
}

/// If the leader has not replied, but another node has replied at the leader's address, returns
/// this address.
fn unreached_leader_address(reports: &[NodeReport]) -> Option<String> {
    let replies =
        || reports.iter().filter_map(|report| Some((&report.addr, report.said.as_ref().ok()?)));
    let mut statuses = replies().map(|(_, status)| status);
    let follower = statuses.find(|status| match status.role {
        RoleStatus::Following { leader, serving: true } => {
            replies().all(|(_, other)| other.node != leader)
                && replies().any(|(addr, _)| *addr == status.leader_addr)
        }
        _ => false,
    });
    follower.map(|status| status.leader_addr.clone())
}

/// The status with the newest membership.
fn newest_status(reports: &[NodeReport]) -> Option<&Status> {
    let statuses = reports.iter().filter_map(|report| report.said.as_ref().ok());
    statuses.max_by_key(|status| status.membership.version())
}

/// Returns the members that have not replied, with their addresses in the newest membership. Omits
/// a member if the query of its address has failed, because `reports` already contains this
/// failure. `reports` may contain another form of the address, see [`may_be_same_node`].
fn absent_members(reports: &[NodeReport]) -> Vec<(NodeId, &str)> {
    let statuses = reports.iter().filter_map(|report| report.said.as_ref().ok());
    let reached: BTreeSet<NodeId> = statuses.map(|status| status.node).collect();
    let members = newest_status(reports).into_iter().flat_map(|status| status.membership.members());
    let absent = members.filter(|(node, _)| !reached.contains(node));
    let absent: Vec<_> = absent.map(|(node, member)| (*node, member.client_addr())).collect();
    let mut failed: Vec<&str> = reports
        .iter()
        .filter(|report| report.said.is_err())
        .map(|report| report.addr.as_str())
        .collect();
    let mut remaining = absent;
    // Match equal addresses first, because each failed query can account for only one member.
    for matches in [|a: &str, b: &str| a == b, may_be_same_node] {
        remaining.retain(|(_, addr)| {
            let found = failed.iter().position(|failed| matches(failed, addr));
            found.map(|index| failed.remove(index)).is_none()
        });
    }
    remaining
}

/// True if two different addresses may belong to the same node. Their ports must be equal, and the
/// hosts must be a name and an IP address, or a short and a full name. An empty address is unknown,
/// so it may belong to any node.
fn may_be_same_node(a: &str, b: &str) -> bool {
    if a.is_empty() || b.is_empty() {
        return true;
    }
    let (Some((a, port)), Some((b, other_port))) = (a.rsplit_once(':'), b.rsplit_once(':')) else {
        return false;
    };
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let short_name = |host: &str| host.split('.').next().map(str::to_ascii_lowercase);
    port == other_port
        && match (is_ip(a), is_ip(b)) {
            (true, true) => false,
            (false, false) => short_name(a) == short_name(b),
            _ => true,
        }
}

/// Queries all addresses at the same time.
fn query_all(addrs: &[String], timeout: Duration) -> Vec<NodeReport> {
    thread::scope(|scope| {
        let threads: Vec<_> =
            addrs.iter().map(|addr| scope.spawn(move || query_node(addr, timeout))).collect();
        let answers = threads.into_iter().map(|thread| {
            let panicked = |_| Err("asking it failed; this is a bug".to_owned());
            thread.join().unwrap_or_else(panicked)
        });
        let pairs = addrs.iter().cloned().zip(answers);
        pairs.map(|(addr, status)| NodeReport { addr, said: status }).collect()
    })
}

fn query_node(addr: &str, timeout: Duration) -> Result<Status, String> {
    let mut options = ClientOptions::new(vec![addr.to_owned()]);
    options.timeout = timeout;
    options.fail_fast = true;
    let answer = Client::connect(options).and_then(|mut client| client.status());
    answer.map_err(|error| {
        let why = describe_briefly(&error);
        // A node that waits to be added to an ensemble refuses all client requests with `NoLeader`.
        let refusal = ClientError::Refused(RefuseReason::NoLeader).to_string();
        match refusal.ends_with(&why) && identify(addr, timeout).is_ok() {
            true => NOT_JOINED_ERROR.to_owned(),
            false => why,
        }
    })
}

/// Describes an error briefly, to fit into a table.
fn describe_briefly(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable(failures) | ClientError::Timeout(_, failures)
            if failures.0.len() == 1 =>
        {
            failures.0.iter().map(|(_, why)| why.clone()).collect()
        }
        ClientError::Unreachable(failures) => failures.to_string(),
        ClientError::Timeout(after, _) => format!("no answer within {after:?}"),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::Incarnation;
    use zabkeeper_core::zab::{Addresses, Member, Membership};

    /// The members that [`absent_members`] returns if n1 has replied, and the query of the address
    /// `failed` has failed. `addresses` are the addresses of n1, n2 and n3.
    fn absent_after(failed: &str, addresses: [&str; 3]) -> Vec<u32> {
        let members = (1..).zip(addresses).map(|(id, address)| {
            let mut member = Member::initial(format!("e{id}"), format!("m{id}"));
            member.addresses.set(Addresses::REQUEST, address);
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let status = Status::initial(NodeId::new(1), Incarnation::new(1), membership);
        let reports = [
            NodeReport { addr: addresses[0].to_owned(), said: Ok(status) },
            NodeReport { addr: failed.to_owned(), said: Err("refused".to_owned()) },
        ];
        absent_members(&reports).into_iter().map(|(node, _)| node.get()).collect()
    }

    #[test]
    fn a_failed_query_hides_only_the_member_at_its_address() {
        let addresses = ["10.0.0.1:5003", "10.0.0.2:5003", "10.0.0.4:5003"];
        assert_eq!(absent_after("10.0.0.2:5003", addresses), [3]);
        assert_eq!(absent_after("10.0.0.3:5003", addresses), [2, 3], "a former member");
        let names = ["db1.lan:5003", "db2.lan:5003", "db4.lan:5003"];
        assert_eq!(absent_after("db4:5003", names), [2]);
        assert_eq!(absent_after("db3:5003", names), [2, 3]);
        let local = ["127.0.0.1:4213", "127.0.0.1:4223", "127.0.0.1:4233"];
        assert_eq!(absent_after("localhost:4233", local), [2]);
    }
}
