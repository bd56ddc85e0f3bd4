//! The addresses of other nodes, for the event loop of a node, which must not wait for a lookup.
//!
//! If the last answer for a name is older than `CACHE_TTL`, the next use of the name starts
//! another lookup. Nodes need addresses only for elections and new connections, so a stable
//! ensemble causes no lookups.

use super::lookup::{canonical_addr, has_only_ipv6, lookup_preferring, spawn_lookup};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{fmt, io};
use zabkeeper_core::types::{Instant, Micros};

/// Maximum age of an answer before the name is looked up again. A lookup that takes longer than
/// this causes a warning.
const CACHE_TTL: Micros = Micros::millis(5_000);
/// First pause between two warnings that a name cannot be resolved. It doubles each time.
const MIN_WARNING_INTERVAL: Micros = Micros::millis(30_000);
const MAX_WARNING_INTERVAL: Micros = Micros::millis(1_800_000);
/// Maximum number of simultaneous lookups. Each name has at most one.
const MAX_CONCURRENT_LOOKUPS: usize = 32;

struct CompletedLookup {
    host: String,
    result: io::Result<SocketAddr>,
}

/// Looks up a host name. It blocks.
pub type ResolveFn = dyn Fn(&str) -> io::Result<SocketAddr> + Send + Sync;

/// The host names in use and their known addresses.
pub struct NameCache {
    entries: BTreeMap<String, CacheEntry>,
    resolver: Arc<ResolveFn>,
    on_lookup_done: Arc<dyn Fn() + Send + Sync>,
    result_sender: Sender<CompletedLookup>,
    result_receiver: Receiver<CompletedLookup>,
    lookups_in_flight: usize,
    listen_addr: SocketAddr,
    has_warned_about_loopback: bool,
}

#[derive(Default)]
struct CacheEntry {
    /// The last known address of the host name. Its port is not used.
    addr: Option<SocketAddr>,
    requested_at: Option<Instant>,
    is_lookup_pending: bool,
    warning_backoff: WarningBackoff,
}

impl fmt::Debug for NameCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.entries.keys()).finish()
    }
}

impl NameCache {
    /// Creates the resolver of a node that listens at `listen_addr`, and whose configured address
    /// is `name`. Calls `notify` after each answer, on the thread of the lookup. If a name has
    /// several addresses, prefers one with the IP version of `listen_addr`, because a socket cannot
    /// send to addresses of the other version.
    pub fn new(
        listen_addr: SocketAddr,
        name: &str,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        // A socket that listens on `::` supports both IP versions. In this case, prefer the IPv4
        // addresses of other nodes, because nodes without `ListenIp` listen on IPv4 if possible.
        // But prefer IPv6 if this node's own name only has IPv6 addresses.
        let prefer_ipv4 =
            listen_addr.is_ipv4() || listen_addr.ip().is_unspecified() && !has_only_ipv6(name);
        Self::with_resolver(listen_addr, notify, move |host| {
            lookup_preferring((host, 0), prefer_ipv4)
        })
    }

    fn with_resolver(
        listen_addr: SocketAddr,
        notify: impl Fn() + Send + Sync + 'static,
        resolver: impl Fn(&str) -> io::Result<SocketAddr> + Send + Sync + 'static,
    ) -> Self {
        let (result_sender, result_receiver) = channel();
        Self {
            entries: BTreeMap::new(),
            resolver: Arc::new(resolver),
            on_lookup_done: Arc::new(notify),
            result_sender,
            result_receiver,
            lookups_in_flight: 0,
            listen_addr,
            has_warned_about_loopback: false,
        }
    }

