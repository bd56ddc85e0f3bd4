//! Writes ZooKeeper's files. It checks nothing, so tests can also write files that contradict
//! themselves.

use super::compression::SNAPPY_MAGIC;
use super::input::{FORMAT_VERSION, FileOpener};
use super::log::{END_OF_RECORD, LOG_MAGIC};
use super::owner;
pub use super::snapshot::OPEN_ACL_KEY;
use super::snapshot::{END_MARK, SNAPSHOT_MAGIC};
pub use super::tree_digest::tree_digest;
use super::txn::DIGEST_VERSION;
pub use super::txn::{CreateTxn, Txn, TxnHeader};
use crate::data_tree::{DataTree, Owner, PersistedStat, RawAcl, RawAclEntry, Session};
use crate::jute::Writer;
use crate::opcode::Opcode;
use crate::records::FAILED_OP_TYPE;
use adler2::{Adler32, adler32_slice};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// The contents of files, by name.
#[derive(Clone, Default, Debug)]
pub struct MemoryFiles(pub BTreeMap<String, Vec<u8>>);

impl MemoryFiles {
    /// The names of all files.
    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

impl FileOpener for MemoryFiles {
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(self.0.get(name).ok_or(io::ErrorKind::NotFound)?.as_slice()))
    }
}

/// Writes a snapshot, node by node.
#[derive(Debug)]
pub struct SnapshotWriter<W> {
    output: W,
    checksum: Adler32,
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes everything before the nodes. The keys of `acls` begin with 1.
    pub fn new(output: W, sessions: &[Session], acls: &[RawAcl]) -> io::Result<Self> {
        let mut snapshot = Self { output, checksum: Adler32::new() };
        snapshot.write(|writer| {
            writer.raw(&SNAPSHOT_MAGIC).int(FORMAT_VERSION).long(-1).count(sessions.len());
            for session in sessions {
                writer.long(session.id).int(session.timeout_ms);
            }
            writer.count(acls.len());
            for (key, acl) in (1..).zip(acls) {
                write_acl(writer.long(key), acl);
            }
        })?;
        Ok(snapshot)
    }

    /// Writes a node. The root comes first, and each parent before its children.
    pub fn node(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl_key: i64,
        stat: &PersistedStat,
    ) -> io::Result<()> {
        self.write(|writer| {
            writer.string(if path == "/" { "" } else { path }).buffer(data).long(acl_key);
            writer.long(stat.czxid).long(stat.mzxid).long(stat.ctime).long(stat.mtime);
            writer.int(stat.version).int(stat.raw_cversion).int(stat.aversion);
            writer.long(owner::encode(stat.owner)).long(stat.pzxid);
        })
    }

    /// Ends the file as releases before 3.6 do.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_sealed(END_MARK)?;
        Ok(self.output)
    }

    /// Ends the file with an optional section, such as the last zxid.
    pub fn finish_with_trailer(mut self, trailer: &[u8]) -> io::Result<W> {
        self.write_sealed(END_MARK)?;
        self.write_sealed(trailer)?;
        Ok(self.output)
    }

    fn write_sealed(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_bytes(bytes)?;
        self.write_bytes(&u64::from(self.checksum.checksum()).to_be_bytes())?;
        self.write_bytes(END_MARK)
    }

    fn write(&mut self, write_fields: impl FnOnce(&mut Writer<'_>)) -> io::Result<()> {
        let mut bytes = Vec::new();
        write_fields(&mut Writer::new(&mut bytes));
        self.write_bytes(&bytes)
    }

    fn write_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.write_slice(bytes);
        self.output.write_all(bytes)
    }
}

/// A snapshot that looks complete, but that no release of ZooKeeper can load. It has a node whose
/// path is null, and ZooKeeper does not catch the resulting exception.
pub fn unloadable_snapshot() -> Vec<u8> {
    const DATA_ACL_AND_STAT: [u8; 72] = [0; 72];
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    writer.raw(&SNAPSHOT_MAGIC).int(FORMAT_VERSION).long(-1).count(0).count(0);
    writer.buffer(None).raw(&DATA_ACL_AND_STAT).raw(END_MARK);
    bytes
}

/// A snapshot of exactly this tree.
pub fn write_snapshot(tree: &DataTree) -> Vec<u8> {
    let mut acls: Vec<RawAcl> = tree.iter().map(|(_, node)| node.acl).collect();
    acls.sort();
    acls.dedup();
    let write = || {
        let mut writer = SnapshotWriter::new(Vec::new(), &Vec::from_iter(tree.sessions()), &acls)?;
        for (path, node) in tree.iter() {
            let acl_key = acls.partition_point(|acl| *acl <= node.acl) as i64;
            writer.node(path, node.data.as_deref(), acl_key, &node.stat)?;
        }
        writer.finish()
    };
    write().expect("a Vec accepts all writes")
}

/// The content of `snapshot.HEX.gz`.
pub fn gzip(snapshot: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(snapshot).and_then(|()| encoder.finish()).expect("a Vec accepts all writes")
}

