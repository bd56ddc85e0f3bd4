//! Random grants, and random requests of every kind that a client can send.

use super::fixture::{
    CLUSTER, TIMEOUT_MILLIS, access, name, new_user, open_native, open_zookeeper, sequenced,
};
use crate::api::{
    ANY_VERSION, AccessCommand, AccessMode, AccessQuery, Acl, AclEntry, AclScheme, Attachment,
    Check, Command, CreateMode, ExpectedState, Grant, ParentPolicy, Path, Permission, Permissions,
    Query, SessionCommand, Step, TokenDigest, Txn, Watch, WatchScope, ZkCommand, ZkError, ZkId,
    ZkIds, ZkLifetime, ZkOp, ZkQuery, ZkRead, ZkWatch, ZkWatchKind,
};
use crate::store::tests::fixture::SECRET;
use crate::store::tests::path;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use proptest::collection::vec as vec_of;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use zabkeeper_core::types::{Payload, Revision, SessionId};

/// The first name that a sequential key gets.
pub(super) const NUMBERED_NAME: &str = "n0000000000";

/// Stands for the next sequence number of a session, which only the test knows.
pub(super) const NEXT_SEQUENCE: u64 = 1_000;

/// The sessions with which every case begins.
#[derive(Clone, Debug)]
pub(super) struct Sessions {
    pub(super) native: Attachment,
    pub(super) zookeeper: Attachment,
    pub(super) foreign: Vec<Attachment>,
}

impl Sessions {
    fn mostly(&self, own_session: Attachment, own_weight: u32) -> BoxedStrategy<Attachment> {
        prop_oneof![own_weight => Just(own_session), 1 => select(self.foreign.clone())].boxed()
    }
}

fn segment() -> impl Strategy<Value = &'static str> {
    prop_oneof![4 => Just("a"), 2 => Just("ab"), 1 => Just(NUMBERED_NAME)]
}

pub(super) fn any_path() -> BoxedStrategy<Path> {
    let depth = prop_oneof![1 => Just(0), 5 => Just(1), 6 => Just(2), 3 => Just(3usize)];
    let to_path = |(depth, segments): (usize, Vec<&str>)| path(&segments[..depth].join("/"));
    (depth, vec_of(segment(), 3)).prop_map(to_path).boxed()
}

pub(super) fn grants() -> impl Strategy<Value = Vec<Grant>> {
    let permissions = vec![Permission::Read, Permission::Write, Permission::Watch];
    let on_prefix =
        (any_path(), subsequence(permissions, 1..=3)).prop_map(|(prefix, permissions)| {
            let to_grant = |permission| Grant { prefix: prefix.clone(), permission };
            permissions.into_iter().map(to_grant).collect::<Vec<_>>()
        });
    vec_of(on_prefix, 1..4).prop_map(|grants| grants.concat())
}

fn value() -> impl Strategy<Value = Payload> {
    select(&["", "1", "2"][..]).prop_map(|text| text.as_bytes().into())
}

fn check() -> impl Strategy<Value = Check> {
    let expected = prop_oneof![
        Just(ExpectedState::Absent),
        Just(ExpectedState::Present),
        (0..2u64).prop_map(ExpectedState::Version),
        (15..40u64).prop_map(|revision| ExpectedState::Revision(Revision::new(revision))),
        value().prop_map(ExpectedState::Value),
        (0..2u64).prop_map(ExpectedState::Children),
    ];
    (any_path(), expected).prop_map(|(path, expected)| Check { path, expected })
}

fn step() -> BoxedStrategy<Step> {
    let parents = || select(&[ParentPolicy::Make, ParentPolicy::Need][..]);
    let modes = vec![
        CreateMode::Persistent,
        CreateMode::Ephemeral,
        CreateMode::Container,
        CreateMode::TtlMillis(1),
    ];
    let creation = || (any_path(), value(), parents(), select(modes.clone()));
    prop_oneof![
        check().prop_map(Step::Check),
        any_path().prop_map(Step::Get),
        any_path().prop_map(Step::CheckNoAcl),
        creation().prop_map(|(path, value, parents, mode)| Step::Add {
            path,
            value,
            parents,
            mode
        }),
        creation().prop_map(|(parent, value, parents, mode)| {
            Step::AddSequential { parent, prefix: "n".into(), value, parents, mode }
        }),
        creation().prop_map(|(path, value, parents, _)| Step::Set { path, value, parents }),
        (any_path(), any::<bool>()).prop_map(|(path, recursive)| Step::Delete { path, recursive }),
    ]
    .boxed()
}

