//! A leader gives up its leadership while disks are slow, and its application proposes commands all
//! the time.

use super::net::{SECOND, n};
use super::{Ensemble, remove};
use zabkeeper_core::zab::{AdminRequest, ChangeStep, Event, Note, TargetRole};

/// Lets the leader propose a command every 100 ms, as it does while keys expire, until `is_done`
/// returns true. Returns the elapsed time in milliseconds.
fn expire_until(three: &mut Ensemble, is_done: impl Fn(&Ensemble) -> bool) -> u64 {
    let (leader, began) = (three.leader(), three.net.now);
    while !is_done(three) {
        assert!(three.net.now < began + 20 * SECOND, "no progress: {:?}", three.net.tail());
        three.net.event(leader, Event::Propose(vec![b"expire".as_slice().into()]));
        three.net.pass(SECOND / 10);
    }
    (three.net.now - began) / 1000
}

fn has_failed_transfer(three: &Ensemble) -> bool {
    three.net.notes.iter().any(|(_, _, note)| matches!(note, Note::TransferFailed { .. }))
}

#[test]
fn expiring_keys_do_not_prevent_a_transfer() {
    let demote = ChangeStep::SetRole { node: n(3), role: TargetRole::Learner };
    for step in [Some(remove(3)), Some(demote), None] {
        let mut three = Ensemble::new(3);
        three.net.may_halt.insert(3);
        three.net.flush_micros = 120_000;
        let warm = three.net.now + SECOND;
        expire_until(&mut three, |three| three.net.now >= warm);
        match step {
            Some(step) => three.change(vec![step]),
            None => three.accept(AdminRequest::MoveLeader(None)),
        }
        expire_until(&mut three, |three| three.net.leader() == Some(2));
        assert!(!has_failed_transfer(&three), "{:?}", three.net.tail());
    }
}

#[test]
fn a_removed_leader_steps_down_after_one_failed_transfer() {
    let mut three = Ensemble::new(3);
    three.net.may_halt.insert(3);
    three.net.flush_micros = 2 * SECOND;
    three.change(vec![remove(3)]);
    expire_until(&mut three, |three| three.net.nodes[&3].is_transferring());
    let millis = expire_until(&mut three, |three| three.net.leader() != Some(3));
    assert!(has_failed_transfer(&three) && millis <= 900, "{millis} ms: {:?}", three.net.tail());
    three.net.flush_micros = 0;
    three.net.elects(10);
    three.write();
}
