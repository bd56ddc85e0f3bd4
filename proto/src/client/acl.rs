//! Converts ACLs between the core's types and the wire types.

use crate::wire;
use zabkeeper_tree::api::{Acl, AclEntry, Permissions, ZkId};

impl From<&Acl> for wire::Acl {
    fn from(acl: &Acl) -> Self {
        let open = [AclEntry { permissions: Permissions::ALL, id: ZkId::anyone() }];
        let entries = acl.entries().unwrap_or(&open).iter().map(|entry| {
            let (scheme, id) = entry.id.scheme_and_id();
            wire::AclEntry {
                permissions: entry.permissions.0,
                scheme: scheme.into(),
                id: id.into(),
            }
        });
        Self { entries: entries.collect() }
    }
}

impl From<wire::Acl> for Acl {
    fn from(wire: wire::Acl) -> Self {
        let entries = wire.entries.iter().map(|entry| AclEntry {
            permissions: Permissions(entry.permissions),
            id: ZkId::imported(&entry.scheme, &entry.id),
        });
        Self::new(entries.collect())
    }
}
