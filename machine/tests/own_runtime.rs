//! Runs a machine on the runtime of the core's example, as core/README.md describes.

#[path = "../../core/examples/three_nodes/disk.rs"]
mod disk;
#[path = "../../core/examples/three_nodes/runtime.rs"]
mod runtime;

use runtime::Runtime;
use serde::{Deserialize, Serialize};
use std::assert_matches;
use zabkeeper_core::Input;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Outputs, Request};
use zabkeeper_core::types::{Micros, NodeId, ReadLevel, ReplicaResult, RequestId, Revision};
use zabkeeper_machine::adapter::{MachineApp, encode_command, new_proposal_id};
use zabkeeper_machine::{EntryMeta, Machine};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: EntryMeta, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

type App = MachineApp<Counter>;

fn increment() -> Request<()> {
    Request::Write(encode_command(None, &1_u64).unwrap())
}

fn read_count(runtime: &mut Runtime, node: NodeId) -> Option<u64> {
    match runtime.execute(node, Request::Read { query: (), level: ReadLevel::Linearizable }) {
        ReplicaResult::Done { .. } => Some(runtime.replicas[&node].app().machine().get().0),
        _ => None,
    }
}

#[test]
fn machine_and_its_responses_survive_a_snapshot_and_crashes() {
    let nodes = [1, 2, 3].map(NodeId::new);
    let mut runtime = Runtime::new(nodes);
    nodes.into_iter().for_each(|node| runtime.start(node));
    let absent = runtime.wait_for_leader();
    runtime.crash(absent);
    let leader = runtime.wait_for_leader();

    let id = new_proposal_id([1, 2], runtime.replicas[&leader].applied_revision());
    let add_once = |runtime: &mut Runtime, node| {
        let result = runtime.execute(node, Request::Write(encode_command(Some(id), &5).unwrap()));
        assert_matches!(result, ReplicaResult::Done { answer: Ok(5), .. });
    };
    add_once(&mut runtime, leader);
    for _ in 0..95 {
        runtime.execute(leader, increment());
    }
    runtime.start(absent);
    runtime.wait_for_leader();
    assert_eq!(runtime.disks[&absent].installed_snapshots, 1);

    nodes.into_iter().for_each(|node| runtime.crash(node));
    nodes.into_iter().for_each(|node| runtime.start(node));
    runtime.wait_for_leader();
    for node in nodes {
        add_once(&mut runtime, node);
        assert_eq!(read_count(&mut runtime, node), Some(100));
    }
}

/// Sends 500 requests at once. Returns the most commands or replies that a step of any node handles.
fn largest_step(request: &Request<()>) -> usize {
    let nodes = [1, 2, 3].map(NodeId::new);
    let mut runtime = Runtime::new(nodes);
    nodes.into_iter().for_each(|node| runtime.start(node));
    let leader = runtime.wait_for_leader();
    let deadline = runtime.now.at.after(Micros::millis(5_000));
    let tickets = (1_000..1_500).map(RequestId::new);
    let burst = tickets.map(|ticket| ClientRequest { ticket, deadline, request: request.clone() });
    runtime.inputs.push_back((leader, Input::Requests(burst.collect())));
    let mut largest_step = 0;
    while let Some((node, input)) = runtime.inputs.pop_front() {
        let replica = runtime.replicas.get_mut(&node).unwrap();
        let count_before = replica.app().machine().get().0;
        let mut outputs = Outputs::new();
        replica.handle(runtime.now, input, &mut outputs);
        let applied_count = (replica.app().machine().get().0 - count_before) as usize;
        let replies = outputs.news.into_iter().filter_map(ClientOutput::into_reply);
        largest_step = largest_step.max(applied_count).max(replies.count());
        outputs.actions.into_iter().for_each(|action| runtime.perform(node, action));
    }
    largest_step
}

#[test]
fn a_step_applies_or_reads_only_a_small_part_of_a_burst() {
    assert_eq!(largest_step(&increment()), 20);
    let level = ReadLevel::Local(Revision::ZERO);
    assert_eq!(largest_step(&Request::Read { query: (), level }), 10);
}

#[test]
fn readme_of_the_core_shows_this_code() {
    let (_, block) = include_str!("../../core/README.md").split_once("```rust\n").unwrap();
    let (code, _) = block.split_once("```").unwrap();
    assert!(include_str!("own_runtime.rs").contains(code));
}