    /// The address of `name` (`host:port`), if it is known. Starts a lookup if it is unknown or
    /// too old.
    pub fn lookup(&mut self, name: &str, now: Instant) -> Option<SocketAddr> {
        if let Ok(addr) = name.parse::<SocketAddr>().map(canonical_addr) {
            self.warn_on_loopback_mismatch(name, addr);
            return Some(addr);
        }
        let (host, port) = name.rsplit_once(':')?;
        let port = port.parse().ok()?;
        if !self.entries.contains_key(host) {
            self.entries.insert(host.to_owned(), CacheEntry::default());
        }
        let entry = self.entries.get_mut(host)?;
        let is_stale =
            entry.requested_at.is_none_or(|requested_at| now.since(requested_at) > CACHE_TTL);
        if is_stale && entry.is_lookup_pending {
            entry.warning_backoff.maybe_warn(now, host, &"no name server has answered yet");
        } else if is_stale && self.lookups_in_flight < MAX_CONCURRENT_LOOKUPS {
            entry.requested_at = Some(now);
            let owned_host = host.to_owned();
            let resolver = Arc::clone(&self.resolver);
            let lookup =
                move || CompletedLookup { result: resolver(&owned_host), host: owned_host };
            let notify = Arc::clone(&self.on_lookup_done);
            match spawn_lookup(lookup, self.result_sender.clone(), move || notify()) {
                Ok(()) => {
                    entry.is_lookup_pending = true;
                    self.lookups_in_flight += 1;
                }
                Err(error) => entry.warning_backoff.maybe_warn(now, host, &error),
            }
        }
        let found = entry.addr.map(|mut addr| {
            // Change only the port of the known address. A newly created address would lack the
            // network interface, which a link-local address needs.
            addr.set_port(port);
            addr
        });
        if let Some(addr) = found {
            self.warn_on_loopback_mismatch(name, addr);
        }
        found
    }

    /// The function that looks up names, for threads that must find the same addresses.
    pub fn resolver(&self) -> Arc<ResolveFn> {
        Arc::clone(&self.resolver)
    }

    /// Processes the answers that have arrived.
    pub fn process_results(&mut self, now: Instant) {
        while let Ok(CompletedLookup { host, result }) = self.result_receiver.try_recv() {
            self.lookups_in_flight = self.lookups_in_flight.saturating_sub(1);
            let Some(entry) = self.entries.get_mut(&host) else {
                continue;
            };
            entry.is_lookup_pending = false;
            match result {
                // A name that no longer resolves keeps its last address, because the resolver may
                // be down.
                Err(error) => entry.warning_backoff.maybe_warn(now, &host, &error),
                Ok(addr) => {
                    if entry.addr.is_some_and(|previous| previous != addr) {
                        log::info!("{host} is now at {}", addr.ip());
                    }
                    entry.addr = Some(addr);
                    entry.warning_backoff = WarningBackoff::default();
                }
            }
        }
    }

    /// Warns once if this node and another node cannot reach each other because only one of them
    /// has a loopback address.
    fn warn_on_loopback_mismatch(&mut self, name: &str, addr: SocketAddr) {
        let listen_addr = self.listen_addr;
        let is_mismatched = !listen_addr.ip().is_unspecified()
            && listen_addr.ip().is_loopback() != addr.ip().is_loopback();
        if !is_mismatched || self.has_warned_about_loopback {
            return;
        }
        self.has_warned_about_loopback = true;
        let (subject, remedy) = if listen_addr.ip().is_loopback() {
            ("this node listens on", "what its own name means here, or set ListenIp")
        } else {
            ("another node is at", "what that name means here")
        };
        log::warn!(
            "{subject} a loopback address, which other machines cannot reach: this node is at \
             {listen_addr}, {name} is at {addr}; correct {remedy} (see /etc/hosts)"
        );
    }
}

/// Limits the warnings about a name that cannot be resolved.
#[derive(Default)]
struct WarningBackoff {
    last_warning_at: Option<Instant>,
    /// The pause after the last warning.
    interval: Micros,
}

impl WarningBackoff {
    fn maybe_warn(&mut self, now: Instant, host: &str, reason: &dyn fmt::Display) {
        if self.try_acquire_warning_permit(now) {
            log::warn!("{host} cannot be resolved: {reason}; retrying");
        }
    }

