//! The fields `Timeouts` and `Limits` of a server's configuration file.

use super::error::ConfigError;
use super::json::{JsonValue, ObjectFields};
use crate::memory::default_budget_bytes;
use crate::storage;
use zabkeeper_core::types::Micros;
use zabkeeper_core::zab::{Limits, Timeouts};
use zabkeeper_tree::api::MAX_LARGE_VALUE_BYTES;

/// Minimum value of `PeerBufferBytes`. Lower values are accepted, but raised to this minimum. It
/// exceeds the flow-control window plus the largest entry, so a leader stops sending to a slow
/// follower before the buffer is full. Any node may have to send that entry, whatever its
/// `ValueBytes`.
const MIN_PEER_BUFFER_BYTES: usize = 3 * MAX_LARGE_VALUE_BYTES;

/// Longest recommended interval between a leader's heartbeats. With a longer interval, followers
/// may leave a leader that has nothing else to send.
const MAX_PING_INTERVAL: Micros = Micros::millis(30_000);

/// The lowest value of `Limits.ClientsBytes`.
pub const MIN_CLIENT_MEMORY_BYTES: usize = 4 << 20;

/// Limits for connections, their memory and their requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetLimits {
    /// Maximum size of a value in bytes. Only ZooKeeper's clients can write more than 1 MiB.
    pub value_bytes: usize,
    /// Maximum number of client connections. The real limit may be lower, because the process needs
    /// a file descriptor for each connection.
    pub clients: usize,
    /// Maximum number of client connections from one address. `None` means 15/16 of the maximum
    /// number of all client connections.
    pub max_clients_per_addr: Option<usize>,
    /// Maximum memory of all client connections together, in bytes. It includes buffers, unanswered
    /// requests and watches. The real limit is at most an eighth of the memory available to the
    /// process, and by default exactly that.
    pub clients_memory: usize,
    /// Maximum number of unanswered requests on one client connection. At this number, the node
    /// stops reading from the connection.
    pub client_requests: usize,
    /// Limit for the unsent answers to a client, in bytes. Above this limit, the node encodes no
    /// more answers for the client, and reads at most a few more requests.
    pub client_buffer: usize,
    /// Interval over which the node measures how fast a client reads its answers.
    pub client_stall: Micros,
    /// Minimum rate at which a client must read its answers, in bytes per second.
    pub client_rate: usize,
    /// Maximum time for a request to arrive completely, after its first bytes were read.
    pub client_request: Micros,
    /// Idle timeout of a client connection. It does not apply while the connection has watches or
    /// unanswered requests.
    pub client_idle: Micros,
    /// Maximum total size, in bytes, of the messages that wait to be sent to one peer. If they
    /// exceed this size, the node closes the connection. The peer is synchronised when it
    /// reconnects.
    pub peer_buffer: usize,
}

impl NetLimits {
    /// The memory for clients with which a request and a reply of the largest size cause no memory
    /// pressure.
    #[doc(hidden)]
    pub const fn client_memory_for_values(&self) -> usize {
        self.value_bytes.saturating_mul(4)
    }
}

impl Default for NetLimits {
    fn default() -> Self {
        let service_limits = zabkeeper_tree::service::Limits::default();
        Self {
            value_bytes: service_limits.max_value_bytes,
            clients: service_limits.max_clients,
            max_clients_per_addr: service_limits.max_clients_per_addr,
            clients_memory: default_budget_bytes(service_limits.memory_bytes),
            client_requests: service_limits.max_pending_requests,
            client_buffer: service_limits.max_unsent_bytes,
            client_stall: service_limits.stall_timeout,
            client_rate: service_limits.min_read_bytes_per_second,
            client_request: service_limits.receive_timeout,
            client_idle: service_limits.idle_timeout,
            peer_buffer: 128 << 20,
        }
    }
}

pub(super) fn parse_timeouts(file: &str, json: Option<JsonValue>) -> Result<Timeouts, ConfigError> {
    let mut timeouts = Timeouts::default();
    let Some(json) = json else {
        return Ok(timeouts);
    };
    let settings = [
        ("ResendMinMs", &mut timeouts.resend_min),
        ("ResendMaxMs", &mut timeouts.resend_max),
        ("FinalizeMs", &mut timeouts.finalize),
        ("InitMs", &mut timeouts.init),
        ("SyncMs", &mut timeouts.sync),
        ("PingMs", &mut timeouts.ping),
        ("RedialMs", &mut timeouts.redial),
        ("DiskMs", &mut timeouts.disk),
    ];
    let known_names: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
    let mut fields = ObjectFields::new(file, "Timeouts", json, &known_names)?;
    for (name, target) in settings {
        if let Some(millis) = fields.take_number(name, 1..=3_600_000)? {
            *target = Micros::millis(millis);
        }
    }
    let contradiction = |name, message| Err(fields.contradiction(name, message));
    if timeouts.resend_min > timeouts.resend_max {
        return contradiction("ResendMinMs", "must not be greater than ResendMaxMs");
    }
    if timeouts.ping > MAX_PING_INTERVAL {
        // Files with such a value must keep working, so this is not an error.
        log::warn!("{file}: Timeouts.PingMs is above 30000, so followers may leave an idle leader");
    }
    if timeouts.ping.get().saturating_mul(2) > timeouts.sync.get() {
        let message = "must be at most half of SyncMs, or one lost heartbeat causes an election";
        return contradiction("PingMs", message);
    }
    Ok(timeouts)
}

