//! Repeats a proposal through elections, without applying it twice.

use super::machine::{Command, Queue, Response};
use std::fmt;
use std::time::Duration;
use tokio::time::sleep;
use zabkeeper_runtime_mio::embedded::{CallError, NodeHandle, Refusal};

const MAX_ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) enum Failure {
    NotApplied(CallError),
    MayBeApplied(CallError),
}

pub(super) async fn propose(
    node: &NodeHandle<Queue>,
    command: Command,
) -> Result<Response, Failure> {
    let id = node.new_proposal_id().await.map_err(Failure::NotApplied)?;
    // A refusal concerns only its own attempt, so it does not clear up an earlier doubt.
    let mut may_be_applied = false;
    let mut attempts = 1;
    loop {
        let error = match node.propose_once(id, command.clone()).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        may_be_applied |= matches!(
            error,
            CallError::Unknown | CallError::Refused(Refusal::IdExpired | Refusal::ResponseLost)
        );
        if !error.is_temporary() || attempts == MAX_ATTEMPTS {
            let failure = if may_be_applied { Failure::MayBeApplied } else { Failure::NotApplied };
            return Err(failure(error));
        }
        attempts += 1;
        sleep(RETRY_PAUSE).await;
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotApplied(error) => write!(f, "failed ({error})"),
            Self::MayBeApplied(error) => write!(f, "unknown (last attempt: {error})"),
        }
    }
}
