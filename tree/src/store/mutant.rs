//! Deliberately wrong code: bugs planted in the store, which tests must find.

use super::access::records::User;
use super::tree::Store;
use super::watch::history::History;
use crate::api::{CallerId, UserId};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Digester, Revision};

impl History {
    /// Planted bug: a checkpoint contains the history as it is when the checkpoint ends, instead of
    /// when it begins.
    pub(super) fn begin_checkpoint_late(&mut self) {
        if !self.is_checkpointing() {
            self.begin_checkpoint();
        }
    }
}

impl Store {
    /// Planted bug: the deletions that a node accepts with a full disk have a path of their own,
    /// which checks no permissions.
    pub(super) fn caller_on_full_disk_path(&self, caller: CallerId, command: &[u8]) -> CallerId {
        let is_session_command = super::codec::command::is_session_command(command);
        let is_checked = is_session_command || self.writes_data(command);
        if is_checked || caller == CallerId::Anonymous { caller } else { CallerId::Process }
    }
}

impl User {
    /// Planted bug: users with the same name have the same id.
    pub(super) fn id_derived_from_name(&self) -> UserId {
        let digest = Digester::after(Digest::ZERO).bytes(self.name.as_str().as_bytes()).finish();
        UserId(Revision::new(digest.get() | 1))
    }
}
