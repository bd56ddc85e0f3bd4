//! Collects the state of a running node for monitoring.

use crate::client::handler::ClientHandler;
use crate::context::{Context, current_backlog};
use crate::shared::ServerShared;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use zabkeeper_core::replica::application::Application;
use zabkeeper_runtime_mio::metrics::Gauge;
use zabkeeper_runtime_mio::parts::Observation;

pub(crate) fn observe(cx: &Context, shared: &ServerShared, handler: &ClientHandler) -> Observation {
    let status = cx.status();
    let details = handler.status_details(cx);
    let tls = details.tls.as_ref();
    let clients = handler.usage();
    let tree = cx.replica.app();
    let history = *shared.history.lock().unwrap_or_else(PoisonError::into_inner);
    let gauge_value = |gauge| {
        let count = match gauge {
            Gauge::ClientConnections => clients.connections,
            Gauge::ClientWatches => clients.watches,
            Gauge::ClientMemory => clients.memory_bytes,
            Gauge::ClientUnread => handler.connections_with_unread_requests(),
            Gauge::RequestWaiting => status.waiting,
            Gauge::RequestMemory => current_backlog(cx).pending_write_bytes,
            Gauge::DiskQueue => cx.disk_queue_bytes(),
            Gauge::LogMemory => status.log_bytes,
            Gauge::StateKeys => tree.len(),
            Gauge::StateSessions => tree.session_count(),
            Gauge::StateMemory => tree.memory_bytes(),
            Gauge::StateMemoryLimit => cx.max_state_bytes(),
            Gauge::ZooKeeperConnections => clients.zookeeper_connections,
            Gauge::ZooKeeperWatches => clients.zookeeper_watches.watches,
            Gauge::ZooKeeperWatchMemory => clients.zookeeper_watches.bytes,
            Gauge::TlsPlainTextMembers => tls?.plain_text_members.len(),
            Gauge::TlsPlainTextClients => return Some(tls?.plain_text_clients),
            Gauge::TlsCertificateExpiry => {
                let of_zookeeper =
                    shared.zookeeper_tls.iter().map(|it| it.certificate_expires_at());
                return of_zookeeper.chain(tls.map(|it| it.certificate_expires_at)).min();
            }
            Gauge::TlsCaExpiry => {
                let of_zookeeper = shared.zookeeper_tls.iter().filter_map(|it| it.ca_expires_at());
                return of_zookeeper.chain(cx.tls().into_iter().map(|it| it.ca_expires_at())).min();
            }
            Gauge::ReloadRefused => usize::from(!details.refused_reloads.is_empty()),
            Gauge::CheckpointFailing => usize::from(cx.replica.save_error().is_some()),
            Gauge::HistoryRecording => usize::from(history?.is_recording),
            Gauge::HistoryOldest => return history?.oldest_seconds,
            Gauge::HistoryLag => {
                return Some(status.revision.get().saturating_sub(history?.revision?));
            }
            Gauge::HistorySize => return Some(history?.bytes),
            Gauge::BackupFinished => {
                return Some(shared.backup_finished_at.load(Ordering::Relaxed))
                    .filter(|at| *at > 0);
            }
            Gauge::ZooKeeperReadOnly => usize::from(details.is_read_only),
            Gauge::ServerLinesPending => shared.published.lock().pending_line_count,
            Gauge::ServerLinesWarnings => shared.published.lock().warning_count,
        };
        Some(count as u64)
    };
    let gauges = Gauge::ALL.iter().filter_map(|it| Some((*it, gauge_value(*it)?))).collect();
    Observation {
        gauges,
        log: cx.telemetry.recent_lines(),
        disk: None,
        is_ready: shared.is_ready(cx) && !shared.published.awaits_majority(),
        status,
        details,
    }
}
