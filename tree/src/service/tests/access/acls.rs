//! What ACLs mean for watches, for the audit log, and for explanations.

use super::permissions::{watch_end, watch_op};
use super::*;
use crate::api::{
    ANY_VERSION, AccessQuery, Acl, AclDenial, AclEntry, Permissions, ZkId, ZkLifetime, ZkOp,
    ZkRead, ZkRequest, ZkResponse,
};
use core::assert_matches;

/// An ACL that permits nothing but its replacement.
fn hiding_acl() -> Acl {
    Acl::new(vec![AclEntry { permissions: Permissions::ADMIN, id: ZkId::anyone() }])
}

pub(super) fn set_acl(key: &str, acl: Acl) -> ZkOp {
    ZkOp::SetAcl { path: path(key), acl, version: ANY_VERSION }
}

impl AccessHarness {
    fn with_protected_key(mode: AccessMode) -> Self {
        let mut harness = Self::new(mode);
        harness.apply_as_admin(set_key("a/secret"));
        harness.write_zookeeper(set_acl("a/secret", hiding_acl()));
        harness
    }

    fn write_zookeeper(&mut self, op: ZkOp) {
        let conn = self.open_zookeeper_session();
        let response = self.call_zookeeper(conn, ZkRequest::Write(vec![op]));
        assert_matches!(response, ZkResponse::Written(Ok(_)));
    }

    fn start_watch(&mut self, identity: VerifiedIdentity, key: &str) -> ConnId {
        let conn = self.connect_with_tls(identity);
        let response = response(self.call(conn, watch_op(key)));
        assert_matches!(response, Response::Changes(_));
        conn
    }

    /// The keys that a watch has reported, and whether it has ended.
    fn reports(&mut self, conn: ConnId) -> (Vec<Path>, bool) {
        let responses: Vec<Response> = self.replies(conn).into_iter().map(response).collect();
        let mut keys = Vec::new();
        for response in &responses {
            let Response::Changes(report) = response else { panic!("{response:?}") };
            keys.extend(report.changes.iter().flat_map(|it| it.effects.iter().map(Effect::path)));
        }
        (keys, responses.contains(&watch_end()))
    }
}

fn ann() -> VerifiedIdentity {
    VerifiedIdentity::UserName(name("ann"))
}

#[test]
fn only_the_watches_of_admins_report_protected_keys() {
    let mut harness = AccessHarness::with_protected_key(AccessMode::On);
    let user = harness.start_watch(ann(), "a");
    let admin = harness.start_watch(VerifiedIdentity::Admin, "a");
    let keys = ["a/secret", "a/secret/name", "a/open"];
    for key in keys {
        harness.apply_as_admin(set_key(key));
    }
    assert_eq!(harness.reports(user), (vec![path("a/open")], false));
    assert_eq!(harness.reports(admin), (keys.map(path).into(), false));
}

#[test]
fn watch_of_a_former_admin_ends_in_every_mode() {
    for mode in [AccessMode::Off, AccessMode::LogOnly, AccessMode::On] {
        let mut harness = AccessHarness::with_protected_key(mode);
        let grants = || vec![grant(Permission::Admin, "")];
        harness.change(AccessCommand::AddGrants { role: name("app"), grants: grants() });
        let conn = harness.start_watch(ann(), "a");
        harness.change(AccessCommand::RemoveGrants { role: name("app"), grants: grants() });
        harness.apply_as_admin(set_key("a/secret"));
        assert_eq!(harness.reports(conn), (vec![], true));
    }
}

