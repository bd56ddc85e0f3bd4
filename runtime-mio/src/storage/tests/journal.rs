//! Tests of recovery. After any power cut, recovery returns at least everything that was flushed.
//! If flushed data is damaged, recovery reports the damage.

use super::crash_fs::{CrashFs, DiskImage};
use super::random;
use crate::storage::dir::reserve::{self, DiskReservePurpose};
use crate::storage::dir::retry::RetryScope;
use crate::storage::error::OpenError;
use crate::storage::journal::file_names::{is_spare_segment_name, segment_name};
use crate::storage::journal::recovery;
use crate::storage::journal::segment::{self, HEADER_BYTES, RecordKind, SegmentHeader};
use crate::storage::journal::writer::{Journal, JournalOptions};
use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_core::types::{BootToken, Epoch, Rng};
use zabkeeper_core::zab::{JournalState, Record, Retention};

/// The parameters of a test journal: the size of its segments, and the size of its occasional large
/// commands.
#[derive(Clone, Copy)]
struct JournalTestConfig {
    options: JournalOptions,
    large_command_bytes: usize,
    allows_compression: bool,
}

/// A journal whose segments consist of a single block.
const ONE_BLOCK_SEGMENTS: JournalTestConfig = JournalTestConfig {
    options: JournalOptions { segment_bytes: 4 << 10 },
    large_command_bytes: 120,
    allows_compression: false,
};
/// A journal whose large records span several blocks.
const MULTI_BLOCK_RECORDS: JournalTestConfig = JournalTestConfig {
    options: JournalOptions { segment_bytes: 20 << 10 },
    large_command_bytes: 7_000,
    allows_compression: false,
};
/// A journal whose large records exceed the size of a segment and the maximum size of one write.
const OVERSIZED_RECORDS: JournalTestConfig =
    JournalTestConfig { large_command_bytes: 300_000, ..MULTI_BLOCK_RECORDS };
/// A journal whose large records are compressed to about a block.
const COMPRESSED_RECORDS: JournalTestConfig = JournalTestConfig {
    large_command_bytes: 600_000,
    allows_compression: true,
    ..MULTI_BLOCK_RECORDS
};

fn new_journal_fs(shape: JournalTestConfig) -> CrashFs {
    let fs = CrashFs::default();
    let head =
        if shape.allows_compression { random::compressing_head() } else { random::initial_head() };
    Journal::initialise(&fs, Path::new("d"), shape.options, &head, 99).unwrap();
    fs.take_history();
    fs
}

fn recover_state(disk: DiskImage) -> Result<JournalState, OpenError> {
    recovery::scan_journal(&CrashFs::new(disk), Path::new("d")).map(|scan| scan.state)
}

fn reopen(fs: &CrashFs, shape: JournalTestConfig) -> (Journal<CrashFs>, JournalState) {
    let scan = recovery::scan_journal(fs, Path::new("d")).expect("an undamaged journal");
    scan.open_for_append(fs.clone(), Path::new("d"), shape.options, BootToken::new(5)).unwrap()
}

/// A journal that is being written, and the protocol states that recovery may return.
struct TestJournal {
    fs: CrashFs,
    shape: JournalTestConfig,
    journal: Journal<CrashFs>,
    /// The protocol state after the last flush, and the states after each record since that flush.
    valid_states: Vec<JournalState>,
}

impl TestJournal {
    fn new(fs: CrashFs, shape: JournalTestConfig) -> Self {
        let (journal, state) = reopen(&fs, shape);
        fs.take_history();
        Self { fs, shape, journal, valid_states: vec![state] }
    }

    fn append(&mut self, record: &Record) {
        let mut state = self.valid_states.last().unwrap().clone();
        state.apply(record).expect("a possible record");
        self.valid_states.push(state);
        self.journal.append(record).unwrap();
    }

    fn flush(&mut self) {
        self.journal.flush().unwrap();
        self.valid_states = vec![self.valid_states.pop().unwrap()];
    }

    fn append_random(&mut self, rng: &mut Rng) {
        let record = random::random_record(
            self.valid_states.last().unwrap(),
            self.shape.large_command_bytes,
            rng,
        );
        self.append(&record);
    }
}

