//! An explanation agrees with what the request then does.

use super::acls::set_acl;
use super::permissions::watch_op;
use super::*;
use crate::api::{
    AccessQuery, Acl, AclEntry, CommandError, Explanation, Permissions, ZkId, ZkLifetime, ZkOp,
    ZkRequest,
};
use alloc::string::String;
use proptest::collection::vec as vec_of;
use proptest::prelude::*;
use proptest::sample::select;

#[derive(Clone, Copy, Debug)]
enum Change {
    Set,
    CreateEphemeral,
    Restrict(Permissions),
}

fn any_key() -> impl Strategy<Value = String> {
    vec_of(select(&["b", "c"][..]), 1..4).prop_map(|names| names.join("/"))
}

fn any_change() -> impl Strategy<Value = Change> {
    let permissions = select(vec![Permissions::READ, Permissions::WRITE, Permissions::CREATE]);
    prop_oneof![
        Just(Change::Set),
        Just(Change::CreateEphemeral),
        permissions.prop_map(Change::Restrict)
    ]
}

fn any_permission() -> impl Strategy<Value = Permission> {
    select(vec![Permission::Read, Permission::Write, Permission::Watch])
}

impl AccessHarness {
    /// Changes that the tree rejects are left out.
    fn with_tree(changes: Vec<(String, Change)>, grants: Vec<Grant>) -> Self {
        let mut harness = Self::new(AccessMode::Off);
        let conn = harness.open_zookeeper_session();
        for (key, change) in changes {
            let op = match change {
                Change::Set => {
                    harness.apply_as_admin(set_key(&key));
                    continue;
                }
                Change::CreateEphemeral => ZkOp::Create {
                    parent: path(&key).parent().unwrap(),
                    name: path(&key).name().into(),
                    data: None,
                    acl: Acl::new(vec![AclEntry {
                        permissions: Permissions::ALL,
                        id: ZkId::anyone(),
                    }]),
                    lifetime: ZkLifetime::Ephemeral,
                    is_sequential: false,
                },
                Change::Restrict(permissions) => {
                    set_acl(&key, Acl::new(vec![AclEntry { permissions, id: ZkId::anyone() }]))
                }
            };
            harness.call_zookeeper(conn, ZkRequest::Write(vec![op]));
        }
        harness.change(AccessCommand::AddGrants { role: name("app"), grants });
        harness.change(AccessCommand::SetMode(AccessMode::On));
        harness
    }

    fn explain_for_ann(&mut self, permission: Permission, key: &str) -> Explanation {
        let conn = self.connect_as("ann");
        let query = AccessQuery::Explain { user: name("ann"), permission, path: path(key) };
        let op = Op::Read { query: Query::Access(Box::new(query)), level: ReadLevel::Linearizable };
        let Response::Access(response) = response(self.call(conn, op)) else { panic!("{key}") };
        let AccessResponse::Explanation(explanation) = *response else { panic!("{key}") };
        explanation
    }

    fn is_denied_to_ann(&mut self, permission: Permission, key: &str) -> bool {
        let op = match permission {
            Permission::Write => Op::Write(set_key(key)),
            Permission::Watch => watch_op(key),
            _ => Op::Read { query: Query::Get { path: path(key) }, level: ReadLevel::Linearizable },
        };
        let conn = self.connect_as("ann");
        matches!(
            self.call(conn, op),
            RequestResult::Refused(Refusal::PermissionDenied)
                | RequestResult::Done {
                    response: Response::PermissionDenied
                        | Response::Written(Err(CommandError::PermissionDenied)),
                    ..
                }
        )
    }
}

proptest! {
    #[test]
    fn explanation_says_no_exactly_if_the_request_is_denied(
        changes in vec_of((any_key(), any_change()), 0..8),
        grants in vec_of((any_permission(), any_key()), 1..6),
        requests in vec_of((any_permission(), any_key()), 1..20),
    ) {
        let grants = grants.iter().map(|(permission, key)| grant(*permission, key)).collect();
        let mut harness = AccessHarness::with_tree(changes, grants);
        for (permission, key) in requests {
            let explanation = harness.explain_for_ann(permission, &key);
            let says_no = !explanation.is_allowed || explanation.refusing_acl.is_some();
            let is_denied = harness.is_denied_to_ann(permission, &key);
            prop_assert_eq!(says_no, is_denied, "{} {}: {:?}", permission, key, explanation);
        }
    }
}

#[test]
fn explanation_names_the_nearest_missing_parent_without_a_grant() {
    let mut harness = AccessHarness::with_tree(Vec::new(), vec![grant(Permission::Write, "b/c/d")]);
    let explanation = harness.explain_for_ann(Permission::Write, "b/c/d/e/f");
    assert_eq!((explanation.is_allowed, explanation.refusing_parent), (false, Some(path("b/c"))));
    assert_eq!(harness.explain_for_ann(Permission::Write, "b/x").refusing_parent, None);
    harness.apply_as_admin(set_key("b/c"));
    let explanation = harness.explain_for_ann(Permission::Write, "b/c/d/e/f");
    assert_eq!((explanation.is_allowed, explanation.refusing_parent), (true, None));
}
