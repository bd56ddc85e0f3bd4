//! The replicated state.

use zabkeeper_core::StateMachine;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::EntryMeta;

/// Counts its commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter(u64);

impl StateMachine for Counter {
    type Query = ();
    type Response = u64;

    fn apply(&mut self, _: EntryMeta, _command: &[u8]) -> u64 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, LoadError> {
        let bytes = snapshot.try_into().map_err(|_| LoadError::Malformed("the count"))?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}
