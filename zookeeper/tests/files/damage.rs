//! Damaged and incomplete files.

use crate::directory::*;
use std::io::{self, Read};
use zabkeeper_zookeeper::data_tree::Owner;
use zabkeeper_zookeeper::files::writer::{MemoryFiles, Txn, gzip, snappy, write_snapshot};
use zabkeeper_zookeeper::files::{FileOpener, load};

fn history() -> Vec<Txn<'static>> {
    vec![
        Txn::CreateSession { timeout_ms: 4000 },
        create("/B", 1),
        create_owned("/B/lock", Owner::Session(SESSION), Some(1)),
        Txn::Multi(vec![set_data("/B", b"BB\0\0\0\0", 1), create("/c", 2)]),
        Txn::Delete { path: "/c" },
    ]
}

fn content_after(txns: usize) -> Content {
    load_tree(&with_log(log(1, &history()[..txns]))).into()
}

/// Each way to change one byte that the tests try, with its offset.
fn changed_bytes(bytes: &[u8]) -> impl Iterator<Item = (usize, Vec<u8>)> {
    let changes = (0..bytes.len()).flat_map(|at| {
        [bytes[at] ^ 1, bytes[at] ^ 0x80, bytes[at] ^ 0x42, 0].map(|byte| (at, byte))
    });
    changes.filter(|(at, byte)| bytes[*at] != *byte).map(|(at, byte)| {
        let mut changed = bytes.to_vec();
        changed[at] = byte;
        (at, changed)
    })
}

#[test]
fn a_cut_log_yields_its_complete_records_unless_another_log_follows() {
    let txns = history();
    let whole = log(1, &txns);
    let ends: Vec<usize> = (1..=txns.len()).map(|count| log(1, &txns[..count]).len()).collect();
    for length in 0..whole.len() {
        // The header is written before the file is filled with zeros.
        for zeros in [0, if length < FILE_HEADER_BYTES { 0 } else { 300 }] {
            let mut files = with_log([&whole[..length], &vec![0; zeros]].concat());
            let complete = ends.iter().filter(|end| **end <= length).count();
            assert_eq!(Content::from(load_tree(&files)), content_after(complete), "{length}");
            files.0.insert("log.6".into(), idle_log([6]));
            assert_error(&files, "log.6, offset 16: transactions are missing");
        }
    }
}

#[test]
fn no_changed_byte_in_a_log_hides_a_transaction() {
    let whole = log(1, &history());
    for zeros in [0, 300] {
        for (at, changed) in changed_bytes(&[&whole[..], &vec![0; zeros]].concat()) {
            match try_load(&with_log(changed.clone())) {
                // Only a record without its last byte looks exactly like an interrupted write.
                Ok((tree, _)) if at == whole.len() - 1 && changed[at] == 0 => {
                    assert_eq!(Content::from(tree), content_after(4));
                }
                Ok((tree, _)) => {
                    let is_database_id = (8..FILE_HEADER_BYTES).contains(&at);
                    let is_next_header =
                        (whole.len()..whole.len() + RECORD_HEADER_BYTES).contains(&at);
                    assert!(is_database_id || is_next_header, "{at}");
                    assert_eq!(Content::from(tree), content_after(5));
                }
                Err(error) => {
                    let location = error.location.unwrap();
                    assert!(&*location.file == "log.1" && location.offset <= at as u64, "{at}");
                }
            }
        }
    }
}

#[test]
fn a_damaged_snapshot_is_an_error_or_replaced_by_the_logs() {
    let plain = write_snapshot(&load_tree(&with_log(log(1, &history()[..4]))));
    let formats = [
        ("snapshot.4.gz", gzip(&plain)),
        ("snapshot.4.snappy", snappy(&plain, 200)),
        ("snapshot.4", plain),
    ];
    let expected = content_after(5);
    for (name, whole) in formats {
        let only_last = |bytes| files([(name, bytes), ("log.5", log(5, &history()[4..]))]);
        assert_eq!(Content::from(load_tree(&only_last(whole.clone()))), expected);
        let cuts = (0..whole.len()).map(|length| (length, whole[..length].to_vec()));
        for (at, damaged) in changed_bytes(&whole).step_by(2).chain(cuts) {
            let mut files = only_last(damaged);
            match try_load(&files) {
                // Compressed files have bytes that do not matter.
                Ok((tree, _)) if name != "snapshot.4" => assert_eq!(Content::from(tree), expected),
                Ok(_) => panic!("damage at {at} was not noticed"),
                Err(error) => assert!(error.to_string().contains(&format!("{name}, offset "))),
            }
            files.0.insert("log.1".into(), log(1, &history()[..4]));
            match try_load(&files) {
                Ok((tree, _)) => assert_eq!(Content::from(tree), expected),
                Err(error) => assert!(error.to_string().contains("format version"), "{error}"),
            }
        }
    }
}