/// The content of `snapshot.HEX.snappy`. ZooKeeper's blocks have 32 KiB.
pub fn snappy(snapshot: &[u8], block_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    writer.raw(&SNAPPY_MAGIC).int(1).int(1);
    for block in snapshot.chunks(block_bytes) {
        let block = snap::raw::Encoder::new().compress_vec(block).expect("a block is below 4 GiB");
        writer.buffer(Some(&block));
    }
    bytes
}

/// Writes a transaction log.
#[derive(Debug)]
pub struct LogWriter<W> {
    output: W,
}

impl<W: Write> LogWriter<W> {
    /// Writes the header of the file.
    pub fn new(mut output: W) -> io::Result<Self> {
        let mut header = Vec::new();
        Writer::new(&mut header).raw(&LOG_MAGIC).int(FORMAT_VERSION).long(0);
        output.write_all(&header)?;
        Ok(Self { output })
    }

    /// Writes a transaction without a digest.
    pub fn append(&mut self, header: &TxnHeader, txn: &Txn<'_>) -> io::Result<()> {
        self.append_body(&encode_txn(header, txn, None))
    }

    /// Writes a record with any content, such as the result of [`encode_txn`].
    pub fn append_body(&mut self, body: &[u8]) -> io::Result<()> {
        let mut record = Vec::new();
        let checksum = adler32_slice(body).into();
        Writer::new(&mut record).long(checksum).buffer(Some(body)).raw(&[END_OF_RECORD]);
        self.output.write_all(&record)
    }

    /// Returns the output. A log has no mark at its end.
    pub fn into_inner(self) -> W {
        self.output
    }
}

/// The body of a record. `digest` is the [`tree_digest`] after the transaction.
pub fn encode_txn(header: &TxnHeader, txn: &Txn<'_>, digest: Option<i64>) -> Vec<u8> {
    let mut body = Vec::new();
    let mut writer = Writer::new(&mut body);
    writer.long(header.session).int(0).long(header.zxid).long(header.time).int(type_code(txn));
    write_txn(&mut writer, txn);
    if let Some(digest) = digest {
        writer.int(DIGEST_VERSION).long(digest);
    }
    body
}

const fn type_code(txn: &Txn<'_>) -> i32 {
    let opcode = match txn {
        Txn::Create(CreateTxn { owner: Owner::Container, .. }) => Opcode::CreateContainer,
        Txn::Create(CreateTxn { owner: Owner::Ttl(_), .. }) => Opcode::CreateTtl,
        Txn::Create(_) => Opcode::Create,
        Txn::Delete { .. } => Opcode::Delete,
        Txn::SetData { .. } => Opcode::SetData,
        Txn::SetAcl { .. } => Opcode::SetAcl,
        Txn::Check { .. } => Opcode::Check,
        Txn::Multi(_) => Opcode::Multi,
        Txn::CreateSession { .. } => Opcode::CreateSession,
        Txn::CloseSession { .. } => Opcode::CloseSession,
        Txn::Error { .. } => return FAILED_OP_TYPE,
    };
    opcode.code()
}

fn write_txn(writer: &mut Writer<'_>, txn: &Txn<'_>) {
    match txn {
        Txn::Create(create) => write_create(writer, create),
        Txn::Delete { path } => {
            writer.string(path);
        }
        Txn::SetData { path, data, version } => {
            writer.string(path).buffer(*data).int(*version);
        }
        Txn::SetAcl { path, acl, version } => {
            write_acl(writer.string(path), acl);
            writer.int(*version);
        }
        Txn::Check { path, version } => {
            writer.string(path).int(*version);
        }
        Txn::Multi(operations) => {
            writer.count(operations.len());
            for operation in operations {
                writer.int(type_code(operation)).packet(|writer| write_txn(writer, operation));
            }
        }
        Txn::CreateSession { timeout_ms: number } | Txn::Error { code: number } => {
            writer.int(*number);
        }
        Txn::CloseSession { ephemeral_paths: None } => {}
        Txn::CloseSession { ephemeral_paths: Some(paths) } => {
            writer.count(paths.len());
            for path in paths {
                writer.string(path);
            }
        }
    }
}

fn write_create(writer: &mut Writer<'_>, create: &CreateTxn<'_>) {
    write_acl(writer.string(create.path).buffer(create.data), &create.acl);
    if matches!(create.owner, Owner::Persistent | Owner::Session(_)) {
        writer.bool(create.owner != Owner::Persistent);
    }
    if let Some(cversion) = create.parent_cversion {
        writer.int(cversion);
    }
    if let Owner::Ttl(millis) = create.owner {
        writer.long(millis);
    }
}

fn write_acl(writer: &mut Writer<'_>, acl: &[RawAclEntry]) {
    writer.count(acl.len());
    for entry in acl {
        writer.int(entry.permissions).string(&entry.scheme).string(&entry.id);
    }
}
