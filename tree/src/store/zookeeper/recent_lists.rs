//! The latest long lists of children. After a watch has fired, all its clients ask for the same one.

use crate::api::{NameList, Path, Query, Response, ZkRead, ZkResponse, ZkStat};
use alloc::collections::VecDeque;

/// The replies to different watches are interleaved, so one list would not be enough.
const MAX_LISTS: usize = 8;
/// The size of the largest reply that ZooKeeper's clients accept by default.
const MAX_LIST_BYTES: usize = 1 << 20;

/// Differs between replicas, and has no effect on any response.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentLists(VecDeque<(Path, ZkStat, NameList)>);

impl RecentLists {
    /// Every change of the children also changes the Stat of their parent.
    pub(super) fn get(&self, path: &Path, stat: &ZkStat) -> Option<&NameList> {
        self.0.iter().find(|it| it.1 == *stat && it.0 == *path).map(|it| &it.2)
    }

    #[inline]
    pub(crate) fn record(&mut self, query: &Query, response: &Response) {
        if let Response::ZooKeeper(ZkResponse::Children(names, stat)) = response
            && names.shared().is_some_and(|bytes| bytes.len() <= MAX_LIST_BYTES)
            && let Query::ZooKeeper(query) = query.split_caller().1
            && let ZkRead::GetChildren(path) = &query.read
            && self.get(path, stat).is_none()
        {
            self.0.retain(|it| it.0 != *path);
            self.0.truncate(MAX_LISTS - 1);
            self.0.push_front((path.clone(), *stat, names.clone()));
        }
    }
}
