//! The reader of snapshots: sessions, a table of ACLs, the nodes, and a checksum.

use super::error::{FileError, Location, Problem};
use super::fuzzy_tree::{FuzzyTree, Value, parent_of};
use super::input::{FileOpener, Input, MAX_RECORD_BYTES};
use super::names::DataFile;
use super::report::{PROGRESS_INTERVAL_RECORDS, Progress};
use super::txn::{decode_acl_text, parse_path};
use super::{owner, zxid};
use crate::data_tree::{AclIndex, Owner, PersistedStat, RawAclEntry};
use crate::records::MIN_ACL_ENTRY_BYTES;
use adler2::Adler32;
use std::collections::BTreeMap;

pub(super) const SNAPSHOT_MAGIC: [u8; 4] = *b"ZKSN";

/// The key of the open ACL, which need not be in a snapshot's table.
pub const OPEN_ACL_KEY: i64 = -1;

/// The string `/` with its length. It follows the nodes, and each checksum.
pub(super) const END_MARK: &[u8] = b"\0\0\0\x01/";

const SEAL_BYTES: usize = size_of::<i64>() + END_MARK.len();

/// The sizes of the optional sections after the first seal, which both begin with a zxid: the
/// digest (since 3.6), and the last zxid (since 3.9).
const TRAILER_SIZES_BYTES: [usize; 2] = [20, 8];

/// Maximum size of a path or an ACL.
const MAX_METADATA_BYTES: usize = 16 << 20;

/// The content of a snapshot.
pub(super) struct Snapshot {
    pub(super) tree: FuzzyTree,
    /// The newest transaction that has left a trace in the file. The logs must reach it.
    pub(super) newest_zxid: i64,
    pub(super) newest_zxid_location: Location,
}

