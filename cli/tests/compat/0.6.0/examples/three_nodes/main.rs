//! A complete runtime for three nodes, with the network and the disks in memory. It crashes the
//! leader, restarts it from its records, and brings it up to date with a snapshot. core/README.md
//! explains the steps.
//!
//! Run it with `cargo run -p zabkeeper-core --example three_nodes`.

mod counter;
mod disk;
mod runtime;

use counter::Counter;
use runtime::Runtime;
use zabkeeper_core::StateMachineApp;
use zabkeeper_core::replica::Request;
use zabkeeper_core::types::{NodeId, ReadLevel, ReplicaResult};

type App = StateMachineApp<Counter>;

fn increment() -> Request<()> {
    Request::Write(b"+1".as_slice().into())
}

fn count_after(runtime: &mut Runtime, id: NodeId, request: Request<()>) -> u64 {
    match runtime.execute(id, request) {
        ReplicaResult::Done { answer, .. } => answer,
        failure => panic!("the request has failed on {id}: {failure:?}"),
    }
}

fn main() {
    let read = || Request::Read { query: (), level: ReadLevel::Linearizable };
    let ids = [1, 2, 3].map(NodeId::new);
    let mut runtime = Runtime::new(ids);

    ids.into_iter().for_each(|id| runtime.start(id));
    let first_leader = runtime.wait_for_leader();
    for (id, count) in ids.into_iter().zip(1..) {
        assert_eq!(count_after(&mut runtime, id, increment()), count);
    }
    println!("{first_leader} leads, and each node has counted once");

    runtime.crash(first_leader);
    let second_leader = runtime.wait_for_leader();
    for count in 4..=100 {
        assert_eq!(count_after(&mut runtime, second_leader, increment()), count);
    }
    assert!(runtime.disks[&second_leader].records.len() < 50, "the journal stays short");
    println!("{first_leader} has crashed, and {second_leader} has counted on to 100");

    runtime.start(first_leader);
    runtime.wait_for_leader();
    assert_eq!(count_after(&mut runtime, first_leader, read()), 100);
    assert_eq!(runtime.disks[&first_leader].installed_snapshots, 1);
    println!("{first_leader} has restarted, and has caught up with a snapshot");

    ids.into_iter().for_each(|id| runtime.crash(id));
    ids.into_iter().for_each(|id| runtime.start(id));
    runtime.wait_for_leader();
    for id in ids {
        assert_eq!(count_after(&mut runtime, id, read()), 100);
    }
    println!("all nodes have crashed and restarted, and still read 100");
}

#[test]
fn count_survives_crashes() {
    main();
}
