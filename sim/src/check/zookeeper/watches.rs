//! ZooKeeper's rules for watches.

use super::tree::TreeView;
use std::collections::BTreeSet;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    Path, Permissions, ZkError, ZkEvent, ZkEventKind, ZkRead, ZkResponse, ZkWatch, ZkWatchFilter,
    ZkWatchKind,
};

/// The watches of a connection, or those that a client believes it has.
#[derive(Clone, Debug, Default)]
pub(crate) struct WatchSet(BTreeSet<(ZkWatchKind, Path)>);

impl WatchSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The watches in the order of a setWatches request.
    pub(crate) fn to_vec(&self) -> Vec<ZkWatch> {
        self.0.iter().map(|(kind, path)| ZkWatch { path: path.clone(), kind: *kind }).collect()
    }

    pub(super) fn add(&mut self, watch: &ZkWatch) {
        self.0.insert((watch.kind, watch.path.clone()));
    }

    /// Adds the watch that a read with this response has set, if any.
    pub(super) fn add_for_read(&mut self, read: &ZkRead, response: &ZkResponse) {
        let (kind, path) = match (read, response) {
            (ZkRead::Exists(path), ZkResponse::Error(ZkError::NoNode)) => {
                (ZkWatchKind::Exists, path)
            }
            (_, ZkResponse::Error(_)) => return,
            (ZkRead::Exists(path) | ZkRead::GetData(path), _) => (ZkWatchKind::Data, path),
            (ZkRead::GetChildren(path), _) => (ZkWatchKind::Children, path),
            _ => return,
        };
        self.0.insert((kind, path.clone()));
    }

    /// Removes the watches that match, and returns true if there were any.
    pub(super) fn remove(&mut self, path: &Path, filter: ZkWatchFilter) -> bool {
        use ZkWatchKind::{Children, Data, Exists, Persistent, Recursive};
        let kinds: &[ZkWatchKind] = match filter {
            ZkWatchFilter::Children => &[Children],
            ZkWatchFilter::Data => &[Data, Exists],
            ZkWatchFilter::Any => &[Data, Exists, Children, Persistent, Recursive],
            ZkWatchFilter::Persistent => &[Persistent],
            ZkWatchFilter::Recursive => &[Recursive],
        };
        let count_before = self.0.len();
        self.0.retain(|(kind, watched)| !(kinds.contains(kind) && watched == path));
        self.0.len() < count_before
    }

    /// Returns true if the event fires a watch. Removes the watches that fire only once.
    pub(super) fn fire(&mut self, event: &ZkEvent) -> bool {
        let is_about_children = event.kind == ZkEventKind::ChildrenChanged;
        let mut has_fired = false;
        self.0.retain(|(kind, path)| {
            let fires = match kind {
                ZkWatchKind::Data | ZkWatchKind::Exists => {
                    !is_about_children && *path == event.path
                }
                ZkWatchKind::Children => {
                    (is_about_children || event.kind == ZkEventKind::Deleted) && *path == event.path
                }
                ZkWatchKind::Persistent => *path == event.path,
                ZkWatchKind::Recursive => !is_about_children && event.path.starts_with(path),
            };
            has_fired |= fires;
            !fires || matches!(kind, ZkWatchKind::Persistent | ZkWatchKind::Recursive)
        });
        has_fired
    }

    /// Executes setWatches for a client whose last zxid is `since`. Returns the missed events.
    pub(super) fn restore(
        &mut self,
        watches: &[ZkWatch],
        since: Revision,
        view: &TreeView<'_>,
    ) -> Vec<ZkEvent> {
        let since = since.get() as i64;
        let mut missed = Vec::new();
        for watch in watches.iter().filter(|watch| !view.roles.refuse_watch(&watch.path)) {
            let node = view.permitted_node(&watch.path, Permissions::READ);
            let kind = match (watch.kind, node.map(|node| node.stat)) {
                (ZkWatchKind::Data | ZkWatchKind::Children, Err(ZkError::NoNode)) => {
                    ZkEventKind::Deleted
                }
                (ZkWatchKind::Data, Ok(stat)) if stat.mzxid > since => ZkEventKind::DataChanged,
                (ZkWatchKind::Exists, Ok(_)) => ZkEventKind::Created,
                (ZkWatchKind::Children, Ok(stat)) if stat.pzxid > since => {
                    ZkEventKind::ChildrenChanged
                }
                _ => {
                    self.add(watch);
                    continue;
                }
            };
            missed.push(ZkEvent { kind, path: watch.path.clone() });
        }
        missed
    }
}