#[test]
fn a_torn_record_is_noted_and_a_restarted_server_continues_after_it() {
    let mut torn = idle_log(1..=3);
    torn.truncate(torn.len() - 5);
    let mut files = with_log(torn);
    files.0.insert("log.3".into(), idle_log(3..=4));
    assert_eq!(load_tree(&files).last_zxid(), 4);
    assert_notes(&files, &[&format!("log.1, offset {}: ignored a last record", idle_offset(2))]);
}

#[test]
fn records_after_zeros_are_an_error() {
    let (start, end) = (idle_offset(1), idle_offset(2));
    let expected = format!("log.1, offset {start}: a record is empty or incomplete, but data");
    for hole in [start..end, start + 8..start + 12, start + 20..end, end - 1..end] {
        let mut bytes = idle_log(1..=3);
        bytes[hole].fill(0);
        assert_error(&with_log(bytes), &expected);
    }
    let far_apart = [idle_log([1]), vec![0; 100_000], idle_log([2]).split_off(FILE_HEADER_BYTES)];
    assert_error(&with_log(far_apart.concat()), &expected);
    let mut headless = idle_log(1..=3);
    headless[..FILE_HEADER_BYTES].fill(0);
    assert_error(&with_log(headless), "log.1, offset 0: the file lacks the header");
}

#[test]
fn a_long_length_does_not_turn_later_records_into_a_torn_one() {
    let start = idle_offset(1);
    for damages_checksum in [false, true] {
        let mut bytes = idle_log(1..=3);
        bytes[start + 10] = 1;
        bytes[start + 7] ^= u8::from(damages_checksum);
        bytes.resize(1000, 0);
        assert_error(&with_log(bytes), &format!("offset {start}: a record's length reaches"));
    }
}

#[test]
fn unknown_formats_and_types_are_errors() {
    assert_error(&with_log(empty_snapshot()), "log.1, offset 0: the file lacks the header");
    let mut future = idle_log([1]);
    future[7] = 3;
    assert_error(&with_log(future), "log.1, offset 4: format version 3 is unknown");

    let check = Txn::Check { path: "/", version: 0 };
    for (txn, type_offset) in [(check.clone(), 31), (Txn::Multi(vec![check]), 39)] {
        let mut body = body(1, &txn);
        body[type_offset] = 99;
        assert_error(&with_log(log_of_bodies([body])), "offset 16: transaction type 99 is unknown");
    }
    let short = body(1, &create("/a", 1))[..40].to_vec();
    assert_error(&with_log(log_of_bodies([short])), "offset 16: the transaction is malformed");
    for path in ["/", "a", "/a/", "//a"] {
        assert_error(&with_log(log(1, &[create(path, 1)])), "offset 16: a path is malformed");
    }
}

#[test]
fn an_offset_in_a_compressed_snapshot_says_so() {
    let mut plain = empty_snapshot();
    let seal_offset = plain.len() - 13;
    plain[seal_offset] = 1;
    let files = files([("snapshot.4.gz", gzip(&plain)), ("log.5", idle_log([5]))]);
    assert_error(&files, &format!("offset {seal_offset} of the decompressed data: the checksum"));
}

struct FailingDisk(MemoryFiles, &'static str);

impl Read for &FailingDisk {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("bad sector"))
    }
}

impl FileOpener for FailingDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        let file = self.0.open(name)?;
        Ok(if name == self.1 { Box::new(file.take(20).chain(self)) } else { file })
    }
}

#[test]
fn a_read_error_is_neither_an_end_nor_damage() {
    for name in ["snapshot.0.gz", "log.1"] {
        let files = files([("snapshot.0.gz", gzip(&empty_snapshot())), ("log.1", idle_log([1]))]);
        let error = load(&files.names(), &FailingDisk(files, name), 0, &mut |_| {}).unwrap_err();
        let message = error.to_string();
        assert!(message.starts_with(name) && message.contains("cannot read the file: bad sector"));
    }
}
