//! Resolves names to addresses. The system's resolver blocks, sometimes for many seconds. So each
//! look-up has its own thread, and delays neither the event loop nor other look-ups.
//!
//! If the last answer for a name is older than [`FRESH`], the next use of the name starts another
//! look-up. Nodes need addresses only for elections and new connections, so a stable ensemble
//! causes no look-ups.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use zabkeeper_core::words::{Instant, Micros};

/// Maximum age of an answer before the name is looked up again. A look-up that takes longer than
/// this causes a warning.
const FRESH: Micros = Micros::millis(5_000);
/// Minimum and maximum pause between warnings that a name cannot be resolved. The pause doubles
/// each time.
const AGAIN: (Micros, Micros) = (Micros::millis(30_000), Micros::millis(1_800_000));
/// Maximum number of simultaneous look-ups. Each name has at most one.
const THREADS: usize = 32;

type Answer = (String, io::Result<SocketAddr>);
/// Looks up a host name. It blocks.
pub(crate) type Resolver = dyn Fn(&str) -> io::Result<SocketAddr> + Send + Sync;

/// The host names in use and their known addresses.
pub(crate) struct Names {
    known: BTreeMap<String, Known>,
    resolver: Arc<Resolver>,
    notify: Arc<dyn Fn() + Send + Sync>,
    answer: Sender<Answer>,
    answers: Receiver<Answer>,
    /// Number of look-ups in progress.
    asking: usize,
    /// The address at which this node listens. `None` after a warning about loopback addresses, so
    /// that the warning is logged only once.
    own: Option<SocketAddr>,
}

#[derive(Default)]
struct Known {
    /// The last known address of the host name. Its port is not used.
    addr: Option<SocketAddr>,
    asked: Option<Instant>,
    waiting: bool,
    silence: Silence,
}

impl Names {
    /// Creates the resolver of a node that listens at `own`, and whose configured address is
    /// `name`. Calls `notify` after each answer, on the thread of the look-up. If a name has
    /// several addresses, prefers one with the IP version of `own`, because a socket cannot send to
    /// addresses of the other version.
    pub(crate) fn new(
        own: SocketAddr,
        name: &str,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        // A socket that listens on `::` supports both IP versions. In this case, prefer the IPv4
        // addresses of other nodes, because nodes without `ListenIp` listen on IPv4 if possible.
        // But prefer IPv6 if this node's own name only has IPv6 addresses.
        let ipv4 = own.is_ipv4() || own.ip().is_unspecified() && !has_only_ipv6(name);
        Self::with(own, notify, move |host| lookup((host, 0), ipv4))
    }

    fn with(
        own: SocketAddr,
        notify: impl Fn() + Send + Sync + 'static,
        resolver: impl Fn(&str) -> io::Result<SocketAddr> + Send + Sync + 'static,
    ) -> Self {
        let (answer, answers) = channel();
        Self {
            known: BTreeMap::new(),
            resolver: Arc::new(resolver),
            notify: Arc::new(notify),
            answer,
            answers,
            asking: 0,
            own: Some(own),
        }
    }

    /// The address of `name` (`host:port`), if it is known. Starts a look-up if it is unknown or
    /// too old.
    pub(crate) fn lookup(&mut self, name: &str, now: Instant) -> Option<SocketAddr> {
        if let Ok(addr) = name.parse::<SocketAddr>().map(canonical) {
            self.compare(name, addr);
            return Some(addr);
        }
        let (host, port) = name.rsplit_once(':')?;
        let port = port.parse().ok()?;
        if !self.known.contains_key(host) {
            self.known.insert(host.to_owned(), Known::default());
        }
        let known = self.known.get_mut(host)?;
        let old = known.asked.is_none_or(|asked| now.since(asked) > FRESH);
        if old && known.waiting {
            known.silence.tell(now, host, &"no name server has answered yet");
        } else if old && self.asking < THREADS {
            known.asked = Some(now);
            match ask(host, &self.resolver, &self.notify, &self.answer) {
                Ok(()) => {
                    known.waiting = true;
                    self.asking += 1;
                }
                Err(error) => known.silence.tell(now, host, &error),
            }
        }
        let found = known.addr.map(|mut addr| {
            // Change only the port of the known address. A newly created address would lack the
            // network interface, which a link-local address needs.
            addr.set_port(port);
            addr
        });
        if let Some(addr) = found {
            self.compare(name, addr);
        }
        found
    }

