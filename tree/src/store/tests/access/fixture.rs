//! A store with users, and shorthands for their requests.

use crate::api::{
    ACCESS_FEATURE_LEVEL, AccessCommand, AccessDenial, AccessError, AccessMode, AccessName,
    AccessResponse, Attachment, CallerId, Command, Grant, Permission, Query, Response, Secret,
    SessionCommand, SessionSeq, VerifiedIdentity, ZkCommand,
};
use crate::store::Store;
use crate::store::tests::fixture::TreeFixture;
use crate::store::tests::{path, snapshot_items};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ClusterId, Revision};
use zabkeeper_core::zab::SnapshotItem;

pub(super) const CLUSTER: ClusterId = ClusterId::new(77);
pub(super) const TIMEOUT_MILLIS: u64 = 2_000;

pub(super) fn name(text: &str) -> AccessName {
    AccessName::parse(text).unwrap()
}

pub(super) fn grant(permission: Permission, prefix: &str) -> Grant {
    Grant { prefix: path(prefix), permission }
}

pub(super) fn new_user(user: &str, roles: &[&str]) -> AccessCommand {
    let roles = roles.iter().copied().map(name).collect();
    AccessCommand::AddUser { user: name(user), roles, certificate_names: vec![], token: None }
}

pub(super) fn access(command: AccessCommand) -> Command {
    Command::Access(Box::new(command))
}

pub(super) fn sent_by(caller: CallerId, command: Command) -> Command {
    match caller {
        CallerId::Anonymous => command,
        caller => Command::AsCaller(caller, Box::new(command)),
    }
}

/// A command that confirms no results.
pub(super) fn sequenced(attachment: Attachment, sequence: u64, command: Command) -> Command {
    Command::Sequenced(SessionSeq { attachment, sequence, first_unacked: 1 }, Box::new(command))
}

pub(super) const fn open_native(secret: Secret) -> Command {
    Command::Session(SessionCommand::Open { secret, timeout: TIMEOUT_MILLIS, stores_results: true })
}

pub(super) const fn open_zookeeper(secret: Secret) -> Command {
    Command::ZooKeeper(ZkCommand::Open { secret, timeout_millis: TIMEOUT_MILLIS, cluster: CLUSTER })
}

/// What the service logs, and what the client receives.
pub(super) fn split_audit(response: Response) -> (Option<AccessDenial>, Response) {
    match response {
        Response::Audited(audited) => (Some(audited.0), audited.1),
        response => (None, response),
    }
}

impl TreeFixture {
    pub(super) fn at_access_level() -> Self {
        let mut fixture = Self::new();
        fixture.tree.set_feature_level(ACCESS_FEATURE_LEVEL);
        fixture
    }

    pub(super) fn apply_as(&mut self, caller: CallerId, command: Command) -> Response {
        self.apply(&sent_by(caller, command))
    }

    pub(super) fn query_as(&self, caller: CallerId, query: Query) -> Response {
        self.tree.query(&Query::AsCaller(caller, Box::new(query)))
    }

    pub(super) fn administer(&mut self, command: AccessCommand) -> Result<(), AccessError> {
        match self.apply_as(CallerId::Admin, access(command)) {
            Response::Access(response) => match *response {
                AccessResponse::Changed => Ok(()),
                AccessResponse::Failed(error) => Err(error),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn set_mode(&mut self, mode: AccessMode) {
        self.administer(AccessCommand::SetMode(mode)).unwrap();
    }

    /// Adds a user with a role of the same name.
    pub(super) fn add_user(&mut self, user: &str, grants: Vec<Grant>) -> CallerId {
        self.administer(AccessCommand::AddRole { role: name(user), grants }).unwrap();
        self.administer(new_user(user, &[user])).unwrap();
        self.caller_named(user)
    }

    pub(super) fn caller_named(&self, user: &str) -> CallerId {
        self.tree.access().authenticate(&VerifiedIdentity::UserName(name(user))).unwrap().caller
    }

    pub(super) fn open_as(&mut self, caller: CallerId, open: Command) -> Attachment {
        match self.apply_as(caller, open) {
            Response::Session(Ok(info)) => info.attachment,
            other => panic!("{other:?}"),
        }
    }

    /// Replaces the store by one that is loaded from its snapshot, after `edit` has changed that.
    pub(super) fn reload(
        &mut self,
        edit: impl FnOnce(&mut Vec<SnapshotItem>),
    ) -> Result<(), LoadError> {
        let mut items = snapshot_items(&mut self.tree);
        edit(&mut items);
        let mut tree = Store::empty();
        items.iter().try_for_each(|item| tree.load(&item.key, &item.value))?;
        tree.finish_load(Revision::new(self.applied_revision))?;
        tree.set_feature_level(ACCESS_FEATURE_LEVEL);
        self.tree = tree;
        Ok(())
    }
}
