//! The way from a state to the verified elements of a checkpoint or snapshot.

use crate::machine::Machine;
use crate::state::MachineState;
use crate::task::Task;
use std::sync::Arc;
use zabkeeper_core::replica::application::Job;
use zabkeeper_core::replica::{SaveError, StateMachineApp};
use zabkeeper_core::zab::SnapshotItem;

/// A serialized state that is not verified yet.
pub(crate) type Encoded = Result<Arc<Vec<u8>>, SaveError>;
type Verified = Result<Vec<SnapshotItem>, SaveError>;

#[derive(Clone, Debug)]
pub(crate) enum Encoding<M> {
    /// Waits for the bytes from the job that borrows the state.
    Waiting,
    Verifying(Task<Encoded, Verified>),
    /// One job both encodes a clone and verifies the result.
    OfClone(Task<Box<MachineState<M>>, Verified>),
}

impl<M: Machine> Encoding<M> {
    pub(crate) fn verifying(encoded: Encoded) -> Self {
        Self::Verifying(Task::new(encoded, verify::<M>))
    }

    pub(crate) fn of_clone(state: &MachineState<M>) -> Self {
        Self::OfClone(Task::new(Box::new(state.clone()), |clone| {
            let encoded = encode(&clone);
            // The decoded copy can then reuse the memory.
            drop(clone);
            verify::<M>(encoded)
        }))
    }

    pub(crate) fn take_job(&mut self) -> Option<Job> {
        match self {
            Self::Waiting => None,
            Self::Verifying(task) => task.take_job(),
            Self::OfClone(task) => task.take_job(),
        }
    }

    pub(crate) fn take_output(&self) -> Option<Verified> {
        match self {
            Self::Waiting => None,
            Self::Verifying(task) => task.take_output(),
            Self::OfClone(task) => task.take_output(),
        }
    }
}

pub(crate) fn encode<M: Machine>(state: &MachineState<M>) -> Encoded {
    state.try_snapshot().map(Arc::new).map_err(SaveError::Unencodable)
}

fn verify<M: Machine>(encoded: Encoded) -> Verified {
    let bytes = encoded?;
    MachineState::<M>::verify(&bytes)?;
    Ok(StateMachineApp::<MachineState<M>>::split_into_items(&bytes))
}
