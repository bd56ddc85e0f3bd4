//! What a server shows of one node.

use super::connection::Reply;
use std::fmt;
use zabkeeper_tree::api::{Permissions, ZkError, ZkStat};
use zabkeeper_zookeeper::client::{AclItem, Request, Response};

/// The subtree that each server maintains for itself.
pub(super) const SYSTEM_PATH: &str = "/zookeeper";

pub(crate) const CREDENTIALS_REMEDY: &str = "give the credentials of the super user, or of a \
    user with READ and ADMIN on these nodes, with --digest-file, --sasl-file or --tls-cert";

const NO_NODE: i32 = ZkError::NoNode.code();
const NO_AUTH: i32 = ZkError::NoAuth.code();

#[derive(Debug)]
pub(crate) enum NodeRead {
    Found(RemoteNode),
    Missing,
    Unreadable(Unreadable),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RemoteNode {
    /// `None` if it is null.
    pub(crate) data: Option<Vec<u8>>,
    pub(crate) acl: Vec<AclItem>,
    pub(crate) stat: ZkStat,
    /// True for the server's root, whose Stat counts `/zookeeper`.
    pub(crate) has_system_child: bool,
    /// Without `/zookeeper`. A walk takes them out.
    pub(crate) children: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    PermissionDenied,
    MaskedAcl,
    InvalidReply,
    ErrorCode(i32),
}

impl Unreadable {
    pub(crate) const fn needs_credentials(self) -> bool {
        matches!(self, Self::PermissionDenied | Self::MaskedAcl)
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PermissionDenied => f.write_str("permission denied"),
            Self::MaskedAcl => f.write_str("masked ACL"),
            Self::InvalidReply => f.write_str("invalid reply"),
            Self::ErrorCode(code) => write!(f, "error {code}"),
        }
    }
}

/// Every release since ZooKeeper 3.4 knows these requests.
pub(super) fn node_requests(path: &str) -> [Request; 3] {
    [
        Request::GetData { path: path.into(), watch: false },
        Request::GetAcl { path: path.into() },
        Request::GetChildren2 { path: path.into(), watch: false },
    ]
}

impl NodeRead {
    /// Combines the replies to [`node_requests`]. The node may change between them, so each field
    /// of the Stat comes from the reply that it describes.
    pub(super) fn from_replies(path: &str, replies: [Reply; 3]) -> Self {
        let [
            Ok(Response::Data(data, data_stat)),
            Ok(Response::Acl(acl, acl_stat)),
            Ok(Response::Children(mut children, Some(children_stat))),
        ] = replies
        else {
            return Self::from_failed_replies(&replies);
        };
        if data_stat.czxid != children_stat.czxid {
            // It was deleted and created again, so the ACL may not be the one of this data.
            return Self::Missing;
        }
        if children.iter().any(|name| name.is_empty() || name.contains('/')) {
            return Self::Unreadable(Unreadable::InvalidReply);
        }
        let listed_children = children.len();
        if path == "/" {
            children.retain(|name| name != &SYSTEM_PATH[1..]);
        }
        let stat = ZkStat {
            aversion: acl_stat.aversion,
            cversion: children_stat.cversion,
            num_children: children_stat.num_children,
            pzxid: children_stat.pzxid,
            ..data_stat
        };
        let has_system_child = children.len() < listed_children;
        Self::Found(RemoteNode { data, acl, stat, has_system_child, children })
    }

    fn from_failed_replies(replies: &[Reply]) -> Self {
        let first_error = replies.iter().find_map(|reply| match reply {
            Ok(Response::Error(code)) => Some(*code),
            _ => None,
        });
        match first_error {
            Some(NO_NODE) => Self::Missing,
            Some(NO_AUTH) => Self::Unreadable(Unreadable::PermissionDenied),
            Some(code) => Self::Unreadable(Unreadable::ErrorCode(code)),
            None => Self::Unreadable(Unreadable::InvalidReply),
        }
    }

    pub(crate) const fn found(&self) -> Option<&RemoteNode> {
        match self {
            Self::Found(node) => Some(node),
            Self::Missing | Self::Unreadable(_) => None,
        }
    }