#[test]
fn watch_ends_when_a_key_becomes_readable_or_unreadable() {
    let mut harness = AccessHarness::with_protected_key(AccessMode::On);
    let admin = harness.start_watch(VerifiedIdentity::Admin, "a");
    let elsewhere = harness.start_watch(ann(), "a/other");
    for acl in [Acl::OPEN, hiding_acl()] {
        let conn = harness.start_watch(ann(), "a");
        harness.write_zookeeper(set_acl("a/secret", acl));
        assert_eq!(harness.reports(conn), (vec![], true));
    }
    assert_eq!(harness.reports(admin), (vec![], false));
    assert_eq!(harness.reports(elsewhere), (vec![], false));

    harness.write_zookeeper(ZkOp::Create {
        parent: path("a"),
        name: "other".into(),
        data: None,
        acl: hiding_acl(),
        lifetime: ZkLifetime::Persistent,
        is_sequential: false,
    });
    assert_eq!(harness.reports(elsewhere), (vec![], true));
    assert_eq!(response(harness.call(elsewhere, watch_op("a/other"))), Response::PermissionDenied);
}

#[test]
fn refusals_by_acls_are_audited_in_every_mode() {
    let denied = |operation, permissions| {
        let denial = AclDenial { path: path("a/secret"), permissions };
        [AuditKind::DeniedByAcl { operation, denial }]
    };
    let read = |query| Op::Read { query, level: ReadLevel::Linearizable };
    let list = |key, with_values| {
        read(Query::List { path: path(key), recursive: true, after: None, limit: 9, with_values })
    };
    let delete = Command::Delete { path: path("a/secret/name"), recursive: false };
    for mode in [AccessMode::Off, AccessMode::LogOnly, AccessMode::On] {
        let mut harness = AccessHarness::with_protected_key(mode);
        let conn = harness.connect_as("ann");
        response(harness.call(conn, list("a", false)));
        assert_eq!(harness.audit_kinds(), [], "a listing may name the key");
        for (op, operation, permissions) in [
            (read(Query::Get { path: path("a/secret") }), "get", Permissions::READ),
            (list("a/secret", false), "list", Permissions::READ),
            (list("a", true), "list", Permissions::READ),
            (watch_op("a/secret"), "watch", Permissions::READ),
            (Op::Write(set_key("a/secret")), "set", Permissions::WRITE),
            (Op::Write(set_key("a/secret/name")), "set", Permissions::CREATE),
            (Op::Write(delete.clone()), "delete", Permissions::DELETE),
        ] {
            let response = response(harness.call(conn, op));
            assert!(response == Response::PermissionDenied || response.command_error().is_some());
            assert_eq!(harness.audit_kinds(), denied(operation, permissions));
        }
        harness.apply_as_admin(set_key("a/secret/name"));
        response(harness.call(conn, list("a", false)));
        assert_eq!(harness.audit_kinds(), denied("list", Permissions::READ));

        let conn = harness.open_zookeeper_session();
        let read = ZkRequest::Read { read: ZkRead::GetData(path("a/secret")), watch: false };
        harness.call_zookeeper(conn, read);
        assert_eq!(harness.audit_kinds(), denied("ZooKeeper read", Permissions::READ));
        let write = ZkOp::SetData { path: path("a/secret"), data: None, version: ANY_VERSION };
        harness.call_zookeeper(conn, ZkRequest::Write(vec![write]));
        assert_eq!(harness.audit_kinds(), denied("ZooKeeper write", Permissions::WRITE));
    }
}

#[test]
fn explanation_names_the_acl_that_refuses() {
    let mut harness = AccessHarness::with_protected_key(AccessMode::On);
    let conn = harness.connect_with_tls(VerifiedIdentity::Admin);
    for (user, permission, key, is_refused) in [
        ("ann", Permission::Read, "a/secret", true),
        ("ann", Permission::Watch, "a/secret", true),
        ("ann", Permission::Write, "a/secret/new/key", true),
        ("ann", Permission::Read, "a/secret/new", false),
        ("ann", Permission::Write, "a/open", false),
        ("admin", Permission::Read, "a/secret", false),
    ] {
        let query = AccessQuery::Explain { user: name(user), permission, path: path(key) };
        let op = Op::Read { query: Query::Access(Box::new(query)), level: ReadLevel::Linearizable };
        let Response::Access(response) = response(harness.call(conn, op)) else { panic!("{key}") };
        let AccessResponse::Explanation(explanation) = *response else { panic!("{key}") };
        assert_eq!(explanation.refusing_acl, is_refused.then(|| path("a/secret")), "{key}");
    }
}
