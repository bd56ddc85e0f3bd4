//! Users, roles and the access mode at one revision. This code shares nothing with the store.

use crate::variants::unknown_variant;
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, CallerId, Credential, Grant, Path, Permission,
    TokenDigest, UserId, VerifiedIdentity,
};

const MAX_TOKENS_PER_USER: usize = 4;

#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(crate) id: UserId,
    pub(crate) roles: BTreeSet<AccessName>,
    pub(crate) tokens: BTreeMap<Revision, TokenDigest>,
    certificate_names: Vec<String>,
    /// The revision that has created the user, or has last removed one of its names.
    names_revision: Revision,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AccessState {
    pub(crate) mode: AccessMode,
    pub(crate) users: BTreeMap<AccessName, User>,
    pub(crate) roles: BTreeMap<AccessName, BTreeSet<Grant>>,
    /// Omits the sessions without a user.
    pub(super) session_owners: BTreeMap<SessionId, CallerId>,
}

impl AccessState {
    /// The caller that an identity stands for. `None` if a node must reject the identity.
    pub(crate) fn resolve(&self, identity: &VerifiedIdentity) -> Option<CallerId> {
        let mut users = self.users.values();
        let user = match identity {
            VerifiedIdentity::Anonymous => None,
            VerifiedIdentity::Node => return Some(CallerId::Node),
            VerifiedIdentity::Admin => return Some(CallerId::Admin),
            VerifiedIdentity::UserName(name) => self.users.get(name),
            VerifiedIdentity::CertificateNames(names) => {
                let mut matches = users.filter(|user| user.has_any_name(names));
                let first = matches.next();
                if matches.next().is_some() {
                    return None;
                }
                first
            }
            VerifiedIdentity::TokenDigest(digest) => {
                Some(users.find(|user| user.tokens.values().any(|token| token == digest))?)
            }
            _ => unknown_variant(),
        };
        Some(user.map_or(CallerId::Anonymous, |user| CallerId::User(user.id)))
    }

    /// The caller for which a node accepts requests with this identity, if it does.
    pub(crate) fn admitted_caller(
        &self,
        identity: &VerifiedIdentity,
        requires_authentication: bool,
    ) -> Option<CallerId> {
        if requires_authentication && *identity == VerifiedIdentity::Anonymous {
            return None;
        }
        self.resolve(identity)
            .filter(|it| *it != CallerId::Anonymous || self.mode != AccessMode::On)
    }

    /// The credential that the requests of this identity must carry, if it can be revoked.
    pub(super) fn credential_of(&self, identity: &VerifiedIdentity) -> Option<Credential> {
        let caller = self.resolve(identity)?;
        let user = self.users.values().find(|user| caller == CallerId::User(user.id))?;
        match identity {
            VerifiedIdentity::TokenDigest(digest) => {
                let (token_id, _) = user.tokens.iter().find(|(_, token)| *token == digest)?;
                Some(Credential::Token { user: user.id, token_id: *token_id })
            }
            VerifiedIdentity::CertificateNames(_) => {
                Some(Credential::CertificateNames { user: user.id, revision: user.names_revision })
            }
            _ => None,
        }
    }

    pub(super) fn is_revoked(&self, credential: Credential) -> bool {
        let user = self.users.values().find(|user| credential.caller() == CallerId::User(user.id));
        user.is_none_or(|user| match credential {
            Credential::Token { token_id, .. } => !user.tokens.contains_key(&token_id),
            Credential::CertificateNames { revision, .. } => revision != user.names_revision,
            _ => unknown_variant(),
        })
    }

