//! Adds TLS, users and roles to a plan.

use crate::plan::Plan;
use crate::plan::security::SecurityOptions;
use zabkeeper_core::types::{Rng, RngExt};

/// Chance, in parts per million, that a seed without limits on bandwidth has users.
const SECURITY_PPM: u32 = 220_000;

/// Limit on the mean number of bursts that a client sends in a run, which keeps runs fast.
const MAX_BURSTS_PER_CLIENT: u64 = 80;

pub(super) fn maybe_add_security(rng: &mut Rng, plan: &mut Plan) {
    // Runs with limited bandwidth plan exactly how much data the links must carry.
    if plan.options.wide.is_some() || !rng.chance(SECURITY_PPM) {
        return;
    }
    let duration = plan.options.duration;
    let burst_interval = rng.log_uniform(10_000, 200_000).max(duration / MAX_BURSTS_PER_CLIENT);
    plan.options.security = Some(SecurityOptions {
        user_clients: rng.between(2, 5) as u32,
        burst_interval,
        change_interval: rng.log_uniform(burst_interval / 2, 2 * burst_interval),
        // A node that requires authentication has no ZooKeeper port.
        requires_authentication: rng.chance(400_000) && plan.options.zookeeper.is_none(),
        has_vote_keys: rng.chance(800_000),
    });
}
