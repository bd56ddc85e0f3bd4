//! Tests of operators' requests, which the transport executes instead of the replica.

use super::*;
use core::assert_matches;
use zabkeeper_core::zab::AdminRequest;

const MOVE_LEADER: OperatorRequest = OperatorRequest::Execute(AdminRequest::MoveLeader(None));

fn move_leader() -> Op {
    Op::Operator(Box::new(MOVE_LEADER))
}

fn status_reply() -> RequestResult<Response> {
    transport::status_result(node_status())
}

/// Runs a loop iteration in which nothing may reach the replica. Returns the results that a client
/// has received.
fn serve(harness: &mut ServiceHarness, conn: ConnId) -> Vec<RequestResult<Response>> {
    assert_eq!(harness.read_all(), []);
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    harness.client(conn).replies.drain(..).map(|reply| reply.result).collect()
}

#[test]
fn accepted_operator_request_is_answered_with_the_status() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.backlog = DISK_BACKLOG;
    harness.send(conn, 1, move_leader());
    assert_eq!(serve(&mut harness, conn), [status_reply()]);
    assert_eq!(harness.transport.operator_requests, [MOVE_LEADER]);
    assert!(harness.service.is_drained());
}

#[test]
fn rejected_operator_request_gets_the_result_of_the_transport() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.transport.operator_refusal = Some(Refusal::NoLeader);
    harness.send(conn, 1, move_leader());
    assert_eq!(serve(&mut harness, conn), [RequestResult::Refused(Refusal::NoLeader)]);
}

#[test]
fn operator_request_runs_immediately_but_is_answered_in_order() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.send(conn, 1, get());
    harness.send(conn, 2, move_leader());
    let requests = harness.read_all();
    assert_eq!(requests.len(), 1);
    assert_eq!(harness.flush_replies(), []);
    harness.deliver_result(&requests[0], value_reply(1));
    assert_eq!(harness.flush_replies(), [(conn, 1), (conn, 2)]);
    assert_eq!(harness.transport.operator_requests, [MOVE_LEADER]);
}

#[test]
fn operator_request_needs_no_client_slot() {
    let mut harness = ServiceHarness::new(|limits| limits.max_clients = 1);
    let client = harness.connect();
    let operator = harness.connect();
    harness.send(operator, 1, move_leader());
    harness.send(operator, 2, get());
    let refused = RequestResult::Refused(Refusal::Full);
    assert_eq!(serve(&mut harness, operator), [status_reply(), refused]);

    harness.service.on_closed(client);
    harness.send(operator, 3, move_leader());
    assert_eq!(serve(&mut harness, operator), [status_reply()]);
    assert_eq!(harness.transport.operator_requests.len(), 2);
    let (_, has_slot) = harness.service.on_opened(at_millis(0), addr(1));
    assert!(has_slot, "the operator has left the free slot to clients");
}

#[test]
fn stopping_node_still_executes_operator_requests() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.service.begin_shutdown();
    harness.send(conn, 1, move_leader());
    harness.send(conn, 2, get());
    let refused = RequestResult::Refused(Refusal::Stopping);
    assert_eq!(serve(&mut harness, conn), [status_reply(), refused]);
    assert_eq!(harness.transport.operator_requests, [MOVE_LEADER]);
}

#[test]
fn local_operator_request_is_invalid() {
    let mut harness = ServiceHarness::new(|_| ());
    let request =
        InboundRequest { id: 1, timeout: Micros::new(0), bytes: 0, op: Ok(move_leader()) };
    harness.service.submit_local(at_millis(0), request, node_status);
    assert_matches!(harness.service.next_local_reply(), Some((1, RequestResult::Invalid(_))));
    assert_eq!(harness.service.take_requests(), []);
}
