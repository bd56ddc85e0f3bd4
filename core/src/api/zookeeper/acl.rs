//! Access control lists, and the ids that they are checked against.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::BitOr;

/// A set of permissions, with ZooKeeper's bits. Other bits are stored, but have no effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Permissions(pub u32);

impl Permissions {
    /// Read a node's data and list its children.
    pub const READ: Self = Self(1);
    /// Set a node's data.
    pub const WRITE: Self = Self(2);
    /// Create children of a node.
    pub const CREATE: Self = Self(4);
    /// Delete children of a node.
    pub const DELETE: Self = Self(8);
    /// Set a node's ACL.
    pub const ADMIN: Self = Self(16);
    /// All five permissions.
    pub const ALL: Self = Self(31);

    /// True if the two sets have a permission in common.
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The kind of a [`ZkId`]. The numbers are stored in the log and in snapshots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum AclScheme {
    /// Everybody. The only id is `anyone`.
    World = 1,
    /// A user name and the hash of its password.
    Digest = 2,
    /// An address, or in an ACL also a network as `address/bits`.
    Ip = 3,
    /// The subject of a client certificate.
    X509 = 4,
    /// A user that SASL has authenticated.
    Sasl = 5,
    /// Passes every check. Never part of an ACL.
    Super = 6,
}

impl AclScheme {
    /// All schemes.
    pub const ALL: [Self; 6] =
        [Self::World, Self::Digest, Self::Ip, Self::X509, Self::Sasl, Self::Super];

    /// The name of the scheme in ZooKeeper's protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::World => "world",
            Self::Digest => "digest",
            Self::Ip => "ip",
            Self::X509 => "x509",
            Self::Sasl => "sasl",
            Self::Super => "super",
        }
    }
}

/// An identity of a connection, or the identities that an entry of an ACL applies to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ZkId {
    pub scheme: AclScheme,
    pub id: String,
}

impl ZkId {
    /// `world:anyone`.
    pub fn anyone() -> Self {
        Self { scheme: AclScheme::World, id: "anyone".into() }
    }

    /// Parses the id of an `ip` entry into an address and the length of its network prefix.
    pub fn parse_network(text: &str) -> Option<(IpAddr, u32)> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let max_bits = if address.is_ipv4() { 32 } else { 128 };
        let bits = prefix.map_or(Some(max_bits), |prefix| prefix.parse().ok())?;
        (bits <= max_bits).then_some((address, bits))
    }

    /// True if this id of an ACL entry applies to a connection with the id `client`.
    fn matches(&self, client: &Self) -> bool {
        if self.scheme != client.scheme {
            return false;
        }
        if self.scheme != AclScheme::Ip {
            return self.id == client.id;
        }
        let common_bits = |network| match (network, client.id.parse().ok()?) {
            (IpAddr::V4(a), IpAddr::V4(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
            (IpAddr::V6(a), IpAddr::V6(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
            _ => None,
        };
        Self::parse_network(&self.id)
            .is_some_and(|(network, bits)| common_bits(network).is_some_and(|count| count >= bits))
    }
}

/// The identities of a connection. Cloning shares them. The default has none, and so has only the
/// permissions of `world:anyone`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ZkIds(Option<Arc<[ZkId]>>);

impl ZkIds {
    /// The ids, in the order in which the connection got them.
    pub fn as_slice(&self) -> &[ZkId] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl From<Vec<ZkId>> for ZkIds {
    fn from(ids: Vec<ZkId>) -> Self {
        Self((!ids.is_empty()).then(|| ids.into()))
    }
}

/// An entry of an [`Acl`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct AclEntry {
    pub permissions: Permissions,
    pub id: ZkId,
}

/// A normalised access control list. Cloning shares the entries. The default is [`Acl::OPEN`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Acl(Option<Arc<[AclEntry]>>);

impl Acl {
    /// The list whose only entry gives all permissions to `world:anyone`.
    pub const OPEN: Self = Self(None);

    /// Creates a list from normalised entries.
    pub fn new(entries: Vec<AclEntry>) -> Self {
        match entries.as_slice() {
            [AclEntry { permissions: Permissions::ALL, id }] if id.scheme == AclScheme::World => {
                Self::OPEN
            }
            _ => Self(Some(entries.into())),
        }
    }

    /// The entries, or `None` for [`Acl::OPEN`].
    pub fn entries(&self) -> Option<&[AclEntry]> {
        self.0.as_deref()
    }

    /// True if a connection with these ids has at least one of the permissions `wanted`.
    pub fn permits(&self, ids: &ZkIds, wanted: Permissions) -> bool {
        let Some(entries) = self.entries() else { return true };
        let ids = ids.as_slice();
        let applies = |entry: &AclEntry| {
            entry.id.scheme == AclScheme::World || ids.iter().any(|id| entry.id.matches(id))
        };
        ids.iter().any(|id| id.scheme == AclScheme::Super)
            || entries.iter().any(|entry| entry.permissions.intersects(wanted) && applies(entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn id(scheme: AclScheme, id: &str) -> ZkId {
        ZkId { scheme, id: id.into() }
    }

    #[test]
    fn ip_entry_matches_the_addresses_of_its_network() {
        for (network, address, is_permitted) in [
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.2", false),
            ("10.1.0.0/16", "10.1.255.1", true),
            ("10.1.0.0/16", "10.0.255.1", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:0:0:0:0:0:1", true),
            ("10.1.2.3/33", "10.1.2.3", false),
        ] {
            let entry = AclEntry { permissions: Permissions::READ, id: id(AclScheme::Ip, network) };
            let ids = ZkIds::from(vec![id(AclScheme::Ip, address)]);
            let acl = Acl::new(vec![entry]);
            assert_eq!(acl.permits(&ids, Permissions::READ), is_permitted, "{network} {address}");
            assert!(!acl.permits(&ids, Permissions::WRITE));
        }
    }

    #[test]
    fn super_passes_a_list_that_permits_nothing() {
        let acl = Acl::new(vec![AclEntry { permissions: Permissions(0), id: ZkId::anyone() }]);
        assert!(!acl.permits(&ZkIds::default(), Permissions::ALL));
        assert!(acl.permits(&vec![id(AclScheme::Super, "")].into(), Permissions::ADMIN));
    }
}
