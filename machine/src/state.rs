//! The replicated state: a [`Machine`], and the responses to its latest commands with ids.
//!
//! The serialized state is a version byte, the digest (8 bytes), the recent responses, the
//! machine as CBOR, and perhaps a [`Trailer`].

use crate::cbor::{self, ByteSum, LOAD_STACK_BYTES, SAVE_STACK_BYTES, panic_message};
use crate::machine::Machine;
use crate::proposal::{check_command, decode_command, take_number};
use crate::responses::{Lookup, RecentResponses};
use crate::trailer::Trailer;
use crate::unknown_fields::check_nothing_dropped;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use zabkeeper_core::replica::{LoadError, SaveError, StateMachine};
use zabkeeper_core::types::{Digest, Digester, EntryMeta, Revision};

const FORMAT_VERSION: u8 = 1;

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

/// A machine, together with the ids and responses of its latest commands that had an id.
#[derive(Clone, Debug, Default)]
pub struct MachineState<M> {
    machine: M,
    responses: RecentResponses,
    /// Covers all commands and responses. A digest of the serialized machine would take long, and
    /// would depend on the order of its hash maps.
    digest: Digest,
    pub(crate) trailer: Trailer,
}

impl<M> MachineState<M> {
    /// The first state of an ensemble that begins after `revision`. Older ids count as forgotten.
    pub fn restored(machine: M, revision: Revision) -> Self {
        Self {
            machine,
            responses: RecentResponses::forgotten_up_to(revision),
            digest: Digest::ZERO,
            trailer: Trailer::default(),
        }
    }

    /// The machine.
    pub const fn get(&self) -> &M {
        &self.machine
    }

    /// The machine, without its responses.
    pub fn into_machine(self) -> M {
        self.machine
    }
}

impl<M: Machine> MachineState<M> {
    /// Serializes the state, without testing the result. The error is the serializer's message.
    pub fn try_snapshot(&self) -> Result<Vec<u8>, String> {
        let mut bytes = vec![FORMAT_VERSION];
        bytes.extend(self.digest.get().to_be_bytes());
        self.responses.encode(&mut bytes);
        let machine_start = bytes.len();
        cbor::encode(&self.machine, &mut bytes).map_err(|error| error.to_string())?;
        self.trailer.encode(self.digest, machine_start, &mut bytes);
        Ok(bytes)
    }

    /// Moves the state out. Only the digests remain, which a status needs.
    pub(crate) fn lend(&mut self) -> Self {
        let digests =
            Self { digest: self.digest, trailer: self.trailer.clone(), ..Self::default() };
        mem::replace(self, digests)
    }

    /// Tests that this program can decode a serialized state.
    pub(crate) fn verify(bytes: &[u8]) -> Result<(), SaveError> {
        match Self::decode(bytes, SAVE_STACK_BYTES) {
            Ok(_) => Ok(()),
            Err(LoadError::Undecodable { reason, .. }) => Err(SaveError::Undecodable(reason)),
            Err(error) => Err(SaveError::Undecodable(error.to_string())),
        }
    }

    fn decode(mut bytes: &[u8], max_stack_bytes: usize) -> Result<Self, LoadError> {
        const DESCRIPTION: &str = "the state of a machine";
        if bytes.split_off_first() != Some(&FORMAT_VERSION) {
            return Err(LoadError::Unsupported(DESCRIPTION));
        }
        let head = take_number(&mut bytes).zip(RecentResponses::decode(&mut bytes));
        let (digest, responses) = head.ok_or(LoadError::Malformed(DESCRIPTION))?;
        let digest = Digest::new(digest);
        let (encoded, trailer) = Trailer::decode(digest, bytes);
        if encoded.is_damaged() {
            return Err(LoadError::Malformed(DESCRIPTION));
        }
        let mut unread = encoded.bytes;
        let machine = cbor::decode(&mut unread, max_stack_bytes)
            .and_then(|machine| {
                check_nothing_dropped(&machine, encoded.bytes, unread.len()).map(|()| machine)
            })
            .map_err(|error| LoadError::Undecodable { name: M::NAME, reason: error.to_string() })?;
        Ok(Self { machine, responses, digest, trailer })
    }

    pub(crate) fn may_grow(&self, bytes: &[u8]) -> bool {
        decode_command(bytes).is_none_or(|(_, command)| self.machine.may_grow(&command))
    }

    /// Adds to a panic what an operator needs to find its cause.
    fn apply_command(&mut self, meta: EntryMeta, command: M::Command) -> M::Response {
        let result = catch_unwind(AssertUnwindSafe(|| self.machine.apply(meta, command)));
        result.unwrap_or_else(|panic| match panic_message(&*panic) {
            Some(message) => panic!(
                "the machine {} panicked in apply at revision {}: {message}. Each node stops at \
                 this command, until you deploy a version that does not panic",
                M::NAME,
                meta.revision.get()
            ),
            None => resume_unwind(panic),
        })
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
            Lookup::Applied(mut response) => {
                return cbor::decode(&mut response, LOAD_STACK_BYTES)
                    .map_err(|_| NoResponse::ResponseLost);
            }
            Lookup::ResponseDropped => return Err(NoResponse::ResponseLost),
            Lookup::Unknown => return Err(NoResponse::IdExpired),
        }
        let response = self.apply_command(meta, command);
        let mut encoded = Vec::new();
        if cbor::encode(&response, &mut encoded).is_err() {
            encoded.clear();
        }
        if let Some(id) = id {
            self.responses.insert(id.key(), meta.revision, &encoded);
        }
        let ByteSum(sum) = ByteSum::of(&encoded);
        self.digest = Digester::after(self.digest).bytes(bytes).number(sum).finish();
        self.trailer.response_digest.add(meta.revision, sum);
        Ok(response)
    }

    fn query(&self, (): &()) -> Self::Response {
        Err(NoResponse::Read)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.try_snapshot().unwrap_or_else(|error| {
            panic!("the state of {} cannot be serialized: {error}", M::NAME)
        })
    }

    fn restore(bytes: &[u8]) -> Result<Self, LoadError> {
        Self::decode(bytes, LOAD_STACK_BYTES)
    }

    fn supports(command: &[u8]) -> bool {
        let log_refusal = |error: &_| {
            log::error!("this version of {} cannot decode a command: {error}", M::NAME);
        };
        check_command::<M::Command>(command).inspect_err(log_refusal).is_ok()
    }

    fn digest(&self) -> Digest {
        self.digest
    }
}