#[test]
#[ignore = "needs time"]
fn a_power_cut_at_any_moment_keeps_all_flushed_records() {
    let mut power_cuts = 0;
    let mut lossy_cuts = 0;
    let mut recycled = 0;
    for seed in 0..54 {
        let mut rng = Rng::new(seed);
        let shape = if seed >= 48 {
            COMPRESSED_RECORDS
        } else {
            [
                ONE_BLOCK_SEGMENTS,
                ONE_BLOCK_SEGMENTS,
                MULTI_BLOCK_RECORDS,
                if seed < 12 { OVERSIZED_RECORDS } else { MULTI_BLOCK_RECORDS },
            ][seed as usize % 4]
        };
        let mut fs = new_journal_fs(shape);
        for _boot in 0..6 {
            let mut writer = TestJournal::new(fs, shape);
            let bytes = rng.below(3) * 20_000;
            writer.journal.set_retention(Retention { after: None, most: 0, bytes });
            let mut last_cut = None;
            for _batch in 0..12 {
                for _record in 0..1 + rng.below(6) {
                    writer.append_random(&mut rng);
                }
                let valid_states = writer.valid_states.clone();
                writer.flush();
                let mut disk_images = writer.fs.take_history();
                // A power cut during the flush may lose the new records.
                for disk in disk_images.drain(..) {
                    let crashed = disk.after_power_cut(&mut rng);
                    let recovered = recover_state(crashed.clone())
                        .unwrap_or_else(|e| panic!("seed {seed}: {e}"));
                    assert!(
                        valid_states.contains(&recovered),
                        "seed {seed}: not a prefix: {recovered:?}"
                    );
                    lossy_cuts += usize::from(valid_states.last() != Some(&recovered));
                    power_cuts += 1;
                    last_cut = Some(crashed);
                }
                // After the flush, a power cut must not lose any of these records.
                writer.journal.archive_old_segments().unwrap();
                let mut disk_images = writer.fs.take_history();
                disk_images.push(writer.fs.current_image());
                for disk in disk_images {
                    let recovered = recover_state(disk.after_power_cut(&mut rng)).unwrap();
                    assert_eq!(
                        Some(&recovered),
                        valid_states.last(),
                        "seed {seed}: flushed and gone"
                    );
                    power_cuts += 1;
                }
                recycled += writer
                    .fs
                    .current_image()
                    .names()
                    .iter()
                    .filter(|name| is_spare_segment_name(name))
                    .count();
            }
            fs = CrashFs::new(last_cut.unwrap());
        }
    }
    assert!(
        power_cuts > 5000 && lossy_cuts > 500,
        "{power_cuts} cuts, {lossy_cuts} of them lost something"
    );
    assert!(recycled > 100, "{recycled}");
}

#[test]
fn power_cut_during_recovery_loses_nothing() {
    for seed in 100..166 {
        let mut rng = Rng::new(seed);
        let shape = match seed {
            160.. => COMPRESSED_RECORDS,
            _ if seed % 2 == 0 => ONE_BLOCK_SEGMENTS,
            _ => MULTI_BLOCK_RECORDS,
        };
        let mut writer = TestJournal::new(new_journal_fs(shape), shape);
        for _ in 0..60 {
            writer.append_random(&mut rng);
        }
        writer.flush();
        for _ in 0..5 {
            writer.append_random(&mut rng);
        }
        writer.journal.flush().unwrap();
        writer.fs.take_history();
        let fs = CrashFs::new(writer.fs.current_image().after_power_cut(&mut rng));
        let recovered = recover_state(fs.current_image()).unwrap();
        let (_, after_start) = reopen(&fs, shape);
        // A power cut may remove the record that `open_for_append` has written about this start of
        // the node.
        for disk in fs.take_history() {
            let recovered_again = recover_state(disk.after_power_cut(&mut rng)).unwrap();
            assert!(
                recovered_again == recovered || recovered_again == after_start,
                "seed {seed}: {recovered_again:?}"
            );
        }
    }
}

#[test]
fn recovery_uses_the_reserve_if_overwriting_needs_space() {
    let dir = tempfile::tempdir().unwrap();
    let reserve = dir.path().join(reserve::RESERVE_FILE_NAME);
    std::fs::write(&reserve, vec![1; 1 << 20]).unwrap();
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    writer.append_random(&mut Rng::new(1));
    writer.flush();
    writer.fs.fail_next_write();
    // The scope does not wait for space, so only the reserve can help.
    let scope = RetryScope::new(dir.path(), DiskReservePurpose::Startup, Arc::default(), || false);
    let (_, state) = scope.run(|| reopen(&writer.fs, ONE_BLOCK_SEGMENTS));
    assert_eq!(state.log.last(), writer.valid_states[0].log.last());
    assert!(std::fs::metadata(reserve).unwrap().len() < 1 << 20);
}

