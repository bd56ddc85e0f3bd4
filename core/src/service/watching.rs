//! Starts and ends watches, and reports changes to their clients.
//!
//! A watch is a request with many replies. The first reply is sent after the replies to all earlier
//! requests. The later replies report changes, and are sent as soon as the changes are applied.
//!
//! A watch must report a change before any other reply can show it to the same client. So a
//! connection reports its outstanding changes before it sends a reply.

use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::ActiveWatch;
use super::transport::{Reply, Transport};
use super::{Service, WatcherId};
use crate::api::{
    Effect, Refusal, RequestResult, Response, Watch, WatchReport, WatchStatus, total_effect_bytes,
};
use crate::types::{ConnId, Micros, Revision};
use alloc::string::ToString;
use alloc::vec::Vec;

const MAX_WATCHES_PER_CONN: usize = 1024;
/// Interval of the heartbeats to watches.
const HEARTBEAT_INTERVAL: Micros = Micros::millis(2_000);

impl Service {
    /// Passes the effects of an applied command to the watches.
    pub fn on_applied(&mut self, revision: Revision, effects: &[Effect]) {
        self.applied_revision = self.applied_revision.max(revision);
        self.fanout.on_applied(revision, effects);
        self.fanout.shrink_to(self.limits.memory_bytes / 4, revision);
    }

    /// Ends all watches after a snapshot was installed, because this node cannot tell which changes
    /// the snapshot contains.
    pub fn on_snapshot_installed(&mut self, revision: Revision) {
        self.applied_revision = self.applied_revision.max(revision);
        mutant!(WatchOverSnapshot, self.fanout.end_watches(revision, |_| true) => ());
    }

    /// Registers a watch before its request goes to the replica. Returns a reply if the watch is
    /// refused.
    pub(super) fn register_watch(
        &mut self,
        watcher: WatcherId,
        watch: &Watch,
    ) -> Option<RequestResult<Response>> {
        let (conn_id, id) = watcher;
        let conn = self.conns.get_mut(conn_id)?;
        if conn.watches.contains_key(&id) {
            return Some(RequestResult::Invalid(
                "a watch of this connection has this id".to_string(),
            ));
        }
        let active = ActiveWatch { watch: watch.clone(), topic_id: None, is_started: false };
        let bytes = active.memory_bytes();
        if conn.watches.len() >= MAX_WATCHES_PER_CONN || !self.budget.has_space_for_watch(bytes) {
            return Some(RequestResult::Refused(Refusal::Full));
        }
        conn.watches.insert(id, active);
        conn.watch_bytes += bytes;
        self.update_charge(conn_id, None);
        None
    }

    /// Must be called when the first reply to a watch request is ready. Begins to collect changes
    /// for the watch, or removes the watch if this reply is an error or already ends the watch.
    pub(super) fn subscribe_watch(
        &mut self,
        conn_id: ConnId,
        id: u64,
        result: &RequestResult<Response>,
    ) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        match (result, conn.watches.get_mut(&id)) {
            (RequestResult::Done { response: Response::Changes(report), .. }, Some(active))
                if report.status != WatchStatus::MustResume =>
            {
                active.topic_id = Some(self.fanout.add(&active.watch, (conn_id, id)));
            }
            _ => self.remove_watch((conn_id, id)),
        }
    }

    /// Lets a watch report changes. The first reply of the watch must already be in the send
    /// buffer.
    pub(super) fn start_reporting(&mut self, watcher: WatcherId, transport: &mut impl Transport) {
        let conn = self.conns.get_mut(watcher.0);
        if let Some(active) = conn.and_then(|conn| conn.watches.get_mut(&watcher.1)) {
            active.is_started = true;
            self.report_changes(watcher, transport);
        }
    }

    fn remove_watch(&mut self, (conn_id, id): WatcherId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if let Some(active) = conn.watches.remove(&id) {
            conn.watch_bytes -= active.memory_bytes();
            self.fanout.remove(active.topic_id, (conn_id, id));
        }
    }

    /// Reports changes to clients, up to the limit for one turn of the event loop.
    pub(super) fn notify_watchers(&mut self, transport: &mut impl Transport) {
        // A heartbeat tells the client that the node is alive, has a leader, and has reported every
        // change so far.
        if self.next_heartbeat_at <= self.now && !self.backlog.is_leaderless {
            self.next_heartbeat_at = self.now.after(HEARTBEAT_INTERVAL);
            self.fanout.queue_heartbeat(self.applied_revision);
        }
        let mut work_left = mutant!(ReportAllAtOnce, self.limits.work_per_iteration => usize::MAX);
        while work_left > 0
            && let Some(watcher) = self.fanout.next_watcher()
        {
            work_left = work_left
                .saturating_sub(1 + self.report_changes(watcher, transport) / MAX_UNRESERVED_BYTES);
        }
        self.fanout.end_iteration();
        self.budget.unreported_change_bytes = self.fanout.bytes();
    }

    /// Reports the outstanding changes of a watch until the send buffer of its connection is full.
    /// Returns the size of the reported changes in bytes.
    fn report_changes(&mut self, watcher: WatcherId, transport: &mut impl Transport) -> usize {
        let (conn_id, id) = watcher;
        let mut total = 0;
        while let Some(conn) = self.conns.get_mut(conn_id)
            && let Some(active) = conn.watches.get(&id).filter(|active| active.is_started)
            && let Some(topic_id) = active.topic_id
        {
            if conn.unsent_bytes >= self.budget.buffer_limit(self.limits.max_unsent_bytes) {
                conn.has_watch_backlog = mutant!(SkipSlowWatcher, true => {
                    self.fanout.take_changes(topic_id, watcher, usize::MAX);
                    false
                });
                break;
            }
            let free_bytes = self
                .budget
                .free_bytes()
                .max(self.budget.max_overtaking_bytes())
                .max(MAX_UNRESERVED_BYTES);
            mutant!(ReportWithoutMemory: free_bytes = usize::MAX);
            let (revision, changes, status) =
                match self.fanout.take_changes(topic_id, watcher, free_bytes) {
                    Some((_, changes)) if changes.is_empty() => break,
                    Some((revision, changes)) => (revision, changes, WatchStatus::Live),
                    // A change was dropped, or there is no memory to report it. So the watch ends,
                    // and the client must set it again to get the missed changes.
                    None => (self.applied_revision, Vec::new(), WatchStatus::MustResume),
                };
            let bytes: usize = changes.iter().map(|entry| total_effect_bytes(&entry.effects)).sum();
            total += bytes;
            let changes =
                changes.into_iter().filter(|changes| !changes.effects.is_empty()).collect();
            let result = RequestResult::Done {
                revision,
                response: Response::Changes(WatchReport { changes, status }),
            };
            conn.unsent_bytes =
                transport.reply(conn_id, Reply { id, result: &result, is_event: true });
            if bytes > MAX_UNRESERVED_BYTES {
                self.update_buffer_charge(conn_id, transport);
            }
            self.queue_for_writing(conn_id);
            if status == WatchStatus::MustResume {
                self.remove_watch(watcher);
            }
        }
        total
    }

    /// Lets all watches of a connection report their changes, until its send buffer is full.
    pub(super) fn report_conn_changes(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.has_watch_backlog = false;
        for id in conn.watches.keys().copied().collect::<Vec<_>>() {
            self.report_changes((conn_id, id), transport);
        }
    }
}
