//! Adapts the limits for clients to the descriptors and the memory of this process.

use crate::settings::MIN_WATCH_BYTES;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use zabkeeper_runtime_mio::config::parts::MIN_CLIENT_MEMORY_BYTES;
use zabkeeper_runtime_mio::config::{NetLimits, ServerConfig};
use zabkeeper_runtime_mio::parts::{client_share_bytes, fit_log_to_host};
use zabkeeper_runtime_mio::tls::parts::HANDSHAKE_RESERVED_FDS;

/// Limits for the number of clients that may wait for a TLS handshake.
const MAX_WAITING_HANDSHAKES: usize = 8192;
const MIN_WAITING_HANDSHAKES: usize = 16;
const MAX_KEY_CONNECTIONS: usize = 256;

/// Adapts the configuration to the descriptors, memory and disk space available to this process.
pub(crate) fn fit_limits_to_host(mut config: ServerConfig) -> ServerConfig {
    let fd_limit = raise_fd_limit();
    let net = &mut config.net;
    let max_clients = max_clients(net.clients, fd_limit);
    if max_clients < net.clients {
        log::warn!(
            "{max_clients} clients may connect, not {}: this process may have {} descriptors, and \
             keeps some for its disk and for peers; see `ulimit -Hn`, LimitNOFILE",
            net.clients,
            fd_limit.unwrap_or(usize::MAX)
        );
        net.clients = max_clients;
    }
    net.clients_memory = fit_client_memory_to_host(net);
    fit_log_to_host(&mut config);
    config
}

/// Returns the number of clients that may wait for a TLS handshake. If descriptors are scarce, these
/// get up to half of those of the connected clients.
pub(crate) fn fit_handshakes_to_host(config: &mut ServerConfig) -> usize {
    let available = max_clients(usize::MAX, raise_fd_limit());
    let descriptors = handshake_descriptors(available, config.net.clients);
    let clients = available - descriptors;
    if clients < config.net.clients {
        log::warn!(
            "{}: {clients} clients may connect, not {}: TLS handshakes need the other descriptors; \
             see `ulimit -Hn`, LimitNOFILE",
            config.node,
            config.net.clients
        );
        config.net.clients = clients;
    }
    descriptors.saturating_sub(HANDSHAKE_RESERVED_FDS).max(MIN_WAITING_HANDSHAKES)
}

fn handshake_descriptors(available: usize, clients: usize) -> usize {
    let spare = available.saturating_sub(clients).max(available / 2);
    spare.min(MAX_WAITING_HANDSHAKES + HANDSHAKE_RESERVED_FDS)
}

/// The number of clients that remains after all adaptations of a start, without their warnings.
pub(crate) fn fit_clients(configured: usize, has_key_api: bool, has_tls: bool) -> usize {
    let fd_limit = raise_fd_limit();
    let available = max_clients(usize::MAX, fd_limit);
    let mut clients = configured.min(available);
    if has_key_api {
        clients = clients.min(max_clients_with_key_api(fd_limit));
    }
    if has_tls {
        clients = clients.min(available - handshake_descriptors(available, clients));
    }
    clients
}

/// The number of clients that leaves all other users of descriptors as many as they can use.
pub(crate) fn clients_with_spare_descriptors(has_key_api: bool, has_tls: bool) -> usize {
    /// For the connections of the HTTP ports, and the files of backups and of the history.
    const SPARE_FDS: usize = 512;
    let handshake_fds = if has_tls { MAX_WAITING_HANDSHAKES + HANDSHAKE_RESERVED_FDS } else { 0 };
    fit_clients(usize::MAX, has_key_api, false).saturating_sub(SPARE_FDS + handshake_fds)
}

/// Leaves descriptors for clients over HTTP, each of which has two more than other clients.
pub(crate) fn fit_clients_to_key_api(config: &mut ServerConfig) {
    let clients = max_clients_with_key_api(raise_fd_limit());
    if clients < config.net.clients {
        log::warn!(
            "{}: {clients} clients may connect, not {}: AdminKeyApi needs the other descriptors; \
             see `ulimit -Hn`, LimitNOFILE",
            config.node,
            config.net.clients
        );
        config.net.clients = clients;
    }
}

fn max_clients_with_key_api(fd_limit: Option<usize>) -> usize {
    /// Two for each of the admin port's 256 event streams.
    const STREAM_FDS: usize = 512;
    let available = max_clients(usize::MAX, fd_limit).saturating_sub(2 * key_connections(fd_limit));
    available.saturating_sub(STREAM_FDS).max(available / 3).max(1)
}

/// The number of connections to the admin port that may send requests for keys.
pub(crate) fn max_key_connections() -> usize {
    key_connections(raise_fd_limit())
}

/// If descriptors are scarce, these connections get a quarter of them, at two each.
fn key_connections(fd_limit: Option<usize>) -> usize {
    (max_clients(usize::MAX, fd_limit) / 8).clamp(1, MAX_KEY_CONNECTIONS)
}

/// Adapts the memory for the watches of ZooKeeper's clients to the memory of this process.
pub(crate) fn fit_watch_bytes_to_host(configured: usize) -> usize {
    configured.min(client_share_bytes().unwrap_or(usize::MAX).max(MIN_WATCH_BYTES))
}

/// Adapts the memory for the buffers of clients to the memory of this process.
pub(crate) fn fit_client_memory_to_host(net: &NetLimits) -> usize {
    let min_bytes = MIN_CLIENT_MEMORY_BYTES.max(net.client_memory_for_values());
    net.clients_memory.min(client_share_bytes().unwrap_or(usize::MAX).max(min_bytes))
}

/// Raises the soft limit for descriptors to the hard one. Returns the resulting limit, or `None` if
/// the number of descriptors is unlimited.
fn raise_fd_limit() -> Option<usize> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        // Ignore errors: if the limit cannot be raised, the old limit applies and is returned.
        let _ = setrlimit(Resource::Nofile, raised);
    }
    getrlimit(Resource::Nofile).current.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Descriptors reserved for the disk, for peers, and for clients that only ask for the status.
const RESERVED_FDS: usize = 272;

/// Maximum number of clients if the process may open `fd_limit` file descriptors. `configured` is
/// the configured maximum. If few descriptors are available, clients get half of them.
fn max_clients(configured: usize, fd_limit: Option<usize>) -> usize {
    let unreserved = |total: usize| total - RESERVED_FDS.min(total / 2);
    configured.min(fd_limit.map_or(usize::MAX, unreserved)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_runtime_mio::parts::memory_limit_bytes;

    #[test]
    fn clients_over_http_leave_reserved_descriptors() {
        for fd_limit in [1024, 1300, 4096, 65_536] {
            let clients = max_clients_with_key_api(Some(fd_limit));
            let used = clients + 2 * key_connections(Some(fd_limit)) + 2 * clients.min(256);
            assert!((fd_limit - 2..=fd_limit).contains(&(used + RESERVED_FDS)), "{fd_limit}");
        }
    }

    #[test]
    fn client_limit_leaves_reserved_descriptors() {
        assert_eq!(max_clients(4096, None), 4096);
        assert_eq!(max_clients(4096, Some(1_000_000)), 4096);
        assert_eq!(max_clients(4096, Some(1024)), 752);
        assert_eq!(max_clients(4096, Some(64)), 32);
        assert_eq!(max_clients(8, Some(1024)), 8);
    }

    #[test]
    fn system_limits_can_be_read() {
        assert!(memory_limit_bytes().is_some_and(|bytes| bytes > 1 << 20));
        assert!(raise_fd_limit().is_none_or(|limit| limit > 16));
    }
}
