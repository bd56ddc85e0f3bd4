//! The fields `Timeouts` and `Limits` of a server's configuration file.

use super::json::{Fields, Json};
use super::{CLIENTS_MEMORY_MIN, ConfigError, NetLimits, Problem};
use crate::storage;
use zabkeeper_core::words::Micros;
use zabkeeper_core::zab::{Limits, Timeouts};

/// Minimum value of `PeerBufferBytes`. Lower values are accepted, but raised to this minimum. It
/// exceeds the flow-control window, so a leader stops sending to a slow follower before the buffer
/// is full.
const PEER_BUFFER_MIN: usize = 16 << 20;

/// Upper limit for `ValueBytes`. A value must fit into a message between nodes.
const VALUE_MAX: u64 = zabkeeper_core::store::MAX_VALUE_BYTES as u64;

/// Longest recommended interval between a leader's heartbeats. With a longer interval, followers
/// may leave a leader that has nothing else to send.
const PING_MAX: Micros = Micros::millis(30_000);

pub(super) fn timeouts(file: &str, json: Option<Json>) -> Result<Timeouts, ConfigError> {
    let mut timeouts = Timeouts::default();
    let Some(json) = json else {
        return Ok(timeouts);
    };
    let places = [
        ("ResendMinMs", &mut timeouts.resend_min),
        ("ResendMaxMs", &mut timeouts.resend_max),
        ("FinalizeMs", &mut timeouts.finalize),
        ("InitMs", &mut timeouts.init),
        ("SyncMs", &mut timeouts.sync),
        ("PingMs", &mut timeouts.ping),
        ("RedialMs", &mut timeouts.redial),
        ("DiskMs", &mut timeouts.disk),
    ];
    let known: Vec<&str> = places.iter().map(|(name, _)| *name).collect();
    let mut fields = Fields::new(file, "Timeouts", json, &known)?;
    for (name, place) in places {
        if let Some(millis) = fields.number(name, 1..=3_600_000)? {
            *place = Micros::millis(millis);
        }
    }
    let contradiction =
        |name, what: &str| Err(fields.error(name, Problem::Contradiction(what.to_owned())));
    if timeouts.resend_min > timeouts.resend_max {
        return contradiction("ResendMinMs", "must not be greater than ResendMaxMs");
    }
    if timeouts.ping > PING_MAX {
        // Release 0.1.0 accepted such a file, so this is not an error.
        log::warn!("{file}: Timeouts.PingMs is above 30000, so followers may leave an idle leader");
    }
    if timeouts.ping.get().saturating_mul(2) > timeouts.sync.get() {
        let what = "must be at most half of SyncMs, or one lost heartbeat causes an election";
        return contradiction("PingMs", what);
    }
    Ok(timeouts)
}

pub(super) fn limits(
    file: &str,
    json: Option<Json>,
) -> Result<(Limits, NetLimits, storage::Options), ConfigError> {
    let (mut core, mut net) = (Limits::default(), NetLimits::default());
    let mut storage = storage::Options::default();
    let Some(json) = json else {
        return Ok((core, net, storage));
    };
    let mut free_bytes = usize::try_from(storage.free_bytes).unwrap_or(usize::MAX);
    let millis = |span: Micros| usize::try_from(span.get() / 1000).unwrap_or(usize::MAX);
    let mut stall_ms = millis(net.client_stall);
    let mut request_ms = millis(net.client_request);
    let mut idle_ms = millis(net.client_idle);
    let mut of_one = 0;
    let least = CLIENTS_MEMORY_MIN as u64;
    let places = [
        ("RetainBytes", &mut core.retain_bytes, 1 << 12..=1 << 36),
        ("RetainEntries", &mut core.retain_entries, 1..=1 << 32),
        ("JournalBytes", &mut core.journal_bytes, 0..=1 << 40),
        ("CheckpointBytes", &mut core.checkpoint_bytes, 1 << 12..=1 << 36),
        ("CheckpointEntries", &mut core.checkpoint_entries, 1..=1 << 32),
        ("ValueBytes", &mut net.value_bytes, 1..=VALUE_MAX),
        ("FreeBytes", &mut free_bytes, 0..=1 << 50),
        ("TreeBytes", &mut core.state_bytes, 1 << 20..=1 << 50),
        ("TreeKeys", &mut core.state_elements, 1_000..=1 << 40),
        ("Clients", &mut net.clients, 1..=1 << 20),
        ("ClientsPerAddress", &mut of_one, 1..=1 << 20),
        ("ClientsBytes", &mut net.clients_memory, least..=1 << 40),
        ("ClientRequests", &mut net.client_requests, 1..=1 << 20),
        ("ClientBufferBytes", &mut net.client_buffer, 1 << 16..=1 << 36),
        ("ClientStallMs", &mut stall_ms, 1..=3_600_000),
        ("ClientBytesPerSecond", &mut net.client_rate, 1..=1 << 30),
        ("ClientRequestMs", &mut request_ms, 1..=3_600_000),
        ("ClientIdleMs", &mut idle_ms, 1..=1 << 40),
        ("PeerBufferBytes", &mut net.peer_buffer, 1 << 20..=1 << 36),
    ];
    let known: Vec<&str> = places.iter().map(|(name, ..)| *name).collect();
    let mut fields = Fields::new(file, "Limits", json, &known)?;
    for (name, place, range) in places {
        if let Some(value) = fields.number(name, range)? {
            *place = usize::try_from(value).unwrap_or(usize::MAX);
        }
    }
    // Raise the buffer limit if it is too small. Otherwise, a single large value could exceed the
    // limit, and a leader would disconnect its followers.
    net.peer_buffer = net.peer_buffer.max(PEER_BUFFER_MIN);
    core.command_bytes = net.value_bytes + Limits::COMMAND_OVERHEAD;
    net.clients_of_one = Some(of_one).filter(|of_one| *of_one > 0);
    net.client_stall = Micros::millis(stall_ms as u64);
    net.client_request = Micros::millis(request_ms as u64);
    net.client_idle = Micros::millis(idle_ms as u64);
    storage.free_bytes = free_bytes as u64;
    Ok((core, net, storage))
}