#[test]
fn records_lost_in_power_cut_stay_lost_after_new_appends() {
    let mut rng = Rng::new(1);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    let promise = |epoch| {
        Record::Promise(zabkeeper_core::zab::EpochPromise {
            epoch: Epoch::new(epoch),
            leader: zabkeeper_core::types::NodeId::new(1),
        })
    };
    for epoch in 1..60 {
        writer.append(&promise(epoch));
    }
    let old_states = writer.valid_states.clone();
    // Find a simulated power cut that loses one of the first records. Later records may remain on
    // the disk.
    let crashed = (0..2000)
        .find_map(|_| {
            let before = writer.fs.current_image();
            let fs = CrashFs::new(before);
            let mut replica = TestJournal::new(fs, ONE_BLOCK_SEGMENTS);
            for epoch in 1..60 {
                replica.append(&promise(epoch));
            }
            replica.fs.take_history();
            replica.journal.flush().unwrap();
            let written = replica.fs.take_history().pop().unwrap().after_power_cut(&mut rng);
            let recovered = recover_state(written.clone()).unwrap();
            (recovered.promise.map_or(0, |p| p.epoch.get()) < 5).then_some(written)
        })
        .expect("a cut that loses the beginning and keeps the rest");
    let mut writer = TestJournal::new(CrashFs::new(crashed), ONE_BLOCK_SEGMENTS);
    let next = writer.valid_states[0].promise.map_or(1, |p| p.epoch.get() + 1);
    writer.append(&promise(next));
    writer.flush();
    let recovered = recover_state(writer.fs.current_image()).unwrap();
    assert_eq!(&recovered, writer.valid_states.last().unwrap());
    assert!(old_states.contains(&recovered));
}

#[test]
fn unknown_record_is_reported_as_unsupported() {
    // An encoded field with the number 1000, which no release knows, and one byte of content. On
    // its own, it is a record of an unknown kind. At the end of a record, it is an unknown field.
    let field = [0xc2, 0x3e, 0x01, b'x'];
    let mut extended_record = Vec::new();
    zabkeeper_proto::record::encode(&Record::Enter(Epoch::new(1)), &mut extended_record);
    extended_record.extend(field);
    for (kind, payload) in [
        (RecordKind::Record, &field[..]),
        (RecordKind::Record, &extended_record[..]),
        (RecordKind::Unknown(77), &[]),
    ] {
        let mut disk = new_journal_fs(ONE_BLOCK_SEGMENTS).current_image();
        let bytes = disk.file_bytes_mut(&segment_name(1));
        let header = SegmentHeader::decode(bytes).unwrap();
        let end =
            HEADER_BYTES + segment::record_at(bytes, HEADER_BYTES, &header).unwrap().framed_bytes;
        let mut newer = Vec::new();
        let lsn = header.start_lsn + end as u64;
        segment::write_frame(header.checksum_seed(), kind, lsn, lsn, payload, &mut newer);
        bytes[end..end + newer.len()].copy_from_slice(&newer);
        let recovered = recover_state(disk).map(drop);
        let expected = end as u64;
        assert_matches!(
            recovered,
            Err(OpenError::Unsupported { offset, .. }) if offset == expected
        );
    }
}

#[test]
#[ignore = "needs time"]
fn flipped_bit_in_flushed_records_is_corruption() {
    let mut rng = Rng::new(3);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    let mut last_batch = Vec::new();
    let mut segments = 0;
    while segments < 3 {
        for _ in 0..4 {
            writer.append_random(&mut rng);
        }
        last_batch = writer.valid_states.clone();
        writer.flush();
        segments = writer.journal.segments.len();
    }
    let disk = writer.fs.current_image();
    let intact = writer.valid_states[0].clone();
    let mut damaged = 0;
    let mut cut_off = 0;
    for name in disk.names() {
        let mut copy = disk.clone();
        let size = copy.file_bytes_mut(&name).len();
        for byte in 0..size {
            let mut copy = disk.clone();
            copy.file_bytes_mut(&name)[byte] ^= 1 << rng.below(8);
            match recover_state(copy) {
                Ok(recovered) if recovered == intact => {}
                Ok(recovered) => {
                    // Only damage to the data of the last flush may be mistaken for an interrupted
                    // write.
                    assert!(last_batch.contains(&recovered), "{name} {byte}");
                    cut_off += 1;
                }
                Err(OpenError::Damaged(_)) => damaged += 1,
                Err(error) => panic!("{name} {byte}: {error}"),
            }
        }
    }
    assert!(damaged > 6000, "{damaged} damaged, {cut_off} cut");
}

