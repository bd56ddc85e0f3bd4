//! Tests of the limit on transactions in progress.

use super::*;
use crate::api::{Step, Txn};
use crate::store::request_cost;

/// Sends a transaction with this number of steps.
fn send_txn(harness: &mut ServiceHarness, conn: ConnId, steps: usize) {
    let txn = Txn { then: vec![Step::Get(path("a")); steps], ..Txn::default() };
    let (op, bytes) = (Ok(Op::Write(Command::Txn(txn))), request_cost(0, steps));
    harness.client(conn).requests_in_socket.push_back(InboundRequest {
        id: 1,
        timeout: Micros::millis(5_000),
        bytes,
        op,
    });
    harness.service.on_readable(at_millis(harness.now_millis), conn);
}

fn sender(harness: &ServiceHarness, request: &ClientRequest<Query>) -> Option<ConnId> {
    harness.service.request_origin(request.ticket)?.0
}

#[test]
fn large_transactions_run_round_robin() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns = [harness.connect(), harness.connect(), harness.connect()];
    for conn in conns.repeat(3) {
        send_txn(&mut harness, conn, 16_000);
    }
    let mut order = Vec::new();
    for _ in 0..9 {
        let requests = harness.read_all();
        assert_eq!(requests.len(), 1, "one at a time");
        assert!(!harness.service.has_work(NO_BACKLOG));
        order.extend(sender(&harness, &requests[0]));
        harness.deliver_result(&requests[0], write_reply());
        harness.flush_replies();
    }
    assert!(order.chunks(3).all(|round| conns.iter().all(|it| round.contains(it))), "{order:?}");
}

#[test]
fn small_writes_overtake_large_transactions() {
    let mut harness = ServiceHarness::new(|_| ());
    let large: Vec<ConnId> = (0..20).map(|_| harness.connect()).collect();
    for conn in &large {
        send_txn(&mut harness, *conn, 10_000);
    }
    let first = harness.read_all().remove(0);
    harness.deliver_result(&first, write_reply());
    harness.flush_replies();
    assert_eq!(harness.read_requests().len(), 1);
    let (plain, small) = (harness.connect(), harness.connect());
    harness.send(plain, 1, set());
    for _ in 0..30 {
        send_txn(&mut harness, small, 3);
    }
    assert_eq!(harness.read_requests().len(), 1 + 21, "64 steps may always be in progress");
}

#[test]
fn closed_connection_does_not_block_transactions() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns = [harness.connect(), harness.connect()];
    for conn in conns {
        send_txn(&mut harness, conn, 10_000);
    }
    assert_eq!(harness.read_all().len(), 1);
    harness.service.on_closed(conns[0]);
    assert!(harness.service.has_work(NO_BACKLOG));
    assert_eq!(harness.read_all().len(), 1);
}

#[test]
fn many_small_transactions_do_not_block_a_large_one() {
    let mut harness = ServiceHarness::new(|_| ());
    for steps in [50; 200].into_iter().chain([1_000]) {
        let conn = harness.connect();
        send_txn(&mut harness, conn, steps);
    }
    assert_eq!(harness.read_all().len(), 201);
}

#[test]
fn waiting_transactions_use_only_half_of_the_memory() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    for _ in 0..20 {
        let conn = harness.connect();
        send_txn(&mut harness, conn, 16_000);
    }
    while harness.service.has_work(NO_BACKLOG) {
        harness.read_requests();
    }
    assert!(harness.service.waits_for_disk() && harness.service.used_bytes() <= 4 << 20);
}
