//! Intact files that do or do not form a complete history.

use crate::directory::*;
use zabkeeper_zookeeper::data_tree::{DataTree, RawAclEntry};
use zabkeeper_zookeeper::files::last_zxid;
use zabkeeper_zookeeper::files::writer::{
    MemoryFiles, OPEN_ACL_KEY, SnapshotWriter, Txn, TxnHeader, encode_txn, tree_digest,
    write_snapshot,
};

#[track_caller]
fn assert_last_zxid(files: &MemoryFiles, expected: i64) {
    assert_eq!(load_tree(files).last_zxid(), expected);
    assert_eq!(last_zxid(&files.names(), files).unwrap(), expected);
}

#[test]
fn files_are_ordered_by_number_and_old_logs_are_not_read() {
    let files = files([
        ("data/snapshot.9", Vec::new()),
        ("data/snapshot.10", empty_snapshot()),
        ("data/currentEpoch", b"1".to_vec()),
        ("logs/log.1", b"damaged".to_vec()),
        ("logs/log.f", idle_log(0xf..=0x11)),
        ("logs/log.12", idle_log([0x12])),
        ("logs/log.12.gz", Vec::new()),
    ]);
    let (_, report) = try_load(&files).unwrap();
    assert_eq!(report.snapshot.as_deref(), Some("data/snapshot.10"));
    assert_eq!(report.logs, ["logs/log.f", "logs/log.12"]);
    assert_eq!(report.transactions, 2);
    assert_last_zxid(&files, 0x12);
    assert_notes(&files, &["ignored logs/log.12.gz"]);
}

#[test]
fn a_directory_needs_a_log() {
    assert_error(&files([("myid", Vec::new())]), "there is no snapshot and no transaction log");
    let mut files = files([("snapshot.f", empty_snapshot())]);
    assert_error(&files, "no transaction log such as log.10");
    files.0.insert("log.10".into(), Vec::new());
    assert_last_zxid(&files, 0xf);
}

#[test]
fn gaps_are_errors() {
    let gap =
        format!("log.1, offset {}: transactions are missing between zxids 0x2 and", idle_offset(2));
    assert_error(&with_log(idle_log([1, 2, 4])), &gap);
    assert_error(&with_log(idle_log([1, 2, zxid(1, 2)])), &gap);
    let mut files = files([("log.1", idle_log(1..=3)), ("log.7", idle_log([7]))]);
    assert_error(&files, "log.7, offset 16: transactions are missing between zxids 0x3 and 0x7");
    files.0.insert("snapshot.5".into(), empty_snapshot());
    assert_error(&files, "log.7, offset 16: transactions are missing between zxids 0x5 and 0x7");
    files.0.retain(|name, _| name == "log.7");
    assert_error(&files, "between zxids 0x0 and 0x7");
}

#[test]
fn exact_repetitions_within_a_log_are_applied_once() {
    for zxids in [[1, 1, 2, 3, 3], [1, 2, 1, 2, 3], [1, 2, 3, 1, 2]] {
        let (tree, report) = try_load(&with_log(idle_log(zxids))).unwrap();
        assert_eq!((tree.last_zxid(), report.transactions), (3, 3));
    }
}

#[test]
fn overlaps_and_wrong_names_are_errors() {
    let different = [body(1, &create("/a", 1)), body(1, &create("/b", 1))];
    assert_error(&with_log(log_of_bodies(different)), "zxid 0x1 follows 0x1");
    assert_error(&with_log(idle_log([1, 0])), "zxid 0x0 follows 0x1");
    let overlapping = files([("log.1", idle_log(1..=3)), ("log.3", idle_log(3..=4))]);
    assert_error(&overlapping, "log.3, offset 16: zxid 0x3 follows 0x3");
    let twice = files([("a/log.1", idle_log(1..=3)), ("b/log.1", idle_log(1..=2))]);
    assert_error(&twice, "b/log.1, offset 16: zxid 0x1 follows 0x3");
    assert_error(&with_log(idle_log([2])), "log.1, offset 16: the log begins with zxid 0x2");
}

#[test]
fn an_empty_log_neither_hides_transactions_nor_fills_a_gap() {
    for empty in [Vec::new(), vec![0; 100], idle_log([])] {
        let mut files = files([("snapshot.3", empty_snapshot()), ("log.1", idle_log(1..=5))]);
        files.0.insert("log.2".into(), empty.clone());
        files.0.insert("log.6".into(), empty.clone());
        assert_last_zxid(&files, 5);
        assert_notes(&files, &["log.2 contains no transaction", "log.6 contains no transaction"]);
        files.0.insert("log.7".into(), empty);
        assert_error(&files, "log.7, offset 0: transactions are missing between zxids 0x5 and 0x7");
    }
}

