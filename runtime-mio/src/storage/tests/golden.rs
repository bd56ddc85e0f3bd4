//! Tests that the files of a data directory are written and read in the released formats.
//!
//! Each line of `golden.txt` contains the name and the bytes of one structure, such as a segment or
//! a table. Existing lines never change.
//! `UPDATE=1 cargo test -p zabkeeper-runtime-mio --lib golden` adds new lines at the end. The
//! format of records is tested in `proto`, and that of table contents in `core`.

use super::random::initial_head;
use crate::storage::compression::{CompressedCommands, decompress};
use crate::storage::journal::codec::{decode_head, encode_head, position_from_numbers};
use crate::storage::journal::segment::{RecordKind, SegmentHeader, record_at, write_frame};
use crate::storage::journal::segment_head::HeadRecord;
use crate::storage::journal::truncations::{TruncationPoint, Truncations};
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::manifest::{Manifest, StateMeta};
use crate::storage::state::table::{
    TableFormat, TableMeta, TableReader, TableRecord, TableWriter, table_name,
};
use std::fs;
use std::path::Path;
use zabkeeper_core::types::{Digest, Epoch, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Position, Record};

const GOLDEN_HEADER: SegmentHeader = SegmentHeader {
    number: 3,
    start_lsn: 4096,
    incarnation: 0x0102,
    secret: 0x0304_0506,
    file_bytes: 8192,
};

const GOLDEN_RECORDS: [(RecordKind, &[u8]); 4] = [
    (RecordKind::Head, b"head"),
    (RecordKind::Record, b"a record of the protocol"),
    (RecordKind::FlushMark, b""),
    (RecordKind::Seal, b""),
];

