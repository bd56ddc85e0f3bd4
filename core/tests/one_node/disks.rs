//! Disks that hang, and processes that were suspended.

use super::*;

impl Bench {
    /// Delivers a follower's answer to the last heartbeat of the tested node, if that node still
    /// leads.
    fn answer_ping(&mut self) {
        let nonce = self.actions.iter().rev().find_map(|action| match action {
            Action::Send { msg: Message::Ping { nonce, .. }, .. } => Some(*nonce),
            _ => None,
        });
        if let Some(nonce) = nonce.filter(|_| self.role() != RoleStatus::Looking) {
            self.receive(
                C1,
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
fn the_log_for_a_slow_follower_is_limited_by_the_state() {
    for (state_mib, most_mib) in [(2, 96), (300, 300), (5_000, 1_024)] {
        let mut bench = Bench::established();
        bench.node.weigh(state_mib << 20);
        bench.event(Event::SpaceShort(true));
        bench.pass(Micros::millis(200));
        let most = bench.take().into_iter().find_map(|action| match action {
            Action::KeepLog(keep) => Some(keep.most),
            _ => None,
        });
        assert_eq!(most, Some(most_mib << 20));
    }
}

#[test]
fn a_leader_whose_disk_stalls_steps_down() {
    let mut bench = Bench::established();
    bench.hold_disk = true;
    bench.event(Event::Submit(vec![submission(1)]));
    for _ in 0..70 {
        bench.answer_ping();
        bench.pass(Micros::millis(100));
    }
    assert!(bench.noted(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
    // The node must not vote while the write of its last entry is pending.
    bench.take();
    bench.pass(Micros::millis(5000));
    assert!(!bench.actions.iter().any(|action| matches!(action, Action::Notify { .. })));
}

#[test]
fn what_a_leader_sleeps_is_no_time_that_its_disk_takes() {
    let mut bench = Bench::established();
    bench.hold_disk = true;
    bench.event(Event::Submit(vec![submission(1)]));
    let written = last_write(&bench.actions);
    bench.pass(Micros::millis(200));
    // The process is suspended for a minute. When it resumes, all followers seem to have been
    // silent.
    bench.now += 60_000_000;
    bench.event(Event::Tick);
    assert!(bench.noted(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::Silence }));
    // The node must not mistake the suspension for a slow disk. So it takes part in elections again
    // as soon as the write completes.
    bench.take();
    bench.hold_disk = false;
    bench.event(Event::Persisted(written));
    bench.pass(Micros::millis(100));
    assert!(bench.actions.iter().any(|action| matches!(action, Action::Notify { .. })));
}

#[test]
fn expired_requests_do_not_hide_a_stuck_disk() {
    let mut bench = Bench::established();
    bench.hold_disk = true;
    bench.event(Event::Submit(vec![submission(1)]));
    for millis in 0..6_000 {
        bench.now += 1_000;
        if bench.role() == RoleStatus::Looking {
            break;
        }
        // This read expires immediately. Expired requests must not hide that the disk hangs.
        let now = bench.now;
        bench.event(Event::Read(vec![(Ticket::new(1_000 + millis), Instant::from_micros(now))]));
        if millis % 50 == 0 {
            bench.event(Event::Tick);
            bench.answer_ping();
        }
    }
    assert!(bench.noted(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::SlowDisk }));
}

#[test]
fn a_stuck_state_store_halts_the_node_at_the_log_limit() {
    let mut config = Config::new(n(3));
    config.limits.retain_bytes = 300;
    config.limits.checkpoint_bytes = 300;
    let mut bench = Bench::established_with(config);
    let submit = |ticket| Event::Submit(vec![submission(ticket)]);
    // The first writes start a checkpoint. It never completes, because the state store is stuck.
    for ticket in 1..20 {
        bench.event(submit(ticket));
        let last = bench.node.log().last().txid;
        bench.receive(C1, Message::Ack { epoch: e(2), upto: last });
    }
    assert_eq!(bench.role(), RoleStatus::Leading { established: true });
    for _ in 0..110 {
        let round = bench.actions.iter().rev().find_map(|action| match action {
            Action::Send { msg: Message::Ping { nonce, .. }, .. } => Some(*nonce),
            _ => None,
        });
        if let Some(nonce) = round.filter(|_| bench.role() != RoleStatus::Halted) {
            bench.receive(
                C1,
                Message::Pong {
                    epoch: e(2),
                    nonce,
                    room: None,
                    full: false,
                    activated: Txid::ZERO,
                },
            );
        }
        bench.pass(Micros::millis(100));
    }
    assert!(bench.actions.contains(&Action::Halt(HaltReason::StateStoreStalled)));
}
