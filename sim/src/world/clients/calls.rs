//! Delivers the calls of clients to their nodes, and the answers back to the clients.

use crate::check::access::reads::is_refused_keepalive;
use crate::check::client;
use crate::check::global_log::split_denial;
use crate::clients::processes::PROBE_CLIENT_ID;
use crate::model::event::WorldEvent;
use crate::report::trace::TraceEventKind;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::types::{NodeId, RequestId, RngExt};
use zabkeeper_tree::api::{CommandError, Refusal, RequestResult, Response};

impl World {
    pub(crate) fn start_calls(&mut self, calls: Vec<usize>) -> CheckResult {
        let Some(first) = calls.first() else { return Ok(()) };
        let op = self.history.calls[*first].op.clone();
        if self.plan.options.clients.is_some() && op.client <= PROBE_CLIENT_ID {
            return self.submit_calls(calls);
        }
        for call in &calls {
            let now = self.now;
            self.history.record_start(*call, now);
            let call_op = &self.history.calls[*call].op;
            self.trace.record_diagram(|diagram| diagram.on_request_sent(now, *call, call_op));
            self.queue.push(self.now + op.timeout_micros, WorldEvent::CallTimeout { call: *call });
        }
        self.trace_event(0, || format!("client {} asks n{}: {calls:?} {op:?}", op.client, op.node));
        if let Some(delay) = self.net.client_delay_micros(op.client, NodeId::new(op.node), true) {
            self.queue.push(self.now + delay, WorldEvent::DeliverCalls(calls));
        }
        Ok(())
    }

    /// Delivers calls that go directly to a node, without the production client.
    pub(crate) fn deliver_calls(&mut self, calls: Vec<usize>) -> CheckResult {
        let Some(first) = calls.first() else { return Ok(()) };
        let node = NodeId::new(self.history.calls[*first].op.node);
        if self.host(node).process.is_some() && !self.host(node).is_twin {
            if self.checks.log.machine.is_some() {
                return self.submit_machine_calls(node, calls);
            }
            self.queue_local_calls(node, calls);
            return Ok(());
        }
        for call in calls {
            let result = Box::new(RequestResult::Refused(Refusal::Stopping));
            self.queue.push(self.now + 100, WorldEvent::CallResult { call, result });
        }
        Ok(())
    }

    /// Checks the answer from a replica, and passes it to the service that replies to the client.
    pub(crate) fn on_replica_reply(
        &mut self,
        node: NodeId,
        request_id: RequestId,
        result: RequestResult<Response>,
    ) -> CheckResult {
        let now = self.now;
        self.check_refused_when_full(
            node,
            request_id,
            matches!(result, RequestResult::Done { .. }),
        )?;
        let host = self.host_mut(node);
        let Some(process) = &mut host.process else { return Ok(()) };
        if process.cancelled_requests.remove(&request_id) {
            return Ok(());
        }
        let Some(call) = process.pending_requests.remove(&request_id) else {
            let detail =
                format!("{node} answers {request_id}, which nobody asked or it had answered");
            return Err(Violation::new("one answer a request", detail));
        };
        let led_epoch = process.node().leader_epoch();
        process.connections.service.on_result(request_id, result.clone());
        let result = match result {
            RequestResult::Done { revision, response } => {
                RequestResult::Done { revision, response: split_denial(&response).1.clone() }
            }
            result => result,
        };
        if let Some(call) = call {
            self.trace.record_event(now, node.get(), || {
                TraceEventKind::Reply(format!("#{call} {result:?}"))
            });
            self.trace.record_diagram(|diagram| diagram.on_reply_sent(now, call));
            client::check_response(&self.history.calls[call], &result, &self.checks.log)?;
        }
        if let (Some(accepted_at), RequestResult::Done { response, .. }) =
            (self.checks.read_rounds.finish_read(request_id, led_epoch), &result)
            && !is_refused_keepalive(response)
        {
            let latest = self.latest_memberships(node);
            self.checks.read_rounds.check_read_confirmed(node, accepted_at, &latest)?;
        }
        Ok(())
    }

    pub(crate) fn on_call_result(
        &mut self,
        call: usize,
        result: RequestResult<Response>,
    ) -> CheckResult {
        if self.history.calls[call].outcome.is_some() {
            return Ok(());
        }
        client::check_real_time_order(&self.history.calls[call], &result)?;
        self.count_event(match &result {
            RequestResult::Done {
                response:
                    Response::PermissionDenied | Response::Written(Err(CommandError::PermissionDenied)),
                ..
            } => "client: permission denied",
            RequestResult::Done { response: Response::Written(_), .. } => "client: written",
            RequestResult::Done { response: Response::Txn(txn_result), .. }
                if txn_result.steps.is_err() =>
            {
                "client: a transaction was undone"
            }
            RequestResult::Done { response: Response::Txn(_), .. } => "client: transacted",
            RequestResult::Done { response: Response::List(_), .. } => "client: listed",
            RequestResult::Done { .. } => "client: read",
            RequestResult::Refused(Refusal::TimedOut) => "client: timed out",
            RequestResult::Refused(_) => "client: refused",
            RequestResult::Invalid(_) => "client: invalid",
            RequestResult::Unknown => "client: unknown",
        });
        let now = self.now;
        self.trace.record_diagram(|diagram| {
            diagram.on_request_completed(now, call, format!("{result:?}"))
        });
        let is_done = matches!(result, RequestResult::Done { .. });
        self.history.record_result(call, now, result);
        self.on_proposer_call_ended(call, is_done);
        Ok(())
    }

    pub(crate) fn on_call_timeout(&mut self, call: usize) -> CheckResult {
        if self.history.calls[call].outcome.is_some() {
            return Ok(());
        }
        self.on_call_result(call, RequestResult::Unknown)?;
        let node = NodeId::new(self.history.calls[call].op.node);
        if self.host_mut(node).rng.chance(500_000) {
            self.abandon_local_call(node, call);
        }
        Ok(())
    }
}
