//! The records of reads, and of the requests that manage watches.

use super::handshake::revision_of;
use super::limits::{MAX_OPERATIONS, MAX_WATCH_PATHS};
use super::paths::RawPath;
use crate::jute::{LENGTH_BYTES, MalformedRecord, Reader};
use crate::opcode::Opcode;
use crate::records::read_op_header;
use zabkeeper_tree::api::{Path, ZkError, ZkRead, ZkRequest, ZkWatch, ZkWatchFilter, ZkWatchKind};

/// No path begins with this text.
const UNMATCHED_PREFIX: &str = "?";

pub(super) const fn unwatched(read: ZkRead) -> ZkRequest {
    ZkRequest::Read { read, watch: false }
}

/// Reads an exists, getData, getChildren or getChildren2.
pub(super) fn parse_watchable(
    opcode: Opcode,
    reader: &mut Reader<'_>,
) -> Result<ZkRequest, MalformedRecord> {
    let path = RawPath::read(reader)?;
    let watch = reader.bool()?;
    let read = match opcode {
        Opcode::Exists if path.has_nul() => ZkRead::Fail(ZkError::BadArguments),
        Opcode::Exists => read_at(path, ZkRead::Exists),
        Opcode::GetData => read_at(path, ZkRead::GetData),
        _ => read_at(path, ZkRead::GetChildren),
    };
    let watch = watch && !matches!(read, ZkRead::Fail(_));
    Ok(ZkRequest::Read { read, watch })
}

/// Reads a record that has only a path.
pub(super) fn parse_path(
    reader: &mut Reader<'_>,
    read: fn(Path) -> ZkRead,
) -> Result<ZkRequest, MalformedRecord> {
    Ok(unwatched(read_at(RawPath::read(reader)?, read)))
}

fn read_at(path: RawPath<'_>, read: fn(Path) -> ZkRead) -> ZkRead {
    path.lookup().map_or(ZkRead::Fail(ZkError::NoNode), read)
}

pub(super) fn parse_get_ephemerals(reader: &mut Reader<'_>) -> Result<ZkRequest, MalformedRecord> {
    let prefix = match str::from_utf8(reader.buffer_or_empty()?) {
        // Java's `trim` removes these characters.
        Ok(text) if matches!(text.trim_matches(|it| it <= ' '), "" | "/") => "/",
        Ok(text) if !text.contains('\0') => text,
        _ => UNMATCHED_PREFIX,
    };
    Ok(unwatched(ZkRead::GetEphemerals(prefix.into())))
}

pub(super) fn parse_multi_read(reader: &mut Reader<'_>) -> Result<ZkRequest, MalformedRecord> {
    let mut reads = Vec::new();
    while let Some(op_type) = read_op_header(reader)? {
        if reads.len() == MAX_OPERATIONS {
            return Err(MalformedRecord);
        }
        let read = match Opcode::from_code(op_type) {
            Some(Opcode::GetData) => ZkRead::GetData,
            Some(Opcode::GetChildren) => ZkRead::GetChildren,
            _ => return Err(MalformedRecord),
        };
        reads.push(read_at(RawPath::read(reader)?, read));
        let _watch = reader.bool()?;
    }
    Ok(unwatched(ZkRead::Multi(reads)))
}

/// Reads a setWatches or setWatches2.
pub(super) fn parse_set_watches(
    opcode: Opcode,
    reader: &mut Reader<'_>,
) -> Result<ZkRequest, MalformedRecord> {
    use ZkWatchKind::{Children, Data, Exists, Persistent, Recursive};
    let kinds: &[ZkWatchKind] = match opcode {
        Opcode::SetWatches2 => &[Data, Exists, Children, Persistent, Recursive],
        _ => &[Data, Exists, Children],
    };
    let since = revision_of(reader.long()?);
    let mut watches = Vec::new();
    let mut total_count = 0;
    for &kind in kinds {
        let count = reader.count(LENGTH_BYTES)?;
        total_count += count;
        if total_count > MAX_WATCH_PATHS {
            return Err(MalformedRecord);
        }
        for _ in 0..count {
            if let Some(path) = RawPath::read(reader)?.lookup() {
                watches.push(ZkWatch { path, kind });
            }
        }
    }
    Ok(unwatched(ZkRead::SetWatches { since, watches }))
}

pub(super) fn parse_add_watch(reader: &mut Reader<'_>) -> Result<ZkRequest, MalformedRecord> {
    let path = RawPath::read(reader)?;
    let kind = match reader.int()? {
        0 => ZkWatchKind::Persistent,
        1 => ZkWatchKind::Recursive,
        _ => return Err(MalformedRecord),
    };
    Ok(match path.lookup() {
        Some(path) => ZkRequest::AddWatch(ZkWatch { path, kind }),
        None => unwatched(ZkRead::Nothing),
    })
}

/// Reads a checkWatches or removeWatches.
pub(super) fn parse_watch_filter(
    reader: &mut Reader<'_>,
    request: fn(Path, ZkWatchFilter) -> ZkRequest,
) -> Result<ZkRequest, MalformedRecord> {
    let path = RawPath::read(reader)?;
    let filter = match reader.int()? {
        1 => ZkWatchFilter::Children,
        2 => ZkWatchFilter::Data,
        3 => ZkWatchFilter::Any,
        4 => ZkWatchFilter::Persistent,
        5 => ZkWatchFilter::Recursive,
        _ => return Err(MalformedRecord),
    };
    Ok(match path.lookup() {
        Some(path) => request(path, filter),
        None => unwatched(ZkRead::Fail(ZkError::NoWatcher)),
    })
}
