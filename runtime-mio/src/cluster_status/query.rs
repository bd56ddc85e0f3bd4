//! Finds all nodes of an ensemble, and queries their status.

use super::release::query_details;
use super::reports::{
    NodeReport, REFUSAL_PREFIX, absent_members, advertised_addresses, is_leader, newest_status,
    unreached_leader_address,
};
use super::summary::ClusterStatus;
use crate::admin_client::identify_with;
use crate::admin_client::transport::{describe_cause, request_status};
use crate::server::Observation;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Client, ClientError, ClientOptions, Options};
use zabkeeper_core::types::{ClusterId, RefuseReason};
use zabkeeper_core::zab::Status;

/// Maximum time to wait for a node. A healthy node replies immediately.
const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two requests to an address that several nodes share.
const SHARED_ADDRESS_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of rounds of status requests. The first round queries the endpoints, and each
/// later round queries the nodes that earlier replies have named.
const MAX_DISCOVERY_ROUNDS: usize = 3;
/// The error for an address at which a node of another ensemble replies.
const FOREIGN_NODE_ERROR: &str = "a node of another ensemble answers there";
/// The error for a node that does not belong to an ensemble yet.
const NOT_JOINED_ERROR: &str = "it waits to be added to an ensemble";

impl ClusterStatus {
    /// Queries every endpoint, and every node that the replies name.
    pub fn query(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::query_cluster(None, Vec::new(), options, &Connector::default())
    }

    /// Like [`Self::query`], with options that can contain TLS settings.
    pub fn query_with_options(options: &Options) -> Result<Self, ClientError> {
        let without_tls = options.clone().connector(Connector::default()).into();
        Self::query_cluster(None, Vec::new(), &without_tls, &options.to_connector())
    }

    /// Queries the other members of a node whose status is known. `addr` is its client address.
    pub(crate) fn query_from_member(
        addr: String,
        observation: Observation,
        connector: &Connector,
    ) -> Result<Self, ClientError> {
        let Observation { status, details, .. } = observation;
        let incarnation = status.incarnation;
        let membership = status.membership.clone();
        let members = membership.members().values().map(|member| member.client_addr().to_owned());
        let mut endpoints: Vec<_> = members.chain([addr.clone()]).collect();
        let own_report = NodeReport { addr, said: Ok(status) };
        endpoints.extend(advertised_addresses(&own_report));
        endpoints.retain(|endpoint| !endpoint.is_empty());
        let options = ClientOptions::new(endpoints);
        let mut cluster =
            Self::query_cluster(membership.cluster(), vec![own_report], &options, connector)?;
        cluster.details.insert(incarnation, details);
        Ok(cluster)
    }

    /// Like [`Self::query`]. The addresses in `reports` are not queried again.
    fn query_cluster(
        cluster: Option<ClusterId>,
        reports: Vec<NodeReport>,
        options: &ClientOptions,
        connector: &Connector,
    ) -> Result<Self, ClientError> {
        // Return an error if an endpoint is invalid. This call does not contact any node.
        Client::connect(options.clone())?;
        let timeout = options.timeout.min(MAX_NODE_TIMEOUT);
        let mut discovery = NodeDiscovery { connector, cluster, timeout, reports };
        discovery.query_transitively(options.endpoints.clone());
        discovery.retry_until_leader_replies();
        discovery.query_absent_members();
        discovery.verify_leaders();
        let mut cluster_status = Self::from_reports(discovery.reports);
        cluster_status.details = query_details(connector, &cluster_status.reports, timeout);
        Ok(cluster_status)
    }
}

struct NodeDiscovery<'a> {
    connector: &'a Connector,
    /// If set, a reply from another ensemble counts as an error.
    cluster: Option<ClusterId>,
    timeout: Duration,
    reports: Vec<NodeReport>,
}

