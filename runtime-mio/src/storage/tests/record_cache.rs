//! A reader that keeps up needs no file, and one that lags costs only a bounded amount of memory.

use super::crash_fs::CrashFs;
use super::random;
use crate::storage::journal::file_names::segment_name;
use crate::storage::journal::log_reader::{LogReadRequest, LogReader};
use crate::storage::journal::recovery::scan_journal;
use crate::storage::journal::writer::{Journal, JournalOptions};
use std::path::Path;
use zabkeeper_core::types::{BootToken, Epoch, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Record};

const OPTIONS: JournalOptions = JournalOptions { segment_bytes: 4 << 10 };
const CACHE_BYTES: usize = 5_000;

pub(super) fn new_journal() -> Journal<CrashFs> {
    let fs = CrashFs::default();
    let dir = Path::new("d");
    Journal::initialise(&fs, dir, OPTIONS, &random::initial_head(), 99).unwrap();
    let scan = scan_journal(&fs, dir).unwrap();
    scan.open_for_append(fs, dir, OPTIONS, BootToken::new(5)).unwrap().0
}

/// Three such entries fill a segment.
pub(super) fn write_entry(journal: &mut Journal<CrashFs>) -> Entry {
    let last = journal.head_tracker.last_position();
    let txid = last.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
    let body = EntryBody::Command(vec![7; 1000].into());
    let entry = Entry::new(last, txid, WallTime::default(), None, body);
    journal.append(&Record::append(vec![entry.clone()])).unwrap();
    journal.flush_and_write_mark().unwrap();
    entry
}

fn new_reader(journal: &Journal<CrashFs>, fs: CrashFs) -> LogReader<CrashFs> {
    let reader =
        LogReader::new(fs, journal.segment_map.clone()).with_cache(journal.record_cache.clone());
    reader.reset_cache(CACHE_BYTES);
    reader
}

fn assert_reads(reader: &mut LogReader<CrashFs>, entry: Entry) {
    let request = LogReadRequest { after: entry.prev, upto: entry.txid, max_bytes: usize::MAX };
    assert_eq!(reader.read(request).entries, [entry]);
}

#[test]
fn a_reader_that_keeps_up_needs_no_file_and_leaves_no_entry_in_memory() {
    let mut journal = new_journal();
    for _ in 0..3 {
        write_entry(&mut journal);
    }
    assert_eq!(journal.record_cache.bytes(), 0);
    let mut reader = new_reader(&journal, CrashFs::default());
    for _ in 0..20 {
        assert_reads(&mut reader, write_entry(&mut journal));
        assert!(journal.record_cache.bytes() < 100);
    }
}

#[test]
fn a_reader_that_lags_takes_the_rest_from_the_files() {
    let mut journal = new_journal();
    let mut reader = new_reader(&journal, journal.fs.clone());
    let entries: Vec<Entry> = (0..20).map(|_| write_entry(&mut journal)).collect();
    assert!((CACHE_BYTES / 2..=CACHE_BYTES).contains(&journal.record_cache.bytes()));
    for entry in entries {
        assert_reads(&mut reader, entry);
    }
    assert!(journal.record_cache.bytes() < 100);
}

#[test]
fn a_reader_prefetches_each_finished_segment_once() {
    let mut journal = new_journal();
    let entries: Vec<Entry> = (0..20).map(|_| write_entry(&mut journal)).collect();
    let mut reader = LogReader::new(journal.fs.clone(), journal.segment_map.clone());
    for entry in entries {
        assert_reads(&mut reader, entry);
    }
    let map = journal.segment_map.get();
    let mut finished: Vec<_> = map.segments.iter().map(|info| segment_name(info.number)).collect();
    finished.pop();
    assert!(finished.len() > 3);
    assert_eq!(*journal.fs.prefetched.lock().unwrap(), finished);
}