#[test]
fn a_snapshot_from_the_leader_replaces_the_transactions_before_it() {
    let with_snapshot = |name, log| files([(name, empty_snapshot()), ("log.1", log)]);
    for (name, next) in [("snapshot.9", 10), ("snapshot.200000000", zxid(2, 1))] {
        let files = with_snapshot(name, idle_log([1, 2, next]));
        assert_last_zxid(&files, next);
        assert_notes(&files, &[]);
    }
    assert_last_zxid(&with_snapshot("snapshot.200000000", idle_log([1])), zxid(2, 0));
    let files = with_snapshot("snapshot.9", idle_log([1, zxid(1, 1)]));
    assert_last_zxid(&files, zxid(1, 1));
    assert_notes(&files, &["no log contains the snapshot's zxid 0x9 or the next one"]);
}

#[test]
fn logs_that_end_before_the_snapshot_count_as_missing() {
    let mut root = node();
    root.stat.mzxid = 9;
    let mut tree = DataTree::new();
    tree.insert_node("/", root);
    for snapshot_zxid in [9, zxid(2, 0)] {
        let next_log = format!("log.{:x}", snapshot_zxid + 1);
        let mut files = files([("log.1", idle_log(1..=8))]);
        files.0.insert(format!("snapshot.{snapshot_zxid:x}"), write_snapshot(&tree));
        assert_error(&files, &format!("no transaction log such as {next_log} "));
        files.0.insert(next_log, Vec::new());
        assert_last_zxid(&files, snapshot_zxid);
        assert_notes(&files, &["contains no transaction"]);
    }
    let files = files([("snapshot.9", empty_snapshot()), ("log.1", idle_log(1..=8))]);
    assert!(last_zxid(&files.names(), &files).unwrap_err().to_string().contains("log.a "));
}

#[test]
fn the_logs_must_contain_the_zxid_of_a_damaged_snapshot() {
    let with_damaged = |name: &str, log| {
        let mut files = with_log(log);
        files.0.insert(name.into(), empty_snapshot()[..50].to_vec());
        files
    };
    assert_notes(
        &with_damaged("snapshot.3", idle_log(1..=3)),
        &["incomplete snapshot: snapshot.3"],
    );
    let uncovered = "offset 0: the logs cannot replace this snapshot";
    assert_error(&with_damaged("snapshot.3", idle_log(1..=2)), uncovered);
    // The zxids have no visible gap, but the leader may have sent more than the log has.
    assert_error(&with_damaged("snapshot.3", idle_log([1, 2, zxid(1, 1)])), uncovered);
    assert_error(&with_damaged("snapshot.100000000", idle_log([1, zxid(1, 1)])), uncovered);

    let purged = files([
        ("snapshot.2", empty_snapshot()),
        ("snapshot.6", Vec::new()),
        ("log.5", idle_log(5..=7)),
    ]);
    assert_error(&purged, "log.5, offset 16: transactions are missing between zxids 0x2 and 0x5");
    assert_error(&purged, "unusable snapshot: snapshot.6, offset 0: the file ends too early");
}

#[test]
fn the_logs_must_reach_everything_in_the_snapshot() {
    let mut snapshots = Vec::new();
    for field in 0..3 {
        let mut root = node();
        *[&mut root.stat.czxid, &mut root.stat.mzxid, &mut root.stat.pzxid][field] = 3;
        let mut tree = DataTree::new();
        tree.insert_node("/", root);
        snapshots.push(write_snapshot(&tree));
    }
    for trailer_bytes in [8, 20] {
        let mut writer = SnapshotWriter::new(Vec::new(), &[], &[]).unwrap();
        writer.node("/", None, OPEN_ACL_KEY, &node().stat).unwrap();
        let mut trailer = 3_i64.to_be_bytes().to_vec();
        trailer.resize(trailer_bytes, 1);
        snapshots.push(writer.finish_with_trailer(&trailer).unwrap());
    }
    for snapshot in snapshots {
        let mut files = files([("snapshot.1", snapshot), ("log.1", idle_log(1..=2))]);
        assert_error(&files, "the snapshot refers to zxid 0x3, but the logs end at 0x2");
        files.0.insert("log.3".into(), idle_log([3]));
        assert_last_zxid(&files, 3);
    }
}

