//! A command in the log: the byte 0, or the byte 1 and a [`ProposalId`], followed by CBOR.

use crate::cbor::CborError;
use crate::unknown_fields::check_nothing_dropped;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zabkeeper_core::types::{Payload, Revision};

const PLAIN_TAG: u8 = 0;
const ONCE_TAG: u8 = 1;

/// Identifies a command that may be proposed several times, on any node, but must be applied only
/// once. `NodeHandle::new_proposal_id` creates one. It can be serialized, so that a client of your
/// service can keep it for its retries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ProposalId {
    random: [u64; 2],
    /// A revision that existed before the command was first proposed.
    seen: u64,
}

impl ProposalId {
    pub(crate) const fn key(self) -> [u64; 2] {
        self.random
    }

    pub(crate) const fn seen(self) -> Revision {
        Revision::new(self.seen)
    }
}

/// Creates the id for one command. `random` must come from a good source of random numbers.
///
/// `seen` must be committed already, like `Replica::applied_revision`. The id expires once a command
/// after `seen` is forgotten, so take it from a replica that is up to date.
pub const fn new_proposal_id(random: [u64; 2], seen: Revision) -> ProposalId {
    ProposalId { random, seen: seen.get() }
}

/// Encodes a command for the log. Of several commands with the same id, only the first is applied.
/// The error is the serializer's message.
pub fn encode_command(id: Option<ProposalId>, command: &impl Serialize) -> Result<Payload, String> {
    let mut bytes = vec![if id.is_some() { ONCE_TAG } else { PLAIN_TAG }];
    if let Some(ProposalId { random: [first, second], seen }) = id {
        bytes.extend([first, second, seen].map(u64::to_be_bytes).as_flattened());
    }
    match ciborium::into_writer(command, &mut bytes) {
        Ok(()) => Ok(bytes.into()),
        Err(ciborium::ser::Error::Value(text)) => Err(text),
        Err(error) => Err(error.to_string()),
    }
}

/// Reverses [`encode_command`]. `None` if the bytes are not a command of this type.
pub fn decode_command<C: DeserializeOwned>(mut bytes: &[u8]) -> Option<(Option<ProposalId>, C)> {
    Some((take_id(&mut bytes)?, ciborium::from_reader(bytes).ok()?))
}

/// Fails unless [`decode_command`] returns the whole command.
pub(crate) fn check_command<C: Serialize + DeserializeOwned>(
    mut bytes: &[u8],
) -> Result<(), CborError> {
    take_id(&mut bytes).ok_or_else(|| CborError::Invalid("an unknown format".to_owned()))?;
    let mut unread = bytes;
    let command: C = ciborium::from_reader(&mut unread)?;
    check_nothing_dropped(&command, bytes, unread.len())
}

fn take_id(bytes: &mut &[u8]) -> Option<Option<ProposalId>> {
    match *bytes.split_off_first()? {
        PLAIN_TAG => Some(None),
        ONCE_TAG => {
            let mut number = || take_number(bytes);
            Some(Some(ProposalId { random: [number()?, number()?], seen: number()? }))
        }
        _ => None,
    }
}

pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?))
}
