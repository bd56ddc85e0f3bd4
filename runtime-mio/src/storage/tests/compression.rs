//! Tests when the journal compresses, what bounds it keeps, and that the codec rejects bad input.

use super::crash_fs::CrashFs;
use super::random;
use crate::storage::compression::{CompressedCommands, compress, decompress};
use crate::storage::journal::fs::JournalFs;
use crate::storage::journal::log_reader::{LogReadRequest, LogReader};
use crate::storage::journal::recovery::scan_journal;
use crate::storage::journal::segment::{self, HEADER_BYTES, RecordKind, SegmentHeader};
use crate::storage::journal::segment_head::HeadRecord;
use crate::storage::journal::writer::{Journal, JournalOptions};
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_core::types::{BootToken, Epoch, Payload, Rng, Txid, Version, WallTime};
use zabkeeper_core::zab::{
    COMPRESSION_FEATURE_LEVEL, Entry, EntryBody, LogBase, Position, Record, Retention,
};

const OPTIONS: JournalOptions = JournalOptions { segment_bytes: 1 << 20 };
const MIB: u64 = 1 << 20;

pub(super) fn noise(len: usize, seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    std::iter::repeat_with(|| rng.next_u64().to_le_bytes()).flatten().take(len).collect()
}

fn new_journal(head: &HeadRecord) -> Journal<CrashFs> {
    let fs = CrashFs::default();
    Journal::initialise(&fs, Path::new("d"), OPTIONS, head, 99).unwrap();
    reopen(&fs)
}

fn reopen(fs: &CrashFs) -> Journal<CrashFs> {
    let scan = scan_journal(fs, Path::new("d")).unwrap();
    scan.open_for_append(fs.clone(), Path::new("d"), OPTIONS, BootToken::new(5)).unwrap().0
}

fn write(journal: &mut Journal<CrashFs>, record: &Record) {
    journal.append(record).unwrap();
    journal.flush().unwrap();
    journal.archive_old_segments().unwrap();
    journal.fs.take_history();
}

fn entry_after(last: Position, body: impl FnOnce(Txid) -> EntryBody) -> Entry {
    let txid = last.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
    Entry::new(last, txid, WallTime::default(), None, body(txid))
}

fn write_entry(journal: &mut Journal<CrashFs>, body: impl FnOnce(Txid) -> EntryBody) -> Entry {
    let entry = entry_after(journal.head_tracker.last_position(), body);
    write(journal, &Record::append(vec![entry.clone()]));
    entry
}

fn write_command(journal: &mut Journal<CrashFs>, command: impl Into<Payload>) -> Entry {
    write_entry(journal, |_| EntryBody::Command(command.into()))
}

fn write_level(journal: &mut Journal<CrashFs>, level: Version) -> Entry {
    write_entry(journal, |txid| {
        EntryBody::Membership(Arc::new((*random::membership(txid)).clone().with_level(level)))
    })
}

/// The kinds of the records in each segment that a start reads.
fn record_kinds(fs: &CrashFs) -> Vec<Vec<RecordKind>> {
    let kinds_in = |name: &String| {
        let bytes = fs.read(name).unwrap();
        let header = SegmentHeader::decode(&bytes).unwrap();
        let (mut kinds, mut offset) = (Vec::new(), HEADER_BYTES);
        while let Some(record) = segment::record_at(&bytes, offset, &header) {
            kinds.push(record.kind);
            offset += record.framed_bytes;
        }
        kinds
    };
    fs.names().unwrap().iter().filter(|name| name.starts_with("journal-")).map(kinds_in).collect()
}

/// The numbers of fences and of compressed records.
fn new_record_counts(fs: &CrashFs) -> [usize; 2] {
    let kinds = record_kinds(fs).concat();
    [RecordKind::Fence, RecordKind::Compressed]
        .map(|kind| kinds.iter().filter(|it| **it == kind).count())
}

#[test]
fn only_a_committed_level_changes_the_format() {
    let mut journal = new_journal(&random::initial_head());
    let lower = write_level(&mut journal, Version::new(5));
    write(&mut journal, &Record::Commit(lower.txid));
    write_level(&mut journal, COMPRESSION_FEATURE_LEVEL);
    write_command(&mut journal, vec![0; 100_000]);
    let mut journal = reopen(&journal.fs);
    write(&mut journal, &Record::Truncate(lower.position()));
    let command = write_command(&mut journal, vec![0; 100_000]);
    write(&mut journal, &Record::Commit(command.txid));
    assert_eq!(new_record_counts(&journal.fs), [0, 0]);

    let raise = write_level(&mut journal, COMPRESSION_FEATURE_LEVEL);
    write(&mut journal, &Record::Commit(raise.txid));
    assert_eq!(new_record_counts(&journal.fs), [1, 0]);
    write_command(&mut journal, vec![0; 100_000]);
    assert_eq!(new_record_counts(&journal.fs), [1, 1]);
    write_command(&mut reopen(&journal.fs), vec![0; 100_000]);
    assert_eq!(new_record_counts(&journal.fs)[1], 2);
}

