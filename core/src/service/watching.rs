//! Starts and ends watches, and reports changes to their clients.
//!
//! A watch is a request with many replies. The first reply is sent after the replies to all earlier
//! requests. The later replies report changes, and are sent as soon as the changes are applied.
//!
//! A watch must report a change before any other reply can show it to the same client. So a
//! connection reports its outstanding changes before it sends a reply.

use super::budget::SMALL;
use super::conn::Watching;
use super::transport::{Reply, Transport};
use super::{Service, Watcher};
use crate::store::{Answer, Changes, Effect, Then, Watch, bytes_of};
use crate::words::{ConnId, End, Micros, RefuseReason, Revision};
use alloc::string::ToString;
use alloc::vec::Vec;

/// Maximum number of watches on one connection.
const WATCHES: usize = 1024;
/// Interval of the heartbeats to watches.
const HEARTBEAT: Micros = Micros::millis(2_000);

impl Service {
    /// Passes the effects of an applied command to the watches.
    pub fn applied(&mut self, revision: Revision, effects: &[Effect]) {
        self.applied = self.applied.max(revision);
        self.topics.changed(revision, effects);
        self.topics.shrink_to(self.limits.memory / 4, revision);
    }

    /// Ends all watches after a snapshot was installed, because this node cannot tell which changes
    /// the snapshot contains.
    pub fn installed(&mut self, revision: Revision) {
        self.applied = self.applied.max(revision);
        planted!(WatchOverSnapshot, self.topics.missed(revision, |_| true) => ());
    }

    /// Registers a watch before its request goes to the replica. Returns a reply if the watch is
    /// refused.
    pub(super) fn begin_watch(&mut self, watcher: Watcher, watch: &Watch) -> Option<End<Answer>> {
        let (conn, id) = watcher;
        let it = self.conns.get_mut(conn)?;
        if it.watches.contains_key(&id) {
            return Some(End::Invalid("a watch of this connection has this id".to_string()));
        }
        let watching = Watching { watch: watch.clone(), topic: None, started: false };
        let bytes = watching.bytes();
        if it.watches.len() >= WATCHES || !self.budget.has_for_watch(bytes) {
            return Some(End::Refused(RefuseReason::Full));
        }
        it.watches.insert(id, watching);
        it.watch_bytes += bytes;
        self.settle(conn, None);
        None
    }

    /// Must be called when the first reply to a watch request is ready. Begins to collect changes
    /// for the watch, or removes the watch if this reply is an error or already ends the watch.
    pub(super) fn set_watch(&mut self, conn: ConnId, id: u64, end: &End<Answer>) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        match (end, it.watches.get_mut(&id)) {
            (End::Done { answer: Answer::Changes(changes), .. }, Some(watching))
                if changes.then != Then::Ask =>
            {
                watching.topic = Some(self.topics.add(&watching.watch, (conn, id)));
            }
            _ => self.remove_watch((conn, id)),
        }
    }

    /// Lets a watch report changes. The first reply of the watch must already be in the send
    /// buffer.
    pub(super) fn start_watch(&mut self, watcher: Watcher, transport: &mut impl Transport) {
        let it = self.conns.get_mut(watcher.0);
        if let Some(watching) = it.and_then(|it| it.watches.get_mut(&watcher.1)) {
            watching.started = true;
            self.report(watcher, transport);
        }
    }

    fn remove_watch(&mut self, (conn, id): Watcher) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        if let Some(watching) = it.watches.remove(&id) {
            it.watch_bytes -= watching.bytes();
            self.topics.remove(watching.topic, (conn, id));
        }
    }

    /// Reports changes to clients, up to the limit for one turn of the event loop.
    pub(super) fn notify(&mut self, transport: &mut impl Transport) {
        // A heartbeat tells the client that the node is alive, has a leader, and has reported every
        // change so far.
        if self.heartbeat <= self.now && !self.load.cut_off {
            self.heartbeat = self.now.after(HEARTBEAT);
            self.topics.heartbeat(self.applied);
        }
        let mut left = planted!(ReportAllAtOnce, self.limits.batch => usize::MAX);
        while left > 0
            && let Some(watcher) = self.topics.next_watcher()
        {
            left = left.saturating_sub(1 + self.report(watcher, transport) / SMALL);
        }
        self.topics.end_turn();
        self.budget.changes = self.topics.bytes();
    }

    /// Reports the outstanding changes of a watch until the send buffer of its connection is full.
    /// Returns the size of the reported changes in bytes.
    fn report(&mut self, watcher: Watcher, transport: &mut impl Transport) -> usize {
        let (conn, id) = watcher;
        let mut total = 0;
        while let Some(it) = self.conns.get_mut(conn)
            && let Some(watching) = it.watches.get(&id).filter(|watching| watching.started)
            && let Some(topic) = watching.topic
        {
            if it.backlog >= self.budget.buffer(self.limits.buffer) {
                it.behind = planted!(SkipSlowWatcher, true => {
                    self.topics.take(topic, watcher, usize::MAX);
                    false
                });
                break;
            }
            let free = self.budget.free().max(self.budget.overtaking_bytes()).max(SMALL);
            planted!(ReportWithoutMemory: free = usize::MAX);
            let (revision, told, then) = match self.topics.take(topic, watcher, free) {
                Some((_, told)) if told.is_empty() => break,
                Some((revision, told)) => (revision, told, Then::Live),
                // A change was dropped, or there is no memory to report it. So the watch ends, and
                // the client must set it again to get the missed changes.
                None => (self.applied, Vec::new(), Then::Ask),
            };
            let bytes: usize = told.iter().map(|told| bytes_of(&told.effects)).sum();
            total += bytes;
            let told = told.into_iter().filter(|told| !told.effects.is_empty()).collect();
            let end = End::Done { revision, answer: Answer::Changes(Changes { told, then }) };
            it.backlog = transport.reply(conn, Reply { id, end: &end, is_event: true });
            if bytes > SMALL {
                self.settle_buffers(conn, transport);
            }
            self.queue_for_writing(conn);
            if then == Then::Ask {
                self.remove_watch(watcher);
            }
        }
        total
    }

    /// Lets all watches of a connection report their changes, until its send buffer is full.
    pub(super) fn catch_up(&mut self, conn: ConnId, transport: &mut impl Transport) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        it.behind = false;
        for id in it.watches.keys().copied().collect::<Vec<_>>() {
            self.report((conn, id), transport);
        }
    }
}