    /// The function that looks up names, for threads that must find the same addresses.
    pub(crate) fn resolver(&self) -> Arc<Resolver> {
        Arc::clone(&self.resolver)
    }

    /// Processes the answers that have arrived.
    pub(crate) fn take_answers(&mut self, now: Instant) {
        while let Ok((host, found)) = self.answers.try_recv() {
            self.asking = self.asking.saturating_sub(1);
            let Some(known) = self.known.get_mut(&host) else {
                continue;
            };
            known.waiting = false;
            match found {
                // A name that no longer resolves keeps its last address, because the resolver may
                // be down.
                Err(error) => known.silence.tell(now, &host, &error),
                Ok(addr) => {
                    if known.addr.is_some_and(|before| before != addr) {
                        log::info!("{host} is now at {}", addr.ip());
                    }
                    known.addr = Some(addr);
                    known.silence = Silence::default();
                }
            }
        }
    }

    /// Warns once if this node and another node cannot reach each other because only one of them
    /// has a loopback address.
    fn compare(&mut self, name: &str, addr: SocketAddr) {
        let stranded = |own: &mut SocketAddr| {
            !own.ip().is_unspecified() && own.ip().is_loopback() != addr.ip().is_loopback()
        };
        if let Some(own) = self.own.take_if(stranded) {
            let (inner, cause) = match own.ip().is_loopback() {
                true => ("this node listens on", "what its own name means here, or set ListenIp"),
                false => ("another node is at", "what that name means here"),
            };
            log::warn!(
                "{inner} a loopback address, which other machines cannot reach: this node is at \
                 {own}, {name} is at {addr}; correct {cause} (see /etc/hosts)"
            );
        }
    }
}

/// Starts to look up a name.
fn ask(
    host: &str,
    resolver: &Arc<Resolver>,
    notify: &Arc<dyn Fn() + Send + Sync>,
    answer: &Sender<Answer>,
) -> io::Result<()> {
    let host = host.to_owned();
    let (resolver, notify, answer) = (Arc::clone(resolver), Arc::clone(notify), answer.clone());
    let run = move || {
        let found = resolver(&host);
        if answer.send((host, found)).is_ok() {
            notify();
        }
    };
    std::thread::Builder::new().name("name".to_owned()).spawn(run).map(drop)
}

/// Limits the warnings about a name that cannot be resolved.
#[derive(Default)]
struct Silence {
    /// The time of the last warning, and the pause before the next one.
    told: Option<(Instant, Micros)>,
}

impl Silence {
    fn tell(&mut self, now: Instant, host: &str, why: &dyn std::fmt::Display) {
        if self.is_due(now) {
            log::warn!("{host} cannot be resolved: {why}; retrying");
        }
    }

    fn is_due(&mut self, now: Instant) -> bool {
        let pause = match self.told {
            None => AGAIN.0,
            Some((at, pause)) if now.since(at) >= pause => pause.doubled(AGAIN.1),
            Some(_) => return false,
        };
        self.told = Some((now, pause));
        true
    }
}

/// Converts an IPv4-mapped IPv6 address (`::ffff:10.0.0.1`) to the IPv4 address, so that addresses
/// can be compared. A socket that listens on `::` reports IPv4 peers in the mapped form.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, addr.port()),
        IpAddr::V6(_) => addr,
    }
}

/// Looks up the address of `name`. This blocks, so call it only before the event loop starts.
pub(crate) fn resolve_now(name: &str) -> io::Result<SocketAddr> {
    lookup(name, true)
}

/// Looks up all addresses of `name`, and blocks for at most `timeout`.
pub(crate) fn resolve_within(name: &str, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr]);
    }
    let name = name.to_owned();
    within(timeout, move || name.to_socket_addrs().map(Iterator::collect))
}

/// Runs a look-up on a thread of its own, because the system's resolver cannot be interrupted.
fn within<T: Send + 'static>(
    timeout: Duration,
    look_up: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = channel();
    std::thread::Builder::new()
        .name("name".to_owned())
        .spawn(move || drop(sender.send(look_up())))?;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no name server has answered in time");
    receiver.recv_timeout(timeout).map_err(late)?
}

