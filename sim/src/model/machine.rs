//! A user's state machine, as the world sees it. These traits hide its type, so the world is not
//! generic. `crate::machine` implements them.

use super::disk::StoredState;
use crate::violation::{CheckResult, Violation};
use std::any::Any;
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use zabkeeper_core::replica::Input;
use zabkeeper_core::types::{
    Digest, EntryMeta, Instant, NodeId, Now, Payload, RequestId, Rng, Txid,
};
use zabkeeper_core::zab::{Action, Config, Node, ProbeResult, RecoveredState, Status};
use zabkeeper_machine::ProposalId;
use zabkeeper_tree::api::{Query, RequestResult, Response};

/// The wrapper keeps the world unwind safe. A panic ends the run, so nobody sees a broken machine.
pub(crate) type Boxed<T> = AssertUnwindSafe<Box<T>>;
pub(crate) type MachineReplies = Vec<(RequestId, RequestResult<Response>)>;

/// The machine that applies each command once it is committed, and so defines the right results.
pub(crate) trait ReferenceMachine: Debug + Send + Sync {
    /// Lets the user's generator choose a command.
    fn generate_command(&self, id: Option<ProposalId>, rng: &mut Rng)
    -> Result<Payload, Violation>;

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> CheckResult;

    fn digest(&self) -> Digest;

    /// The argument of [`MachineReplica::check_replies`].
    fn history(&self) -> &dyn Any;

    /// Checks that the latest state survives a snapshot.
    fn check_snapshot(&mut self) -> CheckResult;

    /// Repeated attempts of `propose_once` do not count.
    fn applied_commands(&self) -> usize;

    /// The `Debug` text of the latest state.
    fn describe_state(&self) -> String;

    /// Starts a replica of this machine from a disk, and returns its first actions.
    fn start_replica(
        &self,
        config: Config,
        recovered: RecoveredState,
        stored: &StoredState,
        seed: u64,
        now: Now,
    ) -> Result<(Box<dyn MachineReplica>, Vec<Action>), Violation>;
}

/// The methods of `Replica` with the same names, except that the replies are kept.
pub(crate) trait MachineReplica: Debug + Send + Sync {
    fn node(&self) -> &Node;

    fn status(&self) -> Status;

    fn deadline(&self) -> Option<Instant>;

    fn report_reachable(&mut self, version: Txid, nodes: Vec<NodeId>);

    /// A read sees the whole machine, so the query does not matter.
    fn handle(&mut self, now: Now, input: Input<Query>) -> Vec<Action>;

    fn handle_probes(&mut self, now: Now, results: &[ProbeResult]) -> Vec<Action>;

    /// Compares the responses since the last call, and the state that reads see, with `history`.
    fn check_replies(&mut self, history: &dyn Any) -> Result<MachineReplies, Violation>;
}
