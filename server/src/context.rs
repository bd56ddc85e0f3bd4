//! The context of an event loop that replicates the tree.

use zabkeeper_runtime_mio::parts::AppContext;
use zabkeeper_tree::service::NodeBacklog;
use zabkeeper_tree::store::Store;

pub(crate) type Context = AppContext<Store>;

pub(crate) fn current_backlog(cx: &Context) -> NodeBacklog {
    NodeBacklog::of(&cx.replica, cx.disk_queue_bytes())
}
