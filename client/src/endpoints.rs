//! The endpoints of a client with their recent failures, and the current members of the ensemble.

use super::member_cache::MemberCache;
use super::{ClientError, Tried, random};
use rand::RngExt;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of tried addresses to remember for each endpoint.
const TRIED: usize = 64;

/// All endpoints of a client.
///
/// All nodes of the ensemble may be replaced while the client runs. So the client remembers the
/// newest members that a node has reported. If an endpoint fails, and members seem to have
/// been replaced, the client also tries the addresses of the current members.
#[derive(Debug)]
pub(super) struct Endpoints {
    list: Vec<Endpoint>,
    others: Others,
    /// A random index of the first other member to try, so that successive clients do not all begin
    /// with the same one.
    first_other: usize,
}

/// The current members that are not among the endpoints of a client. All threads of the program can
/// read them.
#[derive(Clone, Debug)]
pub(super) struct Others {
    cache: MemberCache,
    endpoints: Arc<[String]>,
    /// True if the client may also connect to members that are not among its endpoints.
    follows: bool,
}

impl Others {
    pub(super) fn get(&self) -> Vec<String> {
        if self.follows { self.cache.new_members(&self.endpoints) } else { Vec::new() }
    }

    /// Like [`Others::get`], but even if no member has been replaced.
    pub(super) fn all(&self) -> Vec<String> {
        if self.follows { self.cache.unlisted_members(&self.endpoints) } else { Vec::new() }
    }
}

#[derive(Debug)]
struct Endpoint {
    name: String,
    trouble: Option<Trouble>,
    /// The address to which the client last tried to connect: the endpoint itself, or another
    /// member.
    used: String,
    failures: usize,
    /// The addresses that the client has tried. The most recently tried one is the last.
    tried: Vec<SocketAddr>,
}

/// The reason why an endpoint failed recently.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The endpoint could not be reached.
    Connect(String),
    /// The node closed or rejected the connection.
    Lost(String),
    /// The node sent invalid data.
    Invalid(String),
}

impl Trouble {
    pub(super) fn text(&self) -> &str {
        let (Self::Connect(why) | Self::Lost(why) | Self::Invalid(why)) = self;
        why
    }
}

impl Endpoints {
    /// Creates the list of endpoints. If `follows` is true, the client may also connect to other
    /// members of the ensemble.
    pub(super) fn new(names: Vec<String>, follows: bool, cache: MemberCache) -> Self {
        let endpoint = |name: &String| {
            // An endpoint whose node is known to be removed counts as having failed once.
            let failures = usize::from(cache.is_removed(name));
            let (name, used) = (name.clone(), name.clone());
            Endpoint { name, trouble: None, used, failures, tried: Vec::new() }
        };
        let list = names.iter().map(endpoint).collect();
        let first_other = random::generator().random::<u16>().into();
        Self { list, others: Others { cache, endpoints: names.into(), follows }, first_other }
    }

    pub(super) fn names(&self) -> &[String] {
        &self.others.endpoints
    }

    pub(super) const fn others(&self) -> &Others {
        &self.others
    }

    /// The address to try next for an endpoint. If the members have changed, the node at the
    /// endpoint may have been removed. So after a failure, the attempts alternate between another
    /// member and the endpoint.
    pub(super) fn next(&mut self, index: usize) -> Option<String> {
        let others = self.others.get();
        let endpoint = self.list.get_mut(index)?;
        let other = match endpoint.failures % 2 {
            1 => {
                others.get((self.first_other + endpoint.failures / 2 + index) % others.len().max(1))
            }
            _ => None,
        };
        endpoint.used.clone_from(other.unwrap_or(&endpoint.name));
        Some(endpoint.used.clone())
    }

