//! Passes the requests of operators to the node.

use super::audit::describe_actor;
use crate::context::Context;
use crate::server_lines::record::keep_lines;
use zabkeeper_core::zab::{AdminRequest, Event};
use zabkeeper_runtime_mio::parts::{RejectionResult, operator};
use zabkeeper_tree::api::OperatorRequest;
use zabkeeper_tree::service::AuditActor;

pub(super) fn execute(
    cx: &mut Context,
    sender: &AuditActor,
    request: OperatorRequest,
) -> Result<(), RejectionResult> {
    let Some(mut request) = operator::check(cx, request)? else { return Ok(()) };
    operator::log_request(&describe_actor(sender), &request);
    if let AdminRequest::Change(change) = &mut request {
        keep_lines(cx.latest_members(), &mut change.steps);
    }
    cx.push_event(Event::Administer(request));
    Ok(())
}
