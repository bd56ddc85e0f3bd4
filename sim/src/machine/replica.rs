//! A replica of a user's machine, and the checks of its results.

use super::checker::{DETERMINISM_ADVICE, DETERMINISM_CHECK, Simulated, apply_caught};
use super::history::History;
use super::text::{is_same, show_difference};
use crate::model::machine::{MachineReplica, MachineReplies};
use crate::violation::{CheckResult, Violation, ensure, fail};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::fmt::Debug;
use std::mem;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::types::{
    EntryMeta, Instant, NodeId, Now, ReplicaResult, RequestId, Revision, Txid,
};
use zabkeeper_core::zab::{Action, Node, ProbeResult, Status};
use zabkeeper_machine::Machine;
use zabkeeper_machine::adapter::{MachineApp, NoResponse};
use zabkeeper_tree::api::{Query, Response};

/// Holds back a panic of the machine until the end of the step. The reference has then applied the
/// same command, and if it panics too, it knows the commands that lead there.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Guarded<M> {
    machine: M,
    #[serde(skip)]
    panic: Option<Violation>,
}

impl<M: Simulated> Machine for Guarded<M> {
    const NAME: &'static str = M::NAME;
    const CLONE_IS_SNAPSHOT: bool = M::CLONE_IS_SNAPSHOT;
    type Command = M::Command;
    /// An error from the first panic on.
    type Response = Result<M::Response, ()>;

    fn apply(&mut self, meta: EntryMeta, command: M::Command) -> Self::Response {
        if self.panic.is_some() {
            return Err(());
        }
        apply_caught(&mut self.machine, meta, &command).map_err(|panic| self.panic = Some(panic))
    }

    fn may_grow(&self, command: &M::Command) -> bool {
        self.machine.may_grow(command)
    }
}

#[derive(Debug)]
pub(super) struct SimulatedReplica<M: Simulated> {
    pub(super) replica: Replica<MachineApp<Guarded<M>>>,
    pub(super) outputs: Outputs<MachineApp<Guarded<M>>>,
}

impl<M: Simulated> MachineReplica for SimulatedReplica<M> {
    fn node(&self) -> &Node {
        self.replica.node()
    }

    fn status(&self) -> Status {
        self.replica.status()
    }

    fn deadline(&self) -> Option<Instant> {
        self.replica.deadline()
    }

    fn report_reachable(&mut self, version: Txid, nodes: Vec<NodeId>) {
        self.replica.report_reachable(version, nodes);
    }

    fn handle(&mut self, now: Now, input: Input<Query>) -> Vec<Action> {
        let convert = |ClientRequest { ticket, deadline, request }| {
            let request = match request {
                Request::Write(command) => Request::Write(command),
                Request::Read { level, .. } => Request::Read { query: (), level },
            };
            ClientRequest { ticket, deadline, request }
        };
        let input = match input {
            Input::Event(event) => Input::Event(event),
            Input::Requests(requests) => {
                Input::Requests(requests.into_iter().map(convert).collect())
            }
        };
        self.replica.handle(now, input, &mut self.outputs);
        mem::take(&mut self.outputs.actions)
    }

    fn handle_probes(&mut self, now: Now, results: &[ProbeResult]) -> Vec<Action> {
        self.replica.handle_probes(now, results, &mut self.outputs);
        mem::take(&mut self.outputs.actions)
    }

    fn check_replies(&mut self, history: &dyn Any) -> Result<MachineReplies, Violation> {
        if let Some(panic) = &self.replica.app().machine().get().panic {
            return Err(panic.clone());
        }
        let history = history.downcast_ref::<History<M>>().expect("one machine in a run");
        let replies = mem::take(&mut self.outputs.news).into_iter();
        let check = |(ticket, result): (RequestId, ReplicaResult<Result<_, _>>)| {
            let result = match result {
                ReplicaResult::Done { revision, answer } => {
                    self.check_answer(history, revision, answer)?;
                    // From here on, only the revision matters.
                    ReplicaResult::Done { revision, answer: Response::KeyValue(None) }
                }
                ReplicaResult::Refused(reason) => ReplicaResult::Refused(reason),
                ReplicaResult::Invalid(reason) => ReplicaResult::Invalid(reason),
                ReplicaResult::Unknown => ReplicaResult::Unknown,
            };
            Ok((ticket, result.into()))
        };
        replies.filter_map(ClientOutput::into_reply).map(check).collect()
    }
}

impl<M: Simulated> SimulatedReplica<M> {
    fn check_answer(
        &self,
        history: &History<M>,
        revision: Revision,
        answer: Result<Result<M::Response, ()>, NoResponse>,
    ) -> CheckResult {
        let node = self.replica.node().id();
        match (answer, history.responses.get(&revision)) {
            (Err(NoResponse::Read), _) => self.check_read(history)?,
            // The ensemble keeps only the newest few megabytes of responses.
            (Err(NoResponse::ResponseLost), Some(_)) if !history.was_applied(revision) => {}
            (Ok(Ok(response)), Some(expected)) => ensure!(
                is_same(&response, expected),
                DETERMINISM_CHECK,
                "{node} gives another response at {revision}. {DETERMINISM_ADVICE}{}",
                show_difference(("expected", expected), ("found", &response))
            ),
            (answer, expected) => fail!(
                "AnsweredIsCommitted (26)",
                "{node} answers {answer:?} at {revision}, but the log gives {expected:?}"
            ),
        }
        Ok(())
    }

    /// A read sees the state at the end of the step.
    fn check_read(&self, history: &History<M>) -> CheckResult {
        let (node, at) = (self.replica.node().id(), self.replica.applied_revision());
        let found = &self.replica.app().machine().get().machine;
        let expected = history.state_at(at)?;
        ensure!(
            is_same(found, &expected),
            DETERMINISM_CHECK,
            "a read on {node} sees another state at {at}. {DETERMINISM_ADVICE}{}",
            show_difference(("expected", &expected), ("found", found))
        );
        Ok(())
    }
}
