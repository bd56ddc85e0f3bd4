//! Resolves the endpoints of a client without blocking it. For each endpoint, there is at most one
//! lookup of the same name at a time.

use super::lookup::spawn_lookup;
use mio::Waker;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use zabkeeper_core::types::ConnId;

/// The addresses of a name, or the error.
pub(crate) type LookupResult = io::Result<VecDeque<SocketAddr>>;

/// Looks up a name, and blocks until the result is known.
pub(crate) type LookupFn = fn(&str) -> LookupResult;

/// Time for which a result is kept if no connection waits for it.
const RESULT_TTL: Duration = Duration::from_secs(10);
/// Time for which a connection waits for a lookup if earlier addresses of the name are known.
const LOOKUP_FALLBACK_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct LookupKey {
    endpoint_index: usize,
    /// The endpoint's own name, or that of another member that the client tries in its place.
    name: String,
}

#[derive(Debug)]
struct CompletedLookup {
    key: LookupKey,
    result: LookupResult,
    resolved_at: Instant,
}

/// A connection that waits for a lookup.
#[derive(Clone, Copy, Debug)]
struct LookupWaiter {
    conn: ConnId,
    waiting_since: Instant,
}

/// The lookups in progress and their results.
#[derive(Debug)]
pub(crate) struct Resolver {
    waker: Arc<Waker>,
    lookup_fn: LookupFn,
    result_sender: Sender<CompletedLookup>,
    result_receiver: Receiver<CompletedLookup>,
    /// The waiter is `None` if its connection was closed, or continues with earlier addresses.
    pending_lookups: BTreeMap<LookupKey, Option<LookupWaiter>>,
    /// Results for later attempts to connect: the results of lookups for which no connection waited
    /// any more, and addresses that an earlier attempt did not try. Each result expires after the
    /// time [`RESULT_TTL`].
    unclaimed_results: BTreeMap<LookupKey, (LookupResult, Instant)>,
    /// The result of the last successful lookup of each name. It is used if a later lookup fails or
    /// takes long, so that a failure of the name server does not stop the client.
    last_good_addrs: BTreeMap<String, VecDeque<SocketAddr>>,
}

impl Resolver {
    /// Creates a resolver that wakes the client through `waker` after each lookup.
    pub(crate) fn new(waker: Arc<Waker>) -> Self {
        Self::with_lookup_fn(waker, |name| name.to_socket_addrs().map(Iterator::collect))
    }

    pub(crate) fn with_lookup_fn(waker: Arc<Waker>, lookup_fn: LookupFn) -> Self {
        let (result_sender, result_receiver) = channel();
        Self {
            waker,
            lookup_fn,
            result_sender,
            result_receiver,
            pending_lookups: BTreeMap::new(),
            unclaimed_results: BTreeMap::new(),
            last_good_addrs: BTreeMap::new(),
        }
    }

    pub(crate) fn lookup_fn(&self) -> LookupFn {
        self.lookup_fn
    }

