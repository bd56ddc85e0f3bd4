//! Large values, huge lengths, and files that expand too much.

use crate::directory::*;
use flate2::{Compress, Compression, FlushCompress};
use zabkeeper_zookeeper::data_tree::DataNode;
use zabkeeper_zookeeper::files::load;
use zabkeeper_zookeeper::files::writer::{MemoryFiles, Txn, gzip, snappy, write_snapshot};

/// The offset of the length of the root's data in a snapshot without sessions and ACLs.
const ROOT_DATA_OFFSET: usize = 28;

fn with_snapshot(name: &str, bytes: Vec<u8>) -> MemoryFiles {
    files([(name, bytes), ("log.5", idle_log([5]))])
}

/// A snapshot up to the length of the root's data.
fn snapshot_start(data_length: i32) -> Vec<u8> {
    let mut bytes = empty_snapshot()[..FILE_HEADER_BYTES].to_vec();
    bytes.resize(ROOT_DATA_OFFSET, 0);
    bytes.extend(data_length.to_be_bytes());
    bytes
}

#[test]
fn only_oversized_values_in_the_final_tree_are_errors() {
    let big = vec![1; MAX_VALUE_BYTES + 1];
    let mut tree = new_tree();
    tree.insert_node("/a", DataNode { data: Some(big.clone()), ..node() });
    tree.insert_node("/b", DataNode { data: Some(big[1..].to_vec()), ..node() });
    let directory =
        |txns: &[Txn<'_>]| files([("snapshot.0", write_snapshot(&tree)), ("log.1", log(1, txns))]);

    let both = directory(&[set_data("/b", &big, 1)]);
    assert_error(&both, "values with more than 100000 bytes: 2. Delete or shorten them");
    assert_error(&both, "\"/a\" has 100001 bytes (snapshot.0, offset 135)");
    assert_error(&both, "\"/b\" has 100001 bytes (log.1, offset 16)");
    for repair in [set_data("/a", b"", 1), Txn::Delete { path: "/a" }] {
        assert_eq!(
            load_tree(&directory(std::slice::from_ref(&repair))).node("/b"),
            tree.node("/b")
        );
        let shortened = directory(&[set_data("/b", &big, 1), set_data("/b", b"x", 2), repair]);
        assert_eq!(load_tree(&shortened).node("/b").unwrap().data.unwrap(), b"x");
    }
}

#[test]
fn huge_lengths_fail_at_once() {
    for length in [i32::MAX, -2] {
        let expected = |offset| format!("offset {offset}: a length of {length} is impossible");
        // The counts of sessions and ACLs, and the lengths of a path and its data.
        for offset in (FILE_HEADER_BYTES..=ROOT_DATA_OFFSET).step_by(4) {
            let bytes = [&snapshot_start(0)[..offset], &length.to_be_bytes()].concat();
            assert_error(&with_snapshot("snapshot.4", bytes), &expected(offset));
        }
        let mut bytes = idle_log([1]);
        bytes[24..28].copy_from_slice(&length.to_be_bytes());
        assert_error(&with_log(bytes), &expected(FILE_HEADER_BYTES));

        for txn in [Txn::Multi(vec![]), Txn::CloseSession { ephemeral_paths: Some(vec![]) }] {
            let mut body = body(1, &txn);
            body[32..].copy_from_slice(&length.to_be_bytes());
            assert_error(&with_log(log_of_bodies([body])), "the transaction is malformed");
        }
    }
    let cut = with_snapshot("snapshot.4", snapshot_start(200 << 20));
    assert_error(&cut, "snapshot.4, offset 32: the file ends too early");
}

#[test]
fn snappy_blocks_are_bounded() {
    let header = snappy(&[], 1);
    let expands_to_4_gib = [0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 0x0f];
    for block in [&[0xff; 4][..], &expands_to_4_gib] {
        let files = with_snapshot("snapshot.4.snappy", [&header, block].concat());
        assert_error(&files, "a block claims to have 4294967295 bytes");
    }
}

#[test]
fn a_gzip_bomb_is_not_read_to_its_end() {
    const GZIP_HEADER_BYTES: usize = 10;
    // After a full flush, a part does not depend on earlier ones, so it can be repeated.
    let deflate = |bytes: &[u8]| {
        let mut part = Vec::with_capacity(bytes.len() + 100);
        let mut compressor = Compress::new(Compression::best(), false);
        compressor.compress_vec(bytes, &mut part, FlushCompress::Full).unwrap();
        part
    };
    let mut bomb = gzip(&[])[..GZIP_HEADER_BYTES].to_vec();
    bomb.extend(deflate(&snapshot_start(200 << 20)));
    bomb.extend(deflate(&vec![0; 1 << 20]).repeat(200));
    let error = try_load(&with_snapshot("snapshot.4.gz", bomb)).unwrap_err();
    assert!(error.to_string().contains("expands far more than usual"), "{error}");
    assert!(error.location.unwrap().offset < 64 << 20);
}

#[test]
fn progress_is_reported_within_large_files() {
    let mut tree = new_tree();
    for number in 0..5000 {
        tree.insert_node(format!("/{number}"), node());
    }
    let files = files([
        ("snapshot.0.snappy", snappy(&write_snapshot(&tree), 32 << 10)),
        ("log.1", idle_log(1..=5000)),
    ]);
    let mut reports = Vec::new();
    load(&files.names(), &files, 0, &mut |progress| {
        reports.push(format!("{} {} {}", progress.file, progress.nodes, progress.transactions));
    })
    .unwrap();
    let expected =
        ["snapshot.0.snappy 0 0", "snapshot.0.snappy 4096 0", "log.1 5003 0", "log.1 5003 4096"];
    assert_eq!(reports, expected);
}
