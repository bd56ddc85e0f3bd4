//! The decoded users and roles, and the decisions that depend only on them.

use super::records::{Role, User};
use crate::api::{
    AccessError, AccessMode, AccessName, Authentication, CallerId, Credential, Grant, Path,
    Permission, TokenDigest, UserId, VerifiedIdentity,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;
use zabkeeper_core::types::{Revision, SessionId};

/// The users, the roles, the access mode, and the user of each session.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessTable {
    mode: AccessMode,
    version: Revision,
    users: BTreeMap<UserId, User>,
    roles: BTreeMap<AccessName, Role>,
    users_by_name: BTreeMap<AccessName, UserId>,
    users_by_certificate_name: BTreeMap<String, UserId>,
    /// Each user with the [`search_prefix`] of each of its tokens.
    users_by_token: BTreeSet<(u64, UserId)>,
    /// Omits the sessions of [`CallerId::Anonymous`].
    session_owners: BTreeMap<SessionId, CallerId>,
    sessions_by_owner: BTreeSet<(CallerId, SessionId)>,
    /// Approximate memory of the users and roles.
    memory_bytes: usize,
}

/// The only part of a digest that is not compared in constant time.
fn search_prefix(digest: &TokenDigest) -> u64 {
    digest.reveal().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

impl AccessTable {
    /// A table without users and roles, with access `off`.
    pub const fn new() -> Self {
        Self {
            mode: AccessMode::Off,
            version: Revision::ZERO,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            users_by_name: BTreeMap::new(),
            users_by_certificate_name: BTreeMap::new(),
            users_by_token: BTreeSet::new(),
            session_owners: BTreeMap::new(),
            sessions_by_owner: BTreeSet::new(),
            memory_bytes: 0,
        }
    }

    /// The same as [`Self::new`], for code that must return a reference.
    pub fn empty() -> &'static Self {
        static EMPTY: AccessTable = AccessTable::new();
        &EMPTY
    }

    /// Whether permissions are enforced.
    pub const fn mode(&self) -> AccessMode {
        self.mode
    }

    /// Revision of the last change of a user, a role or the mode. Zero if there has been none.
    pub const fn version(&self) -> Revision {
        self.version
    }

    /// The number of users, without the built-in `admin`.
    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    /// The number of roles.
    pub fn role_count(&self) -> usize {
        self.roles.len()
    }

    /// Finds the caller for an identity. A certificate whose user has no record is
    /// [`CallerId::Anonymous`].
    ///
    /// Fails for an unknown token, and for a certificate with the names of several users.
    pub fn authenticate(&self, identity: &VerifiedIdentity) -> Result<Authentication, AccessError> {
        let caller = match identity {
            VerifiedIdentity::Anonymous => CallerId::Anonymous,
            VerifiedIdentity::Node => CallerId::Node,
            VerifiedIdentity::Admin => CallerId::Admin,
            VerifiedIdentity::UserName(name) => self.caller_named(name).unwrap_or_default(),
            VerifiedIdentity::CertificateNames(names) => self.caller_with_certificate(names)?,
            VerifiedIdentity::TokenDigest(digest) => {
                CallerId::User(self.user_with_token(digest).ok_or(AccessError::UnknownCredentials)?)
            }
        };
        let name = match identity {
            VerifiedIdentity::UserName(name) => Some(name.clone()),
            _ => self.name_of(caller),
        };
        Ok(Authentication { caller, name, is_admin: self.is_admin(caller), mode: self.mode })
    }

    /// The revocable credential with which an identity authenticates, if there is one.
    pub(crate) fn credential_of(&self, identity: &VerifiedIdentity) -> Option<Credential> {
        match identity {
            VerifiedIdentity::TokenDigest(digest) => {
                let user = self.user_with_token(digest)?;
                let token = self.users.get(&user)?.tokens.iter().find(|it| it.digest == *digest)?;
                Some(Credential::Token { user, token_id: token.id })
            }
            VerifiedIdentity::CertificateNames(names) => {
                let Ok(CallerId::User(user)) = self.caller_with_certificate(names) else {
                    return None;
                };
                let revision = self.users.get(&user)?.certificate_names_revision;
                Some(Credential::CertificateNames { user, revision })
            }
            VerifiedIdentity::Anonymous
            | VerifiedIdentity::Node
            | VerifiedIdentity::Admin
            | VerifiedIdentity::UserName(_) => None,
        }
    }

    /// False if the credential was revoked, or its user deleted.
    pub fn is_valid(&self, credential: Credential) -> bool {
        match credential {
            Credential::Token { user, token_id } => {
                let has_token = |user: &User| user.tokens.iter().any(|token| token.id == token_id);
                self.users.get(&user).is_some_and(has_token)
            }
            Credential::CertificateNames { user, revision } => {
                self.users.get(&user).is_some_and(|it| it.certificate_names_revision == revision)
            }
        }
    }

    fn caller_with_certificate(&self, names: &[String]) -> Result<CallerId, AccessError> {
        let exact_names = names.iter().filter(|name| !name.contains('*'));
        let mut users = exact_names.filter_map(|name| self.user_with_certificate_name(name));
        let Some(first) = users.next() else { return Ok(CallerId::Anonymous) };
        if users.any(|other| other != first) {
            return Err(AccessError::UnknownCredentials);
        }
        Ok(CallerId::User(first))
    }

    /// True if the caller has a permission on a key, whatever the mode. [`Permission::Watch`]
    /// counts only together with [`Permission::Read`].
    pub fn allows(&self, caller: CallerId, permission: Permission, path: &Path) -> bool {
        let key = path.to_key();
        let has = |permission| self.has_grant(caller, permission, key.as_bytes());
        has(permission) && (permission != Permission::Watch || has(Permission::Read))
    }

    /// True if the caller has [`Permission::Admin`].
    pub fn is_admin(&self, caller: CallerId) -> bool {
        self.has_grant(caller, Permission::Admin, b"")
    }

    /// True if ACLs do not apply to the caller's native requests.
    pub(crate) fn bypasses_acls(&self, caller: CallerId) -> bool {
        caller != CallerId::Process && self.is_admin(caller)
    }

    /// The grants of all roles of a caller.
    pub(crate) fn grants_of_caller(&self, caller: CallerId) -> Vec<Grant> {
        match caller {
            CallerId::Anonymous | CallerId::Node => Vec::new(),
            CallerId::Admin | CallerId::Process => {
                alloc::vec![Grant { prefix: Path::root(), permission: Permission::Admin }]
            }
            CallerId::User(id) => {
                let names = self.users.get(&id).into_iter().flat_map(|user| &user.roles);
                let roles = names.filter_map(|name| self.roles.get(name));
                roles.flat_map(Role::grants).cloned().collect()
            }
        }
    }

    /// The name of a user that exists, or of `admin`.
    pub fn name_of(&self, caller: CallerId) -> Option<AccessName> {
        match caller {
            CallerId::Anonymous | CallerId::Node => None,
            CallerId::Admin | CallerId::Process => AccessName::parse(AccessName::ADMIN).ok(),
            CallerId::User(id) => self.users.get(&id).map(|user| user.name.clone()),
        }
    }

    /// False if access is `on`, and the caller is neither the session's user nor an admin.
    #[inline]
    pub fn may_use_session(&self, caller: CallerId, session: SessionId) -> bool {
        self.mode != AccessMode::On || self.has_session_permission(caller, session)
    }

    /// Like [`Self::may_use_session`], whatever the mode.
    pub(crate) fn has_session_permission(&self, caller: CallerId, session: SessionId) -> bool {
        mutant!(UncheckedSessionOwner => return self.is_user(caller));
        self.session_owner(session) == caller && self.is_user(caller) || self.is_admin(caller)
    }

    /// True for `admin`, and for a user that has not been deleted.
    pub(crate) fn is_user(&self, caller: CallerId) -> bool {
        match caller {
            CallerId::Anonymous | CallerId::Node => false,
            CallerId::Admin | CallerId::Process => true,
            CallerId::User(id) => self.has_user(id),
        }
    }

    pub(crate) fn has_grant(&self, caller: CallerId, permission: Permission, key: &[u8]) -> bool {
        match caller {
            CallerId::Anonymous | CallerId::Node => false,
            CallerId::Admin | CallerId::Process => true,
            CallerId::User(id) => self.users.get(&id).is_some_and(|user| {
                let mut roles = user.roles.iter().filter_map(|name| self.roles.get(name));
                roles.any(|role| role.allows(permission, key))
            }),
        }
    }

    /// True if a user has `read` or `write` on a prefix that is this key, or is below it.
    pub(crate) fn has_grant_within(&self, caller: CallerId, path: &Path) -> bool {
        let CallerId::User(id) = caller else { return false };
        let names = self.users.get(&id).into_iter().flat_map(|user| &user.roles);
        names.filter_map(|name| self.roles.get(name)).any(|role| role.has_grant_within(path))
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// Searches.
impl AccessTable {
    pub(super) fn caller_named(&self, name: &AccessName) -> Option<CallerId> {
        if name.as_str() == AccessName::ADMIN {
            return Some(CallerId::Admin);
        }
        self.users_by_name.get(name).copied().map(CallerId::User)
    }

    pub(super) fn has_user(&self, id: UserId) -> bool {
        self.users.contains_key(&id)
    }

    pub(super) fn has_roles_of(&self, user: &User) -> bool {
        user.roles.iter().all(|role| self.roles.contains_key(role))
    }

    /// Fails if the name or a credential of the user `id` belongs to somebody else.
    pub(super) fn check_identity(&self, id: UserId, user: &User) -> Result<(), AccessError> {
        match self.caller_named(&user.name) {
            Some(CallerId::Admin) => return Err(AccessError::ReservedName),
            Some(other) if other != CallerId::User(id) => return Err(AccessError::UserExists),
            _ => {}
        }
        let by_token = user.tokens.iter().filter_map(|token| self.user_with_token(&token.digest));
        let names = user.certificate_names.iter();
        let by_name = names.filter_map(|name| self.user_with_certificate_name(name));
        if by_token.chain(by_name).any(|other| other != id) {
            return Err(AccessError::CredentialInUse);
        }
        Ok(())
    }

    pub(super) fn user_named(&self, name: &AccessName) -> Option<(UserId, &User)> {
        let id = self.users_by_name.get(name)?;
        Some((*id, self.users.get(id)?))
    }

    pub(super) fn user_with_certificate_name(&self, name: &str) -> Option<UserId> {
        self.users_by_certificate_name.get(name).copied()
    }

    pub(super) fn user_with_token(&self, digest: &TokenDigest) -> Option<UserId> {
        let prefix = search_prefix(digest);
        let entries = self.users_by_token.range((prefix, UserId(Revision::ZERO))..);
        let mut candidates = entries.take_while(|(other, _)| *other == prefix).map(|(_, id)| *id);
        let has_token = |user: &User| user.tokens.iter().any(|token| token.digest == *digest);
        candidates.find(|id| self.users.get(id).is_some_and(has_token))
    }

    /// The users from the name `from` on, in the order of their names.
    pub(super) fn users_from(
        &self,
        from: Option<&AccessName>,
    ) -> impl Iterator<Item = (UserId, &User)> {
        let start = from.map_or(Bound::Unbounded, Bound::Included);
        let ids = self.users_by_name.range((start, Bound::Unbounded)).map(|(_, id)| *id);
        ids.filter_map(|id| Some((id, self.users.get(&id)?)))
    }

    pub(super) fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values()
    }

    pub(super) const fn roles(&self) -> &BTreeMap<AccessName, Role> {
        &self.roles
    }

    pub(crate) fn session_owner(&self, session: SessionId) -> CallerId {
        self.session_owners.get(&session).copied().unwrap_or_default()
    }

    /// The sessions of `owner` from the id `first` on, in order.
    pub(crate) fn sessions_of(
        &self,
        owner: CallerId,
        first: SessionId,
    ) -> impl Iterator<Item = SessionId> {
        let range = (owner, first)..=(owner, SessionId::new(u64::MAX));
        self.sessions_by_owner.range(range).map(|(_, session)| *session)
    }
}

/// Changes. The store makes them together with those of its elements.
impl AccessTable {
    pub(super) const fn set_mode(&mut self, mode: AccessMode, version: Revision) {
        self.mode = mode;
        self.version = version;
    }

    /// Adds or replaces a user. No other user may have its name or credentials.
    pub(super) fn insert_user(&mut self, id: UserId, user: User) {
        self.remove_user(id);
        self.memory_bytes += user.memory_bytes();
        self.users_by_name.insert(user.name.clone(), id);
        for name in &user.certificate_names {
            self.users_by_certificate_name.insert(name.clone(), id);
        }
        for token in &user.tokens {
            self.users_by_token.insert((search_prefix(&token.digest), id));
        }
        self.users.insert(id, user);
    }

    pub(super) fn remove_user(&mut self, id: UserId) {
        let Some(user) = self.users.remove(&id) else { return };
        self.memory_bytes -= user.memory_bytes();
        self.users_by_name.remove(&user.name);
        for name in &user.certificate_names {
            self.users_by_certificate_name.remove(name);
        }
        for token in &user.tokens {
            self.users_by_token.remove(&(search_prefix(&token.digest), id));
        }
    }

    pub(super) fn insert_role(&mut self, name: AccessName, role: Role) {
        self.remove_role(&name);
        self.memory_bytes += role.memory_bytes();
        self.roles.insert(name, role);
    }

    pub(super) fn remove_role(&mut self, name: &AccessName) {
        if let Some(role) = self.roles.remove(name) {
            self.memory_bytes -= role.memory_bytes();
        }
    }

    /// [`CallerId::Anonymous`] removes the session from the table.
    pub(crate) fn set_session_owner(&mut self, session: SessionId, owner: CallerId) {
        if let Some(previous) = self.session_owners.remove(&session) {
            self.sessions_by_owner.remove(&(previous, session));
        }
        if owner != CallerId::Anonymous {
            self.session_owners.insert(session, owner);
            self.sessions_by_owner.insert((owner, session));
        }
    }
}
