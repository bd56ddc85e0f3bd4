//! Checks the requests of operators.

use super::context::Context;
use crate::event_log;
use crate::storage::describe_application;
use std::task::Poll;
use zabkeeper_core::zab::{Addresses, AdminRequest, ChangeError, ChangeStep, Membership};
use zabkeeper_tree::api::{OperatorRequest, Refusal, RequestResult, Response};

/// The result for the operator if a request is not accepted.
pub type RejectionResult = Box<RequestResult<Response>>;

/// Returns the request that the caller must pass to the node, if there is one.
pub fn check(
    cx: &mut Context,
    request: OperatorRequest,
) -> Result<Option<AdminRequest>, RejectionResult> {
    match request {
        OperatorRequest::Execute(request) => {
            check_admin_request(cx, &request).map(|()| Some(request))
        }
        OperatorRequest::Identify => {
            let reason = "this node already belongs to an ensemble, and does not wait to be added";
            Err(invalid(reason.to_owned()))
        }
        OperatorRequest::Diagnose(request) => {
            let probes = cx.diagnostics.poll_request(&cx.replica, &request, cx.now.at);
            require_probes_passed(probes).map(|()| None)
        }
        _ => Err(refused(Refusal::Unsupported)),
    }
}

fn check_admin_request(cx: &mut Context, request: &AdminRequest) -> Result<(), RejectionResult> {
    match cx.replica.node().check_admin(request) {
        Ok(()) => {}
        Err(ChangeError::NotLeading) => return Err(refused(Refusal::NoLeader)),
        Err(error) => return Err(invalid(error.to_string())),
    }
    if let AdminRequest::Change(change) = request {
        check_application(cx.latest_members(), &change.steps)?;
        require_probes_passed(cx.diagnostics.poll_change_probes(&cx.replica, change, cx.now.at))?;
    }
    Ok(())
}

fn check_application(members: &Membership, steps: &[ChangeStep]) -> Result<(), RejectionResult> {
    for step in steps {
        let ChangeStep::Add { addresses, .. } = step else { continue };
        let name = Some(addresses.get(Addresses::APPLICATION)).filter(|name| !name.is_empty());
        if name != members.application() {
            let [new, own] = [name, members.application()].map(describe_application);
            let addr = addresses.get(Addresses::REQUEST);
            return Err(invalid(format!("{addr} runs {new}, but this ensemble runs {own}")));
        }
    }
    Ok(())
}

pub fn log_request(sender: &str, request: &AdminRequest) {
    log::info!("audit: {sender} {}", event_log::describe_admin_request(request));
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
