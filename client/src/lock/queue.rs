//! The queue of a fair lock: a container with one sequential ephemeral key, a ticket, per waiter.
//!
//! The first waiter tries to create the lock's key. Only that key grants the lock and its fencing
//! token, so the lock stays exclusive even if other clients ignore the queue.
//!
//! The container is a sibling of the key, because an ephemeral key cannot have children. It
//! disappears with its last ticket, and the numbers then start again. So a ticket is identified by
//! the revision of its creation, not only by its name.

use crate::error::ClientError;
use crate::operations::Operations;
use crate::operations::typed_op::Listing;
use crate::prefix::Prefix;
use crate::shared_client::SharedClient;
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_tree::api::{
    Check, CreateMode, ExpectedState, KeyValue, Owner, ParentPolicy, Path, RejectReason, Step,
    StepResult, Txn,
};

/// Clients of all releases must agree on this name and on [`TICKET_PREFIX`] to share a queue.
pub(super) const QUEUE_SUFFIX: &str = ".lock-queue";
const TICKET_PREFIX: &str = "ticket-";

#[derive(Debug)]
pub(super) struct LockQueue {
    key: Path,
    container: Path,
}

impl LockQueue {
    /// The queue for the lock `key` of a client whose root is `prefix`.
    pub(super) fn new(key: &Path, prefix: &Path) -> Result<Self, ClientError> {
        if key.is_root() {
            let reason = "the root cannot be a fair lock; choose a key below it";
            return Err(ClientError::Options(reason.to_owned()));
        }
        let ticket_suffix = format!("{QUEUE_SUFFIX}/{TICKET_PREFIX}0000000000");
        let too_long = || {
            ClientError::Options(format!(
                "the key is too long for a fair lock, whose queue adds {} bytes; shorten it",
                ticket_suffix.len()
            ))
        };
        let with_suffix = |suffix: &str| {
            Path::parse(&format!("{}{suffix}", key.as_str())).map_err(|_| too_long())
        };
        let mut ticket = with_suffix(&ticket_suffix)?;
        Prefix::new(prefix.clone()).add_to_path(&mut ticket).map_err(|_| too_long())?;
        Ok(Self { key: key.clone(), container: with_suffix(QUEUE_SUFFIX)? })
    }

    /// Creates a ticket at the end of the queue.
    pub(super) fn join(
        &self,
        client: &mut SharedClient,
        value: &Payload,
    ) -> Result<KeyValue, ClientError> {
        let add_container = Step::Add {
            path: self.container.clone(),
            value: b"".as_slice().into(),
            parents: ParentPolicy::Make,
            mode: CreateMode::Container,
        };
        let add_ticket = Step::AddSequential {
            parent: self.container.clone(),
            prefix: TICKET_PREFIX.to_owned(),
            value: value.clone(),
            parents: ParentPolicy::Need,
            mode: CreateMode::Ephemeral,
        };
        // One transaction with two branches would contain the value twice, and could be too large.
        let (_, mut results) = loop {
            match run_steps(client, vec![add_ticket.clone()]) {
                Err(ClientError::Rejected(RejectReason::NoParent)) => {}
                result => break result?,
            }
            match run_steps(client, vec![add_container.clone(), add_ticket.clone()]) {
                Err(ClientError::Rejected(RejectReason::Exists)) => {}
                result => break result?,
            }
        };
        match results.pop() {
            Some(StepResult::CreatedSequential(path, stat)) => {
                Ok(KeyValue { path, value: None, stat })
            }
            _ => Err(ClientError::Unknown),
        }
    }

    /// The ticket directly before `ticket`, without its value.
    pub(super) fn predecessor(
        &self,
        client: &mut SharedClient,
        ticket: &KeyValue,
    ) -> Result<Option<KeyValue>, ClientError> {
        let mut predecessor = None;
        let listing = Listing::below(self.container.clone());
        for child in client.list_iter(listing, ReadLevel::Linearizable) {
            let child = child?;
            if child.path.name() >= ticket.path.name() {
                break;
            }
            // Any other key, such as a persistent copy of a ticket, might block the queue forever.
            if child.path.name().starts_with(TICKET_PREFIX)
                && matches!(child.stat.owner, Owner::Session(_))
            {
                predecessor = Some(child);
            }
        }
        Ok(predecessor)
    }

    /// Creates the lock's key and deletes the ticket in one step, so that a holder that loses the
    /// key cannot block the queue. Returns the fencing token, or `None` if the key exists or the
    /// ticket has changed.
    pub(super) fn create_key(
        &self,
        client: &mut SharedClient,
        ticket: &KeyValue,
        value: &Payload,
    ) -> Result<Option<Revision>, ClientError> {
        let expected = ExpectedState::Revision(ticket.stat.modified);
        let steps = vec![
            Step::Check(Check { path: ticket.path.clone(), expected }),
            Step::Add {
                path: self.key.clone(),
                value: value.clone(),
                parents: ParentPolicy::Make,
                mode: CreateMode::Ephemeral,
            },
            Step::Delete { path: ticket.path.clone(), recursive: false },
        ];
        match run_steps(client, steps) {
            Ok((revision, _)) => Ok(Some(revision)),
            Err(ClientError::Rejected(
                RejectReason::Exists | RejectReason::Unmet | RejectReason::NotFound,
            )) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Reads a ticket again. Returns `None` if it is gone, even if another one now has its name.
pub(super) fn reread_ticket(
    client: &mut SharedClient,
    ticket: Option<&KeyValue>,
) -> Result<Option<KeyValue>, ClientError> {
    let Some(ticket) = ticket else { return Ok(None) };
    let read = client.get(&ticket.path, ReadLevel::Linearizable)?;
    Ok(read.answer.filter(|current| current.stat.created == ticket.stat.created))
}

fn run_steps(
    client: &mut SharedClient,
    steps: Vec<Step>,
) -> Result<(Revision, Vec<StepResult>), ClientError> {
    let (revision, result) = client.run_txn(Txn { then: steps, ..Txn::default() })?;
    Ok((revision, result.steps.map_err(|failure| failure.error)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::MAX_PATH_BYTES;

    #[test]
    fn a_key_must_leave_room_for_its_tickets() {
        let key = |bytes| Path::parse(&"x".repeat(bytes)).unwrap();
        let longest = MAX_PATH_BYTES - 29;
        assert!(LockQueue::new(&key(longest), &Path::root()).is_ok());
        for (key, prefix) in [(key(longest + 1), Path::root()), (key(longest), key(1))] {
            let error = LockQueue::new(&key, &prefix).unwrap_err().to_string();
            assert!(error.contains("adds 29 bytes"), "{error}");
        }
    }

    #[test]
    fn the_root_of_a_client_has_no_queue() {
        assert!(LockQueue::new(&Path::root(), &Path::parse("app").unwrap()).is_err());
    }
}
