//! Resolves names without blocking the client. The system's resolver blocks, sometimes for many
//! seconds. So each lookup runs on its own thread. For each endpoint, there is at most one lookup
//! of the same name at a time.

use mio::Waker;
use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};
use zabkeeper_core::words::ConnId;

/// The addresses of a name, or the error.
pub(super) type Found = io::Result<VecDeque<SocketAddr>>;

/// Looks up a name, and blocks until the result is known.
pub(super) type Resolver = fn(&str) -> Found;

/// Time for which a result is kept if no connection waits for it.
const RECENT: Duration = Duration::from_secs(10);
/// Time for which a connection waits for a lookup if earlier addresses of the name are known.
const PATIENCE: Duration = Duration::from_millis(250);

/// The index of an endpoint, and the name to look up: the endpoint's own name, or the name of
/// another member that the client tries in place of the endpoint.
type Key = (usize, String);

/// The lookups in progress and their results.
#[derive(Debug)]
pub(super) struct Names {
    waker: Arc<Waker>,
    look_up: Resolver,
    tell: Sender<(Key, Found, Instant)>,
    told: Receiver<(Key, Found, Instant)>,
    /// Lookups in progress, each with the connection that waits for it, and the time since which it
    /// waits. `None` if the connection was closed, or continues with earlier addresses.
    asked: BTreeMap<Key, Option<(ConnId, Instant)>>,
    /// Results for later attempts to connect: the results of lookups for which no connection waited
    /// any more, and addresses that an earlier attempt did not try. Each result expires after the
    /// time [`RECENT`].
    late: BTreeMap<Key, (Found, Instant)>,
    /// The result of the last successful lookup of each name. It is used if a later lookup fails or
    /// takes long, so that a failure of the name server does not stop the client.
    last: BTreeMap<String, VecDeque<SocketAddr>>,
}

impl Names {
    /// Creates a resolver that wakes the client through `waker` after each lookup.
    pub(super) fn new(waker: Arc<Waker>) -> Self {
        Self::by(waker, |name| name.to_socket_addrs().map(Iterator::collect))
    }

    pub(super) fn by(waker: Arc<Waker>, look_up: Resolver) -> Self {
        let (tell, told) = channel();
        let (asked, late, last) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { waker, look_up, tell, told, asked, late, last }
    }

    pub(super) fn resolver(&self) -> Resolver {
        self.look_up
    }

