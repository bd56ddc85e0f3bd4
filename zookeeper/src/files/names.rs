//! The names of snapshots and logs.

use super::error::{FileError, Location, Problem};

/// The file that keeps ZooKeeper from starting after a takeover. It does not count as a log.
pub const FENCE_NAME: &str = "log.7fffffffffffffff";

/// How a file is compressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Compression {
    None,
    Gzip,
    Snappy,
}

/// A snapshot or log.
#[derive(Clone, Copy, Debug)]
pub(super) struct DataFile<'a> {
    pub(super) name: &'a str,
    /// The zxid in the name.
    pub(super) zxid: i64,
    pub(super) compression: Compression,
}

/// The files of a server. Snapshots and logs are sorted by their zxids.
#[derive(Default)]
pub(super) struct Directory<'a> {
    pub(super) snapshots: Vec<DataFile<'a>>,
    pub(super) logs: Vec<DataFile<'a>>,
    /// Names that only begin like those of snapshots or logs, such as `log.1.gz`.
    pub(super) lookalikes: Vec<&'a str>,
}

impl<'a> Directory<'a> {
    pub(super) fn new(names: &'a [String]) -> Self {
        let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
        names.sort_unstable();
        // `dataDir` and `dataLogDir` may be the same directory.
        names.dedup();
        let mut directory = Self::default();
        for name in names {
            if let Some(snapshot) = parse_snapshot(name) {
                directory.snapshots.push(snapshot);
            } else if let Some(log) = parse_log(name) {
                directory.logs.push(log);
            } else if has_snapshot_prefix(name) || has_log_prefix(name) {
                directory.lookalikes.push(name);
            }
        }
        directory.snapshots.sort_by_key(|file| file.zxid);
        directory.logs.sort_by_key(|file| file.zxid);
        directory
    }

    /// Fails if the name of a lookalike shows that the server has come further than `last_zxid`.
    pub(super) fn check_lookalikes(&self, last_zxid: i64) -> Result<(), FileError> {
        match self.lookalikes.iter().find(|name| lookalike_zxid(name) > Some(last_zxid)) {
            Some(name) => {
                Err(Location::start_of(name).error(Problem::IgnoredNewerFile { last_zxid }))
            }
            None => Ok(()),
        }
    }
}

/// True if the last component of the path `name` is the name of a snapshot.
pub fn is_snapshot(name: &str) -> bool {
    parse_snapshot(name).is_some()
}

/// True if the last component of the path `name` is the name of a transaction log.
pub fn is_log(name: &str) -> bool {
    parse_log(name).is_some()
}

/// Like [`is_snapshot`], but also true for a renamed or compressed snapshot.
pub fn has_snapshot_prefix(name: &str) -> bool {
    base_name(name).starts_with("snapshot.") && !is_fence(name)
}

/// Like [`is_log`], but also true for a renamed or compressed log.
pub fn has_log_prefix(name: &str) -> bool {
    base_name(name).starts_with("log.") && !is_fence(name)
}

/// True for [`FENCE_NAME`], and for the other files of the fence, which have one of the two highest
/// zxids too.
pub fn is_fence(name: &str) -> bool {
    lookalike_zxid(name) >= Some(i64::MAX - 1)
}

fn lookalike_zxid(name: &str) -> Option<i64> {
    parse_zxid(base_name(name).split(|it: char| !it.is_ascii_alphanumeric()).nth(1)?)
}

pub(super) fn parse_snapshot(name: &str) -> Option<DataFile<'_>> {
    let rest = base_name(name).strip_prefix("snapshot.")?;
    let (hex, compression) = match rest.split_once('.') {
        None => (rest, Compression::None),
        Some((hex, "gz")) => (hex, Compression::Gzip),
        Some((hex, "snappy")) => (hex, Compression::Snappy),
        Some(_) => return None,
    };
    (!is_fence(name)).then_some(DataFile { name, zxid: parse_zxid(hex)?, compression })
}

fn parse_log(name: &str) -> Option<DataFile<'_>> {
    let zxid = parse_zxid(base_name(name).strip_prefix("log.")?)?;
    has_log_prefix(name).then_some(DataFile { name, zxid, compression: Compression::None })
}

fn parse_zxid(hex: &str) -> Option<i64> {
    i64::from_str_radix(hex, 16).ok().filter(|_| !hex.starts_with(['+', '-']))
}

fn base_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}
