//! Messages that a follower accepts or rejects, and the writes that it forwards.

use super::*;
use zabkeeper_core::zab::{Origin, Upcall};

#[test]
fn a_snapshot_behind_the_own_log_is_refused() {
    let mut bench = Bench::new(1, 3);
    let leader = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
    bench.vote(3, leader, 4, Stance::Leading(Some(e(2))));
    bench.vote(2, leader, 4, Stance::Following(Some(e(2))));
    assert!(bench.actions.contains(&Action::Connect(n(3))));
    bench.event(Event::Connected { conn: C1, to: n(3) });
    bench.receive(C1, leader_info(2));
    assert!(bench.sent(|msg| matches!(msg, Message::EpochAck(_))));
    let at = history(1).1.last().unwrap().position();
    let membership = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    let head = SnapshotHead { at, membership, digest: Digest::ZERO, bytes: 0 };
    bench.receive(C1, Message::Snapshot(head));
    let why = CloseReason::Fault(PeerFault::OldSnapshot(t(1, 2)));
    assert!(bench.actions.contains(&Action::Close { conn: C1, why }));
    assert_eq!(bench.node.status().last, t(1, 4));
}

#[test]
fn a_snapshot_of_another_ensemble_is_refused() {
    let mut bench = synchronising();
    let membership = Arc::new(Membership::new(t(1, 1), ClusterId::new(5), members(true)));
    let head = SnapshotHead { at: at(2, 5), membership, digest: Digest::ZERO, bytes: 0 };
    bench.receive(C1, Message::Snapshot(head));
    let why = CloseReason::Fault(PeerFault::Unexpected("this SNAPSHOT"));
    assert!(bench.actions.contains(&Action::Close { conn: C1, why }));
}

#[test]
fn unexpected_messages_of_a_leader_only_close_the_connection() {
    let last = history(0).1.last().unwrap().position();
    let named_otherwise = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    let wall = WallTime::default();
    let strange = Entry::new(last, t(1, 2), wall, None, Body::Membership(named_otherwise));
    let later = Entry::new(last, t(9, 1), wall, None, Body::Command(b"x".as_slice().into()));
    let cases = [
        vec![snapshot(9, 1)],
        vec![Message::LogEntries { entries: vec![strange] }],
        vec![Message::LogEntries { entries: vec![later] }],
        vec![Message::LogEntries { entries: vec![] }],
        vec![snapshot(2, 5), Message::LogEntries { entries: vec![] }],
        vec![snapshot(2, 5), snapshot(2, 6)],
        vec![part(0, b"", true)],
        vec![
            Message::Truncate { to: last },
            Message::UpToDate { epoch: e(2), commit: t(1, 1), full: false },
        ],
        vec![Message::NewLeader {
            epoch: e(2),
            end: Position { txid: t(2, 7), chain: last.chain, ..Position::ZERO },
        }],
        vec![Message::NewLeader { epoch: e(3), end: last }],
        vec![Message::Propose { epoch: e(2), entries: vec![] }],
        vec![Message::Commit { epoch: e(2), upto: t(1, 2) }],
        vec![leader_info(2)],
        vec![Message::FollowerInfo(info(3))],
    ];
    for case in cases {
        let mut bench = synchronising();
        for msg in &case {
            bench.receive(C1, msg.clone());
        }
        let closed = bench
            .actions
            .iter()
            .any(|action| matches!(action, Action::Close { conn: C1, why: CloseReason::Fault(_) }));
        assert!(closed, "{case:?}: {:?}", bench.actions);
        assert_eq!(bench.node.status().last, t(1, 1), "{case:?}");
    }
}

#[test]
fn an_epoch_without_a_leader_is_refused() {
    let mut bench = Bench::new(1, 0);
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    bench.vote(3, leader, 4, Stance::Leading(Some(e(2))));
    bench.vote(2, leader, 4, Stance::Following(Some(e(2))));
    bench.event(Event::Connected { conn: C1, to: n(3) });
    bench.receive(C1, leader_info(0));
    assert_eq!(bench.role(), RoleStatus::Looking);
}