    pub(super) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }

    /// The result of the last successful lookup of a name.
    pub(super) fn addresses(&self, name: &str) -> Vec<SocketAddr> {
        self.last.get(name).into_iter().flatten().copied().collect()
    }

    /// Returns the addresses of an endpoint (`host:port`) if they are known. Otherwise, starts a
    /// lookup. [`Names::found`] later returns its result, together with `conn`.
    pub(super) fn find(&mut self, name: &str, conn: ConnId, endpoint: usize) -> Option<Found> {
        if let Ok(addr) = name.parse::<SocketAddr>() {
            return Some(Ok(VecDeque::from([addr])));
        }
        let key = (endpoint, name.to_owned());
        if let Some((found, at)) = self.late.remove(&key)
            && at.elapsed() < RECENT
        {
            return Some(found);
        }
        let waiting = Some((conn, Instant::now()));
        if let Some(before) = self.asked.get_mut(&key) {
            // An earlier attempt has already waited for this lookup. Its result is used later.
            if let Some(addrs) = self.last.get(name) {
                return Some(Ok(addrs.clone()));
            }
            *before = waiting;
            return None;
        }
        self.asked.insert(key.clone(), waiting);
        let (asked, tell, waker) = (key.clone(), self.tell.clone(), Arc::clone(&self.waker));
        let look_up = self.look_up;
        let ask = move || {
            let found = look_up(&asked.1);
            // The client may have ended, so ignore errors.
            let _ = tell.send((asked, found, Instant::now()));
            let _ = waker.wake();
        };
        match thread::Builder::new().name("name".to_owned()).spawn(ask) {
            Ok(_) => None,
            Err(error) => {
                self.asked.remove(&key);
                Some(Err(error))
            }
        }
    }

    /// Returns the results of completed lookups for which a connection is still waiting. If a lookup
    /// takes longer than [`PATIENCE`], returns the earlier addresses of the name, if there are any.
    pub(super) fn found(&mut self) -> Vec<(ConnId, usize, Found)> {
        let mut all = Vec::new();
        while let Ok((key, found, at)) = self.told.try_recv() {
            let found = match found {
                Ok(addrs) => {
                    self.last.insert(key.1.clone(), addrs.clone());
                    Ok(addrs)
                }
                Err(error) => self.last.get(&key.1).cloned().ok_or(error),
            };
            match self.asked.remove(&key).flatten() {
                Some((conn, _)) => all.push((conn, key.0, found)),
                None => {
                    self.late.insert(key, (found, at));
                }
            }
        }
        for ((endpoint, name), waiting) in &mut self.asked {
            if let Some(addrs) = self.last.get(name)
                && let Some((conn, _)) = waiting.take_if(|(_, since)| since.elapsed() >= PATIENCE)
            {
                all.push((conn, *endpoint, Ok(addrs.clone())));
            }
        }
        all
    }

    /// Time until [`Names::found`] returns earlier addresses for a lookup in progress. `None` if no
    /// connection waits for a name with earlier addresses.
    pub(super) fn next_fallback(&self) -> Option<Duration> {
        let known = self.asked.iter().filter(|((_, name), _)| self.last.contains_key(name));
        let since = known.filter_map(|(_, waiting)| waiting.map(|(_, since)| since)).min()?;
        Some(PATIENCE.saturating_sub(since.elapsed()))
    }

    /// Stores the untried addresses of a name after an attempt to connect has ended. The next
    /// attempt begins with them.
    pub(super) fn keep(&mut self, endpoint: usize, name: &str, rest: VecDeque<SocketAddr>) {
        if !rest.is_empty() {
            // If a lookup has ended since the attempt began, its result is newer than `rest`.
            let key = (endpoint, name.to_owned());
            self.late.entry(key).or_insert_with(|| (Ok(rest), Instant::now()));
        }
    }

    /// Removes a connection that is closed during its lookup. Returns its endpoint, or `None` if
    /// the connection was not waiting for a lookup.
    pub(super) fn forget(&mut self, conn: ConnId) -> Option<usize> {
        let mut asked = self.asked.iter_mut();
        let waits = |waiting: &Option<(ConnId, _)>| waiting.is_some_and(|(it, _)| it == conn);
        let ((endpoint, _), waiting) = asked.find(|(_, waiting)| waits(waiting))?;
        *waiting = None;
        Some(*endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};
    use std::sync::Mutex;

    const LONG: Duration = Duration::from_secs(60);

    /// The lookup of `slow` never ends, and `gone` has no address.
    fn look_up(name: &str) -> Found {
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
        let mut names = Names::by(waker, look_up);
        let conns = [ConnId::new(1), ConnId::new(2), ConnId::new(3), ConnId::new(4)];
        assert!(names.find("slow:1", conns[0], 0).is_none());
        assert_eq!(names.forget(conns[0]), Some(0));
        // A lookup of this name is already in progress, so no second lookup starts.
        assert!(names.find("slow:1", conns[1], 0).is_none());
        assert!(names.find("good:1", conns[2], 1).is_none());
        assert!(names.find("gone:1", conns[3], 2).is_none());
        let mut found = BTreeMap::new();
        while found.len() < 2 {
            poll.poll(&mut Events::with_capacity(1), Some(LONG)).unwrap();
            let news = names.found().into_iter();
            found.extend(news.map(|(conn, endpoint, found)| ((conn, endpoint), found.is_ok())));
        }
        assert_eq!(found, BTreeMap::from([((conns[2], 1), true), ((conns[3], 2), false)]));
        assert_eq!(names.forget(conns[1]), Some(0));
    }

    #[test]
    fn late_lookup_results_are_used_by_the_next_attempt() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut names = Names::by(waker, look_up);
        assert!(names.find("good:1", ConnId::new(1), 0).is_none());
        names.forget(ConnId::new(1));
        poll.poll(&mut Events::with_capacity(1), Some(LONG)).unwrap();
        assert!(names.found().is_empty());
        assert!(names.find("good:1", ConnId::new(2), 0).is_some_and(|found| found.is_ok()));
        let number = names.find("127.0.0.1:9", ConnId::new(3), 0).unwrap().unwrap();
        assert_eq!(number, ["127.0.0.1:9".parse().unwrap()]);
    }

    #[test]
    fn the_last_addresses_are_used_if_a_later_lookup_fails() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut names = Names::by(waker, look_up);
        for (conn, look_up) in [(1, look_up as fn(&str) -> Found), (2, |_| look_up("gone:1"))] {
            names.look_up = look_up;
            assert!(names.find("good:1", ConnId::new(conn), 0).is_none());
            poll.poll(&mut Events::with_capacity(1), Some(LONG)).unwrap();
            let found = names.found();
            assert!(matches!(&found[..], [(_, 0, Ok(addrs))] if addrs.len() == 1));
        }
    }

    #[test]
    fn the_last_addresses_are_used_until_a_slow_lookup_ends() {
        static NAME_SERVER: Mutex<()> = Mutex::new(());
        let moved = |_: &str| {
            let _answers = NAME_SERVER.lock().unwrap();
            Ok(VecDeque::from(["127.0.0.1:2".parse().unwrap()]))
        };
        let mut poll = Poll::new().unwrap();
        let mut events = Events::with_capacity(1);
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut names = Names::by(waker, look_up);
        assert!(names.find("good:1", ConnId::new(1), 0).is_none());
        poll.poll(&mut events, Some(LONG)).unwrap();
        assert_eq!(names.found().len(), 1);

        let silent = NAME_SERVER.lock().unwrap();
        names.look_up = moved;
        assert!(names.find("good:1", ConnId::new(2), 0).is_none());
        let mut found = names.found();
        while found.is_empty() {
            poll.poll(&mut events, Some(names.next_fallback().unwrap())).unwrap();
            found = names.found();
        }
        let before = look_up("good:1").unwrap();
        assert!(matches!(&found[..], [(conn, 0, Ok(addrs))]
            if *conn == ConnId::new(2) && *addrs == before));
        assert_eq!(names.next_fallback(), None);
        assert_eq!(names.find("good:1", ConnId::new(3), 0).unwrap().unwrap(), before);

        drop(silent);
        poll.poll(&mut events, Some(LONG)).unwrap();
        assert!(names.found().is_empty());
        names.keep(0, "good:1", before);
        let now = names.find("good:1", ConnId::new(4), 0).unwrap().unwrap();
        assert_eq!(now, moved("good:1").unwrap());
    }

    #[test]
    fn a_slow_lookup_does_not_affect_the_other_names_of_its_endpoint() {
        let mut poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let mut names = Names::by(waker, look_up);
        for (conn, name) in [(1, "slow:1"), (2, "good:1")] {
            assert!(names.find(name, ConnId::new(conn), 0).is_none());
            assert_eq!(names.forget(ConnId::new(conn)), Some(0));
        }
        poll.poll(&mut Events::with_capacity(1), Some(LONG)).unwrap();
        assert!(names.found().is_empty());
        // The result for `good` is kept only for this name. The lookup of `slow` is still in
        // progress.
        assert!(names.find("slow:1", ConnId::new(3), 0).is_none());
        assert!(names.find("good:1", ConnId::new(4), 0).is_some_and(|found| found.is_ok()));
    }
}
