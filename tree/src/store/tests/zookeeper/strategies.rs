//! Random requests of both protocols on a few nodes, with a few ACLs and identities.

use super::fixture::{ZkFixture, digest_id, super_ids, user_ids};
use crate::api::{
    Acl, AclEntry, AclScheme, Command, Path, Permissions, ZkError, ZkId, ZkIds, ZkLifetime, ZkOp,
};
use crate::store::tests::path;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use proptest::prelude::*;
use proptest::sample::select;
use zabkeeper_core::types::Payload;

pub(super) const PATHS: [&str; 7] = ["", "a", "b", "a/a", "a/b", "b/a", "a/a/a"];

#[derive(Clone, Debug)]
pub(super) enum Action {
    Write(ZkIds, Vec<ZkOp>),
    ReplaceSession,
    Native(Command),
}

impl ZkFixture {
    pub(super) fn perform(&mut self, action: &Action) {
        match action {
            Action::Write(ids, ops) => {
                self.ids = ids.clone();
                // Random writes often fail, which is part of the test.
                let _outcome = self.multi(ops.clone());
            }
            Action::ReplaceSession => self.replace_session(),
            Action::Native(command) => drop(self.base.apply(command)),
        }
    }
}

pub(super) fn arb_path() -> impl Strategy<Value = Path> {
    select(&PATHS[..]).prop_map(path)
}

fn ip_id(text: &str) -> ZkId {
    ZkId { scheme: AclScheme::Ip, id: text.into() }
}

pub(super) fn identities() -> Vec<ZkIds> {
    vec![
        ZkIds::default(),
        user_ids("alice"),
        vec![ip_id("10.0.0.1"), digest_id("bob")].into(),
        super_ids(),
    ]
}

fn arb_acl() -> impl Strategy<Value = Acl> {
    let id =
        select(vec![ZkId::anyone(), digest_id("alice"), digest_id("bob"), ip_id("10.0.0.0/8")]);
    let bits = prop_oneof![0..32u32, select(vec![31, 30, 29, 27, 23, 15])];
    let entry = (bits, id).prop_map(|(bits, id)| AclEntry { permissions: Permissions(bits), id });
    let shared = Acl::new(vec![AclEntry { permissions: Permissions(30), id: ZkId::anyone() }]);
    prop_oneof![2 => Just(Acl::OPEN), 1 => Just(shared), 2 => prop::collection::vec(entry, 1..4).prop_map(Acl::new)]
}

fn arb_value() -> impl Strategy<Value = Payload> {
    prop::collection::vec(any::<u8>(), 0..3).prop_map(Payload::from)
}

pub(super) fn arb_op() -> impl Strategy<Value = ZkOp> {
    let data = || prop::option::of(arb_value());
    let version = || select(vec![-1, -1, -1, 0, 1]);
    let child = || {
        select(&PATHS[1..])
            .prop_map(|text| (path(text).parent().unwrap(), String::from(path(text).name())))
    };
    let lifetime = prop_oneof![
        5 => Just(ZkLifetime::Persistent),
        1 => Just(ZkLifetime::Ephemeral),
        1 => Just(ZkLifetime::Container),
        1 => any::<u64>().prop_map(ZkLifetime::TimeToLive),
    ];
    prop_oneof![
        20 => (child(), data(), arb_acl(), lifetime, prop::bool::weighted(0.1)).prop_map(
            |((parent, name), data, acl, lifetime, is_sequential)| {
                ZkOp::Create { parent, name, data, acl, lifetime, is_sequential }
            }
        ),
        6 => (child(), version()).prop_map(|((parent, name), version)| ZkOp::Delete { parent, name, version }),
        6 => (arb_path(), data(), version()).prop_map(|(path, data, version)| ZkOp::SetData { path, data, version }),
        8 => (arb_path(), arb_acl(), version()).prop_map(|(path, acl, version)| ZkOp::SetAcl { path, acl, version }),
        2 => (arb_path(), version()).prop_map(|(path, version)| ZkOp::Check { path, version }),
        1 => Just(ZkOp::Fail(ZkError::InvalidAcl)),
    ]
}

pub(super) fn arb_native_command() -> impl Strategy<Value = Command> {
    (arb_path(), arb_value(), 0..6u8).prop_map(|(path, value, kind)| match kind {
        0 => Command::Add { path, value },
        1 | 2 => Command::Set { path, value },
        3 => Command::Clear { path },
        _ => Command::Delete { path, recursive: kind == 5 },
    })
}

pub(super) fn arb_actions() -> impl Strategy<Value = Vec<Action>> {
    let ids = prop_oneof![Just(super_ids()), select(identities())];
    let ops =
        prop_oneof![prop::collection::vec(arb_op(), 1), prop::collection::vec(arb_op(), 0..4)];
    let action = prop_oneof![
        16 => (ids, ops).prop_map(|(ids, ops)| Action::Write(ids, ops)),
        1 => Just(Action::ReplaceSession),
        4 => arb_native_command().prop_map(Action::Native),
    ];
    prop::collection::vec(action, 0..30)
}
