//! A node begins its history shortly after it accepts writes. `dev` waits for that, so that
//! `undelete` can also undo the first commands of a script.

use crate::local_ensemble::layout::NodeSpec;
use std::thread::sleep;
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::storage::DEFAULT_HISTORY_DIR;
use zabkeeper_server::recorder::History;

/// A node that is short of disk space serves clients, but never begins its history.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the names of the nodes that still have no history after a time limit.
pub(super) fn wait_until_recording(specs: &[NodeSpec]) -> Vec<String> {
    let deadline = Instant::now() + RECORDING_TIMEOUT;
    let mut pending: Vec<_> = specs.iter().collect();
    loop {
        pending.retain(|spec| !has_history(spec));
        if pending.is_empty() || Instant::now() > deadline {
            return pending.into_iter().map(|spec| spec.name.clone()).collect();
        }
        sleep(POLL_INTERVAL);
    }
}

fn has_history(spec: &NodeSpec) -> bool {
    let history = History::open(&spec.data_dir.join(DEFAULT_HISTORY_DIR));
    history.is_ok_and(|history| !history.ranges().is_empty())
}