    /// Sorts the addresses of an endpoint's name: untried addresses come first, and the most
    /// recently tried one comes last. So if the name resolves to several nodes, the client does not
    /// immediately return to a node that has no leader.
    pub(super) fn sort(&mut self, index: usize, addrs: &mut VecDeque<SocketAddr>) {
        let Some(Endpoint { tried, .. }) = self.list.get(index) else { return };
        let rank = |addr: &SocketAddr| tried.iter().position(|it| it == addr).map(|at| at + 1);
        addrs.make_contiguous().sort_by_key(rank);
        if let Some(first) = addrs.front() {
            self.tried(index, *first);
        }
    }

    /// Records that the client has tried an address of an endpoint's name.
    pub(super) fn tried(&mut self, index: usize, addr: SocketAddr) {
        let Some(Endpoint { tried, .. }) = self.list.get_mut(index) else { return };
        tried.retain(|it| *it != addr);
        tried.push(addr);
        tried.drain(..tried.len().saturating_sub(TRIED));
    }

    /// The address of the last attempt.
    pub(super) fn used(&self, index: usize) -> &str {
        self.list.get(index).map_or("", |endpoint| &endpoint.used)
    }

    pub(super) fn forget_failures(&mut self) {
        self.list.iter_mut().for_each(|endpoint| endpoint.trouble = None);
    }

