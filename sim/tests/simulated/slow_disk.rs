//! One slow disk among three voters and a learner, in simulated time.

use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{HealthIssue, RoleStatus, Status};
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::plan::fault::{Fault, MemberChange};
use zabkeeper_sim::plan::op::{OpKind, PlannedOp};
use zabkeeper_sim::plan::options::SimOptions;
use zabkeeper_sim::world::World;
use zabkeeper_tree::api::RequestResult;

const NODES: u32 = 4;
const SECOND_MICROS: u64 = 1_000_000;
const FIRST_WRITE_AT: u64 = 3 * SECOND_MICROS;
const SLOW_FLUSH_MICROS: u64 = 100_000;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Role {
    Leader,
    Follower,
    Learner,
}

const ROLES: [Role; 3] = [Role::Leader, Role::Follower, Role::Learner];

fn status(world: &World, node: NodeId) -> &Status {
    &world.host(node).process.as_ref().unwrap().status
}

fn find_node(world: &World, role: Role) -> NodeId {
    let role_of = |status: &Status| match status.role {
        RoleStatus::Leading { .. } => Role::Leader,
        _ if status.membership.is_voter(status.node) => Role::Follower,
        _ => Role::Learner,
    };
    (1..=NODES).map(NodeId::new).find(|node| role_of(status(world, *node)) == role).unwrap()
}

fn run_until(world: &mut World, micros: u64) {
    while world.next_event_at().unwrap() < micros {
        world.advance().unwrap();
    }
}

/// All delays are constant, so that durations can be compared exactly.
fn options() -> SimOptions {
    let mut options = SimOptions::fault_free(NODES);
    options.duration = 5 * SECOND_MICROS;
    options.net.latency_max = options.net.latency_min;
    options.disk.flush_max = options.disk.flush_min;
    options
}

/// Stops before the first of 40 writes, which go to each node in turn. Also returns the slow node.
fn start(options: SimOptions, role: Role, latency: u64) -> (World, NodeId) {
    let write = |number: u32| PlannedOp {
        at: FIRST_WRITE_AT + 10_000 * u64::from(number),
        client: 1 + number,
        node: 1 + number % NODES,
        kind: OpKind::Set,
        key: 1 + number,
        value_bytes: 0,
        timeout_micros: 5 * SECOND_MICROS,
    };
    let ops = (0..40).map(write).collect();
    let mut world =
        World::new(Plan { seed: 1, mutant: None, options, faults: Vec::new(), ops }, false);
    run_until(&mut world, SECOND_MICROS);
    let leader = find_node(&world, Role::Leader);
    let demotion = Fault::ChangeMembers { change: MemberChange::Demote, choice: leader.get() };
    world.inject_fault(demotion, leader).unwrap();
    run_until(&mut world, FIRST_WRITE_AT);
    let slow = find_node(&world, role);
    let fault = Fault::SlowDisk { node: slow.get(), latency, rate: 0, duration: SECOND_MICROS };
    world.inject_fault(fault, leader).unwrap();
    (world, slow)
}

/// The longest write at the slow node, and that at the others.
fn longest_writes(role: Role) -> (u64, u64) {
    let (mut world, slow) = start(options(), role, SLOW_FLUSH_MICROS);
    run_until(&mut world, FIRST_WRITE_AT + SECOND_MICROS);
    let longest = |is_slow: bool| {
        let calls =
            world.history.calls.iter().filter(|call| (call.op.node == slow.get()) == is_slow);
        let durations = calls.map(|call| match &call.outcome {
            Some((at, RequestResult::Done { .. })) => at - call.op.at,
            outcome => panic!("{outcome:?}"),
        });
        durations.max().unwrap()
    };
    (longest(true), longest(false))
}

#[test]
fn a_write_at_the_slow_node_takes_no_longer_than_at_another() {
    for role in ROLES {
        let (at_slow, at_others) = longest_writes(role);
        assert!(at_slow <= at_others, "{role:?}: {at_slow} and {at_others}");
        assert!(at_others < SLOW_FLUSH_MICROS / 10, "{role:?}: {at_others}");
        let (with_bug, _) = mutants::with(Some(Mutant::WaitForOwnDisk), || longest_writes(role));
        assert!(with_bug >= SLOW_FLUSH_MICROS, "{role:?}: {with_bug}");
    }
}

#[test]
fn only_the_slow_node_reports_its_disk() {
    let reporting_nodes = |role| {
        let (mut world, slow) = start(options(), role, 2 * SECOND_MICROS);
        run_until(&mut world, FIRST_WRITE_AT + SECOND_MICROS * 3 / 2);
        let reports = |node: &NodeId| {
            status(&world, *node)
                .obstacles
                .iter()
                .any(|issue| matches!(issue, HealthIssue::Disk { .. }))
        };
        (Vec::from_iter((1..=NODES).map(NodeId::new).filter(reports)), slow)
    };
    for role in ROLES {
        let (nodes, slow) = reporting_nodes(role);
        assert_eq!(nodes, [slow]);
        let (with_bug, _) = mutants::with(Some(Mutant::HideSlowDisk), || reporting_nodes(role));
        assert_eq!(with_bug, []);
    }
}

#[test]
#[ignore = "needs time"]
fn a_power_cut_at_any_step_of_a_slow_checkpoint_loses_nothing() {
    let mut options = options();
    options.limits.checkpoint_entries = 6;
    options.limits.checkpoint_part = 1;
    for role in ROLES {
        let mut cuts_ahead_of_journal = 0;
        for steps in 0.. {
            let (mut world, slow) = start(options.clone(), role, 15_000);
            let first_write_follows = status(&world, slow).last;
            for _ in 0..steps {
                world.advance().unwrap();
            }
            let Status { applied, durable, .. } = status(&world, slow);
            cuts_ahead_of_journal += usize::from(applied > durable);
            let is_complete = world.host(slow).disk.state.at.txid > first_write_follows;
            world.inject_fault(Fault::PowerCut { downtime: 1_000 }, slow).unwrap();
            world.run().unwrap();
            if is_complete {
                break;
            }
        }
        assert!(cuts_ahead_of_journal > 10, "{role:?}: {cuts_ahead_of_journal}");
    }
}