const GOLDEN_ELEMENTS: [TableRecord<'_>; 3] =
    [(b"a", Some(b"value")), (b"b", None), (b"c\0d", Some(b""))];

/// The records of feature level 6.
const LEVEL_6_RECORDS: [(RecordKind, &[u8]); 3] = [
    (RecordKind::Fence, b""),
    (RecordKind::Compressed, b"a compressed record"),
    (RecordKind::Seal, &[1, 2, 3, 0, 0, 0, 0, 0]),
];

const ORIGINAL_VALUE: [u8; 8192] = [b'v'; 8192];

/// One encoding of [`ORIGINAL_VALUE`]. It is written by hand, because a compressor may choose others.
fn compressed_value() -> Vec<u8> {
    let length = 8192_u32.to_le_bytes();
    let literal_and_match = [&[0x1f, b'v', 1, 0][..], &[0xff; 32], &[7]].concat();
    [&length[..], &literal_and_match, b"\x50vvvvv"].concat()
}

/// A small command, and then one with `command`.
fn golden_entries(command: &[u8]) -> Vec<Entry> {
    let entry = |last, counter, command: &[u8]| {
        let txid = Txid::new(Epoch::new(1), counter).expect("a txid");
        Entry::new(last, txid, WallTime::from_millis(2), None, EntryBody::Command(command.into()))
    };
    let first = entry(Position::ZERO, 1, b"small");
    let mut second = entry(first.position(), 2, &ORIGINAL_VALUE);
    second.body = EntryBody::Command(command.into());
    vec![first, second]
}

/// The payload of a record of the kind [`RecordKind::Compressed`].
fn compressed_record() -> Vec<u8> {
    let mut by_hand = vec![1, 0, 0, 0, 1, 0, 0, 0];
    let stored = Record::append(golden_entries(&compressed_value()));
    zabkeeper_proto::record::encode(&stored, &mut by_hand);
    let (record, compressed) = CompressedCommands::decode_record(&by_hand).unwrap();
    let entries = golden_entries(&ORIGINAL_VALUE);
    assert_eq!(record, Record::append(entries.clone()));
    let mut encoded = Vec::new();
    compressed.encode_record(entries, Txid::ZERO, &mut encoded);
    assert_eq!(encoded, by_hand);
    encoded
}

fn write_compressed_table(dir: &Path) -> TableMeta {
    let mut writer =
        TableWriter::create(dir, 13, TableFormat::Compressed, &FlushPacer::default()).unwrap();
    writer.push_compressed(b"A", &compressed_value());
    for element in GOLDEN_ELEMENTS {
        writer.push(element);
    }
    writer.write().unwrap();
    writer.finish().unwrap()
}

fn golden_segment(records: &[(RecordKind, &[u8])]) -> Vec<u8> {
    let mut bytes = GOLDEN_HEADER.encode().to_vec();
    for &(kind, payload) in records {
        let lsn = GOLDEN_HEADER.start_lsn + bytes.len() as u64;
        write_frame(GOLDEN_HEADER.checksum_seed(), kind, lsn, 4096, payload, &mut bytes);
    }
    bytes
}

/// The first record of the test segment. It describes a journal whose log was truncated once.
fn golden_head() -> HeadRecord {
    let at = position_from_numbers([3, 4, 5, 6, 7]).expect("a position");
    let truncated_to = Txid::new(Epoch::new(3), 2).expect("a txid");
    HeadRecord {
        generation: 8,
        truncations: Truncations {
            start_lsn: 9,
            log_end: at,
            points: vec![TruncationPoint { lsn: 10, last_kept: truncated_to }],
        },
        ..initial_head()
    }
}

fn write_golden_table(dir: &Path) -> TableMeta {
    let mut writer =
        TableWriter::create(dir, 12, TableFormat::Plain, &FlushPacer::default()).unwrap();
    for element in GOLDEN_ELEMENTS {
        writer.push(element);
    }
    writer.write().unwrap();
    writer.finish().unwrap()
}

fn golden_manifest(table: TableMeta) -> Manifest {
    let applied = position_from_numbers([2, 3, 4, 5, 6]).expect("a position");
    let meta = StateMeta { generation: 1, applied, digest: Digest::new(7) };
    Manifest { meta, tables: vec![table] }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(hex: &str) -> Vec<u8> {
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digits).collect()
}

#[test]
fn data_dir_files_match_golden_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let table_meta = write_golden_table(dir.path());
    let compressed_table_meta = write_compressed_table(dir.path());
    let structures = [
        ("segment", golden_segment(&GOLDEN_RECORDS)),
        ("head", encode_head(&golden_head())),
        ("table", fs::read(dir.path().join(table_name(12))).unwrap()),
        ("catalogue", golden_manifest(table_meta).encode()),
        ("segment-of-level-6", golden_segment(&LEVEL_6_RECORDS)),
        ("compressed-record", compressed_record()),
        ("compressed-table", fs::read(dir.path().join(table_name(13))).unwrap()),
    ];
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/storage/tests/golden.txt");
    let mut text = fs::read_to_string(file).unwrap_or_default();
    if std::env::var_os("UPDATE").is_some() {
        for (name, bytes) in structures.iter().skip(text.lines().count()) {
            text += &format!("{name} {}\n", to_hex(bytes));
        }
        fs::write(file, &text).unwrap();
    }
    let golden: Vec<_> = text.lines().filter_map(|line| line.split_once(' ')).collect();
    assert_eq!(golden.len(), structures.len(), "add the lines that are missing with UPDATE=1");
    for ((name, actual), (_, expected)) in structures.iter().zip(&golden) {
        assert_eq!(to_hex(actual), *expected, "the format of the {name} has changed");
    }

    let [segment, head_bytes, table_bytes, manifest_bytes] =
        [0, 1, 2, 3].map(|index| from_hex(golden[index].1));
    assert_eq!(SegmentHeader::decode(&segment), Ok(GOLDEN_HEADER));
    for (segment, records) in
        [(segment, &GOLDEN_RECORDS[..]), (from_hex(golden[4].1), &LEVEL_6_RECORDS)]
    {
        let mut offset = GOLDEN_HEADER.encode().len();
        for &(kind, payload) in records {
            let record = record_at(&segment, offset, &GOLDEN_HEADER).expect("a record");
            assert_eq!((record.kind, record.payload, record.flushed_lsn), (kind, payload, 4096));
            offset += record.framed_bytes;
        }
    }
    assert_eq!(decode_head(&head_bytes).unwrap(), golden_head());
    fs::write(dir.path().join(table_name(12)), table_bytes).unwrap();
    let mut reader = TableReader::open(dir.path(), table_meta).unwrap();
    for element in GOLDEN_ELEMENTS {
        reader.advance().unwrap();
        assert_eq!(reader.record(), Some(element));
    }
    let mut reader = TableReader::open(dir.path(), compressed_table_meta).unwrap();
    reader.advance().unwrap();
    let (key, value) = reader.record().unwrap();
    assert!(key == b"A" && reader.is_compressed());
    assert_eq!(decompress(value.unwrap()).unwrap().as_slice(), ORIGINAL_VALUE);
    for element in GOLDEN_ELEMENTS {
        reader.advance().unwrap();
        assert_eq!((reader.record(), reader.is_compressed()), (Some(element), false));
    }
    let decoded = Manifest::decode(&manifest_bytes, dir.path(), "dir").unwrap();
    assert_eq!(decoded, golden_manifest(table_meta));
}