    pub(super) fn works(&mut self, index: usize) {
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.trouble = None;
        }
    }

    /// Makes the next attempt use another address, because the node answers but cannot serve.
    pub(super) fn rotate(&mut self, index: usize) {
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.failures += 1;
        }
    }

    pub(super) fn failed(&mut self, index: usize, why: Trouble) {
        if let Some(endpoint) = self.list.get_mut(index) {
            endpoint.failures += 1;
            // Keep the endpoint's own error rather than the error of another member, because the
            // user has configured only the endpoint.
            if endpoint.used == endpoint.name || endpoint.trouble.is_none() {
                endpoint.trouble = Some(why);
            }
        }
    }

    /// If the last attempt at every endpoint has failed, returns the error to report without
    /// waiting for the time limit. Otherwise, returns `None`.
    pub(super) fn early_failure(&self) -> Option<ClientError> {
        let all_failed = self.list.iter().all(|e| e.trouble.is_some());
        all_failed.then(|| match self.failure(Duration::ZERO) {
            ClientError::Timeout(_, tried) => ClientError::Unreachable(tried),
            why => why,
        })
    }

    /// Describes what a request is waiting for. `timeout` is its time limit.
    pub(super) fn waits_for(&self, timeout: Duration) -> String {
        let troubles = self.list.iter().filter_map(|Endpoint { name, trouble, .. }| {
            Some((name.clone(), trouble.as_ref()?.text().to_owned()))
        });
        let tried = Tried(troubles.collect());
        match tried.0.is_empty() {
            true => format!("waiting for an answer for up to {timeout:?}"),
            false => format!("no answer yet ({tried}); retrying for up to {timeout:?}"),
        }
    }

    /// The error of a request that was not answered in time.
    pub(super) fn failure(&self, timeout: Duration) -> ClientError {
        let mut tried = Vec::new();
        let mut reached = false;
        let mut invalid = None;
        let mut all_invalid = true;
        for Endpoint { name, trouble, .. } in self.list.iter() {
            all_invalid &= matches!(trouble, Some(Trouble::Invalid(_)));
            let why = match trouble {
                Some(Trouble::Invalid(why)) => {
                    invalid = Some(why);
                    why
                }
                Some(Trouble::Connect(why)) => why,
                Some(Trouble::Lost(why)) => {
                    reached = true;
                    why
                }
                None => {
                    reached = true;
                    continue;
                }
            };
            tried.push((name.clone(), why.clone()));
        }
        match (invalid, reached) {
            // Report invalid data only if all endpoints sent it: a single endpoint may belong to
            // another program.
            (Some(why), _) if all_invalid => ClientError::Invalid(why.clone()),
            (_, true) => ClientError::Timeout(timeout, Tried(tried)),
            (_, false) => ClientError::Unreachable(Tried(tried)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member_cache::NodeReport;
    use zabkeeper_core::words::{ClusterId, Txid};

    fn endpoints(names: &[&str], follows: bool, cache: &MemberCache) -> Endpoints {
        Endpoints::new(names.iter().map(ToString::to_string).collect(), follows, cache.clone())
    }

    fn learn(cache: &MemberCache, addresses: &[&str]) {
        let report = NodeReport {
            endpoint: String::new(),
            cluster: ClusterId::new(1),
            version: Txid::ZERO,
            is_serving: true,
            addresses: addresses.iter().map(ToString::to_string).collect(),
        };
        cache.adopt(&report);
        cache.update(&report);
    }

    /// Makes five attempts that all fail. Returns the addresses that were tried.
    fn tried(endpoints: &mut Endpoints) -> Vec<String> {
        let attempt = |_| {
            let next = endpoints.next(0).unwrap();
            endpoints.failed(0, Trouble::Connect(String::new()));
            next
        };
        (0..5).map(attempt).collect()
    }

    #[test]
    fn new_members_and_failing_endpoints_are_tried_in_turn() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        learn(&cache, &["a:1", "b:1"]);
        assert_eq!(tried(&mut endpoints), ["a:1"; 5], "nothing has changed");
        let published = endpoints.others().clone();
        assert!(published.get().is_empty());
        learn(&cache, &["b:1", "c:1"]);
        assert_eq!(published.get(), ["b:1", "c:1"]);
        let tried = tried(&mut endpoints);
        assert!(["a:1", "b:1", "c:1"].iter().all(|it| tried.iter().any(|name| name == it)));
    }

    #[test]
    fn each_attempt_begins_with_the_address_not_tried_for_longest() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        let all: Vec<SocketAddr> = (1..=3).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let mut attempt = |addrs: &[usize]| {
            let mut addrs = addrs.iter().map(|index| all[*index]).collect();
            endpoints.sort(0, &mut addrs);
            addrs[0].port()
        };
        assert_eq!([attempt(&[0, 1, 2]), attempt(&[0, 1, 2]), attempt(&[0, 1, 2])], [1, 2, 3]);
        assert_eq!([attempt(&[2, 0, 1]), attempt(&[0, 1, 2]), attempt(&[1, 2, 0])], [1, 2, 3]);
    }

    #[test]
    fn members_that_replaced_an_endpoint_before_the_start_are_tried() {
        let tried = |now: &[&str]| {
            let cache = MemberCache::new();
            let mut endpoints = endpoints(&["a:1", "b:1"], true, &cache);
            learn(&cache, now);
            tried(&mut endpoints)
        };
        assert_eq!(tried(&["b:1", "c:1"]), ["a:1", "c:1", "a:1", "c:1", "a:1"]);
        assert_eq!(tried(&["a:1", "b:1", "c:1"]), ["a:1"; 5], "no endpoint was replaced");
        assert_eq!(tried(&["c:1", "d:1"]), ["a:1"; 5], "the endpoints may be load balancers");
    }

    #[test]
    fn a_later_client_begins_with_the_member_that_has_replaced_its_endpoint() {
        let cache = MemberCache::new();
        learn(&cache, &["a:1"]);
        learn(&cache, &["b:1"]);
        let mut endpoints = endpoints(&["a:1"], true, &cache);
        assert_eq!(tried(&mut endpoints), ["b:1", "a:1", "b:1", "a:1", "b:1"]);
    }

    #[test]
    fn a_client_that_asks_about_one_node_stays_with_it() {
        let cache = MemberCache::new();
        let mut endpoints = endpoints(&["a:1"], false, &cache);
        learn(&cache, &["a:1"]);
        learn(&cache, &["b:1"]);
        assert_eq!(tried(&mut endpoints), ["a:1"; 5]);
    }
}