pub(super) fn native_write() -> BoxedStrategy<Command> {
    let txn = (vec_of(check(), 0..2), vec_of(step(), 0..3), vec_of(step(), 0..2));
    prop_oneof![
        2 => (any_path(), value()).prop_map(|(path, value)| Command::Add { path, value }),
        2 => (any_path(), value()).prop_map(|(path, value)| Command::Set { path, value }),
        1 => (any_path(), any::<bool>()).prop_map(|(path, recursive)| Command::Delete { path, recursive }),
        1 => any_path().prop_map(|path| Command::Clear { path }),
        8 => txn.prop_map(|(checks, then, otherwise)| Command::Txn(Txn { checks, then, otherwise })),
    ]
    .boxed()
}

fn acl() -> impl Strategy<Value = Acl> {
    let for_anyone = |permissions| Acl::new(vec![AclEntry { permissions, id: ZkId::anyone() }]);
    let restricted = select(vec![Permissions::READ, Permissions::ADMIN]).prop_map(for_anyone);
    prop_oneof![4 => Just(Acl::OPEN), 1 => restricted, 1 => Just(private_acl())]
}

/// An ACL that permits nothing to any client of the test, so only an admin's native requests pass.
pub(super) fn private_acl() -> Acl {
    let id = ZkId { scheme: AclScheme::Digest, id: "owner:hash".into() };
    Acl::new(vec![AclEntry { permissions: Permissions::ALL, id }])
}

fn zk_op() -> impl Strategy<Value = ZkOp> {
    let version = || select(&[ANY_VERSION, 0, 1][..]);
    let odd_names = select(&["n", "", "..", "a/a", "a\0a"][..]);
    let name = prop_oneof![3 => segment(), 1 => odd_names].prop_map(String::from).boxed();
    let parent = || any_path().prop_map(|path| path.parent().unwrap_or(path));
    let lifetime =
        select(&[ZkLifetime::Persistent, ZkLifetime::Ephemeral, ZkLifetime::Container][..]);
    let create =
        (parent(), name.clone(), option::of(value()), acl(), lifetime, prop::bool::weighted(0.3));
    prop_oneof![
        6 => create.prop_map(|(parent, name, data, acl, lifetime, is_sequential)| {
            ZkOp::Create { parent, name, data, acl, lifetime, is_sequential }
        }),
        3 => (parent(), name, version()).prop_map(|(parent, name, version)| ZkOp::Delete { parent, name, version }),
        3 => (any_path(), option::of(value()), version())
            .prop_map(|(path, data, version)| ZkOp::SetData { path, data, version }),
        3 => (any_path(), acl(), version()).prop_map(|(path, acl, version)| ZkOp::SetAcl { path, acl, version }),
        3 => (any_path(), version()).prop_map(|(path, version)| ZkOp::Check { path, version }),
        1 => Just(ZkOp::Fail(ZkError::BadArguments)),
    ]
}

pub(super) fn zookeeper_write() -> BoxedStrategy<Command> {
    let to_write = |ops| Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops });
    vec_of(zk_op(), 1..3).prop_map(to_write).boxed()
}

fn access_command() -> impl Strategy<Value = Command> {
    let user = || name("bob");
    let role = || name("alice");
    let grants = || vec![Grant { prefix: Path::root(), permission: Permission::Admin }];
    let commands = vec![
        new_user("eve", &[]),
        AccessCommand::DeleteUser { user: user() },
        AccessCommand::AddToken { user: user(), token: TokenDigest::new([1; 32]) },
        AccessCommand::RevokeToken { user: user(), token_id: Revision::new(1) },
        AccessCommand::SetCertificateNames { user: user(), certificate_names: vec!["a".into()] },
        AccessCommand::GrantRole { user: user(), role: role() },
        AccessCommand::RevokeRole { user: user(), role: name("bob") },
        AccessCommand::AddRole { role: name("eve"), grants: grants() },
        AccessCommand::DeleteRole { role: role() },
        AccessCommand::AddGrants { role: role(), grants: grants() },
        AccessCommand::RemoveGrants { role: role(), grants: vec![] },
        AccessCommand::SetMode(AccessMode::Off),
    ];
    select(commands).prop_map(access)
}

fn session_command(sessions: &Sessions) -> impl Strategy<Value = Command> + use<> {
    let own_session = select(vec![sessions.native, sessions.zookeeper]);
    let attachment = prop_oneof![1 => own_session, 4 => select(sessions.foreign.clone())];
    attachment.prop_flat_map(|attachment| {
        let Attachment { session, since } = attachment;
        let secret = SECRET;
        let timeout = TIMEOUT_MILLIS;
        select(vec![
            open_native(secret),
            open_zookeeper(secret),
            Command::ZooKeeper(ZkCommand::OpenWithDerivedPassword {
                timeout_millis: timeout,
                cluster: CLUSTER,
            }),
            Command::Session(SessionCommand::End(attachment)),
            Command::Session(SessionCommand::Claim { attachment, secret }),
            Command::Session(SessionCommand::Attach {
                session,
                secret,
                timeout,
                max_attached_at: since,
            }),
            Command::ZooKeeper(ZkCommand::Resume {
                session,
                secret,
                timeout_millis: timeout,
                cluster: CLUSTER,
                last_zxid_seen: since,
            }),
        ])
    })
}

