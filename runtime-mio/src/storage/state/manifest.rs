//! The manifest of a stored state: its position, its digest and its list of tables.

use super::table::TableMeta;
use crate::storage::error::{Corruption, OpenError};
use crate::storage::journal::codec::{position_from_numbers, position_to_numbers};
use std::path::Path;
use zabkeeper_core::types::Digest;
use zabkeeper_core::zab::Position;

/// The format version of a state in tables.
const FORMAT_VERSION: u32 = 3;
/// The format version of a state in sled. The manifest has only this number and the generation.
const SLED_FORMAT_VERSION: u32 = 4;
/// The subdirectory of a generation in which sled has the elements.
pub(super) const KEYS_DIR: &str = "keys";
/// Number of 64-bit fields in the manifest before the list of tables.
const META_FIELD_COUNT: usize = 8;
/// Number of 64-bit fields in the manifest for each table.
const FIELDS_PER_TABLE: usize = 4;

/// Identifies a stored state and the log position that it corresponds to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateMeta {
    pub generation: u64,
    /// The last log entry that the state contains.
    pub applied: Position,
    /// The digest of the application's state.
    pub digest: Digest,
}

impl StateMeta {
    pub(crate) const fn empty(generation: u64) -> Self {
        Self { generation, applied: Position::ZERO, digest: Digest::ZERO }
    }
}

pub(crate) fn generation_name(generation: u64) -> String {
    format!("state-{generation:010}")
}

/// The manifest of a generation whose elements are in sled.
pub(super) fn for_sled(generation: u64) -> Vec<u8> {
    [SLED_FORMAT_VERSION.into(), generation].into_iter().flat_map(u64::to_be_bytes).collect()
}

pub(super) fn decode_numbers(bytes: &[u8]) -> Option<Vec<u64>> {
    bytes.chunks(8).map(|raw| Some(u64::from_be_bytes(raw.try_into().ok()?))).collect()
}

/// A stored state: its metadata and the tables that contain it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub meta: StateMeta,
    /// The tables, oldest first. If several tables contain a key, the newest one overrides the
    /// others.
    pub tables: Vec<TableMeta>,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let StateMeta { generation, applied, digest } = self.meta;
        let meta = [FORMAT_VERSION.into(), generation].into_iter();
        let meta = meta.chain(position_to_numbers(&applied)).chain([digest.get()]);
        let tables = self.tables.iter().flat_map(|table| {
            [table.number, table.file_bytes, table.record_count, table.checksum.into()]
        });
        meta.chain(tables).flat_map(u64::to_be_bytes).collect()
    }

    /// Decodes a manifest. `dir` and `name` are used only in errors.
    pub(crate) fn decode(bytes: &[u8], dir: &Path, name: &str) -> Result<Self, OpenError> {
        let numbers = decode_numbers(bytes).unwrap_or_default();
        // Every format begins with its version, so the version of an unknown format is readable,
        // too.
        if let Some(version) = numbers.first().and_then(|n| u32::try_from(*n).ok())
            && ![FORMAT_VERSION, SLED_FORMAT_VERSION].contains(&version)
        {
            let file = dir.to_path_buf();
            let supported = version.clamp(FORMAT_VERSION, SLED_FORMAT_VERSION);
            return Err(OpenError::Version { file, found: version, supported });
        }
        let corruption = || Corruption::new("the list of the state's tables makes no sense", name);
        Ok(Self::from_numbers(&numbers).ok_or_else(corruption)?)
    }

    fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let ([_, generation, applied @ .., digest], tables) =
            numbers.split_first_chunk::<META_FIELD_COUNT>()?;
        let applied = position_from_numbers(*applied)?;
        let table = |raw: &[u64]| {
            let [number, bytes, records, checksum] = raw.try_into().ok()?;
            let checksum = u32::try_from(checksum).ok()?;
            Some(TableMeta { number, file_bytes: bytes, record_count: records, checksum })
        };
        Some(Self {
            meta: StateMeta { generation: *generation, applied, digest: Digest::new(*digest) },
            tables: tables.chunks(FIELDS_PER_TABLE).map(table).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn format_is_stable_and_truncation_is_detected() {
        let applied = position_from_numbers([2, 3, 4, 5, 6]).unwrap();
        let meta = StateMeta { generation: 1, applied, digest: Digest::new(7) };
        let table = |number| TableMeta { number, file_bytes: 9, record_count: 10, checksum: 11 };
        let manifest = Manifest { meta, tables: vec![table(8), table(12)] };
        let bytes = manifest.encode();
        let numbers: Vec<u8> = bytes.chunks(8).map(|raw| raw[7]).collect();
        assert_eq!(numbers, [3, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 9, 10, 11]);
        let dir = Path::new("dir");
        assert_eq!(Manifest::decode(&bytes, dir, "dir").unwrap(), manifest);
        for end in (0..bytes.len()).filter(|end| (end / 8) % 4 != 0 || end % 8 != 0) {
            let result = Manifest::decode(&bytes[..end], dir, "dir");
            assert_matches!(result, Err(OpenError::Damaged(_)), "{end}");
        }
        let mut old_format = bytes;
        old_format[7] = 1;
        let error = Manifest::decode(&old_format, dir, "dir").unwrap_err();
        assert!(error.to_string().contains("start the release that wrote it"), "{error}");
    }
}
