//! Converts ACLs, and finds the entries that need attention after the move.

use crate::output::{excerpt, pluralize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use zabkeeper_tree::api::{Acl, AclEntry, AclScheme, Permissions, ZkId};
use zabkeeper_zookeeper::data_tree::RawAcl;

/// Length of a SHA-1 hash in Base64. ZooKeeper's `digestAlg` can select longer hashes.
const SHA1_BASE64_BYTES: usize = 28;

/// Further schemes are reported together, so that the summary stays short.
const MAX_NAMED_SCHEMES: usize = 10;

/// A reason why an ACL may grant less than it did in ZooKeeper.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Caveat {
    Empty,
    /// Contains the name of the scheme, unless there are too many.
    Unsupported(Option<String>),
    KerberosPrincipal,
    OtherHash,
    SaslUser,
    Certificate,
}

impl Caveat {
    fn of(id: &ZkId) -> Option<Self> {
        let hash_bytes = || id.id.rsplit(':').next().map_or(0, str::len);
        match id.scheme {
            AclScheme::Other => Some(Self::Unsupported(Some(excerpt(id.scheme_and_id().0)))),
            AclScheme::Sasl if id.id.contains(['@', '/']) => Some(Self::KerberosPrincipal),
            AclScheme::Sasl => Some(Self::SaslUser),
            AclScheme::X509 => Some(Self::Certificate),
            AclScheme::Digest if hash_bytes() != SHA1_BASE64_BYTES => Some(Self::OtherHash),
            _ => None,
        }
    }

    fn description(&self) -> String {
        const NO_EFFECT: &str = "which are kept, but grant nothing";
        match self {
            Self::Empty => "an empty ACL, which ZooKeeper ignores, but which grants nothing".into(),
            Self::Unsupported(Some(scheme)) => {
                format!("unsupported ACL entries of the scheme '{scheme}', {NO_EFFECT}")
            }
            Self::Unsupported(None) => format!("ACL entries of further schemes, {NO_EFFECT}"),
            Self::KerberosPrincipal => "ACL entries for Kerberos principals, which are kept, but \
                                        apply only to a DIGEST-MD5 user of the same name"
                .into(),
            Self::OtherHash => format!("digest entries without a SHA-1 hash, {NO_EFFECT}"),
            Self::SaslUser => {
                "sasl entries, whose users must be in the JAAS file or ZooKeeper.SaslUsersFile"
                    .to_owned()
            }
            Self::Certificate => {
                "x509 entries, whose clients need secureClientPort (ZooKeeper.Tls)".to_owned()
            }
        }
    }
}

/// An ACL that nodes share.
struct SharedList {
    /// Keeps the address in use.
    _raw: RawAcl,
    acl: Acl,
    caveats: BTreeSet<Caveat>,
    node_count: usize,
    first_path: String,
}

/// Converts each shared ACL once. The work for a further node does not depend on the ACL's size.
#[derive(Default)]
pub(super) struct AclConverter {
    lists: Vec<SharedList>,
    indexes_by_address: HashMap<usize, usize>,
}

impl AclConverter {
    /// Converts the ACL of the node at `path`. The result never grants more than the original.
    pub(super) fn convert(&mut self, path: &str, raw: RawAcl) -> &Acl {
        let index = *self.indexes_by_address.entry(raw.as_ptr().addr()).or_insert_with(|| {
            let (acl, caveats) = convert_list(&raw);
            let first_path = excerpt(path);
            self.lists.push(SharedList { _raw: raw, acl, caveats, node_count: 0, first_path });
            self.lists.len() - 1
        });
        let list = &mut self.lists[index];
        list.node_count += 1;
        &list.acl
    }

