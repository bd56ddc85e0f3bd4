//! The context of an event loop that replicates the tree.

use crate::engine::frontend::AppContext;
use zabkeeper_tree::service::NodeBacklog;
use zabkeeper_tree::store::Store;

pub(crate) type Context = AppContext<Store>;

pub(super) fn current_backlog(cx: &Context) -> NodeBacklog {
    NodeBacklog::of(&cx.replica, cx.disk_queue_bytes)
}
