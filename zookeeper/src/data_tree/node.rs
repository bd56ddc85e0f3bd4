//! A znode as ZooKeeper stores it.

use std::fmt;
use std::sync::Arc;

/// An entry of an ACL, with any scheme. Nothing has validated it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RawAclEntry {
    /// ZooKeeper's permission bits.
    pub permissions: i32,
    /// The scheme, such as `world` or `digest`.
    pub scheme: String,
    /// The identity within the scheme.
    pub id: String,
}

impl RawAclEntry {
    /// The entry that gives everybody all permissions.
    pub fn open() -> Self {
        Self { permissions: 0b1_1111, scheme: "world".into(), id: "anyone".into() }
    }
}

impl fmt::Debug for RawAclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A digest is an unsalted hash of a password.
        match self.id.split_once(':').filter(|_| self.scheme == "digest") {
            Some((user, _)) => write!(f, "digest:{user}:x:{}", self.permissions),
            None => write!(f, "{}:{}:{}", self.scheme, self.id, self.permissions),
        }
    }
}

/// An ACL. The nodes of a tree share equal ones.
pub type RawAcl = Arc<[RawAclEntry]>;

/// What ends the life of a node, apart from a delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Owner {
    /// Nothing.
    #[default]
    Persistent,
    /// The end of the session with this id.
    Session(i64),
    /// The deletion of its last child.
    Container,
    /// This many milliseconds without a change, if it has no children.
    Ttl(i64),
}

/// The part of a Stat that ZooKeeper stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs, reason = "ZooKeeper defines the fields")]
pub struct PersistedStat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    /// The number of children ever created, which is also the next sequence number. Clients see
    /// twice this number, minus the number of children.
    pub raw_cversion: i32,
    pub aversion: i32,
    pub owner: Owner,
    pub pzxid: i64,
}

/// A znode without its path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataNode {
    /// The value. `None` is null, which differs from an empty value.
    pub data: Option<Vec<u8>>,
    /// The access control list.
    pub acl: RawAcl,
    /// The versions, zxids and times.
    pub stat: PersistedStat,
}
