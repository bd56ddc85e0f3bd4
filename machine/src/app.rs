//! Turns a [`Machine`] into the core's [`Application`], whose jobs encode and decode the state.

use crate::encoding::{Encoded, Encoding, encode};
use crate::machine::Machine;
use crate::state::{MachineState, NoResponse};
use crate::task::Task;
use std::collections::BTreeMap;
use std::mem;
use std::task::Poll;
use zabkeeper_core::replica::application::{Application, Job};
use zabkeeper_core::replica::{LoadError, SaveError, StateMachineApp};
use zabkeeper_core::types::{ConnId, Digest, EntryMeta, Payload, Revision};
use zabkeeper_core::zab::{ItemChange, SnapshotItem};

/// With the default limits, a step applies 20 commands. A turn of the event loop can have four steps,
/// and must end well within `SyncMs` if each command and read takes 5 ms. The costs are not
/// measured, because a seed must determine a simulation.
const APPLY_COST: usize = 500;
/// A read runs a closure of the user's, so a step answers only 10 of them.
const READ_COST: usize = 100;

type Inner<M> = StateMachineApp<MachineState<M>>;
type Loan<M> = Task<MachineState<M>, (MachineState<M>, Encoded)>;
type Decoding<M> = Task<(Inner<M>, Revision), Result<Inner<M>, LoadError>>;

/// The [`Application`] that replicates the machine `M`. [`Application::empty`] creates it, and
/// `From<MachineState<M>>` begins with another state.
///
/// For a checkpoint or snapshot, a [`Job`] encodes a clone of the machine if
/// [`Machine::CLONE_IS_SNAPSHOT`] is set, or else borrows the machine if the runtime has called
/// `Replica::allow_lending`. Without either, the machine is encoded at once. A job then decodes the
/// result for a test, so that the log is never given up for bytes that cannot be read.
///
/// # Panics
/// `read_checkpoint` and `read_snapshot` panic if the state cannot be saved, unless a `poll_` method
/// has reported that before. For checkpoints and followers, a replica always polls first.
#[derive(Clone, Debug, Default)]
pub struct MachineApp<M> {
    inner: Inner<M>,
    allows_lending: bool,
    /// The job that has the state. It must return it even if nobody wants its bytes any more.
    loan: Option<Loan<M>>,
    checkpoint: Option<Encoding<M>>,
    snapshots: BTreeMap<ConnId, Encoding<M>>,
    decoding: Option<Decoding<M>>,
    /// The result of `decoding`, until [`Application::finish_load`] returns it.
    load_result: Option<Result<(), LoadError>>,
}

impl<M: Machine> MachineApp<M> {
    /// The current state. [`MachineState::get`] returns the machine in it.
    ///
    /// # Panics
    /// While a job has borrowed the state, which happens only after `Replica::allow_lending`.
    pub const fn machine(&self) -> &MachineState<M> {
        assert!(self.loan.is_none(), "a job has borrowed the state");
        self.inner.machine()
    }

    fn begin_encoding(&self) -> Encoding<M> {
        if M::CLONE_IS_SNAPSHOT {
            Encoding::of_clone(self.machine())
        } else if self.allows_lending {
            // The state stays until the job is taken, because the reads of this step still need it.
            Encoding::Waiting
        } else {
            Encoding::verifying(encode(self.machine()))
        }
    }

    fn encodings_mut(&mut self) -> impl Iterator<Item = &mut Encoding<M>> {
        self.checkpoint.iter_mut().chain(self.snapshots.values_mut())
    }

    fn is_saved(poll: Poll<Result<(), SaveError>>) -> bool {
        if let Poll::Ready(Err(error)) = &poll {
            panic!("the state of {} cannot be saved: {error}", M::NAME);
        }
        poll.is_ready()
    }
}

impl<M: Machine> From<MachineState<M>> for MachineApp<M> {
    fn from(state: MachineState<M>) -> Self {
        Self { inner: state.into(), ..Self::default() }
    }
}

impl<M: Machine> Application for MachineApp<M> {
    type Query = ();
    type Response = Result<M::Response, NoResponse>;
    type Effect = ();
    type LeaderState = ();
    type Keepalives = ();
    type CommandId = ();

    const HAS_STATE_DIGEST: bool = false;

    fn empty() -> Self {
        Self::default()
    }

