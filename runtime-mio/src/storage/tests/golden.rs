//! Tests that the files of a data directory are written and read in the format of release 0.1.0.
//!
//! Each line of `golden.txt` contains the name and the bytes of one structure, such as a segment or
//! a table. Existing lines never change.
//! `UPDATE=1 cargo test -p zabkeeper-runtime-mio --lib golden` adds new lines at the end. The
//! format of records is tested in `proto`, and that of table contents in `core`.

use super::random::initial_head;
use crate::storage::journal::codec::{decode_head, encode_head, position_from_numbers};
use crate::storage::journal::segment::{RecordKind, SegmentHeader, record_at, write_frame};
use crate::storage::journal::segment_head::HeadRecord;
use crate::storage::journal::truncations::{TruncationPoint, Truncations};
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::manifest::{Manifest, StateMeta};
use crate::storage::state::table::{TableMeta, TableReader, TableRecord, TableWriter, table_name};
use std::fs;
use std::path::Path;
use zabkeeper_core::types::{Digest, Epoch, Txid};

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

/// A segment with a record of each kind.
fn golden_segment() -> Vec<u8> {
    let mut bytes = GOLDEN_HEADER.encode().to_vec();
    for (kind, payload) in GOLDEN_RECORDS {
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
    let mut writer = TableWriter::create(dir, 12, &FlushPacer::default()).unwrap();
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
    let structures = [
        ("segment", golden_segment()),
        ("head", encode_head(&golden_head())),
        ("table", fs::read(dir.path().join(table_name(12))).unwrap()),
        ("catalogue", golden_manifest(table_meta).encode()),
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
    let mut offset = GOLDEN_HEADER.encode().len();
    for (kind, payload) in GOLDEN_RECORDS {
        let record = record_at(&segment, offset, &GOLDEN_HEADER).expect("a record");
        assert_eq!((record.kind, record.payload, record.flushed_lsn), (kind, payload, 4096));
        offset += record.framed_bytes;
    }
    assert_eq!(decode_head(&head_bytes).unwrap(), golden_head());
    fs::write(dir.path().join(table_name(12)), table_bytes).unwrap();
    let mut reader = TableReader::open(dir.path(), table_meta).unwrap();
    for element in GOLDEN_ELEMENTS {
        reader.advance().unwrap();
        assert_eq!(reader.record(), Some(element));
    }
    let decoded = Manifest::decode(&manifest_bytes, dir.path(), "dir").unwrap();
    assert_eq!(decoded, golden_manifest(table_meta));
}
