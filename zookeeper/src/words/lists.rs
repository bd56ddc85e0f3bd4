//! The replies that list connections, sessions or paths.

use super::source::{Client, ClientSession, Summary, WordSource};
use crate::{ConnStats, Opcode};
use std::fmt::{self, Write};

/// Lists are cut off, so that no reply is much larger than this.
pub(super) const MAX_REPLY_BYTES: usize = 1 << 20;
/// Each list of `dump` gets an equal share of the reply.
const MAX_DUMP_LIST_BYTES: usize = MAX_REPLY_BYTES / 3;
const TRUNCATION_NOTICE: &str = "(the rest of this list is omitted)";

/// The list in `stat`.
pub(super) fn write_clients(source: &impl WordSource, out: &mut String) -> fmt::Result {
    writeln!(out, "Clients:")?;
    write_list(source.clients(), MAX_REPLY_BYTES, out, |client, out| {
        write_packet_counts(&client, out)?;
        writeln!(out, ")")
    })?;
    writeln!(out)
}

/// The reply to `cons`.
pub(super) fn write_connections(source: &impl WordSource, out: &mut String) -> fmt::Result {
    write_list(source.clients(), MAX_REPLY_BYTES, out, |client, out| {
        write_packet_counts(&client, out)?;
        if let Some(session) = &client.session {
            write_session(session, client.stats, out)?;
        }
        writeln!(out, ")")
    })?;
    writeln!(out)
}

fn write_packet_counts(client: &Client<'_>, out: &mut String) -> fmt::Result {
    let stats = client.stats;
    let (queued, received, sent) = (stats.queued, stats.received, stats.sent);
    write!(out, " /{}[1](queued={queued},recved={received},sent={sent}", client.addr)
}

fn write_session(session: &ClientSession, stats: &ConnStats, out: &mut String) -> fmt::Result {
    let operation = stats.last_opcode.map_or("NA", Opcode::abbreviation);
    write!(out, ",sid={:#x},lop={operation}", session.id.get())?;
    write!(out, ",est={},to={}", session.connected_at.as_millis(), session.timeout_millis)?;
    write!(out, ",lcxid={:#x},lzxid={:#x}", stats.last_xid.unwrap_or(0), stats.last_zxid)?;
    let latency = &session.latency;
    write!(out, ",lresp={},llat={}", session.last_reply_at.as_millis(), latency.last_millis())?;
    let (min, average, max) =
        (latency.min_millis(), latency.average_millis(), latency.max_millis());
    write!(out, ",minlat={min},avglat={average:.0},maxlat={max}")
}

pub(super) fn write_dump(
    source: &impl WordSource,
    summary: &Summary,
    out: &mut String,
) -> fmt::Result {
    writeln!(out, "SessionTracker dump:\nGlobal Sessions({}):", summary.sessions)?;
    write_list(source.sessions(), MAX_DUMP_LIST_BYTES, out, |(id, timeout_millis), out| {
        writeln!(out, "{:#x}\t{timeout_millis}ms", id.get())
    })?;

    let owners = source.ephemerals();
    writeln!(out, "ephemeral nodes dump:\nSessions with Ephemerals ({}):", owners.len())?;
    let ephemerals = owners.flat_map(|(id, paths)| paths.map(move |path| (id, path)));
    let mut last_owner = None;
    write_list(ephemerals, MAX_DUMP_LIST_BYTES, out, |(id, path), out| {
        if last_owner.replace(id) != Some(id) {
            writeln!(out, "{:#x}:", id.get())?;
        }
        // The native port allows line breaks in paths.
        writeln!(out, "\t/{}", path.as_str().replace(char::is_control, "?"))
    })?;

    writeln!(out, "Connections dump:\nConnections Sets (1)/({}):", summary.connections)?;
    write_list(source.clients(), MAX_DUMP_LIST_BYTES, out, |client, out| {
        let id = client.session.map_or(0, |session| session.id.get());
        writeln!(out, "\tip: /{} sessionId: {id:#x}", client.addr)
    })
}

/// Writes items until they take `max_bytes`.
fn write_list<T>(
    items: impl Iterator<Item = T>,
    max_bytes: usize,
    out: &mut String,
    mut write_item: impl FnMut(T, &mut String) -> fmt::Result,
) -> fmt::Result {
    let end = out.len() + max_bytes;
    for item in items {
        if out.len() >= end {
            return writeln!(out, "{TRUNCATION_NOTICE}");
        }
        write_item(item, out)?;
    }
    Ok(())
}
