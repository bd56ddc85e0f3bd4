//! Resolves names to addresses. The system's resolver blocks, sometimes for many seconds. So each
//! look-up has its own thread, and delays neither the event loop nor other look-ups.
//!
//! If the last answer for a name is older than [`CACHE_TTL`], the next use of the name starts
//! another look-up. Nodes need addresses only for elections and new connections, so a stable
//! ensemble causes no look-ups.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use zabkeeper_core::types::{Instant, Micros};

/// Maximum age of an answer before the name is looked up again. A look-up that takes longer than
/// this causes a warning.
const CACHE_TTL: Micros = Micros::millis(5_000);
/// Minimum and maximum pause between warnings that a name cannot be resolved. The pause doubles
/// each time.
const WARNING_BACKOFF_RANGE: (Micros, Micros) = (Micros::millis(30_000), Micros::millis(1_800_000));
/// Maximum number of simultaneous look-ups. Each name has at most one.
const MAX_CONCURRENT_LOOKUPS: usize = 32;

type LookupResult = (String, io::Result<SocketAddr>);
/// Looks up a host name. It blocks.
pub(crate) type ResolveFn = dyn Fn(&str) -> io::Result<SocketAddr> + Send + Sync;

/// The host names in use and their known addresses.
pub(crate) struct NameCache {
    entries: BTreeMap<String, CacheEntry>,
    resolver: Arc<ResolveFn>,
    notify: Arc<dyn Fn() + Send + Sync>,
    result_sender: Sender<LookupResult>,
    result_receiver: Receiver<LookupResult>,
    lookups_in_flight: usize,
    /// The address at which this node listens. `None` after a warning about loopback addresses, so
    /// that the warning is logged only once.
    listen_addr: Option<SocketAddr>,
}

#[derive(Default)]
struct CacheEntry {
    /// The last known address of the host name. Its port is not used.
    addr: Option<SocketAddr>,
    requested_at: Option<Instant>,
    is_lookup_pending: bool,
    warning_backoff: WarningBackoff,
}

impl NameCache {
    /// Creates the resolver of a node that listens at `listen_addr`, and whose configured address
    /// is `name`. Calls `notify` after each answer, on the thread of the look-up. If a name has
    /// several addresses, prefers one with the IP version of `listen_addr`, because a socket cannot
    /// send to addresses of the other version.
    pub(crate) fn new(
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
            notify: Arc::new(notify),
            result_sender,
            result_receiver,
            lookups_in_flight: 0,
            listen_addr: Some(listen_addr),
        }
    }

    /// The address of `name` (`host:port`), if it is known. Starts a look-up if it is unknown or
    /// too old.
    pub(crate) fn lookup(&mut self, name: &str, now: Instant) -> Option<SocketAddr> {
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
            match spawn_lookup(host, &self.resolver, &self.notify, &self.result_sender) {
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
    pub(crate) fn resolver(&self) -> Arc<ResolveFn> {
        Arc::clone(&self.resolver)
    }

    /// Processes the answers that have arrived.
    pub(crate) fn process_results(&mut self, now: Instant) {
        while let Ok((host, found)) = self.result_receiver.try_recv() {
            self.lookups_in_flight = self.lookups_in_flight.saturating_sub(1);
            let Some(entry) = self.entries.get_mut(&host) else {
                continue;
            };
            entry.is_lookup_pending = false;
            match found {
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
        let is_mismatched = |listen_addr: &mut SocketAddr| {
            !listen_addr.ip().is_unspecified()
                && listen_addr.ip().is_loopback() != addr.ip().is_loopback()
        };
        if let Some(listen_addr) = self.listen_addr.take_if(is_mismatched) {
            let (subject, remedy) = match listen_addr.ip().is_loopback() {
                true => ("this node listens on", "what its own name means here, or set ListenIp"),
                false => ("another node is at", "what that name means here"),
            };
            log::warn!(
                "{subject} a loopback address, which other machines cannot reach: this node is at \
                 {listen_addr}, {name} is at {addr}; correct {remedy} (see /etc/hosts)"
            );
        }
    }
}

/// Starts to look up a name.
fn spawn_lookup(
    host: &str,
    resolver: &Arc<ResolveFn>,
    notify: &Arc<dyn Fn() + Send + Sync>,
    result_sender: &Sender<LookupResult>,
) -> io::Result<()> {
    let host = host.to_owned();
    let (resolver, notify, result_sender) =
        (Arc::clone(resolver), Arc::clone(notify), result_sender.clone());
    let run = move || {
        let found = resolver(&host);
        if result_sender.send((host, found)).is_ok() {
            notify();
        }
    };
    std::thread::Builder::new().name("name".to_owned()).spawn(run).map(drop)
}

/// Limits the warnings about a name that cannot be resolved.
#[derive(Default)]
struct WarningBackoff {
    /// The time of the last warning, and the pause before the next one.
    last_warning: Option<(Instant, Micros)>,
}

impl WarningBackoff {
    fn maybe_warn(&mut self, now: Instant, host: &str, why: &dyn std::fmt::Display) {
        if self.try_acquire(now) {
            log::warn!("{host} cannot be resolved: {why}; retrying");
        }
    }

    fn try_acquire(&mut self, now: Instant) -> bool {
        let pause = match self.last_warning {
            None => WARNING_BACKOFF_RANGE.0,
            Some((at, pause)) if now.since(at) >= pause => pause.doubled(WARNING_BACKOFF_RANGE.1),
            Some(_) => return false,
        };
        self.last_warning = Some((now, pause));
        true
    }
}

/// Converts an IPv4-mapped IPv6 address (`::ffff:10.0.0.1`) to the IPv4 address, so that addresses
/// can be compared. A socket that listens on `::` reports IPv4 peers in the mapped form.
pub(crate) fn canonical_addr(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, addr.port()),
        IpAddr::V6(_) => addr,
    }
}

/// Looks up the address of `name`. This blocks, so call it only before the event loop starts.
pub(crate) fn resolve_blocking(name: &str) -> io::Result<SocketAddr> {
    lookup_preferring(name, true)
}

/// Looks up all addresses of `name`, and blocks for at most `timeout`.
pub(crate) fn resolve_with_timeout(name: &str, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr]);
    }
    let name = name.to_owned();
    run_with_timeout(timeout, move || name.to_socket_addrs().map(Iterator::collect))
}

