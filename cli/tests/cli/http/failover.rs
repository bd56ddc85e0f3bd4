//! An ensemble whose leaders a test kills, and an HTTP client that reports broken connections.

use crate::cli_support::TEST_TIMEOUT;
use crate::support::{Port, TestEnsemble};
use serde_json::json;
use ureq::Agent;

pub(super) const NODE_COUNT: usize = 3;

pub(super) fn new_agent() -> Agent {
    let config = Agent::config_builder().proxy(None).http_status_as_error(false);
    // Without a pool, a refused connection proves that the request was never sent.
    config.max_idle_connections(0).timeout_global(Some(2 * TEST_TIMEOUT)).build().into()
}

/// Also returns the addresses of the admin ports.
pub(super) fn start_ensemble() -> (TestEnsemble, [String; NODE_COUNT]) {
    let builder = TestEnsemble::builder().default_timeouts().port(Port::Admin);
    let ensemble = builder.config(json!({"AdminKeyApi": true})).start();
    let addrs = [0, 1, 2].map(|node| ensemble[node].admin_addr.clone());
    (ensemble, addrs)
}
