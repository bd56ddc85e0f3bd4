//! Turns a [`Machine`] into the core's [`StateMachine`]. Only for Zabkeeper's own crates.
//!
//! The serialized state is a version byte, the digest (8 bytes), the recent responses, and the
//! machine as CBOR.

use crate::machine::Machine;
use crate::proposal::take_number;
use crate::responses::{Lookup, RecentResponses};
use std::cell::RefCell;
use std::time::{Duration, Instant};
use zabkeeper_core::replica::{LoadError, StateMachine, StateMachineApp};
use zabkeeper_core::types::{Digest, Digester, EntryMeta, Revision};

pub use crate::proposal::{decode_command, encode_command, new_proposal_id};

const FORMAT_VERSION: u8 = 1;

pub type MachineApp<M> = StateMachineApp<MachineState<M>>;

/// The reason why a request has no response of the machine. The request has changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NoResponse {
    /// The request was a read, whose caller looks at the machine itself.
    Read,
    /// The command cannot be decoded. A replica never applies such a command.
    Unsupported,
    /// The id is older than all that are remembered. An earlier attempt may have been applied.
    IdExpired,
    /// An earlier attempt was applied, but its response is no longer known.
    ResponseLost,
}

/// What has happened on this thread, and does not fit through the core's interface.
#[derive(Default)]
pub struct ThreadReport {
    /// The duration and the size of the last serialization.
    pub last_snapshot: Option<(Duration, usize)>,
}

thread_local! {
    static REPORT: RefCell<ThreadReport> = RefCell::default();
}

pub fn take_thread_report() -> ThreadReport {
    REPORT.take()
}

#[derive(Clone, Debug, Default)]
pub struct MachineState<M> {
    machine: M,
    responses: RecentResponses,
    /// Covers all commands and responses. A digest of the serialized machine would take long, and
    /// would depend on the order of its hash maps.
    digest: Digest,
}

impl<M> MachineState<M> {
    /// The first state of an ensemble that begins after `revision`. Older ids count as forgotten.
    pub fn restored(machine: M, revision: Revision) -> Self {
        Self {
            machine,
            responses: RecentResponses::forgotten_up_to(revision),
            digest: Digest::ZERO,
        }
    }

    pub const fn get(&self) -> &M {
        &self.machine
    }
}

impl<M: Machine> MachineState<M> {
    /// The error is the serializer's message.
    pub fn try_snapshot(&self) -> Result<Vec<u8>, String> {
        let mut bytes = vec![FORMAT_VERSION];
        bytes.extend(self.digest.get().to_be_bytes());
        self.responses.encode(&mut bytes);
        ciborium::into_writer(&self.machine, &mut bytes).map_err(|error| error.to_string())?;
        Ok(bytes)
    }
}

impl<M: Machine> StateMachine for MachineState<M> {
    /// The caller reads the machine itself, once the read is confirmed.
    type Query = ();
    type Response = Result<M::Response, NoResponse>;

    fn apply(&mut self, meta: EntryMeta, bytes: &[u8]) -> Self::Response {
        let (id, command) = decode_command(bytes).ok_or(NoResponse::Unsupported)?;
        match id.map_or(Lookup::NotApplied, |id| self.responses.find(id)) {
            Lookup::NotApplied => {}
            Lookup::Applied(response) => {
                return ciborium::from_reader(response).map_err(|_| NoResponse::ResponseLost);
            }
            Lookup::ResponseDropped => return Err(NoResponse::ResponseLost),
            Lookup::Unknown => return Err(NoResponse::IdExpired),
        }
        let response = self.machine.apply(meta, command);
        let mut encoded = Vec::new();
        if ciborium::into_writer(&response, &mut encoded).is_err() {
            encoded.clear();
        }
        if let Some(id) = id {
            self.responses.insert(id.key(), meta.revision, &encoded);
        }
        // A response may contain a hash map too, so the order of its bytes must not count.
        let sum =
            encoded.iter().map(|byte| (u64::from(*byte) + 1).pow(3)).fold(0, u64::wrapping_add);
        self.digest = Digester::after(self.digest).bytes(bytes).number(sum).finish();
        Ok(response)
    }

    fn query(&self, (): &()) -> Self::Response {
        Err(NoResponse::Read)
    }

    fn snapshot(&self) -> Vec<u8> {
        let started_at = Instant::now();
        // The log keeps all commands since the last checkpoint, so stopping loses nothing.
        let bytes = self.try_snapshot().unwrap_or_else(|error| {
            panic!("the state of {} cannot be serialized: {error}", M::NAME)
        });
        REPORT.with_borrow_mut(|it| it.last_snapshot = Some((started_at.elapsed(), bytes.len())));
        bytes
    }

    fn restore(mut bytes: &[u8]) -> Result<Self, LoadError> {
        const DESCRIPTION: &str = "the state of a machine";
        if bytes.split_off_first() != Some(&FORMAT_VERSION) {
            return Err(LoadError::Unsupported(DESCRIPTION));
        }
        let head = take_number(&mut bytes).zip(RecentResponses::decode(&mut bytes));
        let (digest, responses) = head.ok_or(LoadError::Malformed(DESCRIPTION))?;
        // The encoder has no limit either, and the log before a checkpoint may be gone.
        let decoded = ciborium::de::from_reader_with_recursion_limit(bytes, usize::MAX);
        let machine = decoded.map_err(|error| {
            let reason = match error {
                ciborium::de::Error::Semantic(_, text) => text,
                error => error.to_string(),
            };
            log::error!("this version of {} cannot decode a state: {reason}", M::NAME);
            LoadError::Undecodable { name: M::NAME, reason }
        })?;
        Ok(Self { machine, responses, digest: Digest::new(digest) })
    }

    fn supports(command: &[u8]) -> bool {
        decode_command::<M::Command>(command).is_some()
    }

    fn digest(&self) -> Digest {
        self.digest
    }
}
