//! Decides whether the client may use a node that has answered on a new connection.
//!
//! Endpoints that belong to different ensembles would let clients miss writes, and let two of them
//! hold the same lock. So before the client uses an ensemble for the first time, it asks all
//! endpoints that the node's member list does not name. Usually there are none. An endpoint that
//! does not answer in time, or belongs to no ensemble yet, is ignored.
//!
//! An old copy of a node has the id of its ensemble, but an older membership. So the client never
//! uses a node whose membership is older than one that it has seen.

use super::endpoints::Endpoints;
use super::probe::{ProbeEndpoint, ProbeTargets, StatusProbe};
use crate::error::FailedEndpoints;
use crate::member_cache::{MemberCache, NodeReport};
use crate::net::connector::Connector;
use crate::net::resolver::Resolver;
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_core::types::ConnId;

/// Maximum time for which endpoints that do not answer can delay the first request.
const MAX_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The probe gets at most this fraction of the time limit for a request.
const PROBE_TIMEOUT_DIVISOR: u32 = 3;

/// A node that has answered on a new connection, and has not been accepted yet.
#[derive(Debug)]
pub(crate) struct CandidateNode {
    pub(super) conn: ConnId,
    pub(super) report: NodeReport,
    /// The name by which the node was reached.
    pub(super) name: String,
    pub(super) addr: SocketAddr,
}

#[derive(Debug)]
pub(super) enum AdmissionVerdict {
    Accept,
    /// The other endpoints are being asked.
    Wait,
    /// The node has no leader, and does not belong to the client's ensemble. It may have been
    /// started with the wrong disk, so it can only answer requests about itself.
    StatusOnly,
    /// The client must use another node, for this reason.
    Skip(String),
    /// The endpoints belong to different ensembles, and the client cannot tell which is right.
    Refuse(FailedEndpoints),
}

#[derive(Debug)]
pub(super) struct NodeAdmission {
    cache: MemberCache,
    pub(super) connector: Connector,
    probe_timeout: Duration,
    /// The comparison in progress. It continues if the connection that has begun it is closed, so
    /// that the next connection need not wait as long.
    comparison: Option<EnsembleComparison>,
}

#[derive(Debug)]
struct EnsembleComparison {
    candidate: NodeReport,
    /// Asks the endpoints.
    endpoint_probe: Option<StatusProbe>,
    /// Asks the members of the client's present ensemble that are not among the endpoints.
    member_probe: Option<StatusProbe>,
    reports: Vec<NodeReport>,
}

impl NodeAdmission {
    pub(super) fn new(cache: MemberCache, connector: Connector, request_timeout: Duration) -> Self {
        let probe_timeout = MAX_PROBE_TIMEOUT.min(request_timeout / PROBE_TIMEOUT_DIVISOR);
        Self { cache, connector, probe_timeout, comparison: None }
    }

    /// The time after which [`NodeAdmission::decide`] no longer returns [`AdmissionVerdict::Wait`].
    pub(super) fn remaining_probe_time(&self) -> Option<Duration> {
        let EnsembleComparison { endpoint_probe, member_probe, .. } = self.comparison.as_ref()?;
        endpoint_probe.iter().chain(member_probe).map(StatusProbe::remaining_time).max()
    }

    pub(super) fn decide(
        &mut self,
        candidate: &CandidateNode,
        endpoints: &Endpoints,
        resolver: &Resolver,
    ) -> AdmissionVerdict {
        let report = &candidate.report;
        loop {
            match self.cache.cluster() {
                Some(cluster) if cluster == report.cluster => {
                    self.comparison = None;
                    return self.decide_on_member(report);
                }
                Some(_) if !report.is_serving => return AdmissionVerdict::StatusOnly,
                _ => {}
            }
            let comparison = self.comparison.take();
            let mut comparison = comparison
                .unwrap_or_else(|| self.start_ensemble_comparison(candidate, endpoints, resolver));
            if !comparison.poll(&self.cache) {
                self.comparison = Some(comparison);
                return AdmissionVerdict::Wait;
            }
            if let Some(conflict) = self.finish_ensemble_comparison(comparison) {
                return conflict;
            }
        }
    }

    fn decide_on_member(&self, report: &NodeReport) -> AdmissionVerdict {
        self.cache.update(report);
        match self.cache.endpoint_with_newer_membership(report) {
            None => AdmissionVerdict::Accept,
            Some(other) => AdmissionVerdict::Skip(format!(
                "its member list is older than that of {other}; it lags behind, or runs with an \
                 old copy of its data"
            )),
        }
    }

