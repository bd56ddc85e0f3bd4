//! The endpoints of a client with their recent failures, and the current members of the ensemble.

use crate::error::{ClientError, FailedEndpoints, describe_denial, describe_refusal};
use crate::member_cache::MemberCache;
use crate::net::connector::is_misconfiguration;
use crate::random;
use rand::RngExt;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_tree::api::Refusal;
use zabkeeper_tree::client::USERS_UNSUPPORTED_MESSAGE;

/// Maximum number of tried addresses to remember for each endpoint.
const MAX_TRIED_ADDRESSES: usize = 64;

/// All endpoints of a client.
///
/// All nodes of the ensemble may be replaced while the client runs. So the client remembers the
/// newest members that a node has reported. If an endpoint fails, and members seem to have
/// been replaced, the client also tries the addresses of the current members.
#[derive(Debug)]
pub(crate) struct Endpoints {
    list: Vec<Endpoint>,
    other_members: OtherMembers,
    /// A random index of the first other member to try, so that successive clients do not all begin
    /// with the same one.
    first_member_index: usize,
}

/// The current members that are not among the endpoints of a client. All threads of the program can
/// read them.
#[derive(Clone, Debug)]
pub(crate) struct OtherMembers {
    cache: MemberCache,
    endpoints: Arc<[String]>,
    /// True if the client may also connect to members that are not among its endpoints.
    follows_members: bool,
}

impl OtherMembers {
    pub(crate) fn replacement_addresses(&self) -> Vec<String> {
        if self.follows_members { self.cache.new_members(&self.endpoints) } else { Vec::new() }
    }

    /// Like [`OtherMembers::replacement_addresses`], but even if no member has been replaced.
    pub(crate) fn unlisted_addresses(&self) -> Vec<String> {
        if self.follows_members {
            self.cache.members_missing_from(&self.endpoints)
        } else {
            Vec::new()
        }
    }
}

#[derive(Debug)]
struct Endpoint {
    name: String,
    last_failure: Option<EndpointFailure>,
    /// The address to which the client last tried to connect: the endpoint itself, or another
    /// member.
    last_target_address: String,
    failure_count: usize,
    /// The addresses that the client has tried. The most recently tried one is the last.
    tried_addrs: Vec<SocketAddr>,
}

/// The reason why an endpoint failed recently.
#[derive(Debug)]
pub(crate) enum EndpointFailure {
    /// The endpoint could not be reached.
    Connect(String),
    /// The node closed or rejected the connection.
    Lost(String),
    /// The node has refused the handshake, for a reason that may pass.
    Refused(Refusal),
    /// The node sent invalid data.
    Invalid(String),
    /// The node has refused the client's credentials, or their absence.
    Denied(Refusal, &'static str),
    /// The TLS handshake has failed because of a certificate or a setting.
    Tls(String),
}

impl EndpointFailure {
    pub(crate) fn from_io_error(error: &io::Error) -> Self {
        let reason = error.to_string();
        if is_misconfiguration(error) { Self::Tls(reason) } else { Self::Lost(reason) }
    }

    /// The failure for a refused handshake.
    pub(crate) fn from_refusal(reason: Refusal) -> Self {
        match describe_denial(reason) {
            Some(text) => Self::Denied(reason, text),
            None if reason == Refusal::Unsupported => {
                Self::Denied(reason, USERS_UNSUPPORTED_MESSAGE)
            }
            None => Self::Refused(reason),
        }
    }

    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Connect(reason)
            | Self::Lost(reason)
            | Self::Invalid(reason)
            | Self::Tls(reason) => reason,
            Self::Denied(_, reason) => reason,
            Self::Refused(reason) => describe_refusal((*reason).into()),
        }
    }

    /// The refusal that the state machine is given, if waiting would not help.
    pub(crate) const fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Denied(reason, _) => Some(*reason),
            Self::Tls(_) => Some(Refusal::AuthenticationRequired),
            Self::Connect(_) | Self::Lost(_) | Self::Refused(_) | Self::Invalid(_) => None,
        }
    }
}

impl Endpoints {
    /// Creates the list of endpoints. If `follows_members` is true, the client may also connect to
    /// other members of the ensemble.
    pub(crate) fn new(names: Vec<String>, follows_members: bool, cache: MemberCache) -> Self {
        let endpoint = |name: &String| {
            // An endpoint whose node is known to be removed counts as having failed once.
            let failure_count = usize::from(cache.is_removed(name));
            Endpoint {
                name: name.clone(),
                last_failure: None,
                last_target_address: name.clone(),
                failure_count,
                tried_addrs: Vec::new(),
            }
        };
        let list = names.iter().map(endpoint).collect();
        let first_member_index = random::new_rng().random::<u16>().into();
        Self {
            list,
            other_members: OtherMembers { cache, endpoints: names.into(), follows_members },
            first_member_index,
        }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.other_members.endpoints
    }

    pub(crate) const fn other_members(&self) -> &OtherMembers {
        &self.other_members
    }

