//! The calls of a run with a user's machine. They go straight to a replica, as those of a
//! `NodeHandle` do.

use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::model::machine::MachineReplies;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::api::Op;
use zabkeeper_core::replica::{ClientRequest, Input, Request};
use zabkeeper_core::types::{Micros, NodeId, RequestId};

impl World {
    pub(super) fn submit_machine_calls(&mut self, node: NodeId, calls: Vec<usize>) -> CheckResult {
        let Some(reference) = &self.checks.log.machine else { return Ok(()) };
        let now = self.host(node).clock(self.now).at;
        let mut requests = Vec::new();
        for call in calls {
            let op = &self.history.calls[call].op;
            let request = match self.history.op_with_revision(call) {
                Op::Read { query, level } => Request::Read { query, level },
                _ => {
                    // The numbers depend only on the call, so shrinking keeps its command.
                    let rng = stream_rng(op.at, RngStream::Workload).split(op.client.into());
                    let mut rng = rng.split(u64::from(op.key) << 32 | u64::from(op.value_bytes));
                    Request::Write(reference.generate_command(&mut rng)?)
                }
            };
            let deadline = now.after(Micros::new(op.timeout_micros));
            requests.push(ClientRequest { ticket: RequestId::new(call as u64), deadline, request });
        }
        self.deliver_input(node, Input::Requests(requests))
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
