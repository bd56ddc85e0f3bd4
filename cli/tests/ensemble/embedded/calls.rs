//! What the handle of a node promises.

use super::support::{Words, fill, forgetful, handle, metrics_text, options, start, words};
use crate::cli_support::wait_until;
use crate::support::{TestNode, filler};
use serde::{Deserialize, Serialize, Serializer, ser};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::embedded::{CallError, NodeState, Refusal};
use zabkeeper_server::ExitReason;

#[test]
fn calls_wait_for_the_first_leader_keep_their_order_and_work_on_every_node() {
    let ensemble = forgetful(3).build();
    let first = start::<Words>(&ensemble[0]);
    let hasty = first.handle().with_timeout(Duration::from_millis(50));
    assert_eq!(hasty.propose("lost".into()).wait(), Err(Refusal::NoLeader.into()));
    assert_eq!(hasty.read(|_| ()).wait(), Err(Refusal::NoLeader.into()));
    assert!(hasty.read(|_| ()).wait().unwrap_err().is_temporary());
    assert_eq!(handle(&first).read_local(Words::clone).wait(), Ok(Words::default()));
    let pending: Vec<_> = (0..500).map(|it| handle(&first).propose(it.to_string())).collect();
    let id = handle(&first).new_proposal_id();

    let nodes = [first, start(&ensemble[1]), start(&ensemble[2])];
    let responses: Vec<_> = pending.into_iter().map(|it| pollster::block_on(it).unwrap()).collect();
    assert_eq!(responses, Vec::from_iter(1..=500));
    let id = id.wait().unwrap();
    for (node, count) in nodes.iter().zip(502..) {
        assert_eq!(handle(node).propose_once(id, "once".into()).wait(), Ok(501));
        assert_eq!(words(node).len(), count - 1);
        assert_eq!(handle(node).propose("more".into()).wait(), Ok(count));
        assert_eq!(handle(node).read_local(|words| words.list.len()).wait(), Ok(count));
    }
    let metrics = metrics_text(&nodes[0]);
    assert!(metrics.contains("zabkeeper_up 1\n") && metrics.contains("zabkeeper_serving 1\n"));
}

#[test]
fn changed_reports_commands_the_leader_and_the_end() {
    let test_node = TestNode::new();
    let node = start::<Words>(&test_node);
    let (handle, mut state) = (handle(&node), NodeState::default());
    while !state.is_leader {
        state = handle.changed(state).wait().unwrap();
    }
    handle.propose("a".into()).wait().unwrap();
    let revision = handle.status().unwrap().revision;
    while state.revision < revision {
        state = handle.changed(state).wait().unwrap();
    }
    let last = handle.changed(state);
    handle.stop();
    assert_eq!(node.wait(), ExitReason::Stopped);
    assert_eq!(last.wait(), Err(Refusal::Stopped.into()));
    assert_eq!(handle.propose("b".into()).wait(), Err(Refusal::Stopped.into()));
    assert!(handle.status().is_err() && handle.metrics_text().contains("zabkeeper_up 0\n"));
}

