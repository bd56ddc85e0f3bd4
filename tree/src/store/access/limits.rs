//! Limits on users and roles. They bound the time of a check and the size of a reply. Like those in
//! `tree/apply_limits.rs`, they decide the results of commands, so a change needs a feature level.

use super::records::User;
use crate::api::{AccessError, Grant};
use alloc::collections::BTreeSet;

pub(crate) const MAX_USERS: usize = 10_000;
pub(crate) const MAX_ROLES: usize = 10_000;
pub(crate) const MAX_ROLES_PER_USER: usize = 16;
pub(crate) const MAX_TOKENS_PER_USER: usize = 4;
pub(crate) const MAX_CERTIFICATE_NAMES_PER_USER: usize = 16;
pub(crate) const MAX_CERTIFICATE_NAME_BYTES: usize = 2048;
pub(crate) const MAX_GRANTS_PER_ROLE: usize = 1_000;
/// Total length of the prefixes in the grants of one role.
pub(crate) const MAX_PREFIX_BYTES_PER_ROLE: usize = 48 << 10;

pub(super) fn check_user(user: &User) -> Result<(), AccessError> {
    if user.tokens.len() > MAX_TOKENS_PER_USER {
        return Err(AccessError::TooManyTokens);
    }
    let fits = user.roles.len() <= MAX_ROLES_PER_USER
        && user.certificate_names.len() <= MAX_CERTIFICATE_NAMES_PER_USER
        && user.certificate_names.iter().all(|name| name.len() <= MAX_CERTIFICATE_NAME_BYTES);
    if fits { Ok(()) } else { Err(AccessError::TooLarge) }
}

pub(super) fn check_grants(grants: &BTreeSet<Grant>) -> Result<(), AccessError> {
    let prefix_bytes: usize = grants.iter().map(|grant| grant.prefix.as_str().len()).sum();
    let fits = grants.len() <= MAX_GRANTS_PER_ROLE && prefix_bytes <= MAX_PREFIX_BYTES_PER_ROLE;
    if fits { Ok(()) } else { Err(AccessError::TooLarge) }
}
