//! Changes of the members and of the leader, from a program and through the port.

use super::support::{Words, forgetful, handle, options, start, words};
use pollster::block_on;
use std::assert_matches;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::Micros;
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::embedded::{AdminError, ExitReason, NodeId, NodeState, StartError};

/// A busy machine must not cause elections.
fn with_long_timeouts(mut options: ServerOptions) -> ServerOptions {
    let timeouts = &mut options.node_mut().core.timeouts;
    timeouts.sync = Micros::millis(10_000);
    timeouts.init = Micros::millis(10_000);
    timeouts.disk = Micros::millis(30_000);
    options
}

fn start_all(options: &[ServerOptions]) -> Vec<Node<Words>> {
    options
        .iter()
        .map(|options| Node::start(with_long_timeouts(options.clone())).unwrap())
        .collect()
}

fn joining_options(member: &ServerOptions, dir: &Path) -> ServerOptions {
    let options = ServerOptions::local(1, &dir.join("joining")).unwrap().remove(0);
    with_long_timeouts(options).with_join_endpoints(vec![member.node().request_addr.clone()])
}

fn wait_for_state(node: &Node<Words>, is_wanted: impl Fn(NodeState) -> bool) -> NodeState {
    let mut state = NodeState::default();
    while !is_wanted(state) {
        state = node.handle().changed(state).wait().unwrap();
    }
    state
}

/// Adds a node through a follower, and lets it lead and then remove itself.
fn grow_and_shrink(nodes: &[Node<Words>], joining: ServerOptions) {
    let (first, second) = (handle(&nodes[0]), handle(&nodes[1]));
    first.move_leader(second.id()).wait().unwrap();
    first.propose("before".into()).wait().unwrap();

    let addr = joining.node().request_addr.clone();
    let addition = first.add_member(&addr);
    let fourth = Node::<Words>::start(joining).unwrap();
    let id = block_on(addition).unwrap();
    assert_eq!((id, fourth.handle().id()), (NodeId::new(4), id));
    assert_eq!(words(&fourth), ["before"]);
    assert_eq!(second.add_member(&addr).wait(), Ok(id));

    first.move_leader(id).wait().unwrap();
    for node in nodes.iter().chain([&fourth]) {
        let state = wait_for_state(node, |state| state.leader == Some(id));
        assert_eq!(state.is_leader, node.handle().id() == id);
    }

    let end = fourth.handle().stopped();
    handle(&fourth).remove_member(id).wait().unwrap();
    assert!(block_on(end).is_removed());
    assert_eq!(first.remove_member(id).wait(), Ok(()));
    let error = fourth.handle().move_leader(first.id()).wait().unwrap_err();
    assert!(error.to_string().ends_with("use the handle of a node that runs"), "{error}");
    assert_eq!(words(&nodes[0]), ["before"]);
    assert_eq!(first.status().unwrap().membership.members().len(), 3);
}

#[test]
fn handles_change_the_members_of_a_local_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::local(3, dir.path()).unwrap();
    grow_and_shrink(&start_all(&options), joining_options(&options[0], dir.path()));
}

#[test]
#[ignore = "needs time"]
fn handles_change_the_members_with_tls() {
    for mode in ["require", "require-internode"] {
        let mut ensemble = forgetful(3).tls(mode).build();
        let nodes: Vec<_> = (0..3).map(|index| start(&ensemble[index])).collect();
        let fourth = ensemble.add_node();
        grow_and_shrink(&nodes, options(&ensemble[fourth]));
    }
}

#[test]
fn leader_of_a_new_ensemble_removes_itself() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_all(&ServerOptions::local(3, dir.path()).unwrap());
    let first = handle(&nodes[0]);
    first.move_leader(first.id()).wait().unwrap();
    assert_eq!(first.remove_member(first.id()).wait(), Ok(()));
    assert_eq!(handle(&nodes[1]).propose("after".into()).wait(), Ok(1));
}

