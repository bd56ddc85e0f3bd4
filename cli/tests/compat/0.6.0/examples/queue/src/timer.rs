//! Ends leases. A machine changes only through commands, so the leader sends one when it is time.

use super::machine::{Command, Queue};
use std::time::{Duration, SystemTime};
use tokio::time::sleep;
use zabkeeper_runtime_mio::embedded::{CallError, NodeHandle, NodeState, Refusal};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs on every node, until the node stops.
pub(super) async fn expire_leases(node: NodeHandle<Queue>) {
    loop {
        match expire_if_due(&node).await {
            Ok(()) => {}
            Err(CallError::Refused(Refusal::Stopped)) => return,
            Err(error) => log::warn!("the ended leases may still be held: {error}"),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn expire_if_due(node: &NodeHandle<Queue>) -> Result<(), CallError> {
    let mut state = NodeState::default();
    while !state.is_leader {
        state = node.changed(state).await?;
    }
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    // Two nodes may believe that they lead, and a read may be outdated. Neither does harm, because
    // `apply` decides which leases have ended. For the same reason, this command needs no id.
    if node.read_local(move |queue| queue.has_ended_lease(now)).await? {
        node.propose(Command::Expire).await?;
    }
    Ok(())
}