    pub(crate) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }

    /// The result of the last successful lookup of a name.
    pub(crate) fn cached_addresses(&self, name: &str) -> Vec<SocketAddr> {
        self.last_good_addrs.get(name).into_iter().flatten().copied().collect()
    }

    /// Returns the addresses of an endpoint (`host:port`) if they are known. Otherwise, starts a
    /// lookup. [`Resolver::take_results`] later returns its result, together with `conn`.
    pub(crate) fn resolve(
        &mut self,
        name: &str,
        conn: ConnId,
        endpoint: usize,
    ) -> Option<LookupResult> {
        if let Ok(addr) = name.parse::<SocketAddr>() {
            return Some(Ok(VecDeque::from([addr])));
        }
        let key = LookupKey { endpoint_index: endpoint, name: name.to_owned() };
        if let Some((result, resolved_at)) = self.unclaimed_results.remove(&key)
            && resolved_at.elapsed() < RESULT_TTL
        {
            return Some(result);
        }
        let waiter = Some(LookupWaiter { conn, waiting_since: Instant::now() });
        if let Some(existing) = self.pending_lookups.get_mut(&key) {
            // An earlier attempt has already waited for this lookup. Its result is used later.
            if let Some(addrs) = self.last_good_addrs.get(name) {
                return Some(Ok(addrs.clone()));
            }
            *existing = waiter;
            return None;
        }
        if let Err(error) = self.start_lookup(key.clone()) {
            return Some(Err(error));
        }
        self.pending_lookups.insert(key, waiter);
        None
    }

    fn start_lookup(&self, key: LookupKey) -> io::Result<()> {
        let lookup_fn = self.lookup_fn;
        let lookup = move || {
            let result = lookup_fn(&key.name);
            CompletedLookup { key, result, resolved_at: Instant::now() }
        };
        let waker = self.waker();
        // The client may have ended, so ignore errors.
        spawn_lookup(lookup, self.result_sender.clone(), move || drop(waker.wake()))
    }

    /// Returns the results of completed lookups for which a connection is still waiting. If a
    /// lookup takes longer than [`LOOKUP_FALLBACK_DELAY`], returns the earlier addresses of the
    /// name, if there are any.
    pub(crate) fn take_results(&mut self) -> Vec<(ConnId, usize, LookupResult)> {
        let mut results = Vec::new();
        while let Ok(CompletedLookup { key, result, resolved_at }) = self.result_receiver.try_recv()
        {
            let result = match result {
                Ok(addrs) => {
                    self.last_good_addrs.insert(key.name.clone(), addrs.clone());
                    Ok(addrs)
                }
                Err(error) => self.last_good_addrs.get(&key.name).cloned().ok_or(error),
            };
            match self.pending_lookups.remove(&key).flatten() {
                Some(waiter) => results.push((waiter.conn, key.endpoint_index, result)),
                None => {
                    self.unclaimed_results.insert(key, (result, resolved_at));
                }
            }
        }
        for (key, waiter) in &mut self.pending_lookups {
            if let Some(addrs) = self.last_good_addrs.get(&key.name)
                && let Some(LookupWaiter { conn, waiting_since: since }) = *waiter
                && since.elapsed() >= LOOKUP_FALLBACK_DELAY
            {
                *waiter = None;
                results.push((conn, key.endpoint_index, Ok(addrs.clone())));
            }
        }
        results
    }

    /// Time until [`Resolver::take_results`] returns earlier addresses for a lookup in progress.
    /// `None` if no connection waits for a name with earlier addresses.
    pub(crate) fn time_until_fallback(&self) -> Option<Duration> {
        let with_fallback = self
            .pending_lookups
            .iter()
            .filter(|(key, _)| self.last_good_addrs.contains_key(&key.name));
        let waiting_since =
            with_fallback.filter_map(|(_, waiter)| waiter.map(|it| it.waiting_since)).min()?;
        Some(LOOKUP_FALLBACK_DELAY.saturating_sub(waiting_since.elapsed()))
    }

    /// Stores the untried addresses of a name after an attempt to connect has ended. The next
    /// attempt begins with them.
    pub(crate) fn save_untried_addrs(
        &mut self,
        endpoint: usize,
        name: &str,
        untried: VecDeque<SocketAddr>,
    ) {
        if !untried.is_empty() {
            // If a lookup has ended since the attempt began, its result is newer than `untried`.
            let key = LookupKey { endpoint_index: endpoint, name: name.to_owned() };
            self.unclaimed_results.entry(key).or_insert_with(|| (Ok(untried), Instant::now()));
        }
    }

    /// Removes a connection that is closed during its lookup. Returns its endpoint, or `None` if
    /// the connection was not waiting for a lookup.
    pub(crate) fn cancel_wait(&mut self, conn: ConnId) -> Option<usize> {
        for (key, waiter) in &mut self.pending_lookups {
            if waiter.is_some_and(|it| it.conn == conn) {
                *waiter = None;
                return Some(key.endpoint_index);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};
    use std::assert_matches;
    use std::sync::Mutex;
    use std::thread;

    const POLL_TIMEOUT: Duration = Duration::from_secs(60);

    /// The lookup of `slow` never ends, and `gone` has no address.
    fn fake_lookup(name: &str) -> LookupResult {
        match name {
            "slow:1" => loop {
                thread::park();
            },
            "gone:1" => Err(io::ErrorKind::NotFound.into()),
            _ => Ok(VecDeque::from(["127.0.0.1:1".parse().unwrap()])),
        }
    }

    #[test]
    fn a_slow_name_lookup_delays_no_other() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut resolver = Resolver::with_lookup_fn(waker, fake_lookup);
        let conns = [ConnId::new(1), ConnId::new(2), ConnId::new(3), ConnId::new(4)];
        assert!(resolver.resolve("slow:1", conns[0], 0).is_none());
        assert_eq!(resolver.cancel_wait(conns[0]), Some(0));
        // A lookup of this name is already in progress, so no second lookup starts.
        assert!(resolver.resolve("slow:1", conns[1], 0).is_none());
        assert!(resolver.resolve("good:1", conns[2], 1).is_none());
        assert!(resolver.resolve("gone:1", conns[3], 2).is_none());
        let mut results = BTreeMap::new();
        while results.len() < 2 {
            poll.poll(&mut Events::with_capacity(1), Some(POLL_TIMEOUT)).unwrap();
            let completed = resolver.take_results().into_iter();
            results.extend(
                completed.map(|(conn, endpoint, result)| ((conn, endpoint), result.is_ok())),
            );
        }
        assert_eq!(results, BTreeMap::from([((conns[2], 1), true), ((conns[3], 2), false)]));
        assert_eq!(resolver.cancel_wait(conns[1]), Some(0));
    }

    #[test]
    fn late_lookup_results_are_used_by_the_next_attempt() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut resolver = Resolver::with_lookup_fn(waker, fake_lookup);
        assert!(resolver.resolve("good:1", ConnId::new(1), 0).is_none());
        resolver.cancel_wait(ConnId::new(1));
        poll.poll(&mut Events::with_capacity(1), Some(POLL_TIMEOUT)).unwrap();
        assert!(resolver.take_results().is_empty());
        assert!(resolver.resolve("good:1", ConnId::new(2), 0).is_some_and(|result| result.is_ok()));
        let literal_addrs = resolver.resolve("127.0.0.1:9", ConnId::new(3), 0).unwrap().unwrap();
        assert_eq!(literal_addrs, ["127.0.0.1:9".parse().unwrap()]);
    }

    #[test]
    fn the_last_addresses_are_used_if_a_later_lookup_fails() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut resolver = Resolver::with_lookup_fn(waker, fake_lookup);
        for (conn, lookup_fn) in
            [(1, fake_lookup as fn(&str) -> LookupResult), (2, |_| fake_lookup("gone:1"))]
        {
            resolver.lookup_fn = lookup_fn;
            assert!(resolver.resolve("good:1", ConnId::new(conn), 0).is_none());
            poll.poll(&mut Events::with_capacity(1), Some(POLL_TIMEOUT)).unwrap();
            let results = resolver.take_results();
            assert_matches!(&results[..], [(_, 0, Ok(addrs))] if addrs.len() == 1);
        }
    }

    #[test]
    fn the_last_addresses_are_used_until_a_slow_lookup_ends() {
        static NAME_SERVER: Mutex<()> = Mutex::new(());
        let moved_lookup = |_: &str| {
            let _guard = NAME_SERVER.lock().unwrap();
            Ok(VecDeque::from(["127.0.0.1:2".parse().unwrap()]))
        };
        let mut poll = Poll::new().unwrap();
        let mut events = Events::with_capacity(1);
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut resolver = Resolver::with_lookup_fn(waker, fake_lookup);
        assert!(resolver.resolve("good:1", ConnId::new(1), 0).is_none());
        poll.poll(&mut events, Some(POLL_TIMEOUT)).unwrap();
        assert_eq!(resolver.take_results().len(), 1);

        let name_server_guard = NAME_SERVER.lock().unwrap();
        resolver.lookup_fn = moved_lookup;
        assert!(resolver.resolve("good:1", ConnId::new(2), 0).is_none());
        let mut results = resolver.take_results();
        while results.is_empty() {
            poll.poll(&mut events, Some(resolver.time_until_fallback().unwrap())).unwrap();
            results = resolver.take_results();
        }
        let old_addrs = fake_lookup("good:1").unwrap();
        assert_matches!(&results[..], [(conn, 0, Ok(addrs))]
            if *conn == ConnId::new(2) && *addrs == old_addrs);
        assert_eq!(resolver.time_until_fallback(), None);
        assert_eq!(resolver.resolve("good:1", ConnId::new(3), 0).unwrap().unwrap(), old_addrs);

        drop(name_server_guard);
        poll.poll(&mut events, Some(POLL_TIMEOUT)).unwrap();
        assert!(resolver.take_results().is_empty());
        resolver.save_untried_addrs(0, "good:1", old_addrs);
        let new_addrs = resolver.resolve("good:1", ConnId::new(4), 0).unwrap().unwrap();
        assert_eq!(new_addrs, moved_lookup("good:1").unwrap());
    }

    #[test]
    fn a_slow_lookup_does_not_affect_the_other_names_of_its_endpoint() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut resolver = Resolver::with_lookup_fn(waker, fake_lookup);
        for (conn, name) in [(1, "slow:1"), (2, "good:1")] {
            assert!(resolver.resolve(name, ConnId::new(conn), 0).is_none());
            assert_eq!(resolver.cancel_wait(ConnId::new(conn)), Some(0));
        }
        poll.poll(&mut Events::with_capacity(1), Some(POLL_TIMEOUT)).unwrap();
        assert!(resolver.take_results().is_empty());
        // The result for `good` is kept only for this name. The lookup of `slow` is still in
        // progress.
        assert!(resolver.resolve("slow:1", ConnId::new(3), 0).is_none());
        assert!(resolver.resolve("good:1", ConnId::new(4), 0).is_some_and(|result| result.is_ok()));
    }
}
