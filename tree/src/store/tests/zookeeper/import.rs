//! Tests of trees and sessions that were imported from ZooKeeper.

use super::fixture::{
    CLUSTER, OPEN_SESSION, TIMEOUT_MILLIS, ZkFixture, attachment_of, create_protected,
    create_sequential, private_acl, set_acl, set_data, user_ids,
};
use super::lifetimes::Leader;
use crate::api::{
    Acl, Command, MAX_LARGE_VALUE_BYTES, PathError, Query, Response, Secret, SessionCommand,
    SessionError, Step, ZkCommand, ZkError, ZkRead, ZkResponse, ZkStat, session_password,
};
use crate::store::tests::fixture::SECRET;
use crate::store::tests::path;
use crate::store::{ImportError, ImportedLifetime, ImportedStat, MAX_VALUE_BYTES, TreeBuilder};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ClusterId, Revision, SessionId, WallTime};

const LAST_ZXID: i64 = 100;
/// The wall clock of [`Leader`] at its time 0.
const NOW_MILLIS: i64 = 1_000_000;
const DENIED: Response = Response::Session(Err(SessionError::Denied));

fn builder_with_root(raw_cversion: i32) -> TreeBuilder {
    let now = WallTime::from_millis(NOW_MILLIS.cast_unsigned());
    let mut builder = TreeBuilder::new(LAST_ZXID, now).unwrap();
    let root = ImportedStat { raw_cversion, ..ImportedStat::default() };
    builder.add_node("/", Some(b""), &Acl::OPEN, &root).unwrap();
    builder
}

fn stat_with(lifetime: ImportedLifetime) -> ImportedStat {
    ImportedStat { czxid: 5, mzxid: 5, pzxid: 5, lifetime, ..ImportedStat::default() }
}

fn plain_stat() -> ImportedStat {
    stat_with(ImportedLifetime::Persistent)
}

fn add(builder: &mut TreeBuilder, path: &str, stat: ImportedStat) {
    builder.add_node(path, None, &Acl::OPEN, &stat).unwrap();
}

/// Also passes the state through a snapshot.
fn start(builder: TreeBuilder) -> ZkFixture {
    let mut fixture = ZkFixture::imported(builder.finish().unwrap());
    let digest = fixture.base.tree.digest();
    fixture.reload(|_| {}).unwrap();
    assert_eq!(fixture.base.tree.digest(), digest);
    fixture
}

fn start_with_sessions(ids: impl IntoIterator<Item = i64>) -> ZkFixture {
    let mut builder = builder_with_root(0);
    for id in ids {
        builder.add_session(id, 30_000, SECRET).unwrap();
        add(&mut builder, &format!("/{id}"), stat_with(ImportedLifetime::Ephemeral(id)));
    }
    start(builder)
}

fn resume(id: i64, secret: Secret, cluster: ClusterId, last_zxid_seen: i64) -> Command {
    Command::ZooKeeper(ZkCommand::Resume {
        session: SessionId::new(id.cast_unsigned()),
        secret,
        timeout_millis: TIMEOUT_MILLIS,
        cluster,
        last_zxid_seen: Revision::new(last_zxid_seen.cast_unsigned()),
    })
}

#[test]
fn every_field_of_a_stat_keeps_its_bits() {
    for (number, time) in [(7, 9), (-2, -1), (i32::MAX, i64::MAX), (i32::MIN, i64::MIN)] {
        let imported = ImportedStat {
            czxid: 3,
            mzxid: 4,
            pzxid: 5,
            ctime: time,
            mtime: time ^ 1,
            version: number,
            raw_cversion: number,
            aversion: number,
            lifetime: ImportedLifetime::Persistent,
        };
        let mut builder = builder_with_root(1);
        add(&mut builder, "/a/child", plain_stat());
        builder.add_node("/a", Some(b"xy"), &Acl::OPEN, &imported).unwrap();
        let mut fixture = start(builder);
        let expected = ZkStat {
            czxid: 3,
            mzxid: 4,
            pzxid: 5,
            ctime: time,
            mtime: time ^ 1,
            version: number,
            cversion: number.wrapping_mul(2).wrapping_sub(1),
            aversion: number,
            ephemeral_owner: 0,
            data_length: 2,
            num_children: 1,
        };
        assert_eq!(fixture.stat("a"), expected);
        let next_path = format!("/a/n{:010}", number.cast_unsigned());
        assert_eq!(fixture.created_path(create_sequential("/a/n")), next_path);
        fixture.write(set_data("/a", number)).unwrap();
        fixture.write(set_acl("/a", Acl::OPEN)).unwrap();
        let ZkStat { version, aversion, mzxid, .. } = fixture.stat("a");
        assert_eq!([version, aversion], [number.wrapping_add(1); 2]);
        assert!(mzxid > LAST_ZXID);
    }
}

