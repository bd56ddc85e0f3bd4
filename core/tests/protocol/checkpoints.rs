//! Tests that a runtime can pause the reading of a checkpoint.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::api::{Command, Path, Query};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientRequest, Input, Request};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{Incarnation, Micros, NodeId, Now, RequestId};
use zabkeeper_core::zab::{Identity, Member, Membership, RecoveredState};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica};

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
            }
            _ => {}
        }
    }
    progress
}

#[test]
fn a_paused_checkpoint_continues_after_the_pause() {
    let node = NodeId::new(1);
    let members = BTreeMap::from([(node, Member::initial("host:1", "host:2"))]);
    let membership = Arc::new(Membership::initial(members));
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
    let mut config = Config::new(node);
    config.limits.checkpoint_entries = 20;
    config.limits.checkpoint_part = 2;
    let disk = RecoveredState::fresh(identity, membership);
    let mut now = Now::default();
    let (mut replica, out) = Replica::restore(config, disk, Store::empty(), 1, now).unwrap();
    complete_writes(&mut replica, now, out);
    while !replica.node().is_serving() {
        now.at = replica.deadline().unwrap().max(now.at);
        handle_input(&mut replica, now, Input::Event(Event::Tick));
    }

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