    fn try_acquire_warning_permit(&mut self, now: Instant) -> bool {
        self.interval = match self.last_warning_at {
            None => MIN_WARNING_INTERVAL,
            Some(at) if now.since(at) >= self.interval => {
                self.interval.doubled(MAX_WARNING_INTERVAL)
            }
            Some(_) => return false,
        };
        self.last_warning_at = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::lookup::resolve_blocking;
    use std::sync::Mutex;
    use std::time::Duration;

    fn at_second(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn hanging_lookup_does_not_block_other_names() {
        let (release, blocker) = channel::<()>();
        let blocker = Mutex::new(blocker);
        let resolver = move |host: &str| {
            if host == "hangs" {
                let _ = blocker.lock().unwrap().recv();
            }
            Ok(SocketAddr::from(([10, 0, 0, 7], 0)))
        };
        let (notify, notified) = channel();
        let listen_addr = SocketAddr::from(([10, 0, 0, 1], 5001));
        let mut cache = NameCache::with_resolver(
            listen_addr,
            move || notify.send(()).unwrap_or_default(),
            resolver,
        );
        assert_eq!(cache.lookup("hangs:1", at_second(1)), None);
        assert_eq!(cache.lookup("works:2", at_second(1)), None);
        notified.recv_timeout(Duration::from_secs(30)).unwrap();
        cache.process_results(at_second(2));
        assert_eq!(
            cache.lookup("works:2", at_second(2)),
            Some(SocketAddr::from(([10, 0, 0, 7], 2)))
        );
        assert_eq!(cache.lookup("hangs:1", at_second(20)), None);
        assert_eq!(cache.lookups_in_flight, 1, "one lookup for a name, however often it is wanted");
        drop(release);
    }

    #[test]
    fn ipv4_mapped_addresses_are_canonicalized() {
        let plain: SocketAddr = "10.0.0.7:5001".parse().unwrap();
        let mapped = "[::ffff:10.0.0.7]:5001";
        assert_eq!(canonical_addr(mapped.parse().unwrap()), plain);
        let mut cache = NameCache::new(plain, "", || {});
        assert_eq!(cache.lookup(mapped, at_second(1)), Some(plain));
        assert_eq!(resolve_blocking(mapped).unwrap(), plain);
        let local: SocketAddr = "[fe80::1%3]:5001".parse().unwrap();
        assert_eq!(canonical_addr(local), local, "the interface is part of the address");
    }

    #[test]
    fn the_interface_of_a_resolved_address_is_kept() {
        let local: SocketAddr = "[fe80::1%3]:0".parse().unwrap();
        let (notify, notified) = channel();
        let notify = move || notify.send(()).unwrap_or_default();
        let mut cache = NameCache::with_resolver(local, notify, move |_| Ok(local));
        assert_eq!(cache.lookup("peer:5001", at_second(1)), None);
        notified.recv_timeout(Duration::from_secs(30)).unwrap();
        cache.process_results(at_second(1));
        let expected: SocketAddr = "[fe80::1%3]:5001".parse().unwrap();
        assert_eq!(cache.lookup("peer:5001", at_second(1)), Some(expected));
    }

    #[test]
    fn unresolved_name_warnings_back_off() {
        let mut warning_backoff = WarningBackoff::default();
        let warned_at: Vec<u64> = (0..3600)
            .filter(|s| warning_backoff.try_acquire_warning_permit(at_second(*s)))
            .collect();
        assert_eq!(warned_at, [0, 30, 90, 210, 450, 930, 1890]);
    }

    #[test]
    fn loopback_mismatch_warns_once() {
        let warns = |listen_ip: [u8; 4], peer: [u8; 4]| {
            let mut cache = NameCache::new(SocketAddr::from((listen_ip, 5001)), "", || {});
            cache.lookup(&SocketAddr::from((peer, 5001)).to_string(), at_second(1));
            cache.has_warned_about_loopback
        };
        assert!(warns([127, 0, 1, 1], [10, 0, 0, 2]));
        assert!(warns([10, 0, 0, 1], [127, 0, 1, 1]));
        assert!(!warns([127, 0, 0, 1], [127, 0, 0, 2]));
        assert!(!warns([10, 0, 0, 1], [10, 0, 0, 2]));
        assert!(!warns([0, 0, 0, 0], [10, 0, 0, 2]), "every address of the machine");
    }
}
