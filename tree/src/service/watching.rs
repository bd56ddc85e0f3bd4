//! Starts and ends watches, and reports changes to their clients.
//!
//! A watch is a request with many replies. The first reply is sent after the replies to all earlier
//! requests. The later replies report changes, and are sent as soon as the changes are applied.
//!
//! A watch must report a change before any other reply can show it to the same client. So a
//! connection reports its outstanding changes before it sends a reply.

use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{ActiveWatch, Protocol, ReportingTopic};
use super::transport::{Reply, Transport};
use super::{Service, WatcherId};
use crate::api::{
    Effect, Refusal, RequestResult, Response, Watch, WatchReport, WatchStatus, total_effect_bytes,
};
use alloc::string::ToString;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Micros, Revision};

const MAX_WATCHES_PER_CONN: usize = 1024;
/// Interval of the heartbeats to watches.
const HEARTBEAT_INTERVAL: Micros = Micros::millis(2_000);

impl Service {
    /// Passes the effects of an applied command to the watches.
    pub fn on_applied(&mut self, revision: Revision, effects: &[Effect]) {
        self.applied_revision = self.applied_revision.max(revision);
        self.fire_zookeeper_watches(revision, effects);
        self.fanout.on_applied(revision, effects);
        self.fanout.shrink_to(self.limits.memory_bytes / 4, revision);
    }

    /// Ends all watches after a snapshot was installed, because this node cannot tell which changes
    /// the snapshot contains.
    pub fn on_snapshot_installed(&mut self, revision: Revision) {
        self.applied_revision = self.applied_revision.max(revision);
        self.close_zookeeper_conns_after_snapshot();
        mutant!(WatchOverSnapshot => return);
        self.fanout.end_watches(revision, |_| true);
    }

    /// Registers a watch before its request goes to the replica. Returns a reply if the watch is
    /// refused.
    pub(super) fn register_watch(
        &mut self,
        watcher: WatcherId,
        watch: &Watch,
        bypasses_acls: bool,
    ) -> Option<RequestResult<Response>> {
        let watches = self.conns.get_mut(watcher.conn_id)?.protocol.watches_mut()?;
        if watches.contains(watcher.wire_id) {
            return Some(RequestResult::Invalid(
                "a watch of this connection has this id".to_string(),
            ));
        }
        let active = ActiveWatch::new(watch.clone(), bypasses_acls);
        let bytes = active.memory_bytes();
        if watches.len() >= MAX_WATCHES_PER_CONN || !self.budget.has_space_for_watch(bytes) {
            return Some(RequestResult::Refused(Refusal::Full));
        }
        watches.insert(watcher.wire_id, active);
        self.update_resource_charge(watcher.conn_id);
        None
    }

    /// Must be called when the first reply to a watch request is ready. Begins to collect changes
    /// for the watch, or removes the watch if this reply is an error or already ends the watch.
    pub(super) fn subscribe_watch(&mut self, watcher: WatcherId, result: &RequestResult<Response>) {
        let continues = matches!(
            result,
            RequestResult::Done { response: Response::Changes(report), .. }
                if report.status != WatchStatus::MustResume
        );
        if !continues {
            self.remove_watch(watcher);
            return;
        }
        let Some(conn) = self.conns.get_mut(watcher.conn_id) else { return };
        if let Some(active) = conn.protocol.watches_mut().and_then(|it| it.get_mut(watcher.wire_id))
        {
            let topic_id = self.fanout.subscribe(active.watch(), active.bypasses_acls(), watcher);
            active.on_subscribed(topic_id);
        }
    }

    /// Lets a watch report changes. The first reply of the watch must already be in the send
    /// buffer.
    pub(super) fn start_watch_notifications(
        &mut self,
        watcher: WatcherId,
        transport: &mut impl Transport,
    ) {
        let Some(conn) = self.conns.get_mut(watcher.conn_id) else { return };
        if let Some(active) = conn.protocol.watches_mut().and_then(|it| it.get_mut(watcher.wire_id))
        {
            active.start_reporting();
            self.report_changes(watcher, transport);
        }
    }

    pub(super) fn remove_watch(&mut self, watcher: WatcherId) {
        let Some(conn) = self.conns.get_mut(watcher.conn_id) else { return };
        if let Some(active) = conn.protocol.watches_mut().and_then(|it| it.remove(watcher.wire_id))
        {
            self.fanout.remove(active.topic_id(), watcher);
        }
    }