pub(super) fn command(sessions: &Sessions) -> BoxedStrategy<Command> {
    let in_session = |own_session, command: BoxedStrategy<Command>| {
        let sequence = prop_oneof![4 => Just(NEXT_SEQUENCE), 1 => 1..3u64];
        (sessions.mostly(own_session, 3), sequence, command)
            .prop_map(|(attachment, sequence, command)| sequenced(attachment, sequence, command))
    };
    let delete_expired = (any_path(), 15..40u64).prop_map(|(path, created)| {
        Command::DeleteExpired { path, created: Revision::new(created) }
    });
    prop_oneof![
        6 => native_write(),
        6 => in_session(sessions.native, native_write()),
        8 => in_session(sessions.zookeeper, zookeeper_write()),
        2 => session_command(sessions),
        1 => delete_expired,
        1 => access_command(),
        1 => in_session(sessions.native, access_command().boxed()),
    ]
    .boxed()
}

fn zk_read() -> impl Strategy<Value = ZkRead> {
    let in_multi = || {
        prop_oneof![any_path().prop_map(ZkRead::GetData), any_path().prop_map(ZkRead::GetChildren)]
    };
    let kind = select(&[ZkWatchKind::Data, ZkWatchKind::Exists, ZkWatchKind::Children][..]);
    let watch = (any_path(), kind).prop_map(|(path, kind)| ZkWatch { path, kind });
    prop_oneof![
        in_multi(),
        vec_of(in_multi(), 1..3).prop_map(ZkRead::Multi),
        any_path().prop_map(ZkRead::Exists),
        any_path().prop_map(ZkRead::GetAcl),
        any_path().prop_map(ZkRead::GetAllChildrenNumber),
        vec_of(watch, 1..3)
            .prop_map(|watches| ZkRead::SetWatches { since: Revision::new(20), watches }),
        select(vec![
            ZkRead::Nothing,
            ZkRead::GetEphemerals("/".into()),
            ZkRead::Fail(ZkError::NoNode)
        ]),
    ]
}

fn access_query() -> impl Strategy<Value = AccessQuery> {
    let explain = (select(&["alice", "bob"][..]), any_path()).prop_map(|(user, path)| {
        AccessQuery::Explain { user: name(user), permission: Permission::Read, path }
    });
    prop_oneof![
        Just(AccessQuery::Users { from: None, limit: 9 }),
        Just(AccessQuery::Roles { from: None, limit: 9 }),
        explain,
    ]
}

pub(super) fn query(sessions: &Sessions) -> BoxedStrategy<Query> {
    let list = (any_path(), any::<bool>(), option::of(any_path()), 1..9u32, any::<bool>());
    let scope = select(&[WatchScope::Node, WatchScope::Children, WatchScope::Subtree][..]);
    let watch = (any_path(), scope).prop_map(|(path, scope)| Watch { path, scope, values: true });
    let revision = (0..40u64).prop_map(Revision::new);
    let to_zk_query = |(attachment, read)| {
        let ids = ZkIds::default();
        let query = ZkQuery {
            attachment: Some(attachment),
            after_sequence: 0,
            ids,
            max_reply_bytes: 1 << 20,
            read,
        };
        Query::ZooKeeper(Box::new(query))
    };
    prop_oneof![
        2 => any_path().prop_map(|path| Query::Get { path }),
        1 => any_path().prop_map(|path| Query::Acl { path }),
        3 => (list, any::<bool>()).prop_map(|((path, recursive, after, limit, with_values), is_partial)| {
            if is_partial {
                Query::PartialList { path, recursive, after, limit, with_values }
            } else {
                Query::List { path, recursive, after, limit, with_values }
            }
        }),
        1 => (sessions.mostly(sessions.native, 2), option::of(any_path())).prop_map(|(attachment, after)| {
            Query::SessionKeys { session: attachment.session, path: Path::root(), after, limit: 9 }
        }),
        4 => (watch, option::of(revision)).prop_map(|(watch, after)| Query::Watch { watch, after }),
        1 => sessions.mostly(sessions.native, 1).prop_map(Query::Session),
        1 => option::of((1..20u64).prop_map(SessionId::new)).prop_map(|after| Query::Sessions { after, limit: 9 }),
        8 => (sessions.mostly(sessions.zookeeper, 6), zk_read()).prop_map(to_zk_query),
        1 => access_query().prop_map(|query| Query::Access(Box::new(query))),
    ]
    .boxed()
}
