//! Replays random histories over fuzzy snapshots, and compares the result with the model.

use crate::directory::{Content, log_of_bodies, try_load, zxid};
use crate::model::{Model, Operation, PATHS, Request, SESSIONS, write_fuzzy_snapshot};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use zabkeeper_zookeeper::data_tree::Owner;
use zabkeeper_zookeeper::files::writer::{MemoryFiles, TxnHeader};
use zabkeeper_zookeeper::files::{Problem, is_log};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Boundary {
    None,
    NewLog,
    NewEpoch,
}

#[derive(Clone, Debug)]
struct Step {
    boundary: Boundary,
    session: i64,
    request: Request,
}

fn operation() -> impl Strategy<Value = Operation> {
    let child = || select(&PATHS[..PATHS.len() - 1]);
    let any_path = || select(&PATHS[..]);
    let owner = select(&[Owner::Persistent, Owner::Container, Owner::Ttl(9), Owner::Session(0)]);
    prop_oneof![
        4 => (child(), owner, 0..9_usize)
            .prop_map(|(path, owner, variant)| Operation::Create { path, owner, variant }),
        4 => child().prop_map(|path| Operation::Delete { path }),
        1 => (any_path(), 0..9_usize).prop_map(|(path, variant)| Operation::SetData { path, variant }),
        1 => (any_path(), 0..9_usize).prop_map(|(path, variant)| Operation::SetAcl { path, variant }),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let boundary = (0..30).prop_map(|number| match number {
        0 => Boundary::NewEpoch,
        1 | 2 => Boundary::NewLog,
        _ => Boundary::None,
    });
    let request = prop_oneof![
        8 => vec(operation(), 1).prop_map(Request::Write),
        2 => vec(operation(), 2..4).prop_map(Request::Write),
        1 => Just(Request::ToggleSession),
    ];
    let step = (boundary, select(&SESSIONS[..]), request);
    vec(step.prop_map(|(boundary, session, request)| Step { boundary, session, request }), 1..100)
}

/// Returns the logs, and the state before the first step and after each one.
fn run(steps: &[Step], is_3_6: bool) -> (MemoryFiles, Vec<Model>) {
    let mut model = Model::new();
    let mut states = vec![model.clone()];
    let mut files = MemoryFiles::default();
    for log in steps.chunk_by(|_, next| next.boundary == Boundary::None) {
        let first_zxid = match log[0].boundary {
            Boundary::NewEpoch => zxid((model.last_zxid >> 32) + 1, 1),
            _ => model.last_zxid + 1,
        };
        let bodies = (first_zxid..).zip(log).map(|(zxid, step)| {
            let header = TxnHeader { session: step.session, zxid, time: zxid % 1000 };
            let body = model.execute(header, &step.request, is_3_6);
            states.push(model.clone());
            body
        });
        files.0.insert(format!("log.{first_zxid:x}"), log_of_bodies(bodies));
    }
    (files, states)
}

fn add_snapshot(files: &mut MemoryFiles, states: &[Model], delays: &[usize]) {
    let name = format!("snapshot.{:x}", states[0].last_zxid);
    files.0.insert(name, write_fuzzy_snapshot(states, delays));
}

proptest! {
    #[test]
    fn the_replay_repairs_any_fuzzy_snapshot(
        steps in steps(),
        start: Index,
        delays in vec(0..15_usize, 0..12),
        is_3_6: bool,
    ) {
        let (mut files, states) = run(&steps, is_3_6);
        add_snapshot(&mut files, &states[start.index(states.len())..], &delays);
        let mut concurrent = steps.iter().skip(start.index(states.len())).take(delays.iter().sum());
        let spans_epochs = concurrent.any(|step| step.boundary == Boundary::NewEpoch);
        let (tree, report) = match try_load(&files) {
            // This looks like a lost log, and the error advises an older snapshot.
            Err(error) if spans_epochs && matches!(error.problem, Problem::MissingNode { .. }) => {
                files.0.retain(|name, _| is_log(name));
                add_snapshot(&mut files, &states, &[]);
                try_load(&files).unwrap()
            }
            loaded => loaded.unwrap(),
        };
        let mut content = Content::from(tree);
        let expected = states.last().unwrap().content();
        if !is_3_6 {
            // If the snapshot lacks a node that a later closeSession deletes, and the transaction
            // does not name it, no file has its parent's pzxid. ZooKeeper loses it too.
            for ((_, node), (_, expected)) in content.nodes.iter_mut().zip(&expected.nodes) {
                let last_change = states.iter().position(|it| it.last_zxid == expected.stat.pzxid);
                let step = last_change.and_then(|index| index.checked_sub(1)).map(|it| &steps[it]);
                if step.is_some_and(|step| matches!(step.request, Request::ToggleSession)) {
                    node.stat.pzxid = node.stat.pzxid.max(expected.stat.pzxid);
                }
            }
        }
        prop_assert_eq!(content, expected);
        prop_assert!(report.notes.is_empty(), "{:?}", report.notes);
    }

    #[test]
    fn a_verified_tree_is_right_even_if_a_log_is_lost(
        steps in steps(),
        start: Index,
        delays in vec(0..5_usize, 0..12),
        lost: Index,
    ) {
        let (mut files, states) = run(&steps, true);
        add_snapshot(&mut files, &states[start.index(states.len())..], &delays);
        let logs: Vec<String> = files.names().into_iter().filter(|name| is_log(name)).collect();
        files.0.remove(lost.get(&logs));
        if let Ok((tree, report)) = try_load(&files)
            && report.is_digest_verified
        {
            let state = states.iter().find(|it| it.last_zxid == tree.last_zxid()).unwrap();
            let stats = |content: Content| {
                Vec::from_iter(content.nodes.into_iter().map(|(path, it)| (path, it.data, it.stat)))
            };
            prop_assert_eq!(stats(tree.into()), stats(state.content()));
        }
    }
}
