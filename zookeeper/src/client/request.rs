//! The requests that follow the handshake.

use crate::jute::Writer;
use crate::opcode::Opcode;
use crate::records::{CreateFlags, write_end_of_multi, write_op_header};
use zabkeeper_tree::api::Permissions;

/// An entry of an ACL, as it appears in a packet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct AclItem {
    pub permissions: Permissions,
    pub scheme: String,
    pub id: String,
}

impl AclItem {
    /// Creates an entry.
    pub fn new(permissions: Permissions, scheme: &str, id: &str) -> Self {
        Self { permissions, scheme: scheme.into(), id: id.into() }
    }

    /// The entry that gives all permissions to `world:anyone`.
    pub fn open() -> Self {
        Self::new(Permissions::ALL, "world", "anyone")
    }
}

/// A request with any of the four opcodes that create a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Create {
    pub opcode: Opcode,
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<AclItem>,
    /// The code of a [`CreateFlags`].
    pub flags: i32,
    /// Only sent with [`Opcode::CreateTtl`].
    pub ttl_millis: i64,
}

impl Create {
    /// A create with the open ACL, and the oldest opcode that supports the flags.
    pub fn new(path: impl Into<String>, data: Option<Vec<u8>>, flags: CreateFlags) -> Self {
        let opcode = match flags {
            CreateFlags::Container => Opcode::CreateContainer,
            CreateFlags::Ttl | CreateFlags::TtlSequential => Opcode::CreateTtl,
            _ => Opcode::Create,
        };
        let acl = vec![AclItem::open()];
        Self { opcode, path: path.into(), data, acl, flags: flags.code(), ttl_millis: 0 }
    }
}

/// The watches that a client restores after a reconnect. As in Java's client, the opcode is
/// setWatches2 only if there are persistent or recursive watches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct SetWatches {
    pub last_zxid_seen: i64,
    pub data: Vec<String>,
    pub exists: Vec<String>,
    pub children: Vec<String>,
    pub persistent: Vec<String>,
    pub recursive: Vec<String>,
}

/// A request, or an operation of a multi or multiRead. Data is `None` if it is null. `watch_type`
/// is the number of a [`ZkWatchFilter`](zabkeeper_tree::api::ZkWatchFilter).
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "ZooKeeper defines the requests")]
pub enum Request {
    Create(Create),
    Delete { path: String, version: i32 },
    Exists { path: String, watch: bool },
    GetData { path: String, watch: bool },
    SetData { path: String, data: Option<Vec<u8>>, version: i32 },
    GetAcl { path: String },
    SetAcl { path: String, acl: Vec<AclItem>, version: i32 },
    GetChildren { path: String, watch: bool },
    GetChildren2 { path: String, watch: bool },
    Sync { path: String },
    Ping,
    Check { path: String, version: i32 },
    Multi(Vec<Self>),
    MultiRead(Vec<Self>),
    CheckWatches { path: String, watch_type: i32 },
    RemoveWatches { path: String, watch_type: i32 },
    Auth { scheme: String, credentials: Vec<u8> },
    Sasl { token: Vec<u8> },
    SetWatches(SetWatches),
    GetEphemerals { prefix: String },
    GetAllChildrenNumber { path: String },
    AddWatch { path: String, is_recursive: bool },
    WhoAmI,
    CloseSession,
}