#[test]
fn a_full_copy_brings_its_level() {
    let mut journal = new_journal(&random::initial_head());
    let at = entry_after(Position::ZERO, |_| EntryBody::Command(vec![1].into())).position();
    let membership = (*random::membership(at.txid)).clone().with_level(COMPRESSION_FEATURE_LEVEL);
    let base = LogBase { at, membership: Arc::new(membership) };
    write(&mut journal, &Record::Install { base, stage: 1, digest: at.chain });
    write_command(&mut journal, vec![0; 100_000]);
    assert_eq!(new_record_counts(&journal.fs), [1, 1]);
}

#[test]
fn small_and_incompressible_commands_keep_their_format_and_each_segment_has_a_fence() {
    let mut journal = new_journal(&random::compressing_head());
    write_command(&mut journal, vec![0; 8191]);
    // The last command needs a segment of its own size.
    for bytes in [8192, 700_000, 700_000, 2 << 20] {
        write_command(&mut journal, noise(bytes, 1));
    }
    assert_eq!(new_record_counts(&journal.fs), [3, 0]);
    assert!(record_kinds(&journal.fs).iter().all(|kinds| kinds.contains(&RecordKind::Fence)));
}

#[test]
fn a_compressed_record_of_any_size_leaves_room_for_the_seal() {
    let options = JournalOptions { segment_bytes: 4096 };
    // These sizes end the record at each possible distance from the end of a file.
    for noise_bytes in (0..8192).step_by(8) {
        let fs = CrashFs::default();
        Journal::initialise(&fs, Path::new("d"), options, &random::compressing_head(), 99).unwrap();
        let mut journal = Journal { options, ..reopen(&fs) };
        let first = write_command(&mut journal, [noise(noise_bytes, 1), vec![0; 20_000]].concat());
        let second = write_command(&mut journal, noise(5000, 2));
        let log = scan_journal(&fs, Path::new("d")).unwrap().state.log;
        assert!(log.iter().eq([&first, &second]), "{noise_bytes}");
        assert_eq!(new_record_counts(&fs)[1], 1);
    }
}

#[test]
#[ignore = "needs time"]
fn segments_and_the_archive_are_bounded_by_original_bytes_even_after_restarts() {
    let zeros = Payload::from(vec![0; 4 << 20]);
    let mut journal = new_journal(&random::compressing_head());
    let mut entries = Vec::new();
    for number in 0..50 {
        entries.push(write_command(&mut journal, zeros.clone()));
        if number % 20 == 19 {
            journal = reopen(&journal.fs);
        }
    }
    let compressed_count =
        |kinds: &Vec<_>| kinds.iter().filter(|it| **it == RecordKind::Compressed).count();
    let counts: Vec<_> = record_kinds(&journal.fs).iter().map(compressed_count).collect();
    assert_eq!(counts, [16, 16, 16, 2]);

    let base = journal.head_tracker.head().log_end.clone();
    write(&mut journal, &Record::Prune(base));
    let mut journal = reopen(&journal.fs);
    assert_eq!(journal.archived.len(), 3);
    let mut count_kept = |most, bytes| {
        journal.set_retention(Retention { after: Some(Txid::ZERO), most, bytes });
        journal.holds_segments_for_history = true;
        journal.release_held_segments(usize::MAX).unwrap();
        journal.archived.len()
    };
    // A connected follower is only limited by the disk's space.
    assert_eq!(count_kept(3 * MIB, 0), 3);
    assert_eq!(count_kept(2 * MIB, 130 * MIB), 3);
    assert_eq!(count_kept(0, 100 * MIB), 2);

    let mut reader = LogReader::new(journal.fs.clone(), journal.segment_map.clone());
    let mut read = |entry: &Entry| {
        reader.read(LogReadRequest { after: entry.prev, upto: entry.txid, max_bytes: 0 }).entries
    };
    assert!(read(&entries[15]).is_empty());
    assert!(read(&entries[16]) == entries[16..17]);

    // One segment stands for 64 MiB, which is more than a full copy of three times 16 MiB.
    for (bytes, count) in [(40 * MIB, 1), (16 * MIB, 0)] {
        journal.set_retention(Retention { after: None, most: 0, bytes });
        journal.holds_segments_for_history = true;
        journal.release_held_segments(usize::MAX).unwrap();
        assert_eq!(journal.archived.len(), count);
    }
}

