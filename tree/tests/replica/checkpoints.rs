//! Tests when a checkpoint begins, and that a runtime can pause its reading.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientRequest, Input, Request};
use zabkeeper_core::types::{Incarnation, Micros, NodeId, Now, Payload, RequestId};
use zabkeeper_core::zab::{Identity, Limits, Member, Membership, RecoveredState};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica};
use zabkeeper_tree::api::{Command, Path, Query};
use zabkeeper_tree::store::Store;

#[derive(Debug, Default, PartialEq)]
struct CheckpointProgress {
    /// The number of changes that the replica has read for a checkpoint.
    change_count: usize,
    is_complete: bool,
}

/// Handles an input and all resulting disk writes.
fn handle_input(replica: &mut Replica<Store>, now: Now, input: Input<Query>) -> CheckpointProgress {
    let mut out = Outputs::new();
    replica.handle(now, input, &mut out);
    complete_writes(replica, now, out)
}

fn complete_writes(
    replica: &mut Replica<Store>,
    now: Now,
    out: Outputs<Store>,
) -> CheckpointProgress {
    let mut progress = CheckpointProgress::default();
    for action in out.actions {
        match action {
            Action::Persist { id, .. } => {
                let later = handle_input(replica, now, Input::Event(Event::Persisted(id)));
                progress.change_count += later.change_count;
                progress.is_complete |= later.is_complete;
            }
            Action::CheckpointPart { changes, .. } => progress.change_count += changes.len(),
            Action::Checkpoint(checkpoint) => {
                progress.change_count += checkpoint.changes.len();
                progress.is_complete = true;
                handle_input(replica, now, Input::Event(Event::Checkpointed(checkpoint.at.txid)));
            }
            Action::Halt(reason) => panic!("the node halts: {reason}"),
            _ => {}
        }
    }
    progress
}

fn single_node(limits: Limits) -> (Replica<Store>, Now) {
    let node = NodeId::new(1);
    let members = BTreeMap::from([(node, Member::initial("host:1", "host:2"))]);
    let membership = Arc::new(Membership::initial(members));
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
    let config = Config { limits, ..Config::new(node) };
    let disk = RecoveredState::fresh(identity, membership);
    let mut now = Now::default();
    let (mut replica, out) = Replica::restore(config, disk, Store::empty(), 1, now).unwrap();
    complete_writes(&mut replica, now, out);
    while !replica.node().is_serving() {
        assert!(now.at.as_micros() < 60_000_000, "the node does not elect itself");
        now.at = replica.deadline().unwrap().max(now.at);
        handle_input(&mut replica, now, Input::Event(Event::Tick));
    }
    (replica, now)
}

#[test]
#[ignore = "needs time"]
fn the_interval_follows_the_size_of_the_state_and_writes_never_stop() {
    let (mut replica, now) = single_node(Limits::default());
    let value = Payload::from(vec![1; 1 << 20]);
    let mut tickets = (1..).map(RequestId::new);
    // Returns the number of checkpoints.
    let mut write = |key: usize, value: &Payload| {
        let path = Path::parse(&key.to_string()).unwrap();
        let request = Request::Write(Command::Set { path, value: value.clone() }.encode());
        let deadline = now.at.after(Micros::millis(1_000));
        let request = ClientRequest { ticket: tickets.next().unwrap(), deadline, request };
        let before = replica.applied_revision();
        let mut progress = handle_input(&mut replica, now, Input::Requests(vec![request]));
        while replica.deadline().is_some_and(|at| at <= now.at) {
            let later = handle_input(&mut replica, now, Input::Event(Event::Tick));
            progress.is_complete |= later.is_complete;
        }
        assert!(replica.applied_revision() > before, "the write of {key} waits");
        usize::from(progress.is_complete)
    };
    // Each interval is shortened by up to a quarter at random.
    let while_small: usize = (0..96).map(|key| write(key, &value)).sum();
    assert!((6..=8).contains(&while_small), "{while_small}");
    (96..320).for_each(|key| _ = write(key, &value));
    let while_large: usize = (0..192).map(|key| write(key, &value)).sum();
    assert!((3..=4).contains(&while_large), "{while_large}");
    (0..320).for_each(|key| _ = write(key, &Payload::from(vec![])));
    (0..64).for_each(|_| _ = write(0, &value));
    let when_small_again: usize = (0..96).map(|_| write(0, &value)).sum();
    assert!((6..=8).contains(&when_small_again), "{when_small_again}");
}

