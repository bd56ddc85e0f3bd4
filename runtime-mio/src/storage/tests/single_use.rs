//! When the journal uses a segment only once, and what that promises.

use super::crash_fs::CrashFs;
use super::random;
use crate::storage::journal::fs::JournalFs;
use crate::storage::journal::log_reader::{LogReadRequest, LogReader};
use crate::storage::journal::recovery::scan_journal;
use crate::storage::journal::writer::{Journal, JournalOptions};
use std::path::Path;
use zabkeeper_core::types::{BootToken, Epoch, Rng, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, LogBase, Position, Record, Retention};

const OPTIONS: JournalOptions = JournalOptions { segment_bytes: 96 << 10 };
const LARGE_BYTES: usize = 40_000;

fn new_journal(wants_single_use: bool) -> (Journal<CrashFs>, LogReader<CrashFs>) {
    let fs = CrashFs::default();
    let dir = Path::new("d");
    Journal::initialise(&fs, dir, OPTIONS, &random::initial_head(), 99).unwrap();
    let scan = scan_journal(&fs, dir).unwrap();
    let (journal, _) = scan.open_for_append(fs.clone(), dir, OPTIONS, BootToken::new(5)).unwrap();
    fs.take_history();
    let reader = LogReader::new(fs, journal.segment_map.clone());
    reader.request_single_use(wants_single_use);
    (journal, reader)
}

/// Writes `count` entries with one flush, and returns the end of the log.
fn write(journal: &mut Journal<CrashFs>, count: usize, bytes: usize) -> Position {
    for _ in 0..count {
        let last = journal.head_tracker.last_position();
        let txid = last.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
        let body = EntryBody::Command(vec![7; bytes].into());
        let entry = Entry::new(last, txid, WallTime::default(), None, body);
        journal.append(&Record::append(vec![entry])).unwrap();
    }
    journal.flush().unwrap();
    journal.head_tracker.last_position()
}

fn is_single_use(journal: &Journal<CrashFs>) -> bool {
    journal.header.file_bytes > OPTIONS.segment_bytes
}

#[test]
fn only_large_values_in_large_flushes_can_be_linked_and_only_on_request() {
    for (is_wanted, count, bytes, can_link) in [
        (true, 1, LARGE_BYTES, true),
        (true, 4, 10_000, true),
        (true, 1, 10_000, false),
        (true, 40, 1_000, false),
        (false, 1, LARGE_BYTES, false),
    ] {
        let (mut journal, mut reader) = new_journal(is_wanted);
        let mut after = Txid::ZERO;
        while journal.header.number == 1 {
            after = write(&mut journal, count, bytes).txid;
        }
        let upto = write(&mut journal, 1, 1).txid;
        let read = reader.read(LogReadRequest { after, upto, max_bytes: 1 });
        assert_eq!(read.entries.len(), 1);
        assert_eq!(read.span.is_some(), can_link, "{is_wanted}, {count}, {bytes}");
    }
}

#[test]
fn frequent_small_writes_between_large_values_keep_their_recycled_segments() {
    for (small_writes, expected) in [(1, true), (4, false)] {
        let (mut journal, _) = new_journal(true);
        while journal.header.number == 1 {
            write(&mut journal, 1, LARGE_BYTES);
            for _ in 0..small_writes {
                write(&mut journal, 1, 1_000);
            }
        }
        assert_eq!(is_single_use(&journal), expected);
    }
}

#[test]
fn a_single_use_segment_is_never_recycled_and_a_full_disk_uses_the_spare_file() {
    let (mut journal, _) = new_journal(true);
    journal.set_retention(Retention { after: None, most: 0, bytes: 0 });
    let at = write(&mut journal, 10, LARGE_BYTES);
    journal
        .append(&Record::Prune(LogBase { at, membership: random::membership(Txid::ZERO) }))
        .unwrap();
    journal.flush().unwrap();
    journal.archive_old_segments().unwrap();
    assert_eq!(journal.fs.names().unwrap(), ["journal-0000000004.zkj", "spare-0000000001.zkj"]);
    journal.fs.make_full();
    write(&mut journal, 2, LARGE_BYTES);
    assert!(!is_single_use(&journal));
}

#[test]
#[ignore = "needs time"]
fn a_power_cut_at_any_step_between_large_and_small_values_keeps_all_flushed_entries() {
    let (mut journal, _) = new_journal(true);
    let mut rng = Rng::new(1);
    let mut flushed = Txid::ZERO;
    for (flushes, bytes) in [(6, LARGE_BYTES), (80, 1_500), (7, LARGE_BYTES)] {
        for _ in 0..flushes {
            let end = write(&mut journal, 1, bytes).txid;
            for disk in journal.fs.take_history() {
                let fs = CrashFs::new(disk.after_power_cut(&mut rng));
                let recovered = scan_journal(&fs, Path::new("d")).unwrap().state.log.last().txid;
                assert!([flushed, end].contains(&recovered), "{recovered} after {flushed}");
            }
            flushed = end;
        }
        assert_eq!(is_single_use(&journal), bytes == LARGE_BYTES);
    }
}