#[test]
fn the_cache_counts_the_original_commands_and_gives_the_history_the_compressed_ones() {
    let mut journal = new_journal(&random::compressing_head());
    let mut reader = LogReader::new(journal.fs.clone(), journal.segment_map.clone())
        .with_cache(journal.record_cache.clone());
    reader.reset_cache(250_000);
    let entries: Vec<_> = (0..4).map(|_| write_command(&mut journal, vec![0; 100_000])).collect();
    assert!((200_000..250_000).contains(&journal.record_cache.bytes()));
    for entry in entries {
        let read =
            reader.read(LogReadRequest { after: entry.prev, upto: entry.txid, max_bytes: 0 });
        assert!(read.entries == [entry] && read.compressed.has_any_of(&read.entries));
    }
}

#[test]
fn a_value_is_compressed_only_if_that_saves_a_quarter() {
    // The sample from the middle has only zeros.
    let with_noise = |bytes| [noise(bytes, 1), vec![0; 100_000 - 2 * bytes], noise(bytes, 2)];
    assert!(compress(&with_noise(36_000).concat()).is_some());
    assert!(compress(&with_noise(38_000).concat()).is_none());
    assert!(compress(&[0; 8192]).is_some());
    assert!(compress(&[0; 8191]).is_none());
}

#[test]
fn a_value_must_have_exactly_the_length_that_it_claims() {
    let compressed = compress(&[0; 100_000]).unwrap();
    let claiming = |length: u32| decompress(&[&length.to_le_bytes(), &compressed[4..]].concat());
    assert!(claiming(100_000).is_some());
    for length in [0, 99_999, 100_001, u32::MAX] {
        assert!(claiming(length).is_none(), "{length}");
    }
    let too_large = vec![0; (64 << 20) + 1];
    assert!(compress(&too_large).is_none());
    assert!(decompress(&lz4_flex::block::compress_prepend_size(&too_large)).is_none());
}

#[test]
fn a_record_cannot_decompress_a_command_twice() {
    let once = lz4_flex::block::compress_prepend_size(&[0; 100_000]);
    let twice = lz4_flex::block::compress_prepend_size(&once);
    let entry = entry_after(Position::ZERO, |_| EntryBody::Command(twice.into()));
    let decodes = |header: &[u32]| {
        let mut bytes: Vec<u8> = header.iter().flat_map(|it| it.to_le_bytes()).collect();
        zabkeeper_proto::record::encode(&Record::append(vec![entry.clone()]), &mut bytes);
        CompressedCommands::decode_record(&bytes).is_ok()
    };
    assert!(decodes(&[1, 0]));
    assert!(!decodes(&[2, 0, 0]) && !decodes(&[1, 1]) && !decodes(&[u32::MAX, 0]));
}

/// Values that repeat a pattern of noise. Long patterns make them incompressible.
fn any_value() -> impl Strategy<Value = Vec<u8>> {
    (1..12_000_usize, 0..30_000_usize, any::<u64>()).prop_map(|(pattern_bytes, len, seed)| {
        noise(pattern_bytes / (1 + seed as usize % 8) + 1, seed)
            .into_iter()
            .cycle()
            .take(len)
            .collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_are_read_back_and_changed_bytes_cause_no_panic(
        commands in prop::collection::vec(any_value(), 1..5),
        index: prop::sample::Index,
        byte: u8,
    ) {
        let mut entries: Vec<Entry> = Vec::new();
        for command in commands {
            let last = entries.last().map_or(Position::ZERO, Entry::position);
            entries.push(entry_after(last, |_| EntryBody::Command(command.into())));
        }
        let compressed = CompressedCommands::compress(&entries);
        let commit = entries[0].txid;
        let mut bytes = Vec::new();
        compressed.encode_record(entries.clone(), commit, &mut bytes);
        let (record, stored) = CompressedCommands::decode_record(&bytes).unwrap();
        prop_assert_eq!(record, Record::Append { entries, commit });
        prop_assert_eq!(stored.saved_bytes(), compressed.saved_bytes());

        *index.get_mut(&mut bytes) = byte;
        if let Ok((_, stored)) = CompressedCommands::decode_record(&bytes) {
            prop_assert!(stored.original_bytes() <= 255 * bytes.len());
        }
    }
}