#[test]
fn versions_reveal_the_loss_of_the_end_of_an_epoch() {
    let set_acl = |path, version| Txn::SetAcl { path, acl: vec![RawAclEntry::open()], version };
    let dependent_txns = [
        set_data("/a", b"", 2),
        set_acl("/a", 2),
        create("/c", 3),
        create("/a", 2),
        create("/b/child", 1),
        set_data("/b", b"", 1),
        set_acl("/b", 1),
    ];
    for txn in dependent_txns {
        let mut files = with_log(log(1, &[create("/a", 1)]));
        files.0.insert("log.100000001".into(), log(zxid(1, 1), &[txn]));
        assert_error(&files, "log.100000001, offset 16: the transaction depends on a change of");
    }
    assert_notes(&with_log(log(1, &[create("/a", 5)])), &[]);
}

#[test]
fn digests_reveal_the_loss_of_the_end_of_an_epoch() {
    let record = |zxid, digest| {
        let header = TxnHeader { session: SESSION, zxid, time: 0 };
        encode_txn(&header, &Txn::CreateSession { timeout_ms: 1 }, Some(digest))
    };
    let right = tree_digest(&new_tree());
    let history =
        |first, second| with_log(log_of_bodies([record(1, first), record(zxid(3, 1), second)]));
    assert_notes(&history(right, right), &[]);
    assert_error(&history(right, 1), "the tree differs from this transaction's digest");
    let only_error =
        log_of_bodies([record(1, right), body(zxid(1, 1), &Txn::Error { code: -101 })]);
    assert!(!try_load(&with_log(only_error)).unwrap().1.is_digest_verified);
    let later_mismatch = [record(1, right), record(zxid(1, 1), right), record(zxid(1, 2), 1)];
    assert_error(&with_log(log_of_bodies(later_mismatch)), "differed from its leader");
    // This server already disagreed with the digests while no transaction could be missing.
    assert_error(&history(1, 1), "differed from its leader");
    assert_notes(&history(1, right), &[]);
    assert_notes(&with_log(idle_log([1, zxid(2, 1)])), &["zxid 0x200000001 follows 0x1"]);
    assert_notes(&with_log(idle_log([1, zxid(1, 1)])), &[]);
}

#[test]
fn without_a_snapshot_the_logs_must_begin_with_the_first_transaction() {
    let only_log = |first: i64| files([(&format!("log.{first:x}"), idle_log([first]))]);
    for first in [1, zxid(1, 1)] {
        assert_last_zxid(&only_log(first), first);
    }
    for first in [zxid(2, 1), zxid(5, 1)] {
        let mut files = only_log(first);
        assert_error(&files, "start ZooKeeper once on a copy");
        files.0.insert("snapshot.0".into(), Vec::new());
        assert_error(&files, "there is no usable snapshot");
        files.0.insert("snapshot.0".into(), empty_snapshot());
        assert_last_zxid(&files, first);
    }
    assert_error(&files([("log.500000001", Vec::new())]), "begin only at zxid 0x500000001");
}

#[test]
fn an_ignored_file_must_not_be_newer_than_the_result() {
    for name in ["log.3.gz", "log.200000001-old", "log.3~", "snapshot.3.bak", "snapshot.3.gz.1"] {
        let mut files = with_log(idle_log(1..=2));
        files.0.insert(name.into(), Vec::new());
        let message = format!("{name}, offset 0: the file was renamed or compressed");
        assert_error(&files, &message);
        assert!(last_zxid(&files.names(), &files).unwrap_err().to_string().contains(&message));
        files.0.remove("log.1");
        assert_error(&files, &message);
    }
    let mut files = with_log(idle_log(1..=2));
    files.0.insert("log.backup".into(), Vec::new());
    assert_notes(&files, &["ignored log.backup"]);
}

#[test]
fn a_deletion_does_not_hide_the_loss_of_the_end_of_an_epoch() {
    let close = || Txn::CloseSession { ephemeral_paths: None };
    let delete = || Txn::Delete { path: "/b" };
    let history = |next: i64, txns: &[Txn<'_>]| {
        let mut files = with_log(log(1, &[create("/a", 1)]));
        files.0.insert(format!("log.{next:x}"), log(next, txns));
        files
    };
    for txns in [
        vec![set_data("/b", b"", 1), close()],
        vec![Txn::SetAcl { path: "/b", acl: Vec::new(), version: 1 }, close()],
        vec![create("/b/child", 1), delete()],
        vec![delete()],
    ] {
        assert_error(&history(zxid(1, 1), &txns), "needs the missing node \"/b\"");
        // Within an epoch, the zxids prove that the snapshot was ahead.
        assert_notes(&history(2, &txns), &[]);
    }
    let mut files = history(zxid(1, 1), &[set_data("/b", b"", 1), close()]);
    files.0.remove("snapshot.0");
    assert_error(&files, "depends on a change of \"/b\"");
}