/// The field `Limits`, divided among the parts of a node.
pub(super) struct ParsedLimits {
    pub core: Limits,
    pub net: NetLimits,
    pub storage: storage::Options,
}

pub(super) fn parse_limits(
    file: &str,
    json: Option<JsonValue>,
) -> Result<ParsedLimits, ConfigError> {
    let mut core = Limits::default();
    let mut net = NetLimits::default();
    let mut storage = storage::Options::default();
    let Some(json) = json else {
        return Ok(ParsedLimits { core, net, storage });
    };
    let mut free_bytes = usize::try_from(storage.free_bytes).unwrap_or(usize::MAX);
    let to_millis = |duration: Micros| usize::try_from(duration.get() / 1000).unwrap_or(usize::MAX);
    let mut stall_ms = to_millis(net.client_stall);
    let mut request_ms = to_millis(net.client_request);
    let mut idle_ms = to_millis(net.client_idle);
    let min_memory = MIN_CLIENT_MEMORY_BYTES as u64;
    let settings = [
        ("RetainBytes", &mut core.retain_bytes, 1 << 12..=1 << 36),
        ("RetainEntries", &mut core.retain_entries, 1..=1 << 32),
        ("JournalBytes", &mut core.journal_bytes, 0..=1 << 40),
        ("ValueBytes", &mut net.value_bytes, 1..=MAX_LARGE_VALUE_BYTES as u64),
        ("FreeBytes", &mut free_bytes, 0..=1 << 50),
        ("TreeBytes", &mut core.state_bytes, 1 << 20..=1 << 50),
        ("TreeKeys", &mut core.state_elements, 1_000..=1 << 40),
        ("Clients", &mut net.clients, 1..=1 << 20),
        ("ClientsBytes", &mut net.clients_memory, min_memory..=1 << 40),
        ("ClientRequests", &mut net.client_requests, 1..=1 << 20),
        ("ClientBufferBytes", &mut net.client_buffer, 1 << 16..=1 << 36),
        ("ClientStallMs", &mut stall_ms, 1..=3_600_000),
        ("ClientBytesPerSecond", &mut net.client_rate, 1..=1 << 30),
        ("ClientRequestMs", &mut request_ms, 1..=3_600_000),
        ("ClientIdleMs", &mut idle_ms, 1..=1 << 40),
        ("PeerBufferBytes", &mut net.peer_buffer, 1 << 20..=1 << 36),
    ];
    let mut checkpoint_entries = None;
    let optional_settings = [
        ("CheckpointBytes", &mut core.checkpoint_bytes, 1 << 12..=1 << 36),
        ("CheckpointEntries", &mut checkpoint_entries, 1..=1 << 32),
        ("ClientsPerAddress", &mut net.max_clients_per_addr, 1..=1 << 20),
    ];
    let mut known_names: Vec<&str> = settings.iter().map(|(name, ..)| *name).collect();
    known_names.extend(optional_settings.iter().map(|(name, ..)| *name));
    let mut fields = ObjectFields::new(file, "Limits", json, &known_names)?;
    let to_usize = |value| usize::try_from(value).unwrap_or(usize::MAX);
    for (name, target, range) in settings {
        *target = fields.take_number(name, range)?.map_or(*target, to_usize);
    }
    for (name, target, range) in optional_settings {
        *target = fields.take_number(name, range)?.map(to_usize);
    }
    if let Some(count) = checkpoint_entries {
        core.checkpoint_entries = count;
        // Otherwise, the node would raise both limits for a large state.
        core.checkpoint_bytes = Some(core.min_checkpoint_bytes());
    }
    if net.clients_memory < net.client_memory_for_values() {
        return Err(fields.contradiction("ClientsBytes", "must be at least four times ValueBytes"));
    }
    if core.state_bytes < net.value_bytes {
        return Err(fields.contradiction("TreeBytes", "must be at least ValueBytes"));
    }
    // Raise the buffer limit if it is too small. Otherwise, a single large value could exceed the
    // limit, and a leader would disconnect its followers.
    net.peer_buffer = net.peer_buffer.max(MIN_PEER_BUFFER_BYTES);
    core.command_bytes = net.value_bytes + Limits::COMMAND_OVERHEAD;
    net.client_stall = Micros::millis(stall_ms as u64);
    net.client_request = Micros::millis(request_ms as u64);
    net.client_idle = Micros::millis(idle_ms as u64);
    storage.free_bytes = free_bytes as u64;
    Ok(ParsedLimits { core, net, storage })
}
