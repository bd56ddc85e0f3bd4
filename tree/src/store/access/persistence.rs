//! Keeps the elements of users, roles and the access mode equal to the table of their decoded forms.

use super::records::{Role, User};
use crate::api::{AccessMode, AccessName, UserId};
use crate::store::codec::access::{
    decode_mode, decode_role, decode_user, encode_mode, encode_role, encode_user,
};
use crate::store::snapshot::format::AccessKey;
use crate::store::tree::Store;
use crate::store::tree::node::Node;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::{EntryMeta, Revision};

impl Store {
    pub(super) fn put_user(&mut self, meta: EntryMeta, id: UserId, user: User) {
        self.apply_cost_in_nodes += user.roles.len() + user.certificate_names.len();
        self.put_internal(meta, &AccessKey::User(id).to_key(), &encode_user(&user));
        self.indexes.access.insert_user(id, user);
    }

    pub(super) fn remove_user(&mut self, id: UserId) {
        self.remove_element(&AccessKey::User(id).to_key());
        self.indexes.access.remove_user(id);
    }

    pub(super) fn put_role(&mut self, meta: EntryMeta, name: AccessName, role: Role) {
        self.apply_cost_in_nodes += role.grants().len();
        self.put_internal(meta, &AccessKey::Role(name.clone()).to_key(), &encode_role(&role));
        self.indexes.access.insert_role(name, role);
    }

    pub(super) fn remove_role(&mut self, name: &AccessName) {
        self.remove_element(&AccessKey::Role(name.clone()).to_key());
        self.indexes.access.remove_role(name);
    }

    /// Every change writes this element, so its revision is the version of the table.
    pub(super) fn put_access_mode(&mut self, meta: EntryMeta, mode: AccessMode) {
        self.put_internal(meta, &AccessKey::Mode.to_key(), &encode_mode(mode));
        self.indexes.access.set_mode(mode, meta.revision);
    }

    /// Adds the decoded form of an element that is being loaded.
    pub(crate) fn load_access_element(
        &mut self,
        key: AccessKey,
        node: &Node,
    ) -> Result<(), LoadError> {
        mutant!(SnapshotOmitsPermissions => return Ok(()));
        let table = &mut self.indexes.access;
        let is_duplicate = match key {
            AccessKey::User(id) => {
                let user =
                    decode_user(node.value()).map_err(|error| error.to_load_error("a user"))?;
                let is_duplicate = table.has_user(id) || table.check_identity(id, &user).is_err();
                if !is_duplicate {
                    table.insert_user(id, user);
                }
                is_duplicate
            }
            AccessKey::Role(name) => {
                let role =
                    decode_role(node.value()).map_err(|error| error.to_load_error("a role"))?;
                let is_duplicate = table.roles().contains_key(&name);
                table.insert_role(name, role);
                is_duplicate
            }
            AccessKey::Mode => {
                let mode = decode_mode(node.value())
                    .map_err(|error| error.to_load_error("the access mode"))?;
                let is_duplicate = table.version() != Revision::ZERO;
                table.set_mode(mode, node.stat().modified);
                is_duplicate
            }
        };
        if is_duplicate {
            return Err(LoadError::Inconsistent("a user, credential, role or mode occurs twice"));
        }
        Ok(())
    }

    /// Checks that no loaded user or role needs an element that is missing.
    pub(crate) fn check_loaded_access(&self) -> Result<(), LoadError> {
        let table = self.access();
        if !table.users().all(|user| table.has_roles_of(user)) {
            return Err(LoadError::Inconsistent("the role of a user is missing"));
        }
        let has_records = table.users().len() > 0 || !table.roles().is_empty();
        if has_records && table.version() == Revision::ZERO {
            return Err(LoadError::Inconsistent("the access mode is missing"));
        }
        Ok(())
    }
}
