//! A node that halts answers every client request.

use super::*;

fn refusal(request_id: u64) -> Upcall {
    Upcall::Refuse { ticket: RequestId::new(request_id), why: RefuseReason::Stopping }
}

#[test]
fn halting_node_refuses_only_the_writes_that_it_has_not_proposed() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(2)]));
    harness.upcalls.clear();
    harness.handle_event(Event::StorageFailed);
    assert_eq!(harness.upcalls, [Upcall::Unknown(RequestId::new(1)), refusal(2)]);
}

#[test]
fn halted_node_refuses_new_requests() {
    let mut harness = NodeHarness::new(1, 0);
    harness.handle_event(Event::StorageFailed);
    harness.upcalls.clear();
    let deadline = Instant::from_micros(1_000_000);
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    harness.handle_event(ReplicaEvent::Read(vec![(RequestId::new(2), deadline)]));
    harness.handle_event(ReplicaEvent::Await(vec![(
        RequestId::new(3),
        deadline,
        Revision::new(1),
    )]));
    assert_eq!(harness.upcalls, [1, 2, 3].map(refusal));
}
