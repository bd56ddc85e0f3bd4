//! Sessions that were imported from ZooKeeper, across a change of the leader.

use crate::api::{
    Acl, Command, Path, Response, Secret, SessionError, ZOOKEEPER_FEATURE_LEVEL, ZkCommand,
};
use crate::store::{ImportedLifetime, ImportedStat, Store, TreeBuilder};
use alloc::format;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::testing::{CHECKPOINT_ENTRIES, Ensemble, NODES};
use zabkeeper_core::types::{ClusterId, Micros, Revision, SessionId, WallTime};

const SECRET: Secret = Secret::new([7; 16]);
const LAST_ZXID: i64 = 0x5_0000_0009;
const TIMEOUT_MILLIS: u64 = 20_000;
const RESUMED: i64 = i64::MIN + 5;
const ABANDONED: i64 = 0x0100_0044_0000_0001;

fn imported_ensemble() -> Ensemble<Store> {
    let mut builder = TreeBuilder::new(LAST_ZXID, WallTime::default()).unwrap();
    builder.add_node("/", None, &Acl::OPEN, &ImportedStat::default()).unwrap();
    for id in [RESUMED, ABANDONED] {
        builder.add_session(id, TIMEOUT_MILLIS as i32, SECRET).unwrap();
        let lifetime = ImportedLifetime::Ephemeral(id);
        let stat = ImportedStat { czxid: 1, mzxid: 1, pzxid: 1, lifetime, ..Default::default() };
        builder.add_node(&format!("/{id}"), None, &Acl::OPEN, &stat).unwrap();
    }
    let tree = builder.finish().unwrap();
    Ensemble::restored(tree.store, tree.revision, ZOOKEEPER_FEATURE_LEVEL)
}

fn resume(ensemble: &mut Ensemble<Store>, id: i64) -> Response {
    let resume = Command::ZooKeeper(ZkCommand::Resume {
        session: SessionId::new(id.cast_unsigned()),
        secret: SECRET,
        timeout_millis: TIMEOUT_MILLIS,
        cluster: ClusterId::new(1),
        last_zxid_seen: Revision::new(LAST_ZXID.cast_unsigned()),
    });
    ensemble.execute(Request::Write(resume.encode()))
}

/// Checks that all nodes have the same state, with the ephemeral nodes of these sessions.
#[track_caller]
fn assert_owners(ensemble: &mut Ensemble<Store>, expected: &[i64]) {
    let leader = ensemble.run_until_in_sync();
    for replica in ensemble.replicas.values() {
        let owners = replica.app().ephemeral_keys().map(|(id, _)| id.get().cast_signed());
        assert_eq!(owners.collect::<Vec<_>>(), expected);
        assert_eq!(replica.app().session_count(), expected.len());
        assert_eq!(replica.app().digest(), ensemble.replicas[&leader].app().digest());
    }
}

#[test]
fn imported_session_lasts_one_timeout_under_each_leader() {
    let mut ensemble = imported_ensemble();
    let first_leader = ensemble.run_until_in_sync();
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS - 1_000));
    assert_owners(&mut ensemble, &[ABANDONED, RESUMED]);

    ensemble.crash(first_leader);
    ensemble.run_until_in_sync();
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS / 2));
    assert_matches!(resume(&mut ensemble, RESUMED), Response::Session(Ok(_)));
    for _ in 0..3 * CHECKPOINT_ENTRIES {
        let set = Command::Set { path: Path::root(), value: b"x".as_slice().into() };
        ensemble.execute(Request::Write(set.encode()));
    }
    ensemble.start(first_leader);
    assert_owners(&mut ensemble, &[ABANDONED, RESUMED]);
    assert_eq!(ensemble.disks[&first_leader].installed_snapshot_count, 2);

    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS * 3 / 4));
    assert_owners(&mut ensemble, &[RESUMED]);
    assert_eq!(resume(&mut ensemble, ABANDONED), Response::Session(Err(SessionError::Gone)));

    for node in NODES {
        ensemble.crash(node);
        ensemble.start(node);
    }
    assert_owners(&mut ensemble, &[RESUMED]);
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS * 5 / 4));
    assert_owners(&mut ensemble, &[]);
}

#[test]
fn leader_can_restart_the_timeouts_of_sessions_that_nobody_has_resumed() {
    let mut ensemble = imported_ensemble();
    let leader = ensemble.run_until_in_sync();
    assert_matches!(resume(&mut ensemble, RESUMED), Response::Session(Ok(_)));
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS / 2));
    let now = ensemble.now();
    let replica = ensemble.replicas.get_mut(&leader).unwrap();
    replica.app_and_leader_state().unwrap().1.keep_imported_sessions_alive(now);
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS * 3 / 4));
    assert_owners(&mut ensemble, &[ABANDONED]);
    ensemble.run_for(Micros::millis(TIMEOUT_MILLIS / 2));
    assert_owners(&mut ensemble, &[]);
}
