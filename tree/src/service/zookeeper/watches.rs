//! The index of ZooKeeper's watches, and the memory that watches and unsent events use.

use crate::api::{Effect, Key, Path, Watch, WatchScope, ZkWatchCounts, ZkWatchFilter, ZkWatchKind};
use crate::service::budget::MESSAGE_OVERHEAD_BYTES;
use crate::service::conn::ZkConn;
use crate::store::WatchIndex;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::{mem, slice};
use zabkeeper_core::types::ConnId;

/// Limits the work of one loop iteration, since a connection can leave a million watches behind.
const MAX_CLEANUPS_PER_ITERATION: usize = 16 << 10;

const FIRST_CONN: ConnId = ConnId::new(0);

#[derive(Clone, Debug, Default)]
pub(in crate::service) struct ZkWatches {
    by_key: BTreeSet<(Key, ZkWatchKind, ConnId)>,
    /// The recursive watches once more, to find those above a key.
    recursive: WatchIndex<ConnId>,
    /// Watches of closed connections that are still in the indexes.
    abandoned: BTreeMap<ConnId, BTreeSet<(Key, ZkWatchKind)>>,
    /// Only `paths` includes abandoned watches.
    pub(super) counts: ZkWatchCounts,
}

impl ZkWatches {
    pub(in crate::service) const fn counts(&self) -> ZkWatchCounts {
        self.counts
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn add(
        &mut self,
        conn_id: ConnId,
        conn: &mut ZkConn,
        path: &Path,
        kind: ZkWatchKind,
    ) {
        let kind = if kind == ZkWatchKind::Exists { ZkWatchKind::Data } else { kind };
        let key = path.to_key();
        if !conn.watches.insert((key.clone(), kind)) {
            return;
        }
        let bytes = watch_bytes(&key);
        conn.watch_bytes += bytes;
        self.counts.bytes += bytes;
        self.counts.watches += 1;
        self.counts.connections += usize::from(conn.watches.len() == 1);
        self.counts.paths += usize::from(!self.is_watched(&key));
        if kind == ZkWatchKind::Recursive {
            self.recursive.add(&subtree_watch(&key), conn_id);
        }
        self.by_key.insert((key, kind, conn_id));
        // So abandoned watches cannot pile up, however fast clients set new ones.
        self.remove_one_abandoned();
    }

    /// Returns true if the connection had the watch.
    pub(super) fn remove(
        &mut self,
        conn_id: ConnId,
        conn: &mut ZkConn,
        key: &Key,
        kind: ZkWatchKind,
    ) -> bool {
        if !conn.watches.remove(&(key.clone(), kind)) {
            return false;
        }
        let bytes = watch_bytes(key);
        conn.watch_bytes -= bytes;
        self.counts.bytes -= bytes;
        self.counts.watches -= 1;
        self.counts.connections -= usize::from(conn.watches.is_empty());
        self.remove_from_indexes(conn_id, key, kind);
        true
    }

    fn remove_from_indexes(&mut self, conn_id: ConnId, key: &Key, kind: ZkWatchKind) {
        if !self.by_key.remove(&(key.clone(), kind, conn_id)) {
            return;
        }
        self.counts.paths -= usize::from(!self.is_watched(key));
        if kind == ZkWatchKind::Recursive {
            self.recursive.remove(&subtree_watch(key), conn_id);
        }
    }

    /// Ends all watches of a connection, and drops its events.
    pub(in crate::service) fn abandon(&mut self, conn_id: ConnId, conn: &mut ZkConn) {
        self.counts.bytes -= mem::take(&mut conn.watch_bytes) + conn.clear_events();
        if !conn.watches.is_empty() {
            self.counts.watches -= conn.watches.len();
            self.counts.connections -= 1;
            self.abandoned.insert(conn_id, mem::take(&mut conn.watches));
        }
    }

    pub(in crate::service) fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Removes some abandoned watches from the indexes.
    pub(in crate::service) fn clean_up(&mut self) {
        for _ in 0..MAX_CLEANUPS_PER_ITERATION {
            if !self.has_abandoned() {
                return;
            }
            self.remove_one_abandoned();
        }
    }

    fn remove_one_abandoned(&mut self) {
        let Some(mut entry) = self.abandoned.first_entry() else { return };
        let conn_id = *entry.key();
        match entry.get_mut().pop_first() {
            Some((key, kind)) => self.remove_from_indexes(conn_id, &key, kind),
            None => drop(entry.remove()),
        }
    }

    /// Removes the abandoned watches of a connection that match a change, so that the further
    /// changes of the same entry do not find them again.
    pub(super) fn remove_abandoned(&mut self, conn_id: ConnId, key: &Key, kind: ZkWatchKind) {
        if kind != ZkWatchKind::Recursive {
            self.remove_from_indexes(conn_id, key, kind);
            return;
        }
        // The watch may be on any ancestor of `key`.
        let Some(watches) = self.abandoned.get_mut(&conn_id) else { return };
        let recursive: Vec<_> = watches.extract_if(.., |watch| watch.1 == kind).collect();
        for (key, kind) in recursive {
            self.remove_from_indexes(conn_id, &key, kind);
        }
    }

    fn is_watched(&self, key: &Key) -> bool {
        let first = self.by_key.range((key.clone(), ZkWatchKind::Data, FIRST_CONN)..).next();
        first.is_some_and(|(found, ..)| found == key)
    }

    /// Appends the watches of these kinds on `key`.
    pub(super) fn find(&self, key: &Key, kinds: &[ZkWatchKind], found: &mut Vec<MatchedWatch>) {
        if !self.is_watched(key) {
            return;
        }
        for &kind in kinds {
            let watches = self.by_key.range((key.clone(), kind, FIRST_CONN)..);
            let matching = watches.take_while(|watch| watch.1 == kind && watch.0 == *key);
            found.extend(matching.map(|&(_, kind, conn_id)| MatchedWatch { conn_id, kind }));
        }
    }

    /// Appends the recursive watches at or above the changed key.
    pub(super) fn find_recursive(&self, effect: &Effect, found: &mut Vec<MatchedWatch>) {
        for (watchers, _) in self.recursive.matching(slice::from_ref(effect)) {
            let kind = ZkWatchKind::Recursive;
            found.extend(watchers.iter().map(|&conn_id| MatchedWatch { conn_id, kind }));
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MatchedWatch {
    pub(super) conn_id: ConnId,
    pub(super) kind: ZkWatchKind,
}

pub(super) const fn kinds_of(filter: ZkWatchFilter) -> &'static [ZkWatchKind] {
    use ZkWatchKind::{Children, Data, Persistent, Recursive};
    match filter {
        ZkWatchFilter::Children => &[Children],
        ZkWatchFilter::Data => &[Data],
        ZkWatchFilter::Persistent => &[Persistent],
        ZkWatchFilter::Recursive => &[Recursive],
        ZkWatchFilter::Any => &[Data, Children, Persistent, Recursive],
    }
}

fn watch_bytes(key: &Key) -> usize {
    MESSAGE_OVERHEAD_BYTES + key.heap_bytes()
}

fn subtree_watch(key: &Key) -> Watch {
    Watch { path: Path::from_key(key), scope: WatchScope::Subtree, values: false }
}
