//! The figures of `mntr` and the answer of `isro`, as last received from the node.

use crate::handle::Handle;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::timeout;
use zabkeeper_runtime_mio::metrics::Metrics;
use zabkeeper_zookeeper::words::MonitorReport;

/// Time for which figures are reused, so that frequent requests do not burden the node.
const CACHE_TTL: Duration = Duration::from_millis(250);
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct FigureCache {
    node: OnceLock<Handle>,
    last: Mutex<Option<(Instant, Option<MonitorReport>)>>,
}

impl FigureCache {
    pub(super) fn attach(&self, node: Handle) {
        self.node.get_or_init(|| node);
    }

    pub(super) fn metrics(&self) -> Arc<Metrics> {
        self.node.get().map(Handle::metrics).unwrap_or_default()
    }

    /// True if the node requires TLS, or has access control on.
    pub(super) fn is_restricted(&self) -> bool {
        self.node.get().is_some_and(Handle::is_restricted)
    }

    /// `None` if the node does not serve, or does not answer.
    pub(super) async fn current(&self) -> Option<MonitorReport> {
        let node = self.node.get()?;
        let mut last = self.last.lock().await;
        if let Some((received_at, report)) = &*last
            && received_at.elapsed() < CACHE_TTL
        {
            return report.clone();
        }
        let reply = timeout(NODE_TIMEOUT, node.zookeeper_report()).await;
        let report = reply.ok().and_then(Result::ok).flatten();
        *last = Some((Instant::now(), report.clone()));
        report
    }
}
