//! Checks the requests of operators, and passes them to the node.

use crate::engine::context::Context;
use crate::event_log;
use crate::server::takeover::{is_planned_change, keep_lines};
use std::task::Poll;
use zabkeeper_core::api::{OperatorRequest, Refusal, RequestResult, Response};
use zabkeeper_core::zab::{AdminRequest, ChangeError, Event};

/// The result for the operator if a request is not accepted.
type RejectionResult = Box<RequestResult<Response>>;

pub(super) fn execute(cx: &mut Context, request: OperatorRequest) -> Result<(), RejectionResult> {
    match request {
        OperatorRequest::Execute(request) => queue_admin_request(cx, request),
        OperatorRequest::Identify => {
            let reason = "this node already belongs to an ensemble, and does not wait to be added";
            Err(invalid(reason.to_owned()))
        }
        OperatorRequest::Diagnose(request) => {
            require_probes_passed(cx.diagnostics.poll_request(&cx.replica, &request, cx.now.at))
        }
        _ => Err(refused(Refusal::Unsupported)),
    }
}

fn queue_admin_request(cx: &mut Context, mut request: AdminRequest) -> Result<(), RejectionResult> {
    match cx.replica.node().check_admin(&request) {
        Ok(()) => {}
        Err(ChangeError::NotLeading) => return Err(refused(Refusal::NoLeader)),
        Err(error) => return Err(invalid(error.to_string())),
    }
    if let AdminRequest::Change(change) = &request {
        require_probes_passed(cx.diagnostics.poll_change_probes(&cx.replica, change, cx.now.at))?;
    }
    if !matches!(&request, AdminRequest::Change(change) if is_planned_change(change.id)) {
        let text = event_log::describe_admin_request(&request);
        log::info!("{}: an operator {text}", cx.shared.node);
    }
    if let AdminRequest::Change(change) = &mut request {
        keep_lines(cx.replica.node().ensemble().latest(), &mut change.steps);
    }
    cx.pending_events.push_back(Event::Administer(request));
    Ok(())
}

/// While the probes are running, the node is busy, and the client repeats the request.
fn require_probes_passed(probes: Poll<Result<(), String>>) -> Result<(), RejectionResult> {
    match probes {
        Poll::Pending => Err(refused(Refusal::Busy)),
        Poll::Ready(result) => result.map_err(invalid),
    }
}

fn refused(refusal: Refusal) -> RejectionResult {
    Box::new(RequestResult::Refused(refusal))
}

fn invalid(reason: String) -> RejectionResult {
    Box::new(RequestResult::Invalid(reason))
}
