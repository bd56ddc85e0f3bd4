//! Firewalls in front of new voters, and the invariant NewVotersAreReachable (60).
//!
//! The runtime probes the ports of the future voters, and reports the result to the leader. The
//! simulator makes these reports, too. Its firewalls affect only the probes.

use crate::model::host::Process;
use crate::violation::{CheckResult, ensure};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Membership;

/// Every third change meets a firewall.
const FIREWALL_EVERY_NTH_CHANGE: u64 = 3;
/// The time from the request for a change until the operator opens the firewall.
const FIREWALL_CLOSED_MICROS: u64 = 2_000_000;

/// True if the running change makes `node` a voter, and a firewall still hides its ports.
fn is_firewalled(members: &Membership, node: NodeId, now: u64) -> bool {
    let Some(change) = members.changes().running() else { return false };
    // The id of a simulated change is the time of its request.
    let requested_at = change.id.get();
    !members.is_voter(node)
        && requested_at.is_multiple_of(FIREWALL_EVERY_NTH_CHANGE)
        && now < requested_at.saturating_add(FIREWALL_CLOSED_MICROS)
}

/// Reports the result of the probes to a node whose log contains an incomplete change.
pub(crate) fn report_probe_results(process: &mut Process, now: u64) {
    let members = process.node().ensemble().committed();
    if members.changes().running().is_none() && process.node().ensemble().pending().is_none() {
        return;
    }
    let members = members.clone();
    let nodes = members.members().keys().copied();
    process.report_reachable(
        members.version(),
        nodes.filter(|node| !is_firewalled(&members, *node, now)).collect(),
    );
}

/// Checks that no node logs a membership in which a node behind a firewall has become a voter.
pub(crate) fn check_new_voters_reachable(process: &Process, now: u64) -> CheckResult {
    let ensemble = process.node().ensemble();
    let Some(pending) = ensemble.pending() else { return Ok(()) };
    for node in pending.voters() {
        ensure!(
            !is_firewalled(ensemble.committed(), node, now),
            "NewVotersAreReachable (60)",
            "{node} becomes a voter in {}, although its ports cannot be reached",
            pending.version()
        );
    }
    Ok(())
}
