//! Answers the queries about users and roles.

use super::access_table::AccessTable;
use super::checker::RoleChecker;
use crate::api::{
    AccessError, AccessName, AccessQuery, AccessResponse, CommandError, Explanation, Grant, Path,
    Permission, RoleInfo, UserInfo,
};
use alloc::vec::Vec;
use core::ops::Bound;

/// A page ends with the entry that makes it this large.
const PAGE_TARGET_BYTES: usize = 64 << 10;

/// Approximate size of a name, token or grant in a reply, without its text.
const REPLY_ENTRY_BYTES: usize = 16;

/// The keys at which a request can be refused although a role grants it.
#[derive(Default)]
pub(crate) struct RefusingKeys {
    /// The key whose ACL keeps `world:anyone` from getting, watching or setting the key.
    pub(crate) refusing_acl: Option<Path>,
    /// The highest parent that is missing or ephemeral. A write needs its permission there too.
    pub(crate) unusable_parent: Option<Path>,
}

impl AccessTable {
    pub(crate) fn answer(
        &self,
        roles: &RoleChecker,
        query: &AccessQuery,
        find_refusing_keys: impl FnOnce(Permission, &Path) -> RefusingKeys,
    ) -> Result<AccessResponse, CommandError> {
        Ok(match query {
            AccessQuery::Users { from, limit } => {
                roles.require_admin(self)?;
                let users = self.users_from(from.as_ref()).map(|(id, user)| user.to_info(id));
                let (users, has_more) = take_page(users, *limit, UserInfo::memory_bytes);
                AccessResponse::Users { users, has_more }
            }
            AccessQuery::Roles { from, limit } => {
                roles.require_admin(self)?;
                let start = from.as_ref().map_or(Bound::Unbounded, Bound::Included);
                let names = self.roles().range((start, Bound::Unbounded)).map(|(name, _)| name);
                let infos = names.map(|name| self.role_info(name, |_| true));
                let (roles, has_more) = take_page(infos, *limit, RoleInfo::memory_bytes);
                AccessResponse::Roles { roles, has_more }
            }
            AccessQuery::Explain { user, permission, path } => {
                if self.caller_named(user) != Some(roles.caller()) {
                    roles.require_admin(self)?;
                }
                let explanation =
                    self.explain(user, *permission, path, find_refusing_keys(*permission, path));
                explanation.map_or_else(AccessResponse::Failed, AccessResponse::Explanation)
            }
            AccessQuery::Identify(identity) => self
                .authenticate(identity)
                .map_or_else(AccessResponse::Failed, AccessResponse::Authenticated),
        })
    }

    fn explain(
        &self,
        name: &AccessName,
        permission: Permission,
        path: &Path,
        refusing_keys: RefusingKeys,
    ) -> Result<Explanation, AccessError> {
        let caller = self.caller_named(name).ok_or(AccessError::UserNotFound)?;
        let role_names = self.user_named(name).into_iter().flat_map(|(_, user)| &user.roles);
        let covers_key = |grant: &Grant| path.starts_with(&grant.prefix);
        let has_grant = self.allows(caller, permission, path);
        let refusing_parent =
            refusing_keys.unusable_parent.filter(|_| has_grant).and_then(|highest| {
                core::iter::successors(path.parent(), Path::parent)
                    .take_while(|parent| parent.starts_with(&highest))
                    .find(|parent| !self.allows(caller, permission, parent))
            });
        let is_allowed = has_grant && refusing_parent.is_none();
        Ok(Explanation {
            mode: self.mode(),
            is_allowed,
            roles: role_names.map(|role| self.role_info(role, covers_key)).collect(),
            refusing_acl: refusing_keys
                .refusing_acl
                .filter(|_| is_allowed && !self.bypasses_acls(caller)),
            refusing_parent,
        })
    }

    fn role_info(&self, name: &AccessName, is_included: impl Fn(&Grant) -> bool) -> RoleInfo {
        let grants = self.roles().get(name).into_iter().flat_map(|role| role.grants());
        RoleInfo::new(name.clone(), grants.filter(|grant| is_included(grant)).cloned().collect())
    }
}

/// Returns the first entries, and whether more follow.
fn take_page<T>(
    mut entries: impl Iterator<Item = T>,
    limit: u32,
    entry_bytes: fn(&T, usize) -> usize,
) -> (Vec<T>, bool) {
    let mut page = Vec::new();
    let mut bytes = 0;
    while page.len() < limit as usize
        && bytes < PAGE_TARGET_BYTES
        && let Some(entry) = entries.next()
    {
        bytes += entry_bytes(&entry, REPLY_ENTRY_BYTES);
        page.push(entry);
    }
    (page, entries.next().is_some())
}