    /// The reason why a part of the node is unknown.
    pub(crate) fn unreadable(&self) -> Option<Unreadable> {
        match self {
            Self::Found(node) => node.has_masked_acl().then_some(Unreadable::MaskedAcl),
            Self::Missing => None,
            Self::Unreadable(reason) => Some(*reason),
        }
    }

    pub(crate) fn is_ephemeral(&self) -> bool {
        self.found().is_some_and(|node| node.stat.ephemeral_owner != 0)
    }
}

impl RemoteNode {
    /// A server replaces every hash by `x` for a client without ADMIN. An ACL can also really
    /// contain such an id, which is evident if another hash is visible, or if everybody has ADMIN.
    pub(crate) fn has_masked_acl(&self) -> bool {
        let mut digests = self.acl.iter().filter(|item| item.scheme == "digest").peekable();
        let grants_admin_to_anyone = |item: &AclItem| {
            item.scheme == "world" && item.permissions.intersects(Permissions::ADMIN)
        };
        digests.peek().is_some()
            && digests.all(|item| item.id.ends_with(":x"))
            && !self.acl.iter().any(grants_admin_to_anyone)
    }
}

/// The raw cversion, which is the next sequence number. Clients see twice this number minus the
/// children, wrapped to 32 bits. This also holds for the root, with `/zookeeper` as a child.
pub(crate) const fn child_creations(stat: &ZkStat) -> i32 {
    (stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn read_with(path: &str, stats: [ZkStat; 3], children: &[&str]) -> NodeRead {
        let names = children.iter().map(|&name| name.to_owned()).collect();
        let replies = [
            Response::Data(None, stats[0]),
            Response::Acl(vec![AclItem::open()], stats[1]),
            Response::Children(names, Some(stats[2])),
        ];
        NodeRead::from_replies(path, replies.map(Ok))
    }

    #[test]
    fn a_node_that_changes_between_the_replies_stays_consistent() {
        let first = ZkStat { czxid: 5, ..ZkStat::default() };
        let second = ZkStat { aversion: 1, version: 1, ..first };
        let third = ZkStat { cversion: 1, num_children: 1, pzxid: 9, ..second };
        let read = read_with("/a", [first, second, third], &["b"]);
        assert_eq!(read.found().unwrap().stat, ZkStat { version: 0, ..third });
        let recreated = ZkStat { czxid: 8, ..first };
        assert_matches!(read_with("/a", [first, recreated, recreated], &[]), NodeRead::Missing);
    }

    #[test]
    fn only_the_root_has_a_system_child_and_names_cannot_lead_elsewhere() {
        let read = |path, name| read_with(path, [ZkStat::default(); 3], &[name]);
        assert!(read("/", "zookeeper").found().unwrap().children.is_empty());
        assert_eq!(read("/a", "zookeeper").found().unwrap().children, ["zookeeper"]);
        for name in ["", "b/c"] {
            assert_eq!(read("/", name).unreadable(), Some(Unreadable::InvalidReply));
        }
    }

    #[test]
    fn an_acl_is_masked_unless_it_shows_that_the_client_has_admin() {
        let masked = AclItem::new(Permissions::ALL, "digest", "user:x");
        let visible = AclItem::new(Permissions::ALL, "digest", "user:aGFzaA==");
        let reader = AclItem::new(Permissions::READ, "world", "anyone");
        let is_masked = |acl| RemoteNode { acl, ..RemoteNode::default() }.has_masked_acl();
        assert!(is_masked(vec![masked.clone(), reader.clone()]));
        assert!(!is_masked(vec![masked.clone(), visible]));
        assert!(!is_masked(vec![masked, AclItem::open()]));
        assert!(!is_masked(vec![reader]));
    }

    #[test]
    fn creations_are_recovered_for_the_root_and_after_the_version_has_wrapped() {
        let creations = |cversion, num_children| {
            child_creations(&ZkStat { cversion, num_children, ..ZkStat::default() })
        };
        assert_eq!([creations(-1, 1), creations(0, 2), creations(5, 1)], [0, 1, 3]);
        assert_eq!(creations(i32::MAX.wrapping_mul(2) - 3, 3), i32::MAX);
    }
}
