//! Tests the election ports of the voters now and then. An ensemble with a leader sends no votes,
//! so a firewall that blocks UDP would go unnoticed until the leader fails.

use super::ports::PortProbe;
use crate::engine::published::Published;
use std::thread::{self, JoinHandle};
use zabkeeper_core::types::{Instant, Micros};

const PROBE_INTERVAL: Micros = Micros::millis(30_000);
/// The interval after a failed test, and in an election that does not end.
const RETRY_INTERVAL: Micros = Micros::millis(5_000);

#[derive(Default)]
pub(crate) struct UdpMonitor {
    pub(crate) warnings: Vec<String>,
    round: Option<JoinHandle<Vec<String>>>,
    /// When the last round ended, or the node found or lost its leader.
    since: Option<Instant>,
    was_serving: bool,
}

impl UdpMonitor {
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

    pub(super) fn start(&mut self, probe: PortProbe, published: &Published) {
        self.since = None;
        let mut voters = probe.members.members().clone();
        voters.retain(|node, member| {
            *node != probe.node
                && probe.members.is_voter(*node)
                && published.may_contact(member.election_addr())
        });
        if voters.is_empty() || probe.members.cluster().is_none() {
            return self.warnings.clear();
        }
        let run = move || {
            let mut warnings = Vec::new();
            for (node, member) in voters {
                if probe.is_udp_blocked(node, &member.addresses) {
                    warnings.push(format!(
                        "{node} answers over TCP, but not over UDP at {}, so elections can fail; \
                         allow UDP between the election ports of all nodes",
                        member.election_addr()
                    ));
                }
            }
            warnings
        };
        // If the thread cannot start, the next round tries again.
        self.round = thread::Builder::new().name("probe".to_owned()).spawn(run).ok();
    }
}
