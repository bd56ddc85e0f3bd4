//! What the clients of one program have learned about their ensemble.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use zabkeeper_core::types::{ClusterId, Txid};
use zabkeeper_core::zab::Status;

/// What clients have learned about their ensemble: its id, and the addresses of its current
/// members. Clones share their content.
///
/// All nodes in a program's endpoints may be replaced while it runs. A client follows the ensemble
/// to the new nodes, but a client that starts later knows only the endpoints. So a program that
/// creates clients repeatedly should give them the same cache, for example with
/// [`Client::connect_with`](crate::Client::connect_with). [`kv::Client`](crate::kv::Client) does
/// this for its locks and watches.
///
/// Use a cache only for clients that have the same endpoints.
#[derive(Clone, Debug, Default)]
pub struct MemberCache(Arc<Mutex<CacheState>>);

#[derive(Debug, Default)]
struct CacheState {
    /// The report with the newest membership of the ensemble that the clients use.
    newest_report: Option<NodeReport>,
    /// The members' addresses in the first report.
    initial_member_addresses: Vec<String>,
    /// True if the last comparison of the endpoints has found different ensembles.
    has_mixed_ensembles: bool,
}

/// What a node has reported about its ensemble.
#[derive(Clone, Debug)]
pub(crate) struct NodeReport {
    /// Names the node in error messages.
    pub(crate) endpoint: String,
    pub(crate) cluster: ClusterId,
    /// The version of the node's committed membership.
    pub(crate) membership_version: Txid,
    pub(crate) is_serving: bool,
    /// The members' addresses for clients.
    pub(crate) addresses: Vec<String>,
}

impl NodeReport {
    /// `None` if the node does not belong to an ensemble yet.
    pub(crate) fn new(endpoint: String, status: &Status) -> Option<Self> {
        let membership = &status.membership;
        let addresses = membership.members().values().map(|member| member.client_addr());
        Some(Self {
            endpoint,
            cluster: membership.cluster()?,
            membership_version: membership.version(),
            is_serving: status.role.is_serving(),
            addresses: addresses.filter(|it| !it.is_empty()).map(str::to_owned).collect(),
        })
    }
}

impl MemberCache {
    /// Creates an empty cache.
    pub fn new() -> Self {
        Self::default()
    }

    fn state(&self) -> MutexGuard<'_, CacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The ensemble that the clients use. `None` until a node has been accepted.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.state().newest_report.as_ref().map(|newest_report| newest_report.cluster)
    }

    /// Makes the ensemble of this node the one that the clients use.
    pub(crate) fn adopt_ensemble(&self, report: &NodeReport) {
        let mut state = self.state();
        state.has_mixed_ensembles = false;
        match &state.newest_report {
            None => state.initial_member_addresses.clone_from(&report.addresses),
            // Another client may have learned a newer membership in the meantime.
            Some(newest_report) if newest_report.cluster == report.cluster => return,
            Some(_) => {}
        }
        state.newest_report = Some(report.clone());
    }

    /// Records the members that a node has reported, unless they are outdated or belong to another
    /// ensemble.
    pub(crate) fn update(&self, report: &NodeReport) {
        if let Some(newest_report) = &mut self.state().newest_report
            && newest_report.cluster == report.cluster
            && newest_report.membership_version <= report.membership_version
        {
            newest_report.clone_from(report);
        }
    }

    /// The endpoint of a node that has reported a newer membership of the same ensemble, if there
    /// is one.
    pub(crate) fn endpoint_with_newer_membership(&self, report: &NodeReport) -> Option<String> {
        let state = self.state();
        let newest_report = state.newest_report.as_ref()?;
        let is_newer = newest_report.cluster == report.cluster
            && newest_report.membership_version > report.membership_version;
        is_newer.then(|| newest_report.endpoint.clone())
    }

    pub(crate) fn record_mixed_ensembles(&self) {
        self.state().has_mixed_ensembles = true;
    }

    pub(crate) fn has_mixed_ensembles(&self) -> bool {
        self.state().has_mixed_ensembles
    }

    /// True if this address belonged to a member at first, and no longer does.
    pub(crate) fn is_removed(&self, address: &String) -> bool {
        let state = self.state();
        let is_member =
            state.newest_report.as_ref().is_some_and(|it| it.addresses.contains(address));
        state.initial_member_addresses.contains(address) && !is_member
    }

    pub(crate) fn members_missing_from(&self, endpoints: &[String]) -> Vec<String> {
        let state = self.state();
        let addresses =
            state.newest_report.iter().flat_map(|newest_report| &newest_report.addresses);
        addresses.filter(|address| !endpoints.contains(address)).cloned().collect()
    }

    /// The current members that are not among the endpoints. A client may be unable to reach the
    /// addresses that nodes report. So the list is empty unless members seem to have been replaced.
    pub fn new_members(&self, endpoints: &[String]) -> Vec<String> {
        let state = self.state();
        let Some(NodeReport { addresses, .. }) = &state.newest_report else { return Vec::new() };
        // If no endpoint is a member, all of them may belong to a load balancer. But if some
        // endpoints are members, the others were probably replaced before the client started.
        let is_member = |endpoint: &String| addresses.contains(endpoint);
        let is_replaced = endpoints.iter().any(is_member) && !endpoints.iter().all(is_member);
        if state.initial_member_addresses == *addresses && !is_replaced {
            return Vec::new();
        }
        addresses.iter().filter(|address| !endpoints.contains(address)).cloned().collect()
    }
}