    /// The address to try next for an endpoint. If the members have changed, the node at the
    /// endpoint may have been removed. So after a failure, the attempts alternate between another
    /// member and the endpoint.
    pub(crate) fn next_target_address(&mut self, index: usize) -> Option<String> {
        let other_members = self.other_members.replacement_addresses();
        let endpoint = self.list.get_mut(index)?;
        let member_index = self.first_member_index + endpoint.failure_count / 2 + index;
        let target = match other_members.get(member_index % other_members.len().max(1)) {
            Some(member) if endpoint.failure_count % 2 == 1 => member,
            _ => &endpoint.name,
        };
        endpoint.last_target_address.clone_from(target);
        Some(endpoint.last_target_address.clone())
    }

    /// Sorts the addresses of an endpoint's name: untried addresses come first, and the most
    /// recently tried one comes last. So if the name resolves to several nodes, the client does not
    /// immediately return to a node that has no leader.
    pub(crate) fn sort_by_least_recently_tried(
        &mut self,
        index: usize,
        addrs: &mut VecDeque<SocketAddr>,
    ) {
        let Some(Endpoint { tried_addrs, .. }) = self.list.get(index) else { return };
        let rank =
            |addr: &SocketAddr| tried_addrs.iter().position(|it| it == addr).map(|at| at + 1);
        addrs.make_contiguous().sort_by_key(rank);
        if let Some(first) = addrs.front() {
            self.record_attempt(index, *first);
        }
    }

    /// Records that the client has tried an address of an endpoint's name.
    pub(crate) fn record_attempt(&mut self, index: usize, addr: SocketAddr) {
        let Some(Endpoint { tried_addrs, .. }) = self.list.get_mut(index) else { return };
        tried_addrs.retain(|it| *it != addr);
        tried_addrs.push(addr);
        tried_addrs.drain(..tried_addrs.len().saturating_sub(MAX_TRIED_ADDRESSES));
    }

    /// The address of the last attempt.
    pub(crate) fn last_target_address(&self, index: usize) -> &str {
        self.list.get(index).map_or("", |endpoint| &endpoint.last_target_address)
    }

    pub(crate) fn clear_failures(&mut self) {
        for endpoint in &mut self.list {
            endpoint.last_failure = None;
        }
    }