#[test]
fn failed_changes_end_in_time_and_name_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::local(3, dir.path()).unwrap();
    let mut nodes = start_all(&options[..1]);
    let hasty = nodes[0].handle().with_timeout(Duration::from_millis(1_500));
    let started_at = Instant::now();
    let error = hasty.remove_member(NodeId::new(2)).wait().unwrap_err();
    assert!(error.to_string().ends_with("A majority of the voters must run"), "{error}");
    // The default timeout is ten seconds.
    assert!(started_at.elapsed() < Duration::from_secs(9));

    nodes.extend(start_all(&options[1..]));
    handle(&nodes[0]).move_leader(hasty.id()).wait().unwrap();
    let refusal = AdminError::Refused("n9 is not a member; name one of n1, n2, n3".into());
    assert_eq!(handle(&nodes[0]).remove_member(NodeId::new(9)).wait(), Err(refusal.clone()));
    assert_eq!(handle(&nodes[0]).move_leader(NodeId::new(9)).wait(), Err(refusal));
    let absent = joining_options(&options[0], dir.path());
    let error = hasty.add_member(&absent.node().request_addr).wait().unwrap_err();
    assert!(error.to_string().contains("start the new node there with Join"), "{error}");
}

#[test]
fn stopped_node_of_a_local_ensemble_starts_again_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::local(1, dir.path()).unwrap();
    let old = start_all(&options).remove(0);
    handle(&old).propose("kept".into()).wait().unwrap();
    let (old_handle, end) = (old.handle(), old.handle().stopped());
    let waiter = thread::spawn(move || block_on(end));
    old_handle.stop();
    assert_eq!(waiter.join().unwrap(), ExitReason::Stopped);
    assert_eq!(block_on(old_handle.stopped()), ExitReason::Stopped);
    assert_eq!(words(&start_all(&options)[0]), ["kept"]);
    let refusal = old_handle.read(|_| ()).wait().unwrap_err();
    assert!(!refusal.is_temporary() && !old.wait().is_removed());
    assert!(ServerOptions::local(0, dir.path()).is_err());
}

#[test]
fn stopped_reports_a_panic() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_all(&ServerOptions::local(1, dir.path()).unwrap()).remove(0);
    let end = node.handle().stopped();
    assert!(handle(&node).propose("poison".into()).wait().is_err());
    let reason = block_on(end);
    assert!(reason.to_string().contains("poison"), "{reason}");
    assert_eq!(node.wait(), reason);
}

#[test]
fn node_gives_up_joining_and_joins_later() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::local(1, dir.path()).unwrap();
    let joining = joining_options(&options[0], dir.path());
    let deadline = Instant::now() + Duration::from_millis(100);
    let result = Node::<Words>::start_cancellable(joining.clone(), || Instant::now() > deadline);
    assert_matches!(result, Err(StartError::JoinCancelled));

    let nodes = start_all(&options);
    let addition = handle(&nodes[0]).add_member(&joining.node().request_addr);
    let second = Node::<Words>::start(joining).unwrap();
    assert_eq!(addition.wait(), Ok(second.handle().id()));
}

#[test]
fn only_nodes_and_admin_change_the_members_if_the_nodes_require_tls() {
    let mut ensemble = forgetful(1).tls("require-internode").build();
    let node = start::<Words>(&ensemble[0]);
    handle(&node).propose("a".into()).wait().unwrap();
    ensemble.certs(&["client", "ann"]);
    let demotion = ["member", "demote", "n1"];
    let output = ensemble[0].run_as(ensemble.tls_dir("admin"), &demotion);
    assert!(output.stderr.contains("voter must remain"), "{output:#?}");
    let output = ensemble[0].run_as(ensemble.tls_dir("ann"), &demotion);
    assert!(output.stderr.contains("permission denied"), "{output:#?}");

    let output = ensemble[0].run(&demotion);
    assert!(output.exit_code != 0 && output.stderr.contains("requires TLS"), "{output:#?}");
    ensemble[0].succeed(&["status"]);
    ensemble[0].succeed(&["member", "list"]);

    let learner = ensemble.add_node();
    let learner = Node::<Words>::start(options(&ensemble[learner]).with_learner(true)).unwrap();
    assert_eq!(words(&learner), ["a"]);
}

#[test]
fn simultaneous_changes_wait_for_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_all(&ServerOptions::local(5, dir.path()).unwrap());
    let (first, second) = (handle(&nodes[0]), handle(&nodes[1]));
    first.move_leader(first.id()).wait().unwrap();
    let removals: Vec<_> = [&first, &second]
        .into_iter()
        .flat_map(|handle| [3, 4, 5].map(|id| handle.remove_member(NodeId::new(id))))
        .collect();
    for removal in removals {
        assert_eq!(removal.wait(), Ok(()));
    }
    assert!(words(&nodes[0]).is_empty());
    assert_eq!(first.status().unwrap().membership.members().len(), 2);
}
