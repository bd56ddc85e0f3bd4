//! Valid input for the target `zookeeper_files`.

use crate::zookeeper_seeds::length_prefixed;
use zabkeeper_zookeeper::data_tree::{Owner, RawAclEntry};
use zabkeeper_zookeeper::files::load;
use zabkeeper_zookeeper::files::writer::{
    CreateTxn, LogWriter, MemoryFiles, Txn, TxnHeader, encode_txn, gzip, snappy, write_snapshot,
};

/// The snapshot is fuzzy: it contains more transactions than its name says.
const SNAPSHOT_ZXID: u8 = 3;
const TXNS_IN_SNAPSHOT: usize = 6;

/// Size of the checksum at the end of a snapshot, and of the mark after it.
const SEAL_BYTES: usize = 13;

fn create(path: &str, owner: Owner, parent_cversion: Option<i32>) -> Txn<'_> {
    let acl = vec![RawAclEntry::open()];
    Txn::Create(CreateTxn { path, data: Some(b"new"), acl, owner, parent_cversion })
}

fn txn_bodies() -> Vec<Vec<u8>> {
    let acl = vec![RawAclEntry { permissions: 1, scheme: "ip".into(), id: "10.0.0.1".into() }];
    let txns = [
        Txn::CreateSession { timeout_ms: 4000 },
        create("/a", Owner::Persistent, None),
        create("/a/e", Owner::Session(1), Some(1)),
        create("/b", Owner::Container, Some(2)),
        create("/b/t", Owner::Ttl(5000), Some(1)),
        Txn::SetAcl { path: "/a", acl, version: 1 },
        Txn::SetData { path: "/a", data: Some(b"more than the limit"), version: 1 },
        Txn::Multi(vec![
            Txn::Check { path: "/a", version: 1 },
            Txn::SetData { path: "/a", data: None, version: 2 },
            Txn::Delete { path: "/b/t" },
        ]),
        Txn::Multi(vec![Txn::Delete { path: "/b" }, Txn::Error { code: -101 }]),
        Txn::CloseSession { ephemeral_paths: Some(vec!["/a/e"]) },
    ];
    let encode = |(zxid, txn)| encode_txn(&TxnHeader { session: 1, zxid, time: 9 }, txn, None);
    (1..).zip(&txns).map(encode).collect()
}

fn write_log(bodies: &[Vec<u8>]) -> Vec<u8> {
    let mut log = LogWriter::new(Vec::new()).unwrap();
    for body in bodies {
        log.append_body(body).unwrap();
    }
    [log.into_inner(), vec![0; 20]].concat()
}

pub(crate) fn inputs() -> Vec<Vec<u8>> {
    let mut bodies = txn_bodies();
    let log = write_log(&bodies);
    let mut files = MemoryFiles::default();
    files.0.insert("log.1".into(), write_log(&bodies[..TXNS_IN_SNAPSHOT]));
    let snapshot = write_snapshot(&load(&files.names(), &files, 100, &mut |_| {}).unwrap().0);

    let join = |mode: u8, snapshot: &[u8], log: &[u8]| {
        let length = u16::try_from(snapshot.len()).unwrap().to_le_bytes();
        [&[mode, SNAPSHOT_ZXID], &length, snapshot, log].concat()
    };
    let unsealed = &snapshot[..snapshot.len() - SEAL_BYTES];
    let unframed =
        |bodies: &[Vec<u8>]| Vec::from_iter(bodies.iter().flat_map(|it| length_prefixed(it)));
    let one_epoch = unframed(&bodies);
    bodies.insert(TXNS_IN_SNAPSHOT, Vec::new());
    vec![
        join(0, &snapshot, &log),
        join(1, &gzip(&snapshot), &log),
        join(2, &snappy(&snapshot, 256), &log),
        join(3, unsealed, &one_epoch),
        join(4, unsealed, &unframed(&bodies)),
    ]
}