/// Runs a look-up on a thread of its own, because the system's resolver cannot be interrupted.
fn run_with_timeout<T: Send + 'static>(
    timeout: Duration,
    look_up: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = channel();
    std::thread::Builder::new()
        .name("name".to_owned())
        .spawn(move || drop(sender.send(look_up())))?;
    let timed_out =
        |_| io::Error::new(io::ErrorKind::TimedOut, "no name server has answered in time");
    receiver.recv_timeout(timeout).map_err(timed_out)?
}

/// True if `name` resolves to addresses of this machine, and all of these are IPv6 addresses. This
/// blocks, like [`resolve_blocking`].
fn has_only_ipv6(name: &str) -> bool {
    let found = name.to_socket_addrs().into_iter().flatten().map(|addr| canonical_addr(addr).ip());
    let local_ips: Vec<IpAddr> = found.filter(|ip| UdpSocket::bind((*ip, 0)).is_ok()).collect();
    !local_ips.is_empty() && local_ips.iter().all(IpAddr::is_ipv6)
}

fn lookup_preferring(name: impl ToSocketAddrs, prefer_ipv4: bool) -> io::Result<SocketAddr> {
    let found: Vec<SocketAddr> = name.to_socket_addrs()?.map(canonical_addr).collect();
    let preferred = found.iter().find(|addr| addr.is_ipv4() == prefer_ipv4);
    preferred
        .or(found.first())
        .copied()
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    fn at_second(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn blocking_lookup_times_out() {
        let (_release, blocker) = channel::<()>();
        let result = run_with_timeout(Duration::from_millis(10), move || {
            blocker.recv().map_err(io::Error::other)
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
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
        assert_eq!(
            cache.lookups_in_flight, 1,
            "one look-up for a name, however often it is wanted"
        );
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
        let warned_at: Vec<u64> =
            (0..3600).filter(|s| warning_backoff.try_acquire(at_second(*s))).collect();
        assert_eq!(warned_at, [0, 30, 90, 210, 450, 930, 1890]);
    }

    #[test]
    fn loopback_mismatch_warns_once() {
        let warns = |listen_ip: [u8; 4], peer: [u8; 4]| {
            let mut cache = NameCache::new(SocketAddr::from((listen_ip, 5001)), "", || {});
            cache.lookup(&SocketAddr::from((peer, 5001)).to_string(), at_second(1));
            cache.listen_addr.is_none()
        };
        assert!(warns([127, 0, 1, 1], [10, 0, 0, 2]));
        assert!(warns([10, 0, 0, 1], [127, 0, 1, 1]));
        assert!(!warns([127, 0, 0, 1], [127, 0, 0, 2]));
        assert!(!warns([10, 0, 0, 1], [10, 0, 0, 2]));
        assert!(!warns([0, 0, 0, 0], [10, 0, 0, 2]), "every address of the machine");
    }
}
