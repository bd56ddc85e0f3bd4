//! Disks that hang, and processes that were suspended.

use super::*;

impl NodeHarness {
    /// Delivers a follower's answer to the last heartbeat of the tested node, if that node still
    /// leads.
    fn answer_ping(&mut self) {
        let nonce = self.actions.iter().rev().find_map(|action| match action {
            Action::Send { msg: Message::Ping { nonce, .. }, .. } => Some(*nonce),
            _ => None,
        });
        if let Some(nonce) = nonce
            && self.role() != RoleStatus::Looking
        {
            self.receive(
                CONN1,
                Message::Pong {
                    epoch: e(2),
                    nonce,
                    room: None,
                    full: false,
                    activated: Txid::ZERO,
                },
            );
        }
    }
}

#[test]
fn log_retention_limit_scales_with_state_size() {
    for (state_mib, max_mib) in [(2, 96), (300, 300), (5_000, 1_024)] {
        let mut harness = NodeHarness::established_leader();
        harness.node.set_state_bytes(state_mib << 20);
        harness.handle_event(Event::SpaceShort(true));
        harness.advance(Micros::millis(200));
        let max_bytes = harness.take_actions().into_iter().find_map(|action| match action {
            Action::KeepLog(retention) => Some(retention.most),
            _ => None,
        });
        assert_eq!(max_bytes, Some(max_mib << 20));
    }
}

#[test]
fn a_leader_whose_disk_stalls_steps_down() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    for _ in 0..70 {
        harness.answer_ping();
        harness.advance(Micros::millis(100));
    }
    assert!(harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
    // The node must not vote while the write of its last entry is pending.
    harness.take_actions();
    harness.advance(Micros::millis(5000));
    assert!(!harness.actions.iter().any(|action| matches!(action, Action::Notify { .. })));
}

#[test]
fn only_requests_that_wait_until_they_are_cancelled_outlast_a_stalled_disk() {
    // The deadline that the service gives the requests of ZooKeeper's clients with a sync limit.
    let until_cancelled = Instant::from_micros(u64::MAX - 1);
    let submit = |harness: &mut NodeHarness, first_id: u64| {
        let waiting = Submission { deadline: until_cancelled, ..submission(first_id) };
        harness.handle_event(ReplicaEvent::Submit(vec![waiting, submission(first_id + 1)]));
        harness.handle_event(ReplicaEvent::Read(vec![
            (RequestId::new(first_id + 2), until_cancelled),
            (RequestId::new(first_id + 3), Instant::from_micros(u64::MAX)),
        ]));
    };
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    for _ in 0..49 {
        harness.answer_ping();
        harness.advance(Micros::millis(100));
    }
    submit(&mut harness, 10);
    harness.advance(Micros::millis(200));
    assert!(harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
    submit(&mut harness, 20);
    harness.advance(Micros::millis(60_000));
    let refused = harness.upcalls.iter().filter_map(|upcall| match upcall {
        Upcall::Refuse { ticket, .. } => Some(ticket.get()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(refused), [11, 13, 21, 23]);
}

#[test]
fn process_suspension_is_not_counted_as_disk_stall() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    let written = last_write_id(&harness.actions);
    harness.advance(Micros::millis(200));
    // The process is suspended for a minute. When it resumes, all followers seem to have been
    // silent.
    harness.now_micros += 60_000_000;
    harness.handle_event(Event::Tick);
    assert!(harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::Silence }));
    // The node must not mistake the suspension for a slow disk. So it takes part in elections again
    // as soon as the write completes.
    harness.take_actions();
    harness.defer_writes = false;
    harness.handle_event(Event::Persisted(written));
    harness.advance(Micros::millis(100));
    assert!(harness.actions.iter().any(|action| matches!(action, Action::Notify { .. })));
}

#[test]
fn expired_requests_do_not_hide_a_stuck_disk() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    for millis in 0..6_000 {
        harness.now_micros += 1_000;
        if harness.role() == RoleStatus::Looking {
            break;
        }
        // This read expires immediately. Expired requests must not hide that the disk hangs.
        let now = harness.now_micros;
        harness.handle_event(ReplicaEvent::Read(vec![(
            RequestId::new(1_000 + millis),
            Instant::from_micros(now),
        )]));
        if millis % 50 == 0 {
            harness.handle_event(Event::Tick);
            harness.answer_ping();
        }
    }
    assert!(harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
}

#[test]
fn a_stuck_state_store_halts_the_node_at_the_log_limit() {
    let mut config = Config::new(n(3));
    config.limits.retain_bytes = 300;
    config.limits.checkpoint_bytes = Some(300);
    let mut harness = NodeHarness::established_leader_with(config);
    let submit = |request_id| ReplicaEvent::Submit(vec![submission(request_id)]);
    // The first writes start a checkpoint. It never completes, because the state store is stuck.
    for request_id in 1..20 {
        harness.handle_event(submit(request_id));
        let last = harness.node.log().last().txid;
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto: last });
    }
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    for _ in 0..110 {
        let last_nonce = harness.actions.iter().rev().find_map(|action| match action {
            Action::Send { msg: Message::Ping { nonce, .. }, .. } => Some(*nonce),
            _ => None,
        });
        if let Some(nonce) = last_nonce
            && harness.role() != RoleStatus::Halted
        {
            harness.receive(
                CONN1,
                Message::Pong {
                    epoch: e(2),
                    nonce,
                    room: None,
                    full: false,
                    activated: Txid::ZERO,
                },
            );
        }
        harness.advance(Micros::millis(100));
    }
    assert!(harness.actions.contains(&Action::Halt(HaltReason::StateStoreStalled)));
}