impl NodeDiscovery<'_> {
    fn query(&self, addrs: &[String]) -> Vec<NodeReport> {
        let mut reports = query_all(self.connector, addrs, self.timeout);
        for report in &mut reports {
            if let Ok(status) = &report.said
                && let Some(reported) = status.membership.cluster()
                && self.cluster.is_some_and(|expected| expected != reported)
            {
                report.said = Err(FOREIGN_NODE_ERROR.to_owned());
            }
        }
        reports
    }

    fn was_queried(&self, addr: &str) -> bool {
        self.reports.iter().any(|report| report.addr == addr)
    }

    /// Queries `addrs`, and then the nodes that the replies name.
    fn query_transitively(&mut self, mut addrs: Vec<String>) {
        for _ in 0..MAX_DISCOVERY_ROUNDS {
            addrs.retain(|addr| !self.was_queried(addr));
            addrs.sort_unstable();
            addrs.dedup();
            if addrs.is_empty() {
                break;
            }
            self.reports.extend(self.query(&addrs));
            addrs = self.reports.iter().flat_map(advertised_addresses).collect();
        }
    }

    /// If several nodes share one address, each connection can reach a different node. So connect
    /// again until the leader replies.
    fn retry_until_leader_replies(&mut self) {
        let deadline = Instant::now() + self.timeout;
        while let Some(addr) = unreached_leader_address(&self.reports)
            && Instant::now() < deadline
        {
            thread::sleep(SHARED_ADDRESS_RETRY_PAUSE);
            let reports = self.query(&[addr]);
            self.reports.extend(reports.into_iter().filter(|report| report.said.is_ok()));
        }
    }

    /// Queries the other members at their addresses in the newest membership. Another ensemble may
    /// have taken over such an address, so replies from its nodes are rejected. A node without an
    /// ensemble is accepted if it has the member's id, because it may be this member after the loss
    /// of its disk.
    fn query_absent_members(&mut self) {
        let cluster = newest_status(&self.reports).and_then(|status| status.membership.cluster());
        let absent = absent_members(&self.reports).into_iter();
        let unqueried = absent.filter(|(_, addr)| !addr.is_empty() && !self.was_queried(addr));
        let (nodes, addrs): (Vec<_>, Vec<_>) =
            unqueried.map(|(node, addr)| (node, addr.to_owned())).unzip();
        for (node, mut report) in nodes.into_iter().zip(self.query(&addrs)) {
            report.said = report.said.and_then(|status| match status.membership.cluster() {
                None if status.node != node => Err("a node without data answers there".to_owned()),
                Some(reported) if Some(reported) != cluster => Err(FOREIGN_NODE_ERROR.to_owned()),
                _ => Ok(status),
            });
            self.reports.push(report);
        }
    }

    /// The replies were sent at different times, so a change of the leader can look like two
    /// leaders.
    fn verify_leaders(&mut self) {
        let leaders = self.reports.iter().filter(|report| is_leader(report));
        let addrs: Vec<_> = leaders.map(|report| report.addr.clone()).collect();
        if addrs.len() > 1 {
            self.reports.retain(|report| !is_leader(report));
            self.reports.extend(self.query(&addrs));
        }
    }
}

/// Queries all addresses at the same time.
fn query_all(connector: &Connector, addrs: &[String], timeout: Duration) -> Vec<NodeReport> {
    thread::scope(|scope| {
        let threads: Vec<_> = addrs
            .iter()
            .map(|addr| scope.spawn(move || query_node(connector, addr, timeout)))
            .collect();
        let results = threads.into_iter().map(|thread| {
            let panicked = |_| Err("asking it failed; this is a bug".to_owned());
            thread.join().unwrap_or_else(panicked)
        });
        let pairs = addrs.iter().cloned().zip(results);
        pairs.map(|(addr, status)| NodeReport { addr, said: status }).collect()
    })
}

fn query_node(connector: &Connector, addr: &str, timeout: Duration) -> Result<Status, String> {
    request_status(connector, addr, timeout).map_err(|error| {
        let reason = summarize_client_error(&error);
        // A node that waits to be added to an ensemble refuses all client requests with `NoLeader`.
        let refusal = ClientError::Refused(RefuseReason::NoLeader).to_string();
        if refusal.ends_with(&reason) && identify_with(connector, addr, timeout).is_ok() {
            NOT_JOINED_ERROR.to_owned()
        } else {
            reason
        }
    })
}

/// Describes an error briefly, to fit into a table.
fn summarize_client_error(error: &ClientError) -> String {
    match error {
        ClientError::Tls(_) => format!("{REFUSAL_PREFIX}{}", describe_cause(error)),
        ClientError::TlsRequired => format!("{REFUSAL_PREFIX}it requires TLS"),
        ClientError::AuthenticationRequired => {
            format!("{REFUSAL_PREFIX}it requires a valid certificate or token")
        }
        ClientError::PermissionDenied => format!("{REFUSAL_PREFIX}the certificate names no user"),
        ClientError::Unreachable(failures) | ClientError::Timeout(_, failures)
            if failures.0.len() == 1 =>
        {
            failures.0.iter().map(|(_, reason)| reason.clone()).collect()
        }
        ClientError::Unreachable(failures) => failures.to_string(),
        ClientError::Timeout(after, _) => format!("no answer within {after:?}"),
        error => error.to_string(),
    }
}
