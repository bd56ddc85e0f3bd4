//! The text of ZooKeeper's ACLs.

use crate::output::{self, permission_letters};
use zabkeeper_tree::api::{Acl, AclEntry, AclScheme};
use zabkeeper_zookeeper::login_name;

/// The entries in the notation of zkCli, without password hashes.
pub(crate) fn acl_entries(acl: &Acl) -> Vec<String> {
    let Some(entries) = acl.entries() else { return vec!["world:anyone:cdrwa".to_owned()] };
    let describe = |AclEntry { permissions, id }: &AclEntry| {
        let (scheme, name) = id.scheme_and_id();
        // The id of an unknown scheme may be a secret.
        let name = if id.scheme == AclScheme::Other { "?" } else { name };
        let id = output::quote_login(&login_name(id).unwrap_or_else(|| format!("{scheme}:{name}")));
        format!("{id}:{}", permission_letters(*permissions))
    };
    entries.iter().map(describe).collect()
}