#[test]
fn a_slow_replay_before_a_checkpoint_is_no_stall_of_the_store() {
    let limits = Limits {
        checkpoint_bytes: Some(64 << 10),
        retain_bytes: 4096,
        apply_part: 1,
        ..Limits::default()
    };
    let (mut replica, mut now) = single_node(limits);
    // Without ticks, the replica now applies nothing, so the log fills as if it were recovered.
    replica.share_step_limits();
    for key in 1..=3000 {
        let path = Path::parse(&key.to_string()).unwrap();
        let request = Request::Write(Command::Set { path, value: vec![1].into() }.encode());
        let deadline = now.at.after(Micros::millis(1_000));
        let requests = vec![ClientRequest { ticket: RequestId::new(key), deadline, request }];
        handle_input(&mut replica, now, Input::Requests(requests));
    }
    let start = now.at;
    while !handle_input(&mut replica, now, Input::Event(Event::Tick)).is_complete {
        assert!(replica.is_applying(), "the checkpoint never began");
        // A longer step would count as a suspension of the process.
        now.at = now.at.after(Micros::millis(50));
    }
    assert!(now.at.since(start) > Micros::millis(15_000));
}

#[test]
fn a_paused_checkpoint_continues_after_the_pause() {
    let (mut replica, now) =
        single_node(Limits { checkpoint_entries: 20, checkpoint_part: 2, ..Limits::default() });
    replica.pause_checkpoints(true);
    for key in 1..=30 {
        let path = Path::parse(&key.to_string()).unwrap();
        let request = Request::Write(Command::Set { path, value: vec![1].into() }.encode());
        let deadline = now.at.after(Micros::millis(1_000));
        let requests = vec![ClientRequest { ticket: RequestId::new(key), deadline, request }];
        assert_eq!(
            handle_input(&mut replica, now, Input::Requests(requests)),
            CheckpointProgress::default()
        );
    }
    assert!(replica.deadline().is_none_or(|at| at > now.at), "the runtime can sleep");

    replica.pause_checkpoints(false);
    let mut changes = 0;
    let mut complete = false;
    while !complete {
        assert!(replica.deadline().is_some_and(|at| at <= now.at));
        let progress = handle_input(&mut replica, now, Input::Event(Event::Tick));
        changes += progress.change_count;
        complete = progress.is_complete;
    }
    assert!(changes >= 10, "{changes}");
}

#[test]
fn a_checkpoint_begins_if_a_used_extension_of_the_interval_is_withdrawn() {
    let (mut replica, now) = single_node(Limits::default());
    for (key, max_bytes, is_due) in [(1, 1 << 20, false), (2, 1 << 20, false), (3, 0, true)] {
        replica.extend_checkpoint_interval(max_bytes);
        let path = Path::parse(&key.to_string()).unwrap();
        // Only large entries use the extension.
        let value = Payload::from(vec![1; 16 << 10]);
        let request = Request::Write(Command::Set { path, value }.encode());
        let deadline = now.at.after(Micros::millis(1_000));
        let requests = vec![ClientRequest { ticket: RequestId::new(key), deadline, request }];
        let mut progress = handle_input(&mut replica, now, Input::Requests(requests));
        while replica.deadline().is_some_and(|at| at <= now.at) {
            let later = handle_input(&mut replica, now, Input::Event(Event::Tick));
            progress.is_complete |= later.is_complete;
        }
        assert_eq!(progress.is_complete, is_due, "write {key}");
    }
}
