//! A store with a ZooKeeper session, and shorthands for its requests.

use crate::api::{
    ANY_VERSION, Acl, AclEntry, AclScheme, Attachment, Command, Permissions, Query, Response,
    SessionCommand, ZOOKEEPER_FEATURE_LEVEL, ZkCommand, ZkError, ZkId, ZkIds, ZkLifetime, ZkOp,
    ZkOpFailure, ZkOpResult, ZkQuery, ZkRead, ZkResponse, ZkStat,
};
use crate::store::tests::fixture::{SECRET, TreeFixture};
use crate::store::tests::{path, snapshot_items};
use crate::store::{ImportedTree, Store};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ClusterId, Payload, Revision};
use zabkeeper_core::zab::SnapshotItem;

pub(super) const CLUSTER: ClusterId = ClusterId::new(77);
pub(super) const TIMEOUT_MILLIS: u64 = 4_000;
pub(super) const OPEN_SESSION: Command = Command::ZooKeeper(ZkCommand::Open {
    secret: SECRET,
    timeout_millis: TIMEOUT_MILLIS,
    cluster: CLUSTER,
});

pub(super) type WriteOutcome = Result<Vec<ZkOpResult>, ZkOpFailure>;

#[derive(Clone)]
pub(super) struct ZkFixture {
    pub(super) base: TreeFixture,
    pub(super) attachment: Attachment,
    /// The ids of all following requests.
    pub(super) ids: ZkIds,
    last_sequence: u64,
}

impl ZkFixture {
    pub(super) fn new() -> Self {
        let mut base = TreeFixture::new();
        base.tree.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
        let attachment = attachment_of(base.apply(&OPEN_SESSION));
        Self { base, attachment, ids: ZkIds::default(), last_sequence: 0 }
    }

    /// Continues from an imported tree.
    pub(super) fn imported(tree: ImportedTree) -> Self {
        let mut base = TreeFixture { tree: tree.store, applied_revision: tree.revision.get() };
        let attachment = attachment_of(base.apply(&OPEN_SESSION));
        Self { base, attachment, ids: ZkIds::default(), last_sequence: 0 }
    }

    /// Applies each operation as a write of its own, which must succeed.
    pub(super) fn with(ops: impl IntoIterator<Item = ZkOp>) -> Self {
        let mut fixture = Self::new();
        fixture.ids = super_ids();
        for op in ops {
            fixture.write(op).unwrap();
        }
        fixture.ids = ZkIds::default();
        fixture
    }

    /// Revision of the last command.
    pub(super) fn zxid(&self) -> i64 {
        self.base.applied_revision as i64
    }

    /// Ends the session, and opens another one. That takes two revisions.
    pub(super) fn replace_session(&mut self) {
        attachment_of(self.base.apply(&Command::Session(SessionCommand::End(self.attachment))));
        self.attachment = attachment_of(self.base.apply(&OPEN_SESSION));
        self.last_sequence = 0;
    }