    /// Describes the znodes that not everybody may read.
    pub(super) fn describe_unreadable(&self) -> Option<String> {
        let is_public = |entry: &AclEntry| {
            entry.id.scheme == AclScheme::World && entry.permissions.0 & Permissions::READ.0 != 0
        };
        let mut lists = self.lists.iter().filter(|list| {
            list.acl.entries().is_some_and(|entries| !entries.iter().any(is_public))
        });
        let nodes = pluralize(lists.clone().map(|list| list.node_count).sum::<usize>(), "znode");
        Some(format!("{nodes}, such as {}", lists.next()?.first_path))
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let mut affected: BTreeMap<&Caveat, (usize, &str)> = BTreeMap::new();
        for list in &self.lists {
            let mut counted = BTreeSet::new();
            for caveat in &list.caveats {
                let is_surplus = matches!(caveat, Caveat::Unsupported(_))
                    && affected.len() >= MAX_NAMED_SCHEMES
                    && !affected.contains_key(caveat);
                let caveat = if is_surplus { &Caveat::Unsupported(None) } else { caveat };
                if counted.insert(caveat) {
                    affected.entry(caveat).or_insert((0, &list.first_path)).0 += list.node_count;
                }
            }
        }
        affected.into_iter().map(|(caveat, (count, first_path))| {
            let nodes = pluralize(count, "znode");
            format!("{nodes}, such as {first_path}, with {}", caveat.description())
        })
    }
}

fn convert_list(raw: &RawAcl) -> (Acl, BTreeSet<Caveat>) {
    let entries = raw.iter().map(|entry| AclEntry {
        permissions: Permissions(entry.permissions.cast_unsigned()),
        id: ZkId::imported(&entry.scheme, &entry.id),
    });
    let entries: Vec<AclEntry> = entries.collect();
    let mut caveats: BTreeSet<Caveat> =
        entries.iter().filter_map(|it| Caveat::of(&it.id)).collect();
    if entries.is_empty() {
        caveats.insert(Caveat::Empty);
    }
    (Acl::new(entries), caveats)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::ZkIds;
    use zabkeeper_zookeeper::data_tree::RawAclEntry;

    fn raw_acl(scheme: &str, id: &str) -> RawAcl {
        [RawAclEntry { scheme: scheme.into(), id: id.into(), ..RawAclEntry::open() }].into()
    }

    #[test]
    fn lists_without_effect_grant_nothing_and_are_reported() {
        for (raw, warning) in [
            (RawAcl::default(), "an empty ACL"),
            (raw_acl("world", "somebody"), "scheme 'world'"),
            (raw_acl("ldap", "secret"), "scheme 'ldap'"),
            (raw_acl("sasl", "hbase/host@REALM"), "Kerberos"),
            (raw_acl("sasl", "kafka"), "SaslUsersFile"),
            (raw_acl("x509", "CN=a"), "ZooKeeper.Tls"),
            (raw_acl("digest", "alice:secret"), "SHA-1"),
        ] {
            let mut converter = AclConverter::default();
            assert!(
                !converter.convert("/a", raw.clone()).permits(&ZkIds::default(), Permissions::ALL)
            );
            converter.convert("/b", raw);
            let text: String = converter.warnings().collect();
            assert!(text.starts_with("2 znodes, such as /a, with "), "{text}");
            assert!(text.contains(warning) && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn a_shared_list_is_converted_once_and_each_node_is_counted_once() {
        let entries = (0..100).map(|number| raw_acl(&format!("scheme{number}"), "")[0].clone());
        let raw: RawAcl = entries.collect();
        let mut converter = AclConverter::default();
        for path in ["/a", "/b", "/c"] {
            converter.convert(path, raw.clone());
        }
        assert_eq!(converter.lists.len(), 1);
        let is_right = |text: &String| text.starts_with("3 znodes, such as /a");
        assert_eq!(converter.warnings().filter(is_right).count(), MAX_NAMED_SCHEMES + 1);
    }

    #[test]
    fn the_number_of_warnings_is_bounded() {
        let mut converter = AclConverter::default();
        for number in 0..100 {
            converter.convert("/a", raw_acl(&format!("scheme{number}"), ""));
        }
        assert_eq!(converter.warnings().count(), MAX_NAMED_SCHEMES + 1);
    }
}
