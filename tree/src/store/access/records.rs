//! A user and a role, as the state contains them.

use crate::api::{
    AccessName, Grant, Key, Path, Permission, SEPARATOR, TokenDigest, UserId, UserInfo,
};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::Revision;

/// Approximate memory of a name, token or grant without its text, including the indexes of it.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 96;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct User {
    pub(crate) name: AccessName,
    pub(crate) roles: BTreeSet<AccessName>,
    pub(crate) certificate_names: BTreeSet<String>,
    /// The revision that has created the user, or has last removed one of its certificate names.
    pub(crate) certificate_names_revision: Revision,
    /// Oldest first.
    pub(crate) tokens: Vec<UserToken>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UserToken {
    /// The revision that added the token.
    pub(crate) id: Revision,
    pub(crate) digest: TokenDigest,
}

impl User {
    pub(super) fn set_certificate_names(&mut self, names: BTreeSet<String>, revision: Revision) {
        if !self.certificate_names.is_subset(&names) {
            self.certificate_names_revision = revision;
        }
        self.certificate_names = names;
    }

    pub(super) fn to_info(&self, id: UserId) -> UserInfo {
        UserInfo {
            id,
            name: self.name.clone(),
            roles: self.roles.iter().cloned().collect(),
            certificate_names: self.certificate_names.iter().cloned().collect(),
            token_ids: self.tokens.iter().map(|token| token.id).collect(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let names = self.roles.iter().chain([&self.name]).map(AccessName::as_str);
        let texts = names.chain(self.certificate_names.iter().map(String::as_str));
        texts.map(entry_bytes).sum::<usize>() + self.tokens.len() * ENTRY_OVERHEAD_BYTES
    }
}

/// The grants of a role, with an index in which a check needs one binary search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Role {
    grants: BTreeSet<Grant>,
    is_admin: bool,
    readable: Subtrees,
    writable: Subtrees,
    watchable: Subtrees,
}

impl Role {
    pub(crate) fn new(grants: BTreeSet<Grant>) -> Self {
        let subtrees = |permission| {
            Subtrees::new(grants.iter().filter(|grant| grant.permission == permission))
        };
        Self {
            is_admin: subtrees(Permission::Admin).contains(b""),
            readable: subtrees(Permission::Read),
            writable: subtrees(Permission::Write),
            watchable: subtrees(Permission::Watch),
            grants,
        }
    }

    pub(crate) const fn grants(&self) -> &BTreeSet<Grant> {
        &self.grants
    }

    pub(super) fn allows(&self, permission: Permission, key: &[u8]) -> bool {
        self.is_admin
            || match permission {
                Permission::Read => self.readable.contains(key),
                Permission::Write => self.writable.contains(key),
                Permission::Watch => self.watchable.contains(key),
                Permission::Admin => false,
            }
    }

    /// True if the role has `read` or `write` on a prefix that is this key, or is below it.
    pub(super) fn has_grant_within(&self, path: &Path) -> bool {
        // The indexes omit a grant that lies within another one.
        self.grants
            .range(Grant { prefix: path.clone(), permission: Permission::Read }..)
            .take_while(|grant| grant.prefix.starts_with(path))
            .any(|grant| matches!(grant.permission, Permission::Read | Permission::Write))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let prefixes = self.grants.iter().map(|grant| grant.prefix.as_str());
        size_of::<Self>() + prefixes.map(entry_bytes).sum::<usize>()
    }
}

/// An index contains a second copy of most texts.
fn entry_bytes(text: &str) -> usize {
    ENTRY_OVERHEAD_BYTES + 2 * text.len()
}

/// The topmost keys of disjoint subtrees, in order. A subtree is a contiguous range of keys, so only
/// the last of them that does not sort after a key can contain that key.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Subtrees(Vec<Key>);

impl Subtrees {
    /// `grants` must be sorted by their prefixes.
    fn new<'a>(grants: impl Iterator<Item = &'a Grant>) -> Self {
        let mut tops: Vec<Key> = grants.map(|grant| grant.prefix.to_key()).collect();
        tops.dedup_by(|key, earlier| is_in_subtree(key.as_bytes(), earlier.as_bytes()));
        Self(tops)
    }

    fn contains(&self, key: &[u8]) -> bool {
        let end = self.0.partition_point(|top| top.as_bytes() <= key);
        let candidate = end.checked_sub(1).and_then(|index| self.0.get(index));
        candidate.is_some_and(|top| is_in_subtree(key, top.as_bytes()))
    }
}

fn is_in_subtree(key: &[u8], top: &[u8]) -> bool {
    mutant!(BytewisePrefixMatch => return key.starts_with(top));
    let ends_segment = |rest: &[u8]| rest.first().is_none_or(|byte| *byte == SEPARATOR as u8);
    top.is_empty() || key.strip_prefix(top).is_some_and(ends_segment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wider_grant_does_not_hide_a_nested_one() {
        let path = |text| Path::parse(text).unwrap();
        for permission in [Permission::Read, Permission::Write] {
            let grants = [("", permission), ("a/b", permission), ("c/d", Permission::Watch)];
            let grants = grants.map(|(text, permission)| Grant { prefix: path(text), permission });
            let role = Role::new(grants.into());
            let found = ["a", "a/b", "a/b/c", "ab", "c"].map(|it| role.has_grant_within(&path(it)));
            assert_eq!(found, [true, true, false, false, false]);
        }
    }
}