/// True if `name` resolves to addresses of this machine, and all of these are IPv6 addresses. This
/// blocks, like [`resolve_now`].
fn has_only_ipv6(name: &str) -> bool {
    let found = name.to_socket_addrs().into_iter().flatten().map(|addr| canonical(addr).ip());
    let own: Vec<IpAddr> = found.filter(|ip| UdpSocket::bind((*ip, 0)).is_ok()).collect();
    !own.is_empty() && own.iter().all(IpAddr::is_ipv6)
}

fn lookup(name: impl ToSocketAddrs, ipv4: bool) -> io::Result<SocketAddr> {
    let found: Vec<SocketAddr> = name.to_socket_addrs()?.map(canonical).collect();
    let preferred = found.iter().find(|addr| addr.is_ipv4() == ipv4);
    preferred
        .or(found.first())
        .copied()
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn a_blocking_lookup_ends_at_its_time_limit() {
        let (_release, held) = channel::<()>();
        let result =
            within(Duration::from_millis(10), move || held.recv().map_err(io::Error::other));
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_name_that_hangs_holds_up_no_other() {
        let (release, held) = channel::<()>();
        let held = Mutex::new(held);
        let resolver = move |host: &str| {
            if host == "hangs" {
                let _ = held.lock().unwrap().recv();
            }
            Ok(SocketAddr::from(([10, 0, 0, 7], 0)))
        };
        let (notify, notified) = channel();
        let own = SocketAddr::from(([10, 0, 0, 1], 5001));
        let mut names = Names::with(own, move || notify.send(()).unwrap_or_default(), resolver);
        assert_eq!(names.lookup("hangs:1", at(1)), None);
        assert_eq!(names.lookup("works:2", at(1)), None);
        notified.recv_timeout(Duration::from_secs(30)).unwrap();
        names.take_answers(at(2));
        assert_eq!(names.lookup("works:2", at(2)), Some(SocketAddr::from(([10, 0, 0, 7], 2))));
        assert_eq!(names.lookup("hangs:1", at(20)), None);
        assert_eq!(names.asking, 1, "one look-up for a name, however often it is wanted");
        drop(release);
    }

    #[test]
    fn ipv4_addresses_are_the_same_however_they_are_written() {
        let plain: SocketAddr = "10.0.0.7:5001".parse().unwrap();
        let mapped = "[::ffff:10.0.0.7]:5001";
        assert_eq!(canonical(mapped.parse().unwrap()), plain);
        let mut names = Names::new(plain, "", || {});
        assert_eq!(names.lookup(mapped, at(1)), Some(plain));
        assert_eq!(resolve_now(mapped).unwrap(), plain);
        let local: SocketAddr = "[fe80::1%3]:5001".parse().unwrap();
        assert_eq!(canonical(local), local, "the interface is part of the address");
    }

    #[test]
    fn the_interface_of_a_resolved_address_is_kept() {
        let local: SocketAddr = "[fe80::1%3]:0".parse().unwrap();
        let (notify, notified) = channel();
        let notify = move || notify.send(()).unwrap_or_default();
        let mut names = Names::with(local, notify, move |_| Ok(local));
        assert_eq!(names.lookup("peer:5001", at(1)), None);
        notified.recv_timeout(Duration::from_secs(30)).unwrap();
        names.take_answers(at(1));
        let expected: SocketAddr = "[fe80::1%3]:5001".parse().unwrap();
        assert_eq!(names.lookup("peer:5001", at(1)), Some(expected));
    }

    #[test]
    fn warnings_about_unresolved_names_become_rarer() {
        let mut silence = Silence::default();
        let told: Vec<u64> = (0..3600).filter(|s| silence.is_due(at(*s))).collect();
        assert_eq!(told, [0, 30, 90, 210, 450, 930, 1890]);
    }

    #[test]
    fn a_loopback_address_beside_other_machines_causes_one_warning() {
        let compared = |own: [u8; 4], peer: [u8; 4]| {
            let mut names = Names::new(SocketAddr::from((own, 5001)), "", || {});
            names.lookup(&SocketAddr::from((peer, 5001)).to_string(), at(1));
            names.own.is_none()
        };
        assert!(compared([127, 0, 1, 1], [10, 0, 0, 2]));
        assert!(compared([10, 0, 0, 1], [127, 0, 1, 1]));
        assert!(!compared([127, 0, 0, 1], [127, 0, 0, 2]));
        assert!(!compared([10, 0, 0, 1], [10, 0, 0, 2]));
        assert!(!compared([0, 0, 0, 0], [10, 0, 0, 2]), "every address of the machine");
    }
}