#[test]
fn flipped_bit_after_clean_close_is_always_detected() {
    let mut rng = Rng::new(4);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    for _ in 0..15 {
        writer.append_random(&mut rng);
    }
    writer.flush();
    let end = (writer.journal.durable_lsn - writer.journal.header.start_lsn) as usize;
    let name = segment_name(writer.journal.header.number);
    writer.journal.close().unwrap();
    for byte in 0..end {
        let mut disk = writer.fs.current_image();
        disk.file_bytes_mut(&name)[byte] ^= 1 << rng.below(8);
        let recovered = recover_state(disk);
        assert_matches!(recovered, Err(OpenError::Damaged(_)), "byte {byte}");
    }
}

#[test]
fn truncated_or_missing_segment_is_corruption() {
    let mut rng = Rng::new(5);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    while writer.journal.segments.len() < 4 {
        writer.append_random(&mut rng);
    }
    writer.flush();
    let disk = writer.fs.current_image();
    let names = disk.names();
    for (index, name) in names.iter().enumerate() {
        let mut truncated = disk.clone();
        let size = truncated.file_bytes_mut(name).len() as u64;
        truncated.file_bytes_mut(name).truncate(rng.below(size) as usize);
        assert_matches!(recover_state(truncated), Err(OpenError::Damaged(_)), "{name}");
        if index > 0 {
            let mut missing = disk.clone();
            missing.lose_file(name);
            let error = recover_state(missing).unwrap_err().to_string();
            assert!(error.contains(name) && error.contains("missing"), "{error}");
        }
    }
}

#[test]
fn missing_needed_first_segment_is_corruption() {
    let mut rng = Rng::new(6);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    while writer.journal.segments.len() < 3 {
        let record = random::random_record(
            writer.valid_states.last().unwrap(),
            ONE_BLOCK_SEGMENTS.large_command_bytes,
            &mut rng,
        );
        if matches!(record, Record::Append { .. }) {
            writer.append(&record);
        }
    }
    writer.flush();
    let mut disk = writer.fs.current_image();
    disk.lose_file(&segment_name(1));
    let error = recover_state(disk).unwrap_err().to_string();
    assert!(error.contains("journal-0000000001.zkj: this file is missing"), "{error}");
}

#[test]
fn copy_over_any_earlier_copy_opens_unless_a_needed_segment_is_missing() {
    let mut rng = Rng::new(6);
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    let mut copies = Vec::new();
    while writer.journal.segments[0].number < 4 || writer.journal.segments.len() < 2 {
        let state = writer.valid_states.last().unwrap();
        let record = random::random_record(state, ONE_BLOCK_SEGMENTS.large_command_bytes, &mut rng);
        writer.append(&record);
        writer.flush();
        writer.journal.archive_old_segments().unwrap();
        assert!(copies.len() < 2000, "the journal drops no segments");
        copies.push(writer.fs.current_image());
    }
    let newest = copies.pop().unwrap();
    let expected = recover_state(newest.clone()).unwrap();
    for mut earlier in copies {
        let mut mirror = newest.clone();
        for name in earlier.names().iter().filter(|name| !newest.names().contains(name)) {
            mirror.put_file(name, earlier.file_bytes_mut(name).clone());
        }
        assert_eq!(recover_state(mirror.clone()).unwrap(), expected);
        mirror.lose_file(&segment_name(writer.journal.segments[0].number));
        assert!(recover_state(mirror).is_err());
    }
}

#[test]
fn a_record_larger_than_a_segment_gets_a_segment_of_its_own() {
    use zabkeeper_core::types::{Epoch, Txid};
    use zabkeeper_core::zab::{Entry, EntryBody};
    let mut writer = TestJournal::new(new_journal_fs(ONE_BLOCK_SEGMENTS), ONE_BLOCK_SEGMENTS);
    for size in [10, 100_000, 10] {
        let last = writer.valid_states.last().unwrap().log.last();
        let txid = last.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
        let body = EntryBody::Command(vec![7; size].into());
        let entry = Entry::new(last, txid, Default::default(), None, body);
        writer.append(&Record::append(vec![entry]));
        writer.flush();
    }
    assert_eq!(recover_state(writer.fs.current_image()).unwrap(), writer.valid_states[0]);
}
