//! The names of snapshots and logs.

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
            } else if ["snapshot.", "log."].iter().any(|it| base_name(name).starts_with(it)) {
                directory.lookalikes.push(name);
            }
        }
        directory.snapshots.sort_by_key(|file| file.zxid);
        directory.logs.sort_by_key(|file| file.zxid);
        directory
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

fn parse_snapshot(name: &str) -> Option<DataFile<'_>> {
    let rest = base_name(name).strip_prefix("snapshot.")?;
    let (hex, compression) = match rest.split_once('.') {
        None => (rest, Compression::None),
        Some((hex, "gz")) => (hex, Compression::Gzip),
        Some((hex, "snappy")) => (hex, Compression::Snappy),
        Some(_) => return None,
    };
    Some(DataFile { name, zxid: parse_zxid(hex)?, compression })
}

fn parse_log(name: &str) -> Option<DataFile<'_>> {
    let zxid = parse_zxid(base_name(name).strip_prefix("log.")?)?;
    Some(DataFile { name, zxid, compression: Compression::None })
}

fn parse_zxid(hex: &str) -> Option<i64> {
    i64::from_str_radix(hex, 16).ok().filter(|_| !hex.starts_with(['+', '-']))
}

fn base_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}