    fn supports(command: &[u8]) -> bool {
        Inner::<M>::supports(command)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Response {
        self.inner.apply(meta, command)
    }

    fn query(&self, query: &()) -> Self::Response {
        self.inner.query(query)
    }

    fn response_cost(_: &Self::Response) -> usize {
        READ_COST
    }

    fn last_apply_cost(&self) -> usize {
        APPLY_COST
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        self.machine().may_grow(command)
    }

    fn digest(&self) -> Digest {
        self.inner.digest()
    }

    fn on_new_epoch(&mut self) {
        self.inner.machine_mut().trailer.response_digest.on_new_epoch();
    }

    fn response_digests(&self, applied: Revision) -> BTreeMap<Revision, Digest> {
        self.inner.machine().trailer.response_digest.by_revision(applied)
    }

    fn response_digest_sums(&self) -> BTreeMap<Revision, Digest> {
        self.inner.machine().trailer.response_digest.sums_by_revision()
    }

    fn dropped_state_bytes(&self) -> u64 {
        self.inner.machine().trailer.dropped_bytes
    }

    fn allow_lending(&mut self) {
        self.allows_lending = true;
    }

    fn is_state_lent(&self) -> bool {
        let mut encodings = self.checkpoint.iter().chain(self.snapshots.values());
        self.loan.is_some() || encodings.any(|encoding| matches!(encoding, Encoding::Waiting))
    }

    fn reclaim_state(&mut self) {
        let Some((state, encoded)) = self.loan.as_ref().and_then(Task::take_output) else { return };
        self.loan = None;
        *self.inner.machine_mut() = state;
        for encoding in self.encodings_mut() {
            if matches!(encoding, Encoding::Waiting) {
                *encoding = Encoding::verifying(encoded.clone());
            }
        }
    }

    fn take_job(&mut self) -> Option<Job> {
        if self.loan.is_none() && self.is_state_lent() {
            let loan = Task::new(self.inner.machine_mut().lend(), |state| {
                let encoded = encode(&state);
                (state, encoded)
            });
            return self.loan.insert(loan).take_job();
        }
        let job = self.encodings_mut().find_map(Encoding::take_job);
        job.or_else(|| self.decoding.as_mut()?.take_job())
    }

    fn begin_checkpoint(&mut self) {
        self.checkpoint = Some(self.begin_encoding());
    }

    fn poll_checkpoint(&mut self) -> Poll<Result<(), SaveError>> {
        let Some(encoding) = &self.checkpoint else { return Poll::Ready(Ok(())) };
        let Some(result) = encoding.take_output() else { return Poll::Pending };
        self.checkpoint = None;
        Poll::Ready(result.map(|items| self.inner.begin_checkpoint_with(items)))
    }

    fn read_checkpoint(&mut self, max: usize) -> (Vec<ItemChange>, bool) {
        if let Some(job) = self.checkpoint.as_mut().and_then(Encoding::take_job) {
            job();
        }
        if !Self::is_saved(self.poll_checkpoint()) {
            return (Vec::new(), false);
        }
        self.inner.read_checkpoint(max)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.snapshots.insert(id, self.begin_encoding());
    }

    fn poll_snapshot(&mut self, id: ConnId) -> Poll<Result<(), SaveError>> {
        let Some(encoding) = self.snapshots.get(&id) else { return Poll::Ready(Ok(())) };
        let Some(result) = encoding.take_output() else { return Poll::Pending };
        self.snapshots.remove(&id);
        Poll::Ready(result.map(|items| self.inner.open_snapshot_with(id, items)))
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        if let Some(job) = self.snapshots.get_mut(&id).and_then(Encoding::take_job) {
            job();
        }
        if !Self::is_saved(self.poll_snapshot(id)) {
            return (Vec::new(), false);
        }
        self.inner.read_snapshot(id, max_bytes)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.snapshots.remove(&id);
        self.inner.close_snapshot(id);
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.inner.load(key, value)
    }

    /// A replica calls this only for a state that it has received.
    fn prepare_finish_load(&mut self, revision: Revision) {
        let input = (mem::take(&mut self.inner), revision);
        self.decoding = Some(Task::new(input, |(mut inner, revision)| {
            inner.finish_load(revision)?;
            // The number concerns the sender.
            inner.machine_mut().trailer.dropped_bytes = 0;
            Ok(inner)
        }));
    }

    fn poll_load(&mut self) -> Poll<()> {
        let Some(decoding) = &self.decoding else { return Poll::Ready(()) };
        let Some(result) = decoding.take_output() else { return Poll::Pending };
        self.decoding = None;
        self.load_result = Some(result.map(|inner| self.inner = inner));
        Poll::Ready(())
    }

    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError> {
        if self.decoding.is_some() {
            return Err(LoadError::Inconsistent("the state is still being decoded"));
        }
        let result = self.load_result.take().unwrap_or_else(|| self.inner.finish_load(revision));
        if let Err(error @ LoadError::Undecodable { .. }) = &result {
            log::error!("{error}");
        }
        result
    }
}