    /// Reports changes to clients, up to the limit for one iteration of the event loop.
    pub(super) fn notify_watchers(&mut self, transport: &mut impl Transport) {
        // A heartbeat tells the client that the node is alive, has a leader, and has reported every
        // change so far.
        if self.next_heartbeat_at <= self.now && !self.backlog.is_leaderless {
            self.next_heartbeat_at = self.now.after(HEARTBEAT_INTERVAL);
            self.fanout.queue_heartbeat(self.applied_revision);
        }
        let work_limit = self.limits.work_per_iteration;
        mutant!(ReportAllAtOnce: work_limit = usize::MAX);
        let mut work_done = 0;
        while work_done < work_limit
            && let Some(watcher) = self.fanout.next_watcher()
        {
            let reported_bytes = self.report_changes(watcher, transport);
            work_done += 1 + reported_bytes / MAX_UNRESERVED_BYTES;
        }
        self.fanout.end_iteration();
        self.budget.unreported_change_bytes = self.fanout.bytes();
    }

    /// Reports the outstanding changes of a watch until the send buffer of its connection is full.
    /// Returns the size of the reported changes in bytes.
    fn report_changes(&mut self, watcher: WatcherId, transport: &mut impl Transport) -> usize {
        let mut reported_bytes = 0;
        while let Some(conn) = self.conns.get_mut(watcher.conn_id)
            && let Protocol::Native(watches) = &mut conn.protocol
            && let Some(ReportingTopic { topic_id, is_revoked }) =
                watches.reporting_topic(watcher.wire_id)
        {
            if conn.output.unsent_bytes()
                >= self.budget.buffer_limit_bytes(self.limits.max_unsent_bytes)
            {
                watches.set_has_backlog(true);
                mutant!(SkipSlowWatcher => {
                    self.fanout.take_changes(topic_id, watcher, usize::MAX);
                    watches.set_has_backlog(false);
                });
                break;
            }
            let max_bytes = self.budget.max_watch_report_bytes();
            mutant!(ReportWithoutMemory: max_bytes = usize::MAX);
            let changes = if is_revoked {
                None
            } else {
                self.fanout.take_changes(topic_id, watcher, max_bytes)
            };
            match changes {
                Some((_, changes)) if changes.is_empty() => break,
                Some((revision, mut changes)) => {
                    changes.retain(|entry| !entry.effects.is_empty());
                    let report = WatchReport { changes, status: WatchStatus::Live };
                    reported_bytes +=
                        self.encode_watch_report(watcher, revision, report, transport);
                }
                // A change was dropped, there is no memory to report it, or the permission is lost.
                // So the watch ends, and the client must set it again to get the missed changes.
                None => {
                    let report =
                        WatchReport { changes: Vec::new(), status: WatchStatus::MustResume };
                    self.encode_watch_report(watcher, self.applied_revision, report, transport);
                    self.remove_watch(watcher);
                }
            }
        }
        reported_bytes
    }

    /// Appends a report to the send buffer. Returns the size of its changes in bytes.
    fn encode_watch_report(
        &mut self,
        watcher: WatcherId,
        revision: Revision,
        report: WatchReport,
        transport: &mut impl Transport,
    ) -> usize {
        let WatcherId { conn_id, wire_id } = watcher;
        let Some(conn) = self.conns.get_mut(conn_id) else { return 0 };
        let bytes = report.changes.iter().map(|entry| total_effect_bytes(&entry.effects)).sum();
        let result = RequestResult::Done { revision, response: Response::Changes(report) };
        let unsent_bytes =
            transport.reply(conn_id, Reply { id: wire_id, result: &result, is_event: true });
        conn.output.on_encoded(unsent_bytes);
        if bytes > MAX_UNRESERVED_BYTES {
            self.update_buffer_charge(conn_id, transport);
        }
        self.queue_for_writing(conn_id);
        bytes
    }

    /// Lets all watches of a connection report their changes, until its send buffer is full.
    pub(super) fn report_conn_changes(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Protocol::Native(watches) = &mut conn.protocol else { return };
        watches.set_has_backlog(false);
        let wire_ids: Vec<u64> = watches.iter().map(|(wire_id, _)| wire_id).collect();
        for wire_id in wire_ids {
            self.report_changes(WatcherId { conn_id, wire_id }, transport);
        }
    }
}