#[test]
fn root_keeps_its_data_and_acl_and_equal_acls_are_shared() {
    let mut builder = TreeBuilder::new(LAST_ZXID, WallTime::default()).unwrap();
    let root = ImportedStat { raw_cversion: 2, ..plain_stat() };
    builder.add_node("/", Some(b"top"), &private_acl(), &root).unwrap();
    builder.add_node("/null", None, &private_acl(), &plain_stat()).unwrap();
    builder.add_node("/empty", Some(b""), &Acl::OPEN, &plain_stat()).unwrap();
    let mut fixture = start(builder);
    assert_eq!(fixture.read(ZkRead::GetData(path(""))), ZkResponse::Error(ZkError::NoAuth));
    fixture.ids = user_ids("alice");
    for (text, expected) in [("", Some("top")), ("null", None), ("empty", Some(""))] {
        let ZkResponse::Data(data, _) = fixture.read(ZkRead::GetData(path(text))) else { panic!() };
        assert_eq!(data.as_deref(), expected.map(str::as_bytes));
    }
    let ZkStat { cversion, num_children, .. } = fixture.stat("");
    assert_eq!((cversion, num_children), (1, 3), "/zookeeper is a child, but was never created");
    let elements = fixture.base.tree.element_count();
    fixture.write(create_protected("/new", private_acl())).unwrap();
    assert_eq!(fixture.base.tree.element_count(), elements + 1);
}

#[test]
fn counter_below_the_children_is_raised_and_the_state_follows_all_zxids() {
    let mut builder = builder_with_root(1);
    add(&mut builder, "/a", ImportedStat { mzxid: 500, mtime: i64::MAX, ..plain_stat() });
    add(&mut builder, "/a-b", plain_stat());
    let tree = builder.finish().unwrap();
    assert_eq!((tree.raised_counter_count, tree.revision.get()), (1, 501));
    assert_eq!(tree.time.as_millis().cast_signed(), NOW_MILLIS);
    assert_eq!(ZkFixture::imported(tree).created_path(create_sequential("/n")), "/n0000000002");
}

#[test]
fn refused_nodes_leave_no_trace() {
    let mut builder = builder_with_root(0);
    let long_path = "/x".repeat(3_000);
    let large = vec![0; MAX_LARGE_VALUE_BYTES + 1];
    let plain = plain_stat();
    for (path, data, stat, error) in [
        (&*long_path, &[][..], plain, ImportError::Path(PathError::TooLong(5_999))),
        ("/a\u{7f}", &[], plain, ImportError::ForbiddenCharacter),
        ("/zookeeper/a", &[], plain, ImportError::Reserved),
        ("/a", &large, plain, ImportError::ValueTooLarge(large.len())),
        ("/a", &[], ImportedStat::default(), ImportError::Zxid(0)),
        ("/a", &[], ImportedStat { pzxid: -1, ..plain }, ImportError::Zxid(-1)),
        ("/a", &[], stat_with(ImportedLifetime::Ephemeral(0)), ImportError::SessionId(0)),
    ] {
        assert_eq!(builder.add_node(path, Some(data), &private_acl(), &stat), Err(error));
    }
    assert_eq!(builder.finish().unwrap().store.element_count(), 1);
    let error = TreeBuilder::new(1 << 62, WallTime::default()).unwrap_err();
    assert_eq!(error, ImportError::Zxid(1 << 62));
}

#[test]
fn only_a_large_value_raises_the_feature_level() {
    for (bytes, level) in
        [(MAX_VALUE_BYTES, 4), (MAX_VALUE_BYTES + 1, 5), (MAX_LARGE_VALUE_BYTES, 5)]
    {
        let mut builder = builder_with_root(1);
        builder.add_node("/a", Some(&vec![0; bytes]), &Acl::OPEN, &plain_stat()).unwrap();
        assert_eq!(builder.finish().unwrap().store.feature_level().get(), level);
    }
}

#[test]
fn derived_password_follows_the_id_even_if_that_is_not_the_revision() {
    let mut builder = builder_with_root(0);
    builder.add_session(LAST_ZXID + 4, 4_000, SECRET).unwrap();
    let mut fixture = start(builder);
    let open = ZkCommand::OpenWithDerivedPassword { timeout_millis: 4_000, cluster: CLUSTER };
    let opened = attachment_of(fixture.base.apply(&Command::ZooKeeper(open)));
    assert_ne!(opened.session.get(), opened.since.get());
    let session = fixture.base.tree.get_session(opened.session).unwrap();
    assert_eq!(session.secret, session_password(opened.session));
}

