//! The mode `require`, and the limits for clients that may do nothing.

use super::*;
use core::assert_matches;

fn requiring_harness(configure: impl FnOnce(&mut Limits)) -> AccessHarness {
    let mut harness = AccessHarness::with_limits(AccessMode::Off, configure);
    harness.node.service.set_requires_authentication(true);
    harness
}

#[test]
fn requirement_applies_to_every_request_of_existing_connections() {
    let mut harness = AccessHarness::new(AccessMode::Off);
    let plain = harness.node.connect();
    let anonymous = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    let without_record = harness.connect_as("bob");
    response(harness.call(plain, set()));
    harness.node.service.set_requires_authentication(true);
    let identify = Op::Operator(Box::new(OperatorRequest::Identify));
    for op in [set(), get(), Op::Status, identify, Op::Authenticate(None)] {
        assert_eq!(harness.call(plain, op.clone()), refused(Refusal::TlsRequired));
        assert_eq!(harness.call(anonymous, op.clone()), refused(Refusal::AuthenticationRequired));
        response(harness.call(without_record, op));
    }
    harness.node.service.set_requires_authentication(false);
    response(harness.call(plain, set()));
}

#[test]
fn strangers_take_no_slot_and_are_closed_soon() {
    let mut harness = requiring_harness(|limits| limits.max_clients = 2);
    let slow = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    for _ in 0..600 {
        harness.node.connect();
    }
    let ann = harness.connect_as("ann");
    response(harness.call(ann, set()));
    assert_eq!(harness.node.service.conn_and_watch_counts().0, 257);
    response(harness.call(slow, Op::Authenticate(Some(ANN_TOKEN))));
    response(harness.call(slow, set()));

    harness.node.advance_and_sweep(10_001);
    assert_eq!(harness.node.transport.clients.keys().copied().collect::<Vec<_>>(), [slow, ann]);
}

#[test]
fn burst_of_clients_with_tokens_is_not_evicted() {
    let mut harness = requiring_harness(|limits| limits.work_per_iteration = 64);
    for _ in 0..600 {
        let conn = harness.connect_with_tls(VerifiedIdentity::Anonymous);
        harness.node.send(conn, 1, Op::Authenticate(Some(ANN_TOKEN)));
    }
    harness.run_until_idle();
    assert_eq!(harness.node.transport.closed_conns, []);
}

#[test]
fn strangers_get_almost_no_memory() {
    let mut harness = requiring_harness(|_| ());
    let uploader = harness.connect_with_tls(VerifiedIdentity::Anonymous);
    harness.node.begin_upload(uploader, 1 << 20);
    let non_reader = harness.node.connect();
    harness.node.client(non_reader).bytes_per_write = Some(0);
    for id in 0..1_000 {
        harness.node.send(non_reader, id, Op::Status);
    }
    harness.run_until_idle();
    assert!(!harness.is_open(uploader));
    assert!(harness.node.transport.peak_bytes < 10_000, "{}", harness.node.transport.peak_bytes);
}

#[test]
fn audit_events_are_bounded_and_counted() {
    let mut harness = requiring_harness(|_| ());
    let conn = harness.node.connect();
    for _ in 0..5_000 {
        harness.call(conn, Op::Status);
    }
    harness.call_locally(change_op(AccessCommand::DeleteUser { user: name("ann") }));
    let kinds = harness.audit_kinds();
    assert_matches!(
        kinds[4095..],
        [AuditKind::PlainText { .. }, AuditKind::Changed { .. }, AuditKind::Dropped { count: 904 }]
    );
}
