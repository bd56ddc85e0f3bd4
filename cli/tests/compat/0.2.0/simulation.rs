//! A test that uses the simulated ensemble of 0.2.0. It must compile and run with every later version.
//! NEVER CHANGE THIS FILE. What a later release adds is used in a file of that release.

use std::error::Error;
use std::time::Duration;
use zabkeeper_core::store::{Answer, Command, CommandError, Parents, Path, Query, Step, Txn};
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_core::zab::{RoleStatus, Status};
use zabkeeper_sim::{CallId, Cluster, Failure, Via};

type Outcome = Result<(), Box<dyn Error>>;

const LIMIT: Duration = Duration::from_secs(60);

pub fn run() -> Outcome {
    let _: fn(_, u64) -> Cluster = Cluster::with_options;
    requests()?;
    calls_in_progress()?;
    faults()
}

fn path(text: &str) -> Path {
    Path::parse(text).expect("a key")
}

fn is_certainly_not_done(failure: Failure) -> bool {
    match failure {
        Failure::Refused(_) | Failure::Rejected(_) | Failure::Session(_) => true,
        Failure::Unknown => false,
    }
}

fn node_of(via: Via) -> Option<u32> {
    match via {
        Via::Node(node) => Some(node),
        Via::Any => None,
    }
}

fn requests() -> Outcome {
    let mut cluster = Cluster::new(3, 7);
    let leader: u32 = cluster.wait_for_leader(LIMIT).ok_or("no leader")?;
    assert_eq!((cluster.leader(), node_of(leader.into())), (Some(leader), Some(leader)));
    let status: &Status = cluster.status(leader).ok_or("the leader is down")?;
    assert!(matches!(status.role, RoleStatus::Leading { .. }));

    let added: Revision = cluster.add(Via::Any, "jobs/1", b"a")?;
    let exists = cluster.add(leader, "jobs/1", b"b").expect_err("the key exists");
    assert!(exists == Failure::Rejected(CommandError::Exists) && is_certainly_not_done(exists));
    assert!(cluster.set(Via::Node(leader), "jobs/1", b"c")? > added);
    cluster.write(leader, Command::Set { path: path("jobs/2"), value: b"d".to_vec().into() })?;
    let step = Step::Set { path: path("jobs/3"), value: b"e".to_vec().into(), parents: Parents::Make };
    assert!(cluster.transact(leader, Txn { then: vec![step], ..Txn::default() })?.steps.is_ok());
    cluster.delete(leader, "jobs/2")?;

    assert_eq!(cluster.get(Via::Any, "jobs/1")?, Some(b"c".to_vec()));
    assert_eq!(cluster.get_local(leader, "jobs/2")?, None);
    assert_eq!(cluster.stat(leader, "jobs/1")?.map(|stat| stat.created), Some(added));
    assert_eq!(cluster.list(leader, "jobs")?.map(|names| names.len()), Some(2));
    let answer = cluster.read(leader, Query::Get { path: path("jobs/3") }, ReadLevel::Linearizable)?;
    assert!(matches!(answer, Answer::Node(Some(_))));
    Ok(())
}

fn calls_in_progress() -> Outcome {
    let mut cluster = Cluster::new(3, 8);
    let leader = cluster.wait_for_leader(LIMIT).ok_or("no leader")?;
    cluster.set_patience(LIMIT);
    cluster.set(leader, "old", b"")?;
    let calls: [CallId; 5] = [
        cluster.begin_add(leader, "a", b"1"),
        cluster.begin_set(leader, "b", b"2"),
        cluster.begin_delete(leader, "old"),
        cluster.begin_write(leader, Command::Set { path: path("c"), value: b"3".to_vec().into() }),
        cluster.begin_read(leader, Query::Get { path: path("a") }, ReadLevel::Linearizable),
    ];
    assert_eq!(cluster.outcome(calls[0]), None);
    assert!(cluster.run_until(LIMIT, |cluster| calls.iter().all(|call| cluster.outcome(*call).is_some())));
    for call in calls {
        let _: Revision = cluster.outcome(call).ok_or("no result")??;
    }
    Ok(())
}

fn faults() -> Outcome {
    let mut cluster = Cluster::new(3, 9);
    let first = cluster.wait_for_leader(LIMIT).ok_or("no leader")?;
    cluster.set(first, "kept", b"1")?;
    cluster.crash(first);
    assert!(cluster.status(first).is_none());
    let second = cluster.wait_for_leader(LIMIT).ok_or("no second leader")?;
    assert_ne!(second, first);
    cluster.start(first);

    let others: Vec<u32> = (1..=3).filter(|node| *node != second).collect();
    cluster.partition(&[second], &others);
    cluster.set_patience(Duration::from_secs(2));
    assert!(cluster.set(second, "lost", b"1").is_err());
    cluster.heal();
    cluster.cut(others[0], others[1]);
    cluster.pause(second, Duration::from_secs(1));
    let before: Duration = cluster.now();
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.now() - before, Duration::from_secs(5));
    cluster.heal();

    cluster.power_cut();
    (1..=3).for_each(|node| cluster.start(node));
    cluster.set_patience(LIMIT);
    cluster.wait_for_leader(LIMIT).ok_or("no leader after the power cut")?;
    assert_eq!(cluster.get(Via::Any, "kept")?, Some(b"1".to_vec()));
    Ok(())
}
