//! Fuzz targets for files that a node reads from its disk: the configuration and the journal.

use std::io;
use std::path::Path;
use zabkeeper_core::types::Epoch;
use zabkeeper_core::zab::{JournalState, LogBase, Position};
use zabkeeper_proto::record;
use zabkeeper_runtime_mio::config::{ClientConfig, ServerConfig};
use zabkeeper_runtime_mio::storage::fs::{JournalFile, JournalFs};
use zabkeeper_runtime_mio::storage::inspect_journal;
use zabkeeper_server::settings::Settings;

/// Fuzz target for configuration files of servers and clients.
pub fn configuration(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Err(error) = ServerConfig::parse("file", text) {
        assert!(!error.to_string().is_empty());
    }
    if let Err(error) = Settings::parse("file", text) {
        assert!(!error.to_string().is_empty());
    }
    if let Err(error) = ClientConfig::parse("file", text) {
        assert!(!error.to_string().is_empty());
    }
}

/// Fuzz target for journal records. In the input, each record follows a length of two bytes.
/// Applying a record to the state of a journal must leave a valid state, or return an error.
pub fn journal_records(input: &[u8]) {
    let mut rest = input;
    let mut state: Option<JournalState> = None;
    while let Some(([low, high], tail)) = rest.split_first_chunk::<2>() {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(tail.len());
        let (bytes, tail) = tail.split_at(length);
        rest = tail;
        let _ = record::decode_identity(bytes);
        if let Ok(head) = record::decode_head(bytes) {
            let mut reencoded = Vec::new();
            record::encode_head(&head, &mut reencoded);
            assert_eq!(record::decode_head(&reencoded), Ok(head.clone()));
            let base = LogBase { at: Position::ZERO, membership: head.initial_membership };
            state.get_or_insert_with(|| JournalState::new(base));
        }
        if let Ok(decoded) = record::decode(bytes) {
            let mut reencoded = Vec::new();
            record::encode(&decoded, &mut reencoded);
            assert_eq!(record::decode(&reencoded), Ok(decoded.clone()));
            // As in a real journal, reading stops at the first record that cannot be applied.
            state = state.and_then(|mut state| state.apply(&decoded).is_ok().then_some(state));
            if let Some(state) = &state {
                state.log.assert_ends_chained();
                assert!(state.current <= state.promise.map_or(Epoch::ZERO, |p| p.epoch));
            }
        }
    }
}

/// Fuzz target for the last file of a journal. Journal files are allocated at their full size, so
/// they end with zeros. The input omits these zeros, and the target adds them. The file must either
/// be read completely, or cause an error that describes the damage.
pub fn journal_files(input: &[u8]) {
    const MAX_FILE_BYTES: usize = 256 << 10;
    let Some(size) = input.get(40..48).and_then(|raw| raw.try_into().ok()) else { return };
    let size = usize::try_from(u64::from_le_bytes(size)).unwrap_or(usize::MAX);
    let mut bytes = input.to_vec();
    if (input.len()..=MAX_FILE_BYTES).contains(&size) {
        bytes.resize(size, 0);
    }
    let number = input.get(16..24).and_then(|raw| raw.try_into().ok()).map(u64::from_le_bytes);
    let name = format!("journal-{:010}.zkj", number.unwrap_or(0));
    match inspect_journal(&SingleFileFs { name, bytes }, Path::new("journal")) {
        Ok(state) => assert!(state.log.last().txid >= state.log.base().at.txid),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// A read-only directory with a single file.
#[derive(Clone)]
struct SingleFileFs {
    name: String,
    bytes: Vec<u8>,
}

/// The file type of [`SingleFileFs`]. It is never used, because the target opens no file for
/// writing.
struct UnusedFile;

impl JournalFs for SingleFileFs {
    type File = UnusedFile;

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(vec![self.name.clone()])
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        match name == self.name {
            true => Ok(self.bytes.clone()),
            false => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn read_first(&self, name: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = JournalFs::read(self, name)?;
        bytes.truncate(max_bytes);
        Ok(bytes)
    }

    fn create(&self, _: &str, _: u64) -> io::Result<UnusedFile> {
        panic!("reading makes no file")
    }

    fn open(&self, _: &str) -> io::Result<UnusedFile> {
        panic!("reading opens no file for writing")
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        panic!("reading renames nothing")
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        panic!("reading removes nothing")
    }

    fn sync_names(&self) -> io::Result<()> {
        panic!("reading changes no names")
    }
}

impl JournalFile for UnusedFile {
    fn write_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
        panic!("reading writes nothing")
    }

    fn sync(&mut self) -> io::Result<()> {
        panic!("reading flushes nothing")
    }
}