#[test]
#[ignore = "needs minutes"]
fn retried_proposals_count_once_across_elections_and_snapshots() {
    let mut ensemble = forgetful(3).build();
    let mut nodes: Vec<Node<Words>> = (0..3).map(|index| start(&ensemble[index])).collect();
    // Two nodes can only elect a leader once they know that the ensemble has formed.
    wait_until("all nodes serve", || {
        nodes.iter().all(|node| node.handle().status().unwrap().role.is_serving())
    });
    let mut sent = Vec::new();
    for round in 0..4 {
        let ids: Vec<_> =
            (0..40).map(|_| handle(&nodes[0]).new_proposal_id().wait().unwrap()).collect();
        let leads = |node: &Node<Words>| {
            node.handle().changed(NodeState::default()).wait().unwrap().is_leader
        };
        wait_until("a node leads", || nodes.iter().any(leads));
        let leader = nodes.iter().position(leads).unwrap_or_default();
        // These attempts give up at all stages, and some are sent while the leader stops.
        for (number, id) in (0..).zip(&ids) {
            let hasty =
                nodes[number % 3].handle().with_timeout(Duration::from_micros(100 * number as u64));
            drop(hasty.propose_once(*id, format!("{round}.{number}")));
            if number == 20 {
                nodes[leader].handle().stop();
            }
        }
        drop(nodes.remove(leader));
        for (number, id) in ids.into_iter().enumerate() {
            let word = format!("{round}.{number}");
            let retry = || handle(&nodes[number % 2]).propose_once(id, word.clone()).wait();
            let position = std::iter::repeat_with(retry).take(5).find_map(Result::ok).unwrap();
            sent.push((id, word, position));
        }
        nodes.insert(leader, start(&ensemble[leader]));
    }
    // A new node needs a snapshot only if the first segment of the journal is gone.
    for number in 0..40 {
        let id = handle(&nodes[0]).new_proposal_id().wait().unwrap();
        let word = "x\t".to_owned() + &filler(number, if number < 10 { 1_000_000 } else { 0 });
        let retry = || handle(&nodes[0]).propose_once(id, word.clone()).wait();
        let position = std::iter::repeat_with(retry).take(5).find_map(Result::ok).unwrap();
        sent.push((id, "x".into(), position));
    }
    let learner = ensemble.add_node();
    nodes.push(Node::start(options(&ensemble[learner]).with_learner(true)).unwrap());
    for node in &nodes {
        let list = words(node);
        assert_eq!(list.len(), sent.len());
        for (id, word, position) in &sent {
            assert_eq!(handle(node).propose_once(*id, "twice".into()).wait(), Ok(*position));
            assert_eq!(list[position - 1], *word);
        }
    }
    assert!(nodes[learner].handle().metrics_text().contains("{event=\"installed\"} 1\n"));
}

/// Has a command that cannot be encoded, and one that cannot be decoded.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Awkward;

#[derive(Serialize, Deserialize)]
enum AwkwardCommand {
    Text(String),
    #[serde(serialize_with = "refuse")]
    Unencodable(()),
    #[serde(skip_deserializing)]
    Undecodable,
}

fn refuse<S: Serializer>((): &(), _: S) -> Result<S::Ok, S::Error> {
    Err(ser::Error::custom("no way"))
}

impl Machine for Awkward {
    const NAME: &'static str = "awkward";
    type Command = AwkwardCommand;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, _: AwkwardCommand) {}
}

#[test]
fn bad_commands_and_closures_get_errors_and_leave_the_node_running() {
    let test_node = TestNode::new();
    let node = start::<Awkward>(&test_node);
    let handle = handle(&node);
    for (command, refusal) in [
        (AwkwardCommand::Text("x".repeat(2 << 20)), Refusal::TooLarge),
        (AwkwardCommand::Unencodable(()), Refusal::Unencodable("no way".into())),
        (AwkwardCommand::Undecodable, Refusal::Unsupported),
    ] {
        assert_eq!(handle.propose(command).wait(), Err(CallError::Refused(refusal)));
    }
    let inner = handle.clone();
    let reads = [handle.read(|_| panic!("mine")), handle.read(move |_| inner.read(|_| ()).wait())];
    for (read, message) in reads.into_iter().zip(["mine", "must not wait for a node"]) {
        let panic = catch_unwind(AssertUnwindSafe(|| read.wait())).unwrap_err();
        assert!(panic.downcast_ref::<&str>().unwrap().contains(message));
    }
    assert_eq!(handle.propose(AwkwardCommand::Text("x".repeat(1 << 20))).wait(), Ok(()));
}

#[test]
fn full_queue_refuses_and_does_not_block() {
    let test_node = TestNode::new();
    let node = start::<Words>(&test_node);
    let ((has_begun, begun), (_release, released)) =
        (std::sync::mpsc::channel(), std::sync::mpsc::channel::<()>());
    let _blocker = handle(&node).read_local(move |_| has_begun.send(()).map(|()| released.recv()));
    begun.recv().unwrap();
    let handle = handle(&node);
    let _queued: Vec<_> = (0..65_536).map(|_| handle.read_local(|_| ())).collect();
    assert_eq!(handle.propose("a".into()).wait(), Err(Refusal::Busy.into()));
}

#[test]
fn panic_in_apply_stops_the_node_with_its_message() {
    let ensemble = forgetful(1).build();
    let node = start::<Words>(&ensemble[0]);
    fill(&node);
    let revision = node.handle().status().unwrap().revision.get() + 1;
    assert_eq!(handle(&node).propose("poison".into()).wait(), Err(CallError::Unknown));
    let text = node.wait().to_string();
    let start =
        format!("the node failed: the machine words panicked in apply at revision {revision}");
    assert!(text.starts_with(&start) && text.contains("poison"), "{text}");
}
