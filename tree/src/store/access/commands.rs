//! Execution of the commands that change users, roles and the access mode.

use super::access_table::AccessTable;
use super::checker::RoleChecker;
use super::limits::{self, MAX_ROLES, MAX_USERS};
use super::records::{Role, User, UserToken};
use crate::api::{
    AccessCommand, AccessError, AccessMode, AccessName, AccessResponse, CallerId, Grant,
    Permission, Response, UserId,
};
use crate::store::tree::Store;
use crate::store::tree::edit::NODE_SCANS_PER_COST_UNIT;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use zabkeeper_core::types::{EntryMeta, Revision};

/// The effect of a valid command.
enum AccessChange {
    PutUser(UserId, User),
    RemoveUser(UserId),
    PutRole(AccessName, Role),
    RemoveRole(AccessName),
    SetMode(AccessMode),
}

impl Store {
    pub(crate) fn apply_access_command(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        command: AccessCommand,
    ) -> Response {
        self.apply_cost_in_nodes += command.element_count();
        if roles.require_admin(self.access()).is_err() {
            return Response::PermissionDenied;
        }
        if matches!(command, AccessCommand::DeleteRole { .. }) {
            let user_count = self.access().users().len();
            self.apply_cost_in_nodes += user_count / NODE_SCANS_PER_COST_UNIT;
        }
        let response = match self.access().plan(meta.revision, roles.caller(), command) {
            Ok(change) => {
                self.apply_access_change(meta, change);
                AccessResponse::Changed
            }
            Err(error) => AccessResponse::Failed(error),
        };
        Response::Access(Box::new(response))
    }

    fn apply_access_change(&mut self, meta: EntryMeta, change: AccessChange) {
        let mut mode = self.access().mode();
        match change {
            AccessChange::PutUser(id, user) => self.put_user(meta, id, user),
            AccessChange::RemoveUser(id) => self.remove_user(id),
            AccessChange::PutRole(name, role) => self.put_role(meta, name, role),
            AccessChange::RemoveRole(name) => self.remove_role(&name),
            AccessChange::SetMode(new_mode) => mode = new_mode,
        }
        self.put_access_mode(meta, mode);
    }

    /// False for the commands that take permissions away, and for a change of the mode. They must
    /// work even if the state or the disk is full.
    pub(crate) fn may_access_command_grow(
        &self,
        caller: CallerId,
        command: &AccessCommand,
    ) -> bool {
        match command {
            AccessCommand::DeleteUser { .. }
            | AccessCommand::RevokeToken { .. }
            | AccessCommand::RevokeRole { .. }
            | AccessCommand::DeleteRole { .. }
            | AccessCommand::RemoveGrants { .. }
            | AccessCommand::SetMode(_) => false,
            AccessCommand::SetCertificateNames { user, certificate_names } => {
                let only_removes_names = |(_, user): (_, &User)| {
                    certificate_names.iter().all(|name| user.certificate_names.contains(name))
                };
                // Only an admin may learn which names a user has.
                let table = self.access();
                !(table.is_admin(caller) && table.user_named(user).is_some_and(only_removes_names))
            }
            AccessCommand::AddUser { .. }
            | AccessCommand::AddToken { .. }
            | AccessCommand::GrantRole { .. }
            | AccessCommand::AddRole { .. }
            | AccessCommand::AddGrants { .. } => true,
        }
    }
}

impl AccessTable {
    /// Validates an admin's command at the revision `revision`.
    fn plan(
        &self,
        revision: Revision,
        caller: CallerId,
        command: AccessCommand,
    ) -> Result<AccessChange, AccessError> {
        let new_token = |digest| UserToken { id: revision, digest };
        match command {
            AccessCommand::AddUser { user, roles, certificate_names, token } => {
                let user = User {
                    name: user,
                    roles: roles.into_iter().collect(),
                    certificate_names: certificate_names.into_iter().collect(),
                    certificate_names_revision: revision,
                    tokens: token.into_iter().map(new_token).collect(),
                };
                self.plan_new_user(UserId(revision), user)
            }
            AccessCommand::DeleteUser { user } => {
                Ok(AccessChange::RemoveUser(self.existing_user(&user)?.0))
            }
            AccessCommand::AddToken { user, token } => self.plan_user_edit(&user, |user| {
                ensure(self.user_with_token(&token).is_none(), AccessError::CredentialInUse)?;
                user.tokens.push(new_token(token));
                Ok(())
            }),
            AccessCommand::RevokeToken { user, token_id } => self.plan_user_edit(&user, |user| {
                let index = user.tokens.iter().position(|token| token.id == token_id);
                user.tokens.remove(index.ok_or(AccessError::TokenNotFound)?);
                Ok(())
            }),
            AccessCommand::SetCertificateNames { user, certificate_names } => {
                self.plan_user_edit(&user, |user| {
                    user.set_certificate_names(certificate_names.into_iter().collect(), revision);
                    Ok(())
                })
            }
            AccessCommand::GrantRole { user, role } => self.plan_user_edit(&user, |user| {
                user.roles.insert(role);
                Ok(())
            }),
            AccessCommand::RevokeRole { user, role } => self.plan_user_edit(&user, |user| {
                ensure(user.roles.remove(&role), AccessError::RoleNotGranted)
            }),
            AccessCommand::AddRole { role, grants } => self.plan_new_role(role, &grants),
            AccessCommand::DeleteRole { role } => self.plan_role_removal(role),
            AccessCommand::AddGrants { role, grants } => {
                let grants = self.grants_of(&role)?.iter().cloned().chain(grants).collect();
                plan_role(role, grants)
            }
            AccessCommand::RemoveGrants { role, grants } => self.plan_grant_removal(role, &grants),
            AccessCommand::SetMode(mode) => plan_mode(caller, mode),
        }
    }