#[test]
fn inconsistent_trees_are_refused() {
    let ephemeral = |id| stat_with(ImportedLifetime::Ephemeral(id));
    for (nodes, message) in [
        (vec![("/a/b", plain_stat())], "the parent of /a/b is missing"),
        (vec![("/a", ephemeral(1)), ("/a/b", plain_stat())], "/a is ephemeral, but has children"),
        (vec![("/a", ephemeral(2))], "a session that is not there"),
        (vec![("/a", plain_stat()), ("/a", plain_stat())], "the same node"),
    ] {
        let mut builder = builder_with_root(9);
        builder.add_session(1, 0, SECRET).unwrap();
        assert_eq!(builder.add_session(1, 0, SECRET), Err(ImportError::SessionId(1)));
        for (path, stat) in nodes {
            add(&mut builder, path, stat);
        }
        let error = builder.finish().unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn containers_and_ttl_nodes_keep_their_remaining_life() {
    let container = stat_with(ImportedLifetime::Container);
    let ttl = |mtime| ImportedStat { mtime, ..stat_with(ImportedLifetime::TimeToLive(30_000)) };
    let mut builder = builder_with_root(9);
    add(&mut builder, "/unused", container);
    add(&mut builder, "/used", ImportedStat { raw_cversion: 1, pzxid: 7, ..container });
    add(&mut builder, "/old", ttl(NOW_MILLIS - 10_000));
    add(&mut builder, "/future", ttl(i64::MAX));
    add(&mut builder, "/negative", ttl(-1));
    let mut fixture = start(builder);
    let mut leader = Leader::default();
    let mut deleted_at = |millis| {
        let mut paths: Vec<String> = Vec::new();
        for command in leader.deletions(&fixture, millis) {
            fixture.base.apply(&command);
            let Command::Expiry(txn) = command else { panic!("{command:?}") };
            for step in txn.then {
                let Step::Delete { path, .. } = step else { panic!("{step:?}") };
                paths.push(path.to_string());
            }
        }
        paths.join(" ")
    };
    for (millis, expected) in [
        (0, ""),
        (19_900, ""),
        (20_000, "/old"),
        (29_900, ""),
        (30_000, "/future /negative"),
        (59_900, ""),
        (60_000, "/used"),
        (9_000_000, ""),
    ] {
        assert_eq!(deleted_at(millis), expected, "after {millis} ms");
    }
}

#[test]
fn first_resume_needs_the_password_and_no_later_zxid_and_binds_the_session() {
    let id = i64::MIN + 1;
    let mut fixture = start_with_sessions([id]);
    assert_eq!(fixture.stat(&id.to_string()).ephemeral_owner, id);
    let attach = SessionCommand::Attach {
        session: SessionId::new(id.cast_unsigned()),
        secret: SECRET,
        timeout: TIMEOUT_MILLIS,
        max_attached_at: Revision::new(u64::MAX),
    };
    assert_eq!(fixture.base.apply(&Command::Session(attach)), DENIED);
    assert_eq!(fixture.base.apply(&resume(id, Secret::new([0; 16]), CLUSTER, 0)), DENIED);
    assert_eq!(fixture.base.apply(&resume(id, SECRET, CLUSTER, LAST_ZXID + 1)), DENIED);
    // The reply to the first resume may get lost, and later ones follow the cluster's revisions.
    for last_zxid_seen in [LAST_ZXID, LAST_ZXID, fixture.zxid()] {
        attachment_of(fixture.base.apply(&resume(id, SECRET, CLUSTER, last_zxid_seen)));
        fixture.reload(|_| {}).unwrap();
    }
    assert_eq!(fixture.base.apply(&resume(id, SECRET, ClusterId::new(1), LAST_ZXID)), DENIED);
}

#[test]
fn new_session_never_gets_the_id_of_an_imported_one() {
    let ids = (LAST_ZXID + 10..LAST_ZXID + 13).chain([LAST_ZXID + 11 + (1 << 62) + 1, -2]);
    let mut fixture = start_with_sessions(ids.clone());
    for _ in 0..20 {
        attachment_of(fixture.base.apply(&OPEN_SESSION));
    }
    assert!(fixture.zxid() > LAST_ZXID + 13);
    fixture.reload(|_| {}).unwrap();
    let list = Query::Sessions { after: None, limit: 100 };
    let Response::Sessions { sessions, .. } = fixture.base.tree.query(&list) else { panic!() };
    assert_eq!(sessions.len(), 5 + 1 + 20);
    let imported = sessions.iter().filter(|info| info.timeout == 30_000 && info.keys == 1);
    assert!(imported.clone().map(|info| info.attachment.session.get().cast_signed()).eq(ids));
    for info in imported {
        fixture.base.apply_session(SessionCommand::End(info.attachment)).unwrap();
    }
    assert_eq!((fixture.base.tree.len(), fixture.base.tree.session_count()), (1, 21));
}