    pub(super) fn multi(&mut self, ops: Vec<ZkOp>) -> WriteOutcome {
        self.last_sequence += 1;
        let write = Command::ZooKeeper(ZkCommand::Write { ids: self.ids.clone(), ops });
        match self.base.apply_sequenced(self.attachment, self.last_sequence, write) {
            Response::ZooKeeper(ZkResponse::Written(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn write(&mut self, op: ZkOp) -> Result<ZkOpResult, ZkError> {
        self.multi(vec![op]).map(|mut results| results.remove(0)).map_err(|failure| failure.error)
    }

    /// Creates a node, and returns its path.
    pub(super) fn created_path(&mut self, op: ZkOp) -> String {
        match self.write(op) {
            Ok(ZkOpResult::Created(path, _)) => path.to_string(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn query(&self, read: ZkRead, max_reply_bytes: usize) -> Query {
        Query::ZooKeeper(Box::new(ZkQuery {
            attachment: Some(self.attachment),
            after_sequence: self.last_sequence,
            ids: self.ids.clone(),
            max_reply_bytes,
            read,
        }))
    }

    pub(super) fn read_within(&self, read: ZkRead, max_reply_bytes: usize) -> ZkResponse {
        match self.base.tree.query(&self.query(read, max_reply_bytes)) {
            Response::ZooKeeper(response) => response,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn read(&self, read: ZkRead) -> ZkResponse {
        self.read_within(read, usize::MAX)
    }

    pub(super) fn stat(&self, text: &str) -> ZkStat {
        match self.read(ZkRead::Exists(path(text))) {
            ZkResponse::Stat(stat) => stat,
            other => panic!("{text}: {other:?}"),
        }
    }

    /// The names or paths that a read returns.
    pub(super) fn names(&self, read: ZkRead) -> Vec<String> {
        match self.read(read) {
            ZkResponse::Children(names, _) | ZkResponse::Paths(names) => {
                names.iter().map(String::from).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Replaces the store by one that is loaded from its snapshot, after `edit` has changed that.
    pub(super) fn reload(
        &mut self,
        edit: impl FnOnce(&mut Vec<SnapshotItem>),
    ) -> Result<(), LoadError> {
        let mut items = snapshot_items(&mut self.base.tree);
        edit(&mut items);
        let mut tree = Store::empty();
        items.iter().try_for_each(|item| tree.load(&item.key, &item.value))?;
        tree.finish_load(Revision::new(self.base.applied_revision))?;
        tree.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
        self.base.tree = tree;
        Ok(())
    }
}

pub(super) fn attachment_of(response: Response) -> Attachment {
    match response {
        Response::Session(Ok(info)) => info.attachment,
        other => panic!("{other:?}"),
    }
}

pub(super) fn digest_id(user: &str) -> ZkId {
    ZkId { scheme: AclScheme::Digest, id: format!("{user}:hash") }
}

pub(super) fn user_ids(user: &str) -> ZkIds {
    vec![digest_id(user)].into()
}

pub(super) fn super_ids() -> ZkIds {
    vec![ZkId { scheme: AclScheme::Super, id: String::new() }].into()
}

/// An ACL with all permissions for `user`, and the permissions `public` for everybody.
pub(super) fn owned_by(user: &str, public: Permissions) -> Acl {
    Acl::new(vec![
        AclEntry { permissions: Permissions::ALL, id: digest_id(user) },
        AclEntry { permissions: public, id: ZkId::anyone() },
    ])
}

pub(super) fn private_acl() -> Acl {
    owned_by("alice", Permissions::NONE)
}

pub(super) fn data(text: &str) -> Option<Payload> {
    Some(text.as_bytes().into())
}

/// Creates a node with null data. `text` is split at its last `/`, as a codec does it.
pub(super) fn create_with(text: &str, acl: Acl, lifetime: ZkLifetime, is_sequential: bool) -> ZkOp {
    let (parent, name) = text.rsplit_once('/').unwrap();
    ZkOp::Create {
        parent: path(parent),
        name: name.into(),
        data: None,
        acl,
        lifetime,
        is_sequential,
    }
}

pub(super) fn create(text: &str) -> ZkOp {
    create_as(text, ZkLifetime::Persistent)
}

pub(super) fn create_as(text: &str, lifetime: ZkLifetime) -> ZkOp {
    create_with(text, Acl::OPEN, lifetime, false)
}

pub(super) fn create_protected(text: &str, acl: Acl) -> ZkOp {
    create_with(text, acl, ZkLifetime::Persistent, false)
}

pub(super) fn create_sequential(text: &str) -> ZkOp {
    create_with(text, Acl::OPEN, ZkLifetime::Persistent, true)
}

pub(super) fn delete(text: &str, version: i32) -> ZkOp {
    let (parent, name) = text.rsplit_once('/').unwrap();
    ZkOp::Delete { parent: path(parent), name: name.into(), version }
}

pub(super) fn set_data(text: &str, version: i32) -> ZkOp {
    ZkOp::SetData { path: path(text), data: data("new"), version }
}

pub(super) fn set_acl(text: &str, acl: Acl) -> ZkOp {
    ZkOp::SetAcl { path: path(text), acl, version: ANY_VERSION }
}

pub(super) fn check(text: &str, version: i32) -> ZkOp {
    ZkOp::Check { path: path(text), version }
}
