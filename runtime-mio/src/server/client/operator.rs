//! Passes the requests of operators to the node.

use crate::engine::operator::{self, RejectionResult};
use crate::server::context::Context;
use crate::server::takeover::{is_planned_change, keep_lines};
use zabkeeper_core::api::OperatorRequest;
use zabkeeper_core::zab::{AdminRequest, Event};

pub(super) fn execute(cx: &mut Context, request: OperatorRequest) -> Result<(), RejectionResult> {
    let Some(mut request) = operator::check(cx, request)? else { return Ok(()) };
    if !matches!(&request, AdminRequest::Change(change) if is_planned_change(change.id)) {
        operator::log_request(cx, &request);
    }
    if let AdminRequest::Change(change) = &mut request {
        keep_lines(cx.latest_members(), &mut change.steps);
    }
    cx.pending_events.push_back(Event::Administer(request));
    Ok(())
}