    pub(crate) const fn roles_of(&self, caller: CallerId) -> CallerRoles<'_> {
        CallerRoles { state: self, caller }
    }

    /// The roles of a user with a certificate.
    pub(crate) fn roles_of_user(&self, name: &str) -> CallerRoles<'_> {
        let user = self.users.iter().find(|(other, _)| other.as_str() == name);
        self.roles_of(user.map_or(CallerId::Anonymous, |(_, user)| CallerId::User(user.id)))
    }

    fn grants_of(&self, caller: CallerId) -> impl Iterator<Item = &Grant> {
        let user = self.users.values().find(|user| caller == CallerId::User(user.id));
        user.into_iter().flat_map(|user| &user.roles).flat_map(|role| &self.roles[role])
    }

    pub(crate) fn is_admin(&self, caller: CallerId) -> bool {
        matches!(caller, CallerId::Admin | CallerId::Process)
            || self.grants_of(caller).any(|grant| grant.permission == Permission::Admin)
    }

    /// True if the caller has a permission, whatever the mode is.
    pub(crate) fn allows(&self, caller: CallerId, permission: Permission, path: &Path) -> bool {
        let covers = |grant: &Grant| {
            let mut segments = path.segments();
            grant.permission == permission
                && grant.prefix.segments().all(|segment| segments.next() == Some(segment))
        };
        self.is_admin(caller) || self.grants_of(caller).any(covers)
    }

    /// True if a request that needs this permission must be refused.
    pub(crate) fn refuses(&self, caller: CallerId, permission: Permission, path: &Path) -> bool {
        self.mode == AccessMode::On && !self.allows(caller, permission, path)
    }

    /// True if the caller may only learn whether a key exists, because it leads to a grant.
    fn only_leads_to_grant(&self, caller: CallerId, permission: Permission, path: &Path) -> bool {
        let is_within = |grant: &Grant| {
            matches!(grant.permission, Permission::Read | Permission::Write)
                && grant.prefix.starts_with(path)
        };
        self.refuses(caller, permission, path) && self.grants_of(caller).any(is_within)
    }

    pub(crate) fn refuses_watch(&self, caller: CallerId, path: &Path) -> bool {
        self.refuses(caller, Permission::Read, path)
            || self.refuses(caller, Permission::Watch, path)
    }

    pub(crate) fn bypasses_acls(&self, caller: CallerId) -> bool {
        caller != CallerId::Process && self.is_admin(caller)
    }

    fn is_user(&self, caller: CallerId) -> bool {
        self.is_admin(caller) || self.users.values().any(|user| caller == CallerId::User(user.id))
    }

    /// True if the caller may do nothing, not even open a session.
    pub(crate) fn refuses_caller(&self, caller: CallerId) -> bool {
        self.mode == AccessMode::On && !self.is_user(caller)
    }

    pub(crate) fn refuses_session(&self, caller: CallerId, session: SessionId) -> bool {
        let needs_claim = !self.session_owners.contains_key(&session) && !self.is_admin(caller);
        self.mode == AccessMode::On && (needs_claim || !self.allows_takeover(caller, session))
    }

    /// True if the caller may use a session after it has proven the secret, whatever the mode is.
    pub(super) fn allows_takeover(&self, caller: CallerId, session: SessionId) -> bool {
        let is_foreign = self.session_owners.get(&session).is_some_and(|owner| *owner != caller);
        self.is_user(caller) && (!is_foreign || self.is_admin(caller))
    }

    pub(super) fn refuses_takeover(&self, caller: CallerId, session: SessionId) -> bool {
        self.mode == AccessMode::On && !self.allows_takeover(caller, session)
    }

    /// The state after an admin's command at the revision `at`. `None` if the command must fail.
    pub(super) fn after(
        &self,
        caller: CallerId,
        command: &AccessCommand,
        at: Revision,
    ) -> Option<Self> {
        let mut next = self.clone();
        let has_succeeded = match command {
            AccessCommand::SetMode(mode) => {
                next.mode = *mode;
                *mode != AccessMode::On || matches!(caller, CallerId::Admin | CallerId::Process)
            }
            AccessCommand::AddRole { role, grants } => {
                next.roles.insert(role.clone(), grants.iter().cloned().collect()).is_none()
            }
            AccessCommand::DeleteRole { role } => next.roles.remove(role).is_some(),
            AccessCommand::AddGrants { role, grants } => {
                next.roles.get_mut(role)?.extend(grants.iter().cloned());
                true
            }
            AccessCommand::RemoveGrants { role, grants } => {
                let existing = next.roles.get_mut(role)?;
                grants.iter().all(|grant| existing.remove(grant))
            }
            command => next.change_user(command, at)?,
        };
        (has_succeeded && next.is_valid()).then_some(next)
    }

    fn change_user(&mut self, command: &AccessCommand, at: Revision) -> Option<bool> {
        match command {
            AccessCommand::AddUser { user, roles, certificate_names, token } => {
                let record = User {
                    id: UserId(at),
                    roles: roles.iter().cloned().collect(),
                    tokens: token.iter().map(|token| (at, *token)).collect(),
                    certificate_names: certificate_names.clone(),
                    names_revision: at,
                };
                return Some(self.users.insert(user.clone(), record).is_none());
            }
            AccessCommand::DeleteUser { user } => return Some(self.users.remove(user).is_some()),
            AccessCommand::AddToken { user, token } => {
                self.users.get_mut(user)?.tokens.insert(at, *token);
            }
            AccessCommand::RevokeToken { user, token_id } => {
                self.users.get_mut(user)?.tokens.remove(token_id)?;
            }
            AccessCommand::SetCertificateNames { user, certificate_names } => {
                let user = self.users.get_mut(user)?;
                if user.certificate_names.iter().any(|name| !certificate_names.contains(name)) {
                    user.names_revision = at;
                }
                user.certificate_names.clone_from(certificate_names);
            }
            AccessCommand::GrantRole { user, role } => {
                self.users.get_mut(user)?.roles.insert(role.clone());
            }
            AccessCommand::RevokeRole { user, role } => {
                return Some(self.users.get_mut(user)?.roles.remove(role));
            }
            _ => unknown_variant(),
        }
        Some(true)
    }

    fn is_valid(&self) -> bool {
        let mut tokens = BTreeSet::new();
        let mut names = BTreeSet::new();
        let is_valid_user = |user: &'_ User| {
            user.tokens.len() <= MAX_TOKENS_PER_USER
                && user.roles.iter().all(|role| self.roles.contains_key(role))
                && user.tokens.values().all(|token| tokens.insert(*token.reveal()))
                && user.certificate_names.iter().all(|name| names.insert(name.clone()))
        };
        let is_valid_grant =
            |grant: &Grant| grant.permission != Permission::Admin || grant.prefix.is_root();
        self.users.values().all(is_valid_user) && self.roles.values().flatten().all(is_valid_grant)
    }
}

/// The roles of one caller in one state.
#[derive(Clone, Copy)]
pub(crate) struct CallerRoles<'a> {
    state: &'a AccessState,
    caller: CallerId,
}

impl CallerRoles<'_> {
    pub(crate) fn refuse(self, permission: Permission, path: &Path) -> bool {
        self.state.refuses(self.caller, permission, path)
    }

    pub(crate) fn only_lead_to_grant(&self, permission: Permission, path: &Path) -> bool {
        self.state.only_leads_to_grant(self.caller, permission, path)
    }

    pub(crate) fn refuse_watch(self, path: &Path) -> bool {
        self.state.refuses_watch(self.caller, path)
    }

    pub(crate) fn bypass_acls(self) -> bool {
        self.state.bypasses_acls(self.caller)
    }
}

impl User {
    fn has_any_name(&self, names: &[String]) -> bool {
        self.certificate_names.iter().any(|name| names.contains(name))
    }
}
