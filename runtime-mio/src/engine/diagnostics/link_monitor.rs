//! Tests the ports of the other voters now and then. An ensemble with a leader sends no votes, and
//! its followers do not connect to each other. So a firewall would go unnoticed until the leader
//! fails.

use super::ports::{PortProbe, SilentPorts};
use crate::engine::peer_policy::PeerPolicy;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use zabkeeper_core::types::{Instant, Micros, NodeId};
use zabkeeper_core::zab::Member;
use zabkeeper_tree::api::{Op, RequestResult, Response};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter that has stopped before a test of its ports has been silent for longer than this.
const MAX_FOLLOWER_SILENCE: Micros = Micros::millis(2_000);
const PROBE_INTERVAL: Micros = Micros::millis(30_000);
/// The interval after a failed test, and in an election that does not end.
const RETRY_INTERVAL: Micros = Micros::millis(5_000);

#[derive(Default)]
pub(crate) struct LinkMonitor {
    pub(crate) warnings: Vec<String>,
    round: Option<JoinHandle<Vec<String>>>,
    /// When the last round ended, or the node found or lost its leader.
    since: Option<Instant>,
    was_serving: bool,
}

impl LinkMonitor {
    /// Returns true if the next round is due.
    pub(super) fn poll(&mut self, is_serving: bool, now: Instant) -> bool {
        if let Some(round) = self.round.take_if(|round| round.is_finished()) {
            let warnings = round.join().unwrap_or_default();
            for warning in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
                log::warn!("{warning}");
            }
            (self.warnings, self.since) = (warnings, None);
        }
        if self.was_serving != is_serving {
            (self.was_serving, self.since) = (is_serving, None);
        }
        let interval =
            if is_serving && self.warnings.is_empty() { PROBE_INTERVAL } else { RETRY_INTERVAL };
        self.round.is_none() && now.since(*self.since.get_or_insert(now)) >= interval
    }

    pub(super) fn start(
        &mut self,
        probe: PortProbe,
        leader: Option<NodeId>,
        peer_policy: &PeerPolicy,
    ) {
        self.since = None;
        let mut voters = probe.members.members().clone();
        voters.retain(|node, member| {
            *node != probe.node
                && probe.members.is_voter(*node)
                && peer_policy.may_contact(member.election_addr())
        });
        if voters.is_empty() || probe.members.cluster().is_none() {
            return self.warnings.clear();
        }
        let run = move || {
            let mut warnings = Vec::new();
            for (node, member) in voters {
                let test_ports = || probe.find_silent_ports(node, &member.addresses);
                let is_serving = || leader.is_some_and(|leader| serves_under(&probe, node, leader));
                if let Some(ports) = find_blocked_ports(test_ports, is_serving) {
                    warnings.push(describe_blocked_ports(probe.node, node, &member, ports));
                }
            }
            warnings
        };
        // If the thread cannot start, the next round tries again.
        self.round = thread::Builder::new().name("probe".to_owned()).spawn(run).ok();
    }
}

/// Silent ports count as blocked only if their node runs. It may start or stop during one test, so a
/// second one must have the same result.
fn find_blocked_ports(
    mut test_ports: impl FnMut() -> Option<SilentPorts>,
    mut is_serving: impl FnMut() -> bool,
) -> Option<SilentPorts> {
    let mut test = || test_ports().filter(|ports| *ports != SilentPorts::Both || is_serving());
    let first = test()?;
    test().filter(|second| *second == first)
}

/// Asks the leader, because only it can tell a stopped voter from one behind a broken link.
fn serves_under(probe: &PortProbe, node: NodeId, leader: NodeId) -> bool {
    let Some(member) = probe.members.members().get(&leader) else { return false };
    let connector = probe.connector_for(leader);
    let result = connector.request_once(member.client_addr(), Op::Status, STATUS_TIMEOUT);
    let Ok(RequestResult::Done { response: Response::Status(status), .. }) = result else {
        return false;
    };
    if status.membership.cluster() != probe.members.cluster() || !status.role.is_serving() {
        return false;
    }
    let follower = status.followers.iter().find(|follower| follower.node == node);
    status.node == node
        || follower.is_some_and(|follower| follower.ready && follower.heard < MAX_FOLLOWER_SILENCE)
}

fn describe_blocked_ports(
    own: NodeId,
    node: NodeId,
    member: &Member,
    ports: SilentPorts,
) -> String {
    let election = member.election_addr();
    let message = member.message_addr();
    match ports {
        SilentPorts::Election => format!(
            "{node} answers over TCP, but not over UDP at {election}, so elections can fail; allow \
             UDP between the election ports of {own} and {node}"
        ),
        SilentPorts::Message => format!(
            "{node} answers over UDP, but not over TCP at {message}, so elections can fail; allow \
             {own} to connect there"
        ),
        SilentPorts::Both => format!(
            "{node} serves, but does not answer {own} at {election} (UDP) or {message} (TCP), so \
             elections can fail; check these addresses, and the firewalls between both nodes"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SilentPorts::{Both, Election, Message};

    fn find(tests: [Option<SilentPorts>; 2], serving: [bool; 2]) -> Option<SilentPorts> {
        let mut tests = tests.into_iter();
        let mut serving = serving.into_iter();
        find_blocked_ports(|| tests.next().unwrap(), || serving.next().unwrap())
    }

    #[test]
    fn silent_ports_of_a_running_node_are_blocked() {
        assert_eq!(find([Some(Both); 2], [true; 2]), Some(Both));
        assert_eq!(find([Some(Election); 2], [false; 2]), Some(Election));
        assert_eq!(find([Some(Message); 2], [false; 2]), Some(Message));
    }

    #[test]
    fn ports_of_a_node_that_stops_or_starts_are_not_blocked() {
        assert_eq!(find([Some(Both); 2], [false; 2]), None);
        assert_eq!(find([Some(Both); 2], [true, false]), None);
        assert_eq!(find([Some(Both), None], [true; 2]), None);
        assert_eq!(find([Some(Message), Some(Election)], [true; 2]), None);
    }
}