impl Request {
    /// The opcode, which [`Response::decode`](super::Response::decode) needs.
    pub const fn opcode(&self) -> Opcode {
        match self {
            Self::Create(create) => create.opcode,
            Self::Delete { .. } => Opcode::Delete,
            Self::Exists { .. } => Opcode::Exists,
            Self::GetData { .. } => Opcode::GetData,
            Self::SetData { .. } => Opcode::SetData,
            Self::GetAcl { .. } => Opcode::GetAcl,
            Self::SetAcl { .. } => Opcode::SetAcl,
            Self::GetChildren { .. } => Opcode::GetChildren,
            Self::GetChildren2 { .. } => Opcode::GetChildren2,
            Self::Sync { .. } => Opcode::Sync,
            Self::Ping => Opcode::Ping,
            Self::Check { .. } => Opcode::Check,
            Self::Multi(_) => Opcode::Multi,
            Self::MultiRead(_) => Opcode::MultiRead,
            Self::CheckWatches { .. } => Opcode::CheckWatches,
            Self::RemoveWatches { .. } => Opcode::RemoveWatches,
            Self::Auth { .. } => Opcode::Auth,
            Self::Sasl { .. } => Opcode::Sasl,
            Self::SetWatches(it) if it.persistent.is_empty() && it.recursive.is_empty() => {
                Opcode::SetWatches
            }
            Self::SetWatches(_) => Opcode::SetWatches2,
            Self::GetEphemerals { .. } => Opcode::GetEphemerals,
            Self::GetAllChildrenNumber { .. } => Opcode::GetAllChildrenNumber,
            Self::AddWatch { .. } => Opcode::AddWatch,
            Self::WhoAmI => Opcode::WhoAmI,
            Self::CloseSession => Opcode::CloseSession,
        }
    }

    /// Appends the packet, with its length.
    pub fn encode(&self, xid: i32, output: &mut Vec<u8>) {
        Writer::new(output).packet(|writer| {
            writer.int(xid).int(self.opcode().code());
            self.write_record(writer);
        });
    }

    fn write_record(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Create(create) => write_create(writer, create),
            Self::Delete { path, version } | Self::Check { path, version } => {
                writer.string(path).int(*version);
            }
            Self::Exists { path, watch }
            | Self::GetData { path, watch }
            | Self::GetChildren { path, watch }
            | Self::GetChildren2 { path, watch } => {
                writer.string(path).bool(*watch);
            }
            Self::SetData { path, data, version } => {
                writer.string(path).buffer(data.as_deref()).int(*version);
            }
            Self::GetAcl { path }
            | Self::Sync { path }
            | Self::GetAllChildrenNumber { path }
            | Self::GetEphemerals { prefix: path } => {
                writer.string(path);
            }
            Self::SetAcl { path, acl, version } => {
                write_acl(writer.string(path), acl);
                writer.int(*version);
            }
            Self::Multi(ops) | Self::MultiRead(ops) => {
                for op in ops {
                    write_op_header(writer, op.opcode().code(), -1);
                    op.write_record(writer);
                }
                write_end_of_multi(writer);
            }
            Self::CheckWatches { path, watch_type } | Self::RemoveWatches { path, watch_type } => {
                writer.string(path).int(*watch_type);
            }
            Self::Auth { scheme, credentials } => {
                writer.int(0).string(scheme).buffer(Some(credentials));
            }
            Self::Sasl { token } => {
                writer.buffer(Some(token));
            }
            Self::SetWatches(watches) => write_set_watches(writer, self.opcode(), watches),
            Self::AddWatch { path, is_recursive } => {
                writer.string(path).int(i32::from(*is_recursive));
            }
            Self::Ping | Self::WhoAmI | Self::CloseSession => {}
        }
    }
}

fn write_create(writer: &mut Writer<'_>, create: &Create) {
    writer.string(&create.path).buffer(create.data.as_deref());
    write_acl(writer, &create.acl);
    writer.int(create.flags);
    if create.opcode == Opcode::CreateTtl {
        writer.long(create.ttl_millis);
    }
}

fn write_acl(writer: &mut Writer<'_>, acl: &[AclItem]) {
    writer.count(acl.len());
    for item in acl {
        writer.int(item.permissions.0.cast_signed()).string(&item.scheme).string(&item.id);
    }
}

fn write_set_watches(writer: &mut Writer<'_>, opcode: Opcode, watches: &SetWatches) {
    let SetWatches { last_zxid_seen, data, exists, children, persistent, recursive } = watches;
    let lists: &[&Vec<String>] = match opcode {
        Opcode::SetWatches2 => &[data, exists, children, persistent, recursive],
        _ => &[data, exists, children],
    };
    writer.long(*last_zxid_seen);
    for paths in lists {
        writer.count(paths.len());
        for path in *paths {
            writer.string(path);
        }
    }
}
