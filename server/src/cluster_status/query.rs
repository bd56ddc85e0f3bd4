//! Finds all nodes of an ensemble, and queries their status.

use super::reports::{
    NodeReport, absent_members, advertised_addresses, is_leader, newest_status,
    unreached_leader_address,
};
use super::server_lines::ask_waiting_node;
use super::summary::ClusterStatus;
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::{Connector, StatusError};
use zabkeeper_client::{Client, ClientError, ClientOptions, Options};
use zabkeeper_core::types::{ClusterId, Incarnation};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;
use zabkeeper_runtime_mio::parts::Observation;

/// Maximum time to wait for a node. A healthy node replies immediately.
pub(super) const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two requests to an address that several nodes share.
const SHARED_ADDRESS_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of rounds of status requests. The first round queries the endpoints, and each
/// later round queries the nodes that earlier replies have named.
const MAX_DISCOVERY_ROUNDS: usize = 3;
/// The error for an address at which a node of another ensemble replies.
const FOREIGN_NODE_ERROR: &str = "a node of another ensemble answers there";
/// The error for a server that says what it waits for. It may have data, and need not be added.
const WAITING_ERROR: &str = "it waits before it starts";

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
        let mut discovery = NodeDiscovery {
            connector,
            cluster,
            timeout,
            reports,
            details: BTreeMap::new(),
            has_denial: false,
            waiting: BTreeMap::new(),
        };
        discovery.query_transitively(options.endpoints.clone());
        discovery.retry_until_leader_replies();
        discovery.query_absent_members();
        discovery.verify_leaders();
        let NodeDiscovery { reports, details, has_denial, waiting, .. } = discovery;
        Ok(Self { details, has_denial, waiting, ..Self::from_reports(reports) })
    }
}

struct NodeDiscovery<'a> {
    connector: &'a Connector,
    /// If set, a reply from another ensemble counts as an error.
    cluster: Option<ClusterId>,
    timeout: Duration,
    reports: Vec<NodeReport>,
    details: BTreeMap<Incarnation, StatusDetails>,
    has_denial: bool,
    waiting: BTreeMap<String, String>,
}

impl NodeDiscovery<'_> {
    /// Queries all addresses at the same time.
    fn query(&mut self, addrs: &[String]) -> Vec<NodeReport> {
        let Self { connector, timeout, .. } = *self;
        let replies: Vec<_> = thread::scope(|scope| {
            let spawn = |addr| scope.spawn(move || connector.request_status(addr, timeout));
            let threads: Vec<_> = addrs.iter().map(String::as_str).map(spawn).collect();
            threads.into_iter().map(|thread| thread.join()).collect()
        });
        let mut reports = Vec::new();
        for (addr, reply) in addrs.iter().cloned().zip(replies) {
            let said = match reply {
                Ok(Ok((status, _))) if self.is_foreign(&status) => {
                    Err(FOREIGN_NODE_ERROR.to_owned())
                }
                Ok(Ok((status, details))) => {
                    self.details.insert(status.incarnation, details);
                    Ok(status)
                }
                Ok(Err(error)) => {
                    self.has_denial |= matches!(&error, StatusError::Client(it) if it.is_denial());
                    if matches!(error, StatusError::NotJoined)
                        && let Some(reason) = ask_waiting_node(connector, &addr, timeout)
                    {
                        self.waiting.insert(addr.clone(), reason);
                        Err(WAITING_ERROR.to_owned())
                    } else {
                        Err(summarize_error(&error))
                    }
                }
                Err(_) => Err("asking it failed; this is a bug".to_owned()),
            };
            reports.push(NodeReport { addr, said });
        }
        reports
    }

    fn is_foreign(&self, status: &Status) -> bool {
        self.cluster.zip(status.membership.cluster()).is_some_and(|(own, other)| own != other)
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
            let reports = self.query(&addrs);
            self.reports.extend(reports);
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
            let reports = self.query(&addrs);
            self.reports.extend(reports);
        }
    }
}

/// Describes an error briefly, to fit into a table.
fn summarize_error(error: &StatusError) -> String {
    let StatusError::Client(cause) = error else { return error.to_string() };
    match cause {
        ClientError::Tls(_) => format!("refused: {error}"),
        ClientError::TlsRequired => "refused: it requires TLS".to_owned(),
        ClientError::AuthenticationRequired => {
            "refused: it requires a valid certificate or token".to_owned()
        }
        ClientError::PermissionDenied => "refused: the certificate names no user".to_owned(),
        ClientError::Timeout(after, failures) if failures.0.is_empty() => {
            format!("no answer within {after:?}")
        }
        _ => error.to_string(),
    }
}