pub(super) fn read_snapshot(
    opener: &dyn FileOpener,
    file: DataFile<'_>,
    max_value_bytes: usize,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Snapshot, FileError> {
    read_nodes(opener, file, max_value_bytes, |_| true, progress)
}

/// Like [`read_snapshot`], but keeps only some nodes. These must include their parents.
pub(super) fn read_nodes(
    opener: &dyn FileOpener,
    file: DataFile<'_>,
    max_value_bytes: usize,
    is_wanted: fn(&str) -> bool,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Snapshot, FileError> {
    let input = Input::open(opener, file)?.with_checksum();
    let snapshot = Snapshot {
        tree: FuzzyTree::new(max_value_bytes),
        newest_zxid: 0,
        newest_zxid_location: input.location(),
    };
    let mut reader =
        SnapshotReader { input, file_zxid: file.zxid, snapshot, acls: BTreeMap::new() };
    reader.input.file_header(SNAPSHOT_MAGIC)?;
    reader.read_sessions()?;
    reader.read_acls()?;
    let mut buffers = NodeBuffers::default();
    while reader.input.peek(END_MARK.len())? != END_MARK {
        let nodes = reader.snapshot.tree.tree.len();
        if (nodes as u64).is_multiple_of(PROGRESS_INTERVAL_RECORDS) {
            progress(Progress { file: file.name, nodes, transactions: 0 });
        }
        reader.read_node(&mut buffers, is_wanted)?;
    }
    reader.read_seal()?;
    reader.read_trailer()?;
    Ok(reader.snapshot)
}

struct SnapshotReader<'a> {
    input: Input<'a>,
    file_zxid: i64,
    snapshot: Snapshot,
    acls: BTreeMap<i64, AclIndex>,
}

#[derive(Default)]
struct NodeBuffers {
    path: String,
    data: Vec<u8>,
    /// The parent of the previous node, which saves a search for each sibling.
    known_parent: String,
}

impl SnapshotReader<'_> {
    fn read_sessions(&mut self) -> Result<(), FileError> {
        for _ in 0..self.read_count(MAX_RECORD_BYTES / (size_of::<i64>() + size_of::<i32>()))? {
            let id = self.input.long()?;
            self.snapshot.tree.tree.sessions.insert(id, self.input.int()?);
        }
        Ok(())
    }

    fn read_acls(&mut self) -> Result<(), FileError> {
        for _ in 0..self.read_count(MAX_RECORD_BYTES / MIN_ACL_ENTRY_BYTES)? {
            let key = self.input.long()?;
            let mut entries = Vec::new();
            for _ in 0..self.read_count(MAX_METADATA_BYTES / MIN_ACL_ENTRY_BYTES)? {
                entries.push(RawAclEntry {
                    permissions: self.input.int()?,
                    scheme: decode_acl_text(self.read_text()?),
                    id: decode_acl_text(self.read_text()?),
                });
            }
            self.acls.insert(key, self.snapshot.tree.tree.intern_acl(&entries));
        }
        self.acls.insert(OPEN_ACL_KEY, self.snapshot.tree.tree.intern_acl(&[RawAclEntry::open()]));
        Ok(())
    }

    fn read_node(
        &mut self,
        buffers: &mut NodeBuffers,
        is_wanted: fn(&str) -> bool,
    ) -> Result<(), FileError> {
        let location = self.input.location();
        let NodeBuffers { path, data, known_parent } = buffers;
        parse_path(self.read_text()?).map_err(|it| location.error(it))?.clone_into(path);
        let value = self.read_value(data)?;
        let acl = self.acls.get(&self.input.long()?).copied();
        let stat = self.read_stat()?;

        if !is_wanted(path) {
            return Ok(());
        }
        let tree = &mut self.snapshot.tree;
        let parent = parent_of(path);
        if path != "/" && parent != known_parent {
            if !tree.tree.nodes.contains_key(parent) {
                return Err(location.error(Problem::Orphan { path: path.clone() }));
            }
            parent.clone_into(known_parent);
        }
        let is_ephemeral_root = path == "/" && stat.owner != Owner::Persistent;
        if is_ephemeral_root || !tree.restore_node(path, value, acl, &stat, &location) {
            return Err(location.error(Problem::Malformed("the list of nodes")));
        }
        // This node's mzxid is the version of the configuration, which needs no transaction.
        if path != "/zookeeper/config" {
            self.note_zxid(stat.czxid.max(stat.mzxid).max(stat.pzxid), location);
        }
        Ok(())
    }

    fn read_value<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Result<Value<'b>, FileError> {
        match self.read_length(MAX_RECORD_BYTES)? {
            None => Ok(Value::Data(None)),
            Some(bytes) if bytes > self.snapshot.tree.max_value_bytes => {
                self.input.skip(bytes)?;
                Ok(Value::Oversized { bytes })
            }
            Some(bytes) => {
                self.input.take(bytes)?.clone_into(buffer);
                Ok(Value::Data(Some(buffer)))
            }
        }
    }

    fn read_stat(&mut self) -> Result<PersistedStat, FileError> {
        Ok(PersistedStat {
            czxid: self.input.long()?,
            mzxid: self.input.long()?,
            ctime: self.input.long()?,
            mtime: self.input.long()?,
            version: self.input.int()?,
            raw_cversion: self.input.int()?,
            aversion: self.input.int()?,
            owner: owner::decode(self.input.long()?),
            pzxid: self.input.long()?,
        })
    }

    fn read_seal(&mut self) -> Result<(), FileError> {
        if self.snapshot.tree.tree.is_empty() {
            return Err(self.input.location().error(Problem::Malformed("the list of nodes")));
        }
        self.input.skip(END_MARK.len())?;
        let location = self.input.location();
        let checksum = self.input.checksum();
        if !starts_with_seal(self.input.take(SEAL_BYTES)?, checksum) {
            return Err(location.error(Problem::WrongChecksum));
        }
        Ok(())
    }

    /// The zxid in a trailer also reveals deletions that happened while the file was written. The
    /// tree is complete without it, so a damaged trailer is ignored.
    fn read_trailer(&mut self) -> Result<(), FileError> {
        let location = self.input.location();
        let checksum_before = self.input.checksum();
        if let Err(error) = self.input.peek(TRAILER_SIZES_BYTES[0] + SEAL_BYTES)
            && matches!(error.problem, Problem::Io(_))
        {
            return Err(error);
        }
        let has_trailer = TRAILER_SIZES_BYTES.iter().any(|size| {
            self.input.buffered().split_at_checked(*size).is_some_and(|(trailer, rest)| {
                let mut checksum = checksum_before;
                checksum.write_slice(trailer);
                starts_with_seal(rest, checksum)
            })
        });
        if has_trailer {
            let last_zxid = self.input.long()?;
            if !zxid::is_epoch_start(last_zxid) {
                self.note_zxid(last_zxid, location);
            }
        }
        Ok(())
    }

    fn note_zxid(&mut self, zxid: i64, location: Location) {
        // No log has the start of an epoch, so the name of the snapshot must cover it.
        let needs_log = !zxid::is_epoch_start(zxid) || zxid > self.file_zxid;
        if zxid > self.snapshot.newest_zxid && needs_log {
            self.snapshot.newest_zxid = zxid;
            self.snapshot.newest_zxid_location = location;
        }
    }

    fn read_text(&mut self) -> Result<&[u8], FileError> {
        let length = self.read_count(MAX_METADATA_BYTES)?;
        self.input.take(length)
    }

    fn read_count(&mut self, limit: usize) -> Result<usize, FileError> {
        Ok(self.read_length(limit)?.unwrap_or(0))
    }

    /// `None` is null.
    fn read_length(&mut self, limit: usize) -> Result<Option<usize>, FileError> {
        let declared = self.input.int()?;
        match usize::try_from(declared) {
            Ok(length) if length <= limit => Ok(Some(length)),
            _ if declared == -1 => Ok(None),
            _ => {
                let mut location = self.input.location();
                location.offset -= size_of::<i32>() as u64;
                Err(location.error(Problem::ImpossibleLength(declared)))
            }
        }
    }
}

fn starts_with_seal(bytes: &[u8], checksum: Adler32) -> bool {
    let expected = u64::from(checksum.checksum()).to_be_bytes();
    bytes.strip_prefix(&expected).is_some_and(|rest| rest.starts_with(END_MARK))
}