    fn existing_user(&self, name: &AccessName) -> Result<(UserId, &User), AccessError> {
        ensure(name.as_str() != AccessName::ADMIN, AccessError::ReservedName)?;
        self.user_named(name).ok_or(AccessError::UserNotFound)
    }

    fn plan_new_user(&self, id: UserId, user: User) -> Result<AccessChange, AccessError> {
        mutant!(RecreatedUserInheritsSessions: id = user.id_derived_from_name());
        ensure(self.users().len() < MAX_USERS, AccessError::TooLarge)?;
        ensure(self.user_named(&user.name).is_none(), AccessError::UserExists)?;
        self.plan_user(id, user)
    }

    fn plan_user_edit(
        &self,
        name: &AccessName,
        edit: impl FnOnce(&mut User) -> Result<(), AccessError>,
    ) -> Result<AccessChange, AccessError> {
        let (id, user) = self.existing_user(name)?;
        let mut user = user.clone();
        edit(&mut user)?;
        self.plan_user(id, user)
    }

    fn plan_user(&self, id: UserId, user: User) -> Result<AccessChange, AccessError> {
        limits::check_user(&user)?;
        self.check_identity(id, &user)?;
        ensure(self.has_roles_of(&user), AccessError::RoleNotFound)?;
        Ok(AccessChange::PutUser(id, user))
    }

    fn grants_of(&self, role: &AccessName) -> Result<&BTreeSet<Grant>, AccessError> {
        self.roles().get(role).map(Role::grants).ok_or(AccessError::RoleNotFound)
    }

    fn plan_new_role(
        &self,
        role: AccessName,
        grants: &[Grant],
    ) -> Result<AccessChange, AccessError> {
        ensure(!self.roles().contains_key(&role), AccessError::RoleExists)?;
        ensure(self.roles().len() < MAX_ROLES, AccessError::TooLarge)?;
        plan_role(role, grants.iter().cloned().collect())
    }

    fn plan_role_removal(&self, role: AccessName) -> Result<AccessChange, AccessError> {
        self.grants_of(&role)?;
        ensure(self.users().all(|user| !user.roles.contains(&role)), AccessError::RoleInUse)?;
        Ok(AccessChange::RemoveRole(role))
    }

    fn plan_grant_removal(
        &self,
        role: AccessName,
        grants: &[Grant],
    ) -> Result<AccessChange, AccessError> {
        let current = self.grants_of(&role)?;
        let removed: BTreeSet<Grant> = grants.iter().cloned().collect();
        ensure(removed.is_subset(current), AccessError::GrantNotFound)?;
        plan_role(role, current - &removed)
    }
}

fn plan_role(name: AccessName, grants: BTreeSet<Grant>) -> Result<AccessChange, AccessError> {
    let is_valid = |grant: &Grant| grant.permission != Permission::Admin || grant.prefix.is_root();
    ensure(grants.iter().all(is_valid), AccessError::AdminOnPrefix)?;
    limits::check_grants(&grants)?;
    Ok(AccessChange::PutRole(name, Role::new(grants)))
}

/// The built-in admin cannot lose its permissions, so it can always turn access off again.
fn plan_mode(caller: CallerId, mode: AccessMode) -> Result<AccessChange, AccessError> {
    let is_built_in = matches!(caller, CallerId::Admin | CallerId::Process);
    ensure(is_built_in || mode != AccessMode::On, AccessError::CertificateRequired)?;
    Ok(AccessChange::SetMode(mode))
}

const fn ensure(condition: bool, error: AccessError) -> Result<(), AccessError> {
    if condition { Ok(()) } else { Err(error) }
}
