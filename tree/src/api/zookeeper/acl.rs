//! Access control lists, and the ids that they are checked against.

use super::grants::{NetworkGrants, find_bits, sort_and_merge};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::BitOr;

/// The SASL user who, as in ZooKeeper, matches every `sasl` entry.
const SASL_SUPER_USER: &str = "super";

/// A set of permissions, with ZooKeeper's bits. Other bits are stored, but have no effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Permissions(pub u32);

impl Permissions {
    /// No permission.
    pub const NONE: Self = Self(0);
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

    /// The permissions of `world:anyone` in the stored list with this id. The lowest bits of an id
    /// are the permissions that it lacks.
    pub(crate) const fn of_anyone(list_id: u32) -> Self {
        Self(!list_id & Self::ALL.0)
    }

    /// True if `world:anyone` has READ in the stored list with this id.
    pub(crate) const fn is_public(list_id: u32) -> bool {
        Self::of_anyone(list_id).intersects(Self::READ)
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
    /// An imported entry that no connection can match, such as one of a custom provider. Its id is
    /// the original scheme, a colon, and the original id.
    Other = 7,
}

impl AclScheme {
    /// All schemes.
    pub const ALL: [Self; 7] =
        [Self::World, Self::Digest, Self::Ip, Self::X509, Self::Sasl, Self::Super, Self::Other];

    /// The name of the scheme in ZooKeeper's protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::World => "world",
            Self::Digest => "digest",
            Self::Ip => "ip",
            Self::X509 => "x509",
            Self::Sasl => "sasl",
            Self::Super => "super",
            Self::Other => "other",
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

    /// Converts an id that ZooKeeper has stored in an ACL. Whatever has no equivalent here gets the
    /// scheme [`AclScheme::Other`].
    pub fn imported(scheme: &str, id: &str) -> Self {
        let scheme = match scheme {
            "world" if id == "anyone" => AclScheme::World,
            "digest" => AclScheme::Digest,
            "ip" if Self::parse_network(id).is_some() => AclScheme::Ip,
            "x509" => AclScheme::X509,
            "sasl" => AclScheme::Sasl,
            _ => return Self { scheme: AclScheme::Other, id: format!("{scheme}:{id}") },
        };
        Self { scheme, id: id.into() }
    }

