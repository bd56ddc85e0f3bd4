//! Tests of the limit on transactions in progress.

use super::*;
use crate::store::{Step, Txn, request_cost};

/// Sends a transaction with this number of steps.
fn transact(bench: &mut Bench, conn: ConnId, steps: usize) {
    let txn = Txn { then: vec![Step::Get(path("a")); steps], ..Txn::default() };
    let (op, bytes) = (Ok(Op::Write(Command::Transact(txn))), request_cost(0, steps));
    bench.client(conn).sent.push_back(Asked { id: 1, wait: Micros::millis(5_000), bytes, op });
    bench.service.readable(at(bench.now), conn);
}

fn sender(bench: &Bench, request: &ClientRequest<Query>) -> Option<ConnId> {
    bench.service.asker(request.ticket)?.0
}

#[test]
fn large_transactions_take_turns() {
    let mut bench = Bench::new(|_| ());
    let conns = [bench.open(), bench.open(), bench.open()];
    conns.repeat(3).into_iter().for_each(|conn| transact(&mut bench, conn, 16_000));
    let mut order = Vec::new();
    for _ in 0..9 {
        let asked = bench.read_all();
        assert_eq!(asked.len(), 1, "one at a time");
        assert!(!bench.service.is_busy(IDLE));
        order.extend(sender(&bench, &asked[0]));
        bench.answer(&asked[0], written());
        bench.write();
    }
    assert!(order.chunks(3).all(|round| conns.iter().all(|it| round.contains(it))), "{order:?}");
}

#[test]
fn small_writes_pass_large_transactions() {
    let mut bench = Bench::new(|_| ());
    let large: Vec<ConnId> = (0..20).map(|_| bench.open()).collect();
    large.iter().for_each(|conn| transact(&mut bench, *conn, 10_000));
    let first = bench.read_all().remove(0);
    bench.answer(&first, written());
    bench.write();
    assert_eq!(bench.read().len(), 1);
    let (plain, small) = (bench.open(), bench.open());
    bench.say(plain, 1, set());
    (0..30).for_each(|_| transact(&mut bench, small, 3));
    assert_eq!(bench.read().len(), 1 + 21, "64 steps may always be in progress");
}

#[test]
fn a_closed_connection_holds_up_no_transaction() {
    let mut bench = Bench::new(|_| ());
    let conns = [bench.open(), bench.open()];
    conns.into_iter().for_each(|conn| transact(&mut bench, conn, 10_000));
    assert_eq!(bench.read_all().len(), 1);
    bench.service.closed(conns[0]);
    assert!(bench.service.is_busy(IDLE));
    assert_eq!(bench.read_all().len(), 1);
}

#[test]
fn many_small_transactions_do_not_hold_up_a_large_one() {
    let mut bench = Bench::new(|_| ());
    for steps in [50; 200].into_iter().chain([1_000]) {
        let conn = bench.open();
        transact(&mut bench, conn, steps);
    }
    assert_eq!(bench.read_all().len(), 201);
}

#[test]
fn waiting_transactions_use_only_half_of_the_memory() {
    let mut bench = Bench::new(|limits| limits.memory = 8 << 20);
    for _ in 0..20 {
        let conn = bench.open();
        transact(&mut bench, conn, 16_000);
    }
    while bench.service.is_busy(IDLE) {
        bench.read();
    }
    assert!(bench.service.waits_for_disk() && bench.service.used() <= 4 << 20);
}
