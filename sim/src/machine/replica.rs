//! A replica of a user's machine, and the checks of its results.

use crate::model::machine::{MachineReplica, MachineReplies};
use crate::panics::catch_as_violation;
use crate::violation::{Violation, ensure};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::{mem, panic};
use zabkeeper_core::api::{Query, Response};
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::types::{
    EntryMeta, Instant, NodeId, Now, ReplicaResult, RequestId, Revision, Txid,
};
use zabkeeper_core::zab::{Action, Node, ProbeResult, Status};
use zabkeeper_machine::Machine;
use zabkeeper_machine::adapter::MachineApp;

pub(super) const DETERMINISM_CHECK: &str = "apply is deterministic";
pub(super) const DETERMINISM_ADVICE: &str =
    "Look for the order of a HashMap, statics, clocks and random numbers";

/// The longest value that a report shows.
const MAX_SHOWN_CHARS: usize = 600;

/// What the simulation needs beyond [`Machine`].
pub(super) trait Simulated:
    Machine<Command: Clone + Debug, Response: Sync> + PartialEq + Sync
{
}

impl<M: Machine<Command: Clone + Debug, Response: Sync> + PartialEq + Sync> Simulated for M {}

/// Reports the command on which the machine panics, wherever that happens first.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Guarded<M>(pub(super) M);

impl<M: Simulated> Machine for Guarded<M> {
    const NAME: &'static str = M::NAME;
    type Command = M::Command;
    type Response = M::Response;

    fn apply(&mut self, meta: EntryMeta, command: M::Command) -> M::Response {
        catch_as_violation(|| Ok(self.0.apply(meta, command.clone()))).unwrap_or_else(|panic| {
            let detail = format!("on {}: {}", show(&command), panic.detail);
            panic::resume_unwind(Box::new(Violation::new("apply does not panic", detail)))
        })
    }
}

/// The state after each committed command, and its response.
#[derive(Debug)]
pub(super) struct History<M: Machine>(pub(super) BTreeMap<Revision, (M, Option<M::Response>)>);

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
        let history = history.downcast_ref::<History<M>>().expect("one machine in a run");
        let replies = mem::take(&mut self.outputs.news).into_iter();
        let check = |(ticket, result): (RequestId, ReplicaResult<Result<_, _>>)| {
            let result = match result {
                ReplicaResult::Done { revision, answer } => {
                    self.check_answer(history, revision, answer.ok())?;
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
    /// `answer` is `None` for a read, which sees the state at the end of the step.
    fn check_answer(
        &self,
        History(history): &History<M>,
        revision: Revision,
        answer: Option<M::Response>,
    ) -> Result<(), Violation> {
        let node = self.replica.node().id();
        if answer.is_some() {
            let expected = history.get(&revision).and_then(|(_, response)| response.clone());
            ensure!(
                is_same(&answer, &expected),
                DETERMINISM_CHECK,
                "{node} responds {} at {revision}, but that command gives {}. {DETERMINISM_ADVICE}",
                show(&answer),
                show(&expected)
            );
            return Ok(());
        }
        let (at, found) = (self.replica.applied_revision(), &self.replica.app().machine().get().0);
        let (_, (expected, _)) = history.range(..=at).next_back().expect("the initial state");
        ensure!(
            is_same(found, expected),
            DETERMINISM_CHECK,
            "a read on {node} sees {} at {at}, but the commands give {}. {DETERMINISM_ADVICE}",
            show(found),
            show(expected)
        );
        Ok(())
    }
}

/// Values with a NaN differ from themselves, but have the same text.
pub(super) fn is_same<T: PartialEq + Debug>(one: &T, other: &T) -> bool {
    let text = || format!("{one:?}");
    one == other || text().contains("NaN") && text() == format!("{other:?}")
}

pub(super) fn show(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