    /// The scheme and the id as clients see them.
    pub fn scheme_and_id(&self) -> (&str, &str) {
        match self.id.split_once(':') {
            Some(original) if self.scheme == AclScheme::Other => original,
            _ => (self.scheme.name(), &self.id),
        }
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

    pub(crate) fn iter(&self) -> impl Iterator<Item = (AclScheme, &str)> {
        self.as_slice().iter().map(|id| (id.scheme, id.id.as_str()))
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
pub struct Acl(Option<Arc<IndexedEntries>>);

/// The entries of an [`Acl`], and their permissions by grantee.
#[derive(PartialEq, Eq, Hash, Debug)]
struct IndexedEntries {
    entries: Vec<AclEntry>,
    public: Permissions,
    /// The permissions of all `sasl` entries together.
    any_sasl: Permissions,
    networks: NetworkGrants,
    /// For each id that is compared as text, the index of an entry and the bits of all its entries.
    by_id: Vec<(usize, u32)>,
}

impl IndexedEntries {
    fn new(entries: Vec<AclEntry>) -> Self {
        let mut public = Permissions::NONE;
        let mut any_sasl = Permissions::NONE;
        let mut networks = Vec::new();
        let mut by_id = Vec::new();
        for (index, AclEntry { permissions, id }) in entries.iter().enumerate() {
            match id.scheme {
                AclScheme::World => public = public | *permissions,
                AclScheme::Ip => {
                    networks.extend(ZkId::parse_network(&id.id).map(|it| (it, permissions.0)));
                }
                AclScheme::Sasl => {
                    any_sasl = any_sasl | *permissions;
                    by_id.push((index, permissions.0));
                }
                AclScheme::Other => {}
                _ => by_id.push((index, permissions.0)),
            }
        }
        let by_id = sort_and_merge(by_id, |index| id_at(&entries, *index));
        let networks = NetworkGrants::new(networks.into_iter());
        Self { entries, public, any_sasl, networks, by_id }
    }

    fn permissions_of(&self, (scheme, id): (AclScheme, &str)) -> Permissions {
        Permissions(match scheme {
            AclScheme::Super => u32::MAX,
            AclScheme::Sasl if id == SASL_SUPER_USER => self.any_sasl.0,
            AclScheme::Ip => id.parse().map_or(0, |address| self.networks.bits_of(address)),
            _ => find_bits(&self.by_id, &Some((scheme, id)), |index| id_at(&self.entries, *index)),
        })
    }
}

fn id_at(entries: &[AclEntry], index: usize) -> Option<(AclScheme, &str)> {
    entries.get(index).map(|entry| (entry.id.scheme, entry.id.id.as_str()))
}

impl Acl {
    /// The list whose only entry gives all permissions to `world:anyone`.
    pub const OPEN: Self = Self(None);

    /// Creates a list from normalised entries.
    pub fn new(entries: Vec<AclEntry>) -> Self {
        match entries.as_slice() {
            [AclEntry { permissions: Permissions::ALL, id }] if id.scheme == AclScheme::World => {
                Self::OPEN
            }
            _ => Self(Some(Arc::new(IndexedEntries::new(entries)))),
        }
    }

    /// The entries, or `None` for [`Acl::OPEN`].
    pub fn entries(&self) -> Option<&[AclEntry]> {
        self.0.as_ref().map(|list| list.entries.as_slice())
    }

    /// True if a connection with these ids has at least one of the permissions `wanted`.
    pub fn permits(&self, ids: &ZkIds, wanted: Permissions) -> bool {
        self.permissions_of(ids.iter()).intersects(wanted)
    }

    /// Returns a copy in which the hash of each `digest` id is replaced by `x`.
    #[must_use]
    pub fn with_masked_digests(&self) -> Self {
        self.mask_digests(|id| id.split(':').next().unwrap_or_default())
    }

    /// Also masks the user's name, which is the whole credential if that has no colon.
    pub(crate) fn with_masked_digest_users(&self) -> Self {
        self.mask_digests(|_| "?")
    }

    fn mask_digests(&self, shown_user: fn(&str) -> &str) -> Self {
        let Some(entries) = self.entries() else { return Self::OPEN };
        let mut entries = entries.to_vec();
        for AclEntry { id, .. } in entries.iter_mut().filter(|it| it.id.scheme == AclScheme::Digest)
        {
            id.id = format!("{}:x", shown_user(&id.id));
        }
        Self::new(entries)
    }

    /// The permissions of a connection with these ids.
    pub(crate) fn permissions_of<'a>(
        &self,
        ids: impl Iterator<Item = (AclScheme, &'a str)>,
    ) -> Permissions {
        let Some(list) = &self.0 else { return Permissions::ALL };
        ids.fold(list.public, |sum, id| sum | list.permissions_of(id))
    }

    /// Approximate heap memory of the list, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        const LIST_OVERHEAD_BYTES: usize = 256;
        const ENTRY_OVERHEAD_BYTES: usize = 96;
        let Some(entries) = self.entries() else { return 0 };
        let entry_bytes = entries.iter().map(|entry| ENTRY_OVERHEAD_BYTES + entry.id.id.len());
        LIST_OVERHEAD_BYTES + entry_bytes.sum::<usize>()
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
    fn permissions_of_all_matching_entries_add_up() {
        let entries = [
            (1, id(AclScheme::Digest, "b:hash")),
            (2, id(AclScheme::Sasl, "b:hash")),
            (4, id(AclScheme::Digest, "a:hash")),
            (8, id(AclScheme::Digest, "b:hash")),
            (16, id(AclScheme::Ip, "10.1.0.0/16")),
            (32, id(AclScheme::Ip, "10.2.0.0/16")),
            (64, id(AclScheme::Ip, "10.9.9.9/8")),
            (128, id(AclScheme::Ip, "10.1.7.7/16")),
            (256, id(AclScheme::Ip, "::/0")),
            (512, ZkId::anyone()),
        ];
        let entries = entries.map(|(bits, id)| AclEntry { permissions: Permissions(bits), id });
        let acl = Acl::new(entries.into());
        let bits_of = |scheme, id| acl.permissions_of([(scheme, id)].into_iter()).0;
        assert_eq!(bits_of(AclScheme::Digest, "b:hash"), 1 | 8 | 512);
        assert_eq!(bits_of(AclScheme::Digest, "c:hash"), 512);
        assert_eq!(bits_of(AclScheme::Sasl, "super"), 2 | 512);
        assert_eq!(bits_of(AclScheme::X509, "super"), 512);
        assert_eq!(bits_of(AclScheme::Ip, "10.1.2.3"), 16 | 64 | 128 | 512);
        assert_eq!(bits_of(AclScheme::Ip, "::1"), 256 | 512);
    }

    #[test]
    fn imported_entry_without_an_equivalent_keeps_its_text_and_grants_nothing() {
        for original in [("world", "all"), ("super", ""), ("ip", "host"), ("custom", "a:b")] {
            let id = ZkId::imported(original.0, original.1);
            assert_eq!(id.scheme_and_id(), original);
            let acl = Acl::new(vec![AclEntry { permissions: Permissions::ALL, id: id.clone() }]);
            assert!(!acl.permits(&vec![id].into(), Permissions::ALL), "{original:?}");
        }
    }

    #[test]
    fn super_passes_a_list_that_permits_nothing() {
        let acl = Acl::new(vec![AclEntry { permissions: Permissions(0), id: ZkId::anyone() }]);
        assert!(!acl.permits(&ZkIds::default(), Permissions::ALL));
        assert!(acl.permits(&vec![id(AclScheme::Super, "")].into(), Permissions::ADMIN));
    }
}