    pub(crate) fn record_success(&mut self, index: usize) {
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.last_failure = None;
        }
    }

    /// Makes the next attempt use another address, because the node answers but cannot serve.
    pub(crate) fn rotate_target_address(&mut self, index: usize) {
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.failure_count += 1;
        }
    }

    pub(crate) fn record_failure(&mut self, index: usize, failure: EndpointFailure) {
        // A denial is reported once all endpoints have failed, so older failures must not count.
        if failure.refusal().is_some() && self.denial().is_none() {
            self.clear_failures();
        }
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.failure_count += 1;
            // Keep the endpoint's own error rather than the error of another member, because the
            // user has configured only the endpoint.
            // A denial concerns the client, so it matters at any member.
            let is_own = endpoint.last_target_address == endpoint.name;
            if is_own || endpoint.last_failure.is_none() || failure.refusal().is_some() {
                endpoint.last_failure = Some(failure);
            }
        }
    }

    /// Called when a node has accepted the client, after which earlier denials explain nothing.
    pub(crate) fn forget_denials(&mut self) {
        for endpoint in &mut self.list {
            endpoint.last_failure.take_if(|failure| failure.refusal().is_some());
        }
    }

    /// The error to report if a node and the client have not accepted each other since the client
    /// was last connected.
    pub(crate) fn denial(&self) -> Option<ClientError> {
        let mut failures = self.list.iter().filter_map(|endpoint| endpoint.last_failure.as_ref());
        failures.find_map(|failure| match failure {
            EndpointFailure::Tls(_) => Some(ClientError::Tls(self.failed_endpoints())),
            EndpointFailure::Denied(Refusal::Unsupported, text) => {
                Some(ClientError::Invalid((*text).to_owned()))
            }
            failure => failure.refusal().map(ClientError::from),
        })
    }

    /// The reason why the first endpoint has refused the last handshake, unless it is a denial.
    pub(crate) fn handshake_refusal(&self) -> Option<Refusal> {
        match self.list.first()?.last_failure {
            Some(EndpointFailure::Refused(reason)) => Some(reason),
            _ => None,
        }
    }

    /// If the last attempt at every endpoint has failed, returns the error to report without
    /// waiting for the time limit. Otherwise, returns `None`.
    pub(crate) fn fail_fast_error(&self) -> Option<ClientError> {
        let all_failed = self.list.iter().all(|endpoint| endpoint.last_failure.is_some());
        all_failed.then(|| match self.timeout_error(Duration::ZERO) {
            ClientError::Timeout(_, failed) => ClientError::Unreachable(failed),
            error => error,
        })
    }

    /// Describes what a request is waiting for. `timeout` is its time limit.
    pub(crate) fn slow_call_message(&self, timeout: Duration) -> String {
        let failed = self.failed_endpoints();
        if failed.0.is_empty() {
            format!("waiting for an answer for up to {timeout:?}")
        } else {
            format!("no answer yet ({failed}); retrying for up to {timeout:?}")
        }
    }

    fn failed_endpoints(&self) -> FailedEndpoints {
        let failures = self.list.iter().filter_map(|Endpoint { name, last_failure, .. }| {
            Some((name.clone(), last_failure.as_ref()?.reason().to_owned()))
        });
        FailedEndpoints(failures.collect())
    }

    /// The error of a request that was not answered in time.
    pub(crate) fn timeout_error(&self, timeout: Duration) -> ClientError {
        if let Some(denial) = self.denial() {
            return denial;
        }
        let failures = || self.list.iter().map(|endpoint| endpoint.last_failure.as_ref());
        // Report invalid data only if all endpoints sent it: a single endpoint may belong to
        // another program.
        let all_invalid = failures().all(|it| matches!(it, Some(EndpointFailure::Invalid(_))));
        if all_invalid && let Some(Some(failure)) = failures().next_back() {
            return ClientError::Invalid(failure.reason().to_owned());
        }
        let any_reached = failures().any(|it| {
            matches!(it, None | Some(EndpointFailure::Lost(_) | EndpointFailure::Refused(_)))
        });
        if any_reached {
            ClientError::Timeout(timeout, self.failed_endpoints())
        } else {
            ClientError::Unreachable(self.failed_endpoints())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member_cache::NodeReport;
    use zabkeeper_core::types::{ClusterId, Txid};

    fn endpoints(names: &[&str], follows_members: bool, cache: &MemberCache) -> Endpoints {
        Endpoints::new(
            names.iter().map(ToString::to_string).collect(),
            follows_members,
            cache.clone(),
        )
    }

    fn report_members(cache: &MemberCache, addresses: &[&str]) {
        let report = NodeReport {
            endpoint: String::new(),
            cluster: ClusterId::new(1),
            membership_version: Txid::ZERO,
            is_serving: true,
            addresses: addresses.iter().map(ToString::to_string).collect(),
        };
        cache.adopt_ensemble(&report);
        cache.update(&report);
    }

    /// Makes five attempts that all fail. Returns the addresses that were tried.
    fn addresses_of_failed_attempts(endpoints: &mut Endpoints) -> Vec<String> {
        let attempt = |_| {
            let next = endpoints.next_target_address(0).unwrap();
            endpoints.record_failure(0, EndpointFailure::Connect(String::new()));
            next
        };
        (0..5).map(attempt).collect()
    }

    #[test]
    fn new_members_and_failing_endpoints_are_tried_in_turn() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        report_members(&cache, &["a:1", "b:1"]);
        assert_eq!(addresses_of_failed_attempts(&mut endpoints), ["a:1"; 5], "nothing has changed");
        let published = endpoints.other_members().clone();
        assert!(published.replacement_addresses().is_empty());
        report_members(&cache, &["b:1", "c:1"]);
        assert_eq!(published.replacement_addresses(), ["b:1", "c:1"]);
        let targets = addresses_of_failed_attempts(&mut endpoints);
        assert!(["a:1", "b:1", "c:1"].iter().all(|it| targets.iter().any(|name| name == it)));
    }

    #[test]
    fn attempts_begin_with_least_recently_tried_address() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        let all_addrs: Vec<SocketAddr> =
            (1..=3).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let mut attempt = |addrs: &[usize]| {
            let mut addrs = addrs.iter().map(|index| all_addrs[*index]).collect();
            endpoints.sort_by_least_recently_tried(0, &mut addrs);
            addrs[0].port()
        };
        assert_eq!([attempt(&[0, 1, 2]), attempt(&[0, 1, 2]), attempt(&[0, 1, 2])], [1, 2, 3]);
        assert_eq!([attempt(&[2, 0, 1]), attempt(&[0, 1, 2]), attempt(&[1, 2, 0])], [1, 2, 3]);
    }

    #[test]
    fn client_tries_replacement_members_cached_before_its_start() {
        let targets_for = |members: &[&str]| {
            let cache = MemberCache::new();
            let mut endpoints = endpoints(&["a:1", "b:1"], true, &cache);
            report_members(&cache, members);
            addresses_of_failed_attempts(&mut endpoints)
        };
        assert_eq!(targets_for(&["b:1", "c:1"]), ["a:1", "c:1", "a:1", "c:1", "a:1"]);
        assert_eq!(targets_for(&["a:1", "b:1", "c:1"]), ["a:1"; 5], "no endpoint was replaced");
        assert_eq!(targets_for(&["c:1", "d:1"]), ["a:1"; 5], "the endpoints may be load balancers");
    }

    #[test]
    fn new_client_tries_replacement_member_first() {
        let cache = MemberCache::new();
        report_members(&cache, &["a:1"]);
        report_members(&cache, &["b:1"]);
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        assert_eq!(
            addresses_of_failed_attempts(&mut endpoints),
            ["b:1", "a:1", "b:1", "a:1", "b:1"]
        );
    }

    #[test]
    fn client_that_does_not_follow_members_keeps_its_endpoint() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], false, &cache);
        report_members(&cache, &["a:1"]);
        report_members(&cache, &["b:1"]);
        assert_eq!(addresses_of_failed_attempts(&mut endpoints), ["a:1"; 5]);
    }
}
