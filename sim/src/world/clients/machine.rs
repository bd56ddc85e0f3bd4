//! The calls of a run with a user's machine. They go straight to a replica, as those of a
//! `NodeHandle` do.

use crate::clients::history::ClientCall;
use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::model::machine::MachineReplies;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::replica::{ClientRequest, Input, Request};
use zabkeeper_core::types::{Micros, NodeId, Payload, RequestId};
use zabkeeper_machine::adapter::new_proposal_id;
use zabkeeper_tree::api::Op;

impl World {
    pub(super) fn submit_machine_calls(&mut self, node: NodeId, calls: Vec<usize>) -> CheckResult {
        let now = self.host(node).clock(self.now).at;
        let mut requests = Vec::new();
        for call in calls {
            let request = match self.history.op_with_revision(call) {
                Op::Read { query, level } => Request::Read { query, level },
                _ => {
                    self.step_wall_clocks();
                    Request::Write(self.machine_command(call)?)
                }
            };
            let deadline = now.after(Micros::new(self.history.calls[call].op.timeout_micros));
            requests.push(ClientRequest { ticket: RequestId::new(call as u64), deadline, request });
        }
        self.deliver_input(node, Input::Requests(requests))
    }

    /// The command that a call repeats, or else a new one. Planned calls use no id.
    fn machine_command(&mut self, call: usize) -> Result<Payload, Violation> {
        let reference = self.checks.log.machine.as_ref().expect("a run with a machine");
        let attempts = &mut self.proposers.as_mut().expect("a run with a machine").attempts;
        if let Some(repeated) = attempts.get(&call) {
            return Ok(repeated.clone());
        }
        let ClientCall { op, seen_revision, .. } = &self.history.calls[call];
        let id = Self::is_proposer(op.client)
            .then(|| new_proposal_id([self.plan.seed, call as u64], *seen_revision));
        let mut rng = stream_rng(self.plan.seed, RngStream::Machine).split(call as u64);
        let command = reference.generate_command(id, &mut rng)?;
        if id.is_some() {
            attempts.insert(call, command.clone());
        }
        Ok(command)
    }

    /// The clocks wait until an entry has got their time, so that the machine sees every step.
    fn step_wall_clocks(&mut self) {
        let log = &self.checks.log;
        let (Some(reference), Some(proposers)) = (&log.machine, &mut self.proposers) else {
            return;
        };
        let committed_millis = log.last_committed().time.as_millis();
        if committed_millis >= proposers.clock.millis() {
            proposers.clock.step(committed_millis, || reference.describe_state());
            let millis = proposers.clock.millis();
            self.set_wall_clocks(millis);
        }
    }

    /// Also corrects the clocks that a fault has moved, or all later steps would be imprecise.
    pub(super) fn set_wall_clocks(&mut self, millis: u64) {
        for host in &mut self.hosts {
            host.fixed_wall_millis = Some(millis);
            host.wall_skew_millis = 0;
        }
    }

    /// Checks the replies of the last step. There are none in a run with the tree.
    pub(crate) fn take_machine_replies(
        &mut self,
        node: NodeId,
    ) -> Result<MachineReplies, Violation> {
        let process = self.hosts[host_index(node)].process.as_mut();
        match (process.and_then(|it| it.machine.as_mut()), &self.checks.log.machine) {
            (Some(replica), Some(reference)) => replica.check_replies(reference.history()),
            _ => Ok(Vec::new()),
        }
    }

    /// The callers then check that the revisions follow real time.
    pub(crate) fn send_machine_replies(&mut self, node: NodeId, replies: MachineReplies) {
        for (ticket, result) in replies {
            let call = ticket.get() as usize;
            let client = self.history.calls[call].op.client;
            if let Some(delay) = self.net.client_delay_micros(client, node, false) {
                let result = Box::new(result);
                self.queue.push(self.now + delay, WorldEvent::CallResult { call, result });
            }
        }
    }
}
