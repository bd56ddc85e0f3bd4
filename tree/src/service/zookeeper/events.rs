//! Fires ZooKeeper's watches, and sends their events in order with the replies.

use super::watches::MatchedWatch;
use crate::api::{
    Acl, Effect, Key, Path, Permissions, RequestResult, Response, ZkEvent, ZkEventKind, ZkResponse,
    ZkWatchKind, parent_key,
};
use crate::service::Service;
use crate::service::budget::MESSAGE_OVERHEAD_BYTES;
use crate::service::conn::Protocol;
use crate::service::transport::{ClientFault, Reply, Transport};
use alloc::vec::Vec;
use core::cmp::Reverse;
use zabkeeper_core::types::{ConnId, Revision};

/// The progress in firing the watches for one entry.
#[derive(Default)]
struct EntryFanout {
    revision: Revision,
    /// The watches that the current event fires.
    matched: Vec<MatchedWatch>,
    /// Number of matches and of ids that were looked up in ACLs so far.
    work_units: usize,
}

impl Service {
    pub(in crate::service) fn fire_zookeeper_watches(
        &mut self,
        revision: Revision,
        effects: &[Effect],
    ) {
        let mut fanout = EntryFanout { revision, ..EntryFanout::default() };
        let open = Acl::OPEN;
        for effect in effects {
            if self.zookeeper_watches.is_empty() {
                return;
            }
            let kind = match (effect.before, effect.after) {
                (None, _) => ZkEventKind::Created,
                (_, None) => ZkEventKind::Deleted,
                _ => ZkEventKind::DataChanged,
            };
            let acls = effect.acls.as_deref();
            self.zookeeper_watches.find(&effect.key, watch_kinds_for(kind), &mut fanout.matched);
            self.zookeeper_watches.find_recursive(effect, &mut fanout.matched);
            self.fire(&mut fanout, &effect.key, kind, acls.map_or(&open, |acls| &acls.node));

            if kind != ZkEventKind::DataChanged
                && let Some(parent) = parent_key(&effect.key).map(Key::from)
            {
                let kind = ZkEventKind::ChildrenChanged;
                self.zookeeper_watches.find(&parent, watch_kinds_for(kind), &mut fanout.matched);
                self.fire(&mut fanout, &parent, kind, acls.map_or(&open, |acls| &acls.parent));
            }
        }
    }

    /// Queues one event for each connection that has matching watches, and empties their list.
    fn fire(&mut self, fanout: &mut EntryFanout, key: &Key, kind: ZkEventKind, acl: &Acl) {
        let EntryFanout { revision, matched, work_units } = fanout;
        if matched.is_empty() {
            return;
        }
        let event = ZkEvent { kind, path: Path::from_key(key) };
        let max_bytes =
            self.limits.zookeeper_watch_bytes.min(self.limits.max_event_bytes_per_entry);
        let max_work_units = max_bytes / MESSAGE_OVERHEAD_BYTES;
        matched.sort_by_key(|watch| (watch.conn_id, watch.kind));
        *work_units += matched.len();
        matched.dedup();
        let mut last_notified = None;
        for MatchedWatch { conn_id, kind } in matched.drain(..) {
            let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
            let Some(conn) = conn.filter(|conn| !conn.watches.is_empty()) else {
                self.zookeeper_watches.remove_abandoned(conn_id, key, kind);
                continue;
            };
            if matches!(kind, ZkWatchKind::Data | ZkWatchKind::Children) {
                self.zookeeper_watches.remove(conn_id, conn, key, kind);
            } else if *work_units > max_work_units {
                // Watches that stay can match every change of an entry. The budget alone does not
                // limit this work: each closed connection frees memory for the events of others.
                self.abort_zookeeper_conn(conn_id, ClientFault::WatchMemory);
                continue;
            }
            if last_notified.replace(conn_id) == Some(conn_id) {
                continue;
            }
            if acl.entries().is_some() {
                *work_units += conn.ids.as_slice().len();
            }
            let may_read = acl.permits(&conn.ids, Permissions::READ);
            mutant!(EventIgnoresAcl: may_read = true);
            if may_read {
                self.zookeeper_watches.counts.bytes += conn.push_event(event.clone(), *revision);
                self.queue_for_writing(conn_id);
            }
        }
        self.enforce_watch_budget();
    }

    /// Watches cannot be refused, and events cannot be dropped. So above the budget, the
    /// connections that use the most are closed. This frees an eighth of the budget at least, so
    /// that the search is rare.
    pub(super) fn enforce_watch_budget(&mut self) {
        let budget_bytes = self.limits.zookeeper_watch_bytes;
        if self.zookeeper_watches.counts.bytes <= budget_bytes {
            return;
        }
        let mut by_usage: Vec<(Reverse<usize>, ConnId)> = self
            .conns
            .iter()
            .filter_map(|(id, conn)| Some((Reverse(conn.protocol.zookeeper()?.memory_bytes()), id)))
            .collect();
        by_usage.sort_unstable();
        for (_, conn_id) in by_usage {
            if self.zookeeper_watches.counts.bytes <= budget_bytes - budget_bytes / 8 {
                break;
            }
            self.abort_zookeeper_conn(conn_id, ClientFault::WatchMemory);
        }
    }

    /// Encodes the next event of a connection, if it precedes the next reply and the send buffer
    /// has space. Returns true if it does.
    pub(in crate::service) fn encode_next_event(
        &mut self,
        conn_id: ConnId,
        transport: &mut impl Transport,
    ) -> bool {
        let Some(conn) = self.conns.get_mut(conn_id) else { return false };
        let buffer_limit = self.budget.buffer_limit_bytes(self.limits.max_unsent_bytes);
        if !conn.has_due_event() || conn.output.unsent_bytes() >= buffer_limit {
            return false;
        }
        let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol else { return false };
        let Some((event, revision, bytes)) = zookeeper.pop_event() else { return false };
        self.zookeeper_watches.counts.bytes -= bytes;
        let response = Response::ZooKeeper(ZkResponse::Event(event));
        let result = RequestResult::Done { revision, response };
        let reply = Reply { id: 0, result: &result, is_event: true };
        conn.output.on_encoded(transport.reply(conn_id, reply));
        true
    }
}

/// The watches on the node itself that an event fires.
const fn watch_kinds_for(event: ZkEventKind) -> &'static [ZkWatchKind] {
    use ZkWatchKind::{Children, Data, Persistent};
    match event {
        ZkEventKind::Created | ZkEventKind::DataChanged => &[Data, Persistent],
        ZkEventKind::Deleted => &[Data, Children, Persistent],
        ZkEventKind::ChildrenChanged => &[Children, Persistent],
    }
}