#[test]
fn a_second_snapshot_waits_until_the_first_is_on_disk() {
    let mut bench = synchronising();
    bench.hold_disk = true;
    bench.receive(C1, snapshot(2, 5));
    bench.receive(C1, part(0, b"", true));
    bench.verified(true);
    bench.event(Event::Sealed(bench.stage()));
    assert_eq!(bench.node.status().last, t(2, 5));
    bench.receive(C1, snapshot(2, 6));
    assert!(bench.actions.iter().any(|action| {
        matches!(action, Action::Close { conn: C1, why: CloseReason::Fault(_) })
    }));
}

#[test]
fn two_memberships_in_a_row_mean_that_the_first_is_committed() {
    let mut bench = synchronising();
    let membership =
        |version| Body::Membership(Arc::new(Membership::new(version, CLUSTER, members(true))));
    let wall = WallTime::default();
    let first = Entry::new(bench.node.log().last(), t(2, 1), wall, None, membership(t(2, 1)));
    let second = Entry::new(first.position(), t(2, 2), wall, None, membership(t(2, 2)));
    bench.receive(C1, Message::LogEntries { entries: vec![first, second] });
    let ensemble = bench.node.ensemble();
    assert_eq!(ensemble.committed().version(), t(2, 1));
    assert_eq!(ensemble.pending().map(|membership| membership.version()), Some(t(2, 2)));
}

#[test]
fn a_node_that_entered_the_epoch_is_never_cut_within_it() {
    let mut bench = Bench::new(1, 2);
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    bench.vote(3, leader, 4, Stance::Leading(Some(e(1))));
    bench.vote(2, leader, 4, Stance::Following(Some(e(1))));
    bench.event(Event::Connected { conn: C1, to: n(3) });
    bench.receive(C1, leader_info(1));
    let to = history(1).1.last().unwrap().position();
    bench.receive(C1, Message::Truncate { to });
    assert!(bench.actions.contains(&Action::Halt(HaltReason::Diverged { at: to.txid })));
}

/// A follower with a window of one write. It has forwarded a write whose client has given up, and
/// holds a second write.
fn with_overdue_write() -> (Bench, Origin) {
    let mut config = Config::new(n(1));
    config.limits.window_bytes = 1;
    let mut bench = synchronising_as(Bench::with_committed(config, 0, t(1, 1)));
    let end = bench.node.log().last();
    bench.receive(C1, Message::NewLeader { epoch: e(2), end });
    bench.receive(C1, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
    let deadline = Instant::from_micros(bench.now + 100_000);
    bench.event(Event::Submit(vec![Submission { deadline, ..submission(1) }, submission(2)]));
    let origin = bench.take().into_iter().find_map(|action| match action {
        Action::Send { msg: Message::Forward { requests }, .. } => Some(requests[0].origin),
        _ => None,
    });
    bench.pass(Micros::millis(200));
    assert!(bench.upcalls.contains(&Upcall::Unknown(Ticket::new(1))));
    assert!(!forwards(&bench), "the first write may still be on its way");
    (bench, origin.expect("the first write fits into the window"))
}

fn forwards(bench: &Bench) -> bool {
    bench.sent(|msg| matches!(msg, Message::Forward { .. }))
}

#[test]
fn an_overdue_write_fills_the_window_until_it_is_applied() {
    let (mut bench, origin) = with_overdue_write();
    let (last, body) = (bench.node.log().last(), Body::Command(submission(1).body));
    let entries = vec![Entry::new(last, t(2, 1), WallTime::default(), Some(origin), body)];
    bench.receive(C1, Message::Propose { epoch: e(2), entries });
    bench.receive(C1, Message::Commit { epoch: e(2), upto: t(2, 1) });
    assert!(forwards(&bench));
    let answers = |call: &Upcall| matches!(call, Upcall::Deliver { ticket: Some(_), .. });
    assert!(!bench.upcalls.iter().any(answers), "the client already has a result");
}

#[test]
fn an_overdue_write_does_not_fill_the_window_forever() {
    let (mut bench, _) = with_overdue_write();
    let until = bench.now + Config::new(n(1)).timeouts.disk.get();
    while bench.now < until {
        assert!(!forwards(&bench));
        bench.event(Event::Heard(C1));
        bench.pass(Micros::millis(500));
    }
    assert!(forwards(&bench));
}