    fn start_ensemble_comparison(
        &self,
        candidate: &CandidateNode,
        endpoints: &Endpoints,
        resolver: &Resolver,
    ) -> EnsembleComparison {
        // Once the client has seen two ensembles, it no longer relies on the member list of either.
        let distrusts_member_list =
            self.cache.cluster().is_some() || self.cache.has_mixed_ensembles();
        let listed =
            if distrusts_member_list { &[] } else { candidate.report.addresses.as_slice() };
        let start_probe = |targets: ProbeTargets| {
            let is_needed = !targets.endpoints.is_empty();
            is_needed.then(|| {
                StatusProbe::start(
                    targets,
                    self.probe_timeout,
                    self.connector.clone(),
                    resolver.lookup_fn(),
                    resolver.waker(),
                )
            })
        };
        let addrs = resolver.cached_addresses(&candidate.name);
        let members = endpoints
            .other_members()
            .unlisted_addresses()
            .into_iter()
            .map(ProbeEndpoint::unresolved)
            .collect();
        EnsembleComparison {
            candidate: candidate.report.clone(),
            endpoint_probe: start_probe(unlisted_probe_targets(
                candidate,
                addrs,
                endpoints.names(),
                listed,
            )),
            member_probe: start_probe(ProbeTargets {
                endpoints: members,
                excluded_addrs: vec![candidate.addr],
            }),
            reports: Vec::new(),
        }
    }

    /// Adopts the ensemble of the compared node, or returns the verdict if there are several
    /// ensembles.
    fn finish_ensemble_comparison(
        &self,
        comparison: EnsembleComparison,
    ) -> Option<AdmissionVerdict> {
        let EnsembleComparison { candidate, mut reports, .. } = comparison;
        if reports.iter().all(|report| report.cluster == candidate.cluster) {
            self.cache.adopt_ensemble(&candidate);
            for report in &reports {
                self.cache.update(report);
            }
            return None;
        }
        self.cache.record_mixed_ensembles();
        let current_cluster = self.cache.cluster();
        if let Some(member) = reports.iter().find(|report| Some(report.cluster) == current_cluster)
        {
            let reason = format!("it belongs to another ensemble than {}", member.endpoint);
            return Some(AdmissionVerdict::Skip(reason));
        }
        reports.push(candidate);
        reports.sort_by(|a, b| a.endpoint.cmp(&b.endpoint));
        let describe =
            |report: NodeReport| (report.endpoint, format!("ensemble {}", report.cluster));
        Some(AdmissionVerdict::Refuse(FailedEndpoints(reports.into_iter().map(describe).collect())))
    }
}

impl EnsembleComparison {
    /// Collects the reports. Returns true once no further report is expected.
    fn poll(&mut self, cache: &MemberCache) -> bool {
        if let Some(reports) = self.endpoint_probe.as_mut().and_then(StatusProbe::poll) {
            self.endpoint_probe = None;
            self.reports.extend(reports);
        }
        if let Some(mut reports) = self.member_probe.as_mut().and_then(StatusProbe::poll) {
            self.member_probe = None;
            // The user has not listed these nodes, so they only matter if they prove that the
            // present ensemble still works.
            reports.retain(|report| report.is_serving && Some(report.cluster) == cache.cluster());
            self.reports.extend(reports);
        }
        self.endpoint_probe.is_none() && self.member_probe.is_none()
    }
}

/// The nodes that the member addresses in `listed` do not account for. `addrs` are the addresses of
/// the name by which the candidate was reached.
fn unlisted_probe_targets(
    candidate: &CandidateNode,
    mut addrs: Vec<SocketAddr>,
    endpoints: &[String],
    listed: &[String],
) -> ProbeTargets {
    let mut excluded: Vec<SocketAddr> = listed.iter().filter_map(|it| it.parse().ok()).collect();
    excluded.push(candidate.addr);
    let others = endpoints.iter().filter(|it| **it != candidate.name && !listed.contains(it));
    let mut targets: Vec<_> = others.cloned().map(ProbeEndpoint::unresolved).collect();
    // Addresses of the other family lead to the same machines.
    addrs.retain(|addr| addr.is_ipv4() == candidate.addr.is_ipv4());
    // Several members can have the same name, such as that of a service.
    let members_with_name = listed.iter().filter(|it| **it == candidate.name).count();
    if addrs.len() > members_with_name && addrs.iter().any(|addr| !excluded.contains(addr)) {
        targets.push(ProbeEndpoint { name: candidate.name.clone(), addrs: Some(addrs) });
    }
    ProbeTargets { endpoints: targets, excluded_addrs: excluded }
}

#[cfg(test)]
mod tests;
