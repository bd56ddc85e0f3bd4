//! Sends a backup to an HTTP client.

use super::access::Permit;
use super::client_timer::wait_for_client;
use super::health::{check_readiness, require_status};
use super::response::{self, HttpError, HttpResponse};
use super::state::AdminPortState;
use crate::backup::{BackupHeader, BackupWriter};
use crate::handle::Handle;
use crate::state_copy::{CopyError, StateCopy};
use http_body_util::channel::{Channel, Sender};
use hyper::StatusCode;
use hyper::body::Bytes;
use std::io;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::{Op, Path, Query, RequestResult};

const MAX_BUFFERED_BACKUP_PARTS: usize = 2;
/// Time limit for the client to accept a part. Without a limit, a stalled client could make the
/// node keep old values in memory forever.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for the node to apply the newest entries before a backup begins.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

impl From<CopyError> for HttpError {
    fn from(error: CopyError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }
}

pub(super) async fn get_backup(state: &Arc<AdminPortState>, permit: &Permit<'_>) -> HttpResponse {
    match begin_backup(state, permit).await {
        Err(error) => response::json(Err(error)),
        Ok((node, copy, header)) => {
            // The line comes first, because even a part of a backup contains secrets.
            let (name, addr) = (permit.sender_name(), permit.client().addr.ip());
            log::info!(
                "audit: {name} from {addr} downloads a backup of revision {}",
                header.revision
            );
            let (sender, body) = Channel::new(MAX_BUFFERED_BACKUP_PARTS);
            spawn_blocking(move || stream_backup(&node, copy, &header, sender));
            response::file_stream(body)
        }
    }
}

async fn begin_backup(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
) -> Result<(Handle, StateCopy, BackupHeader), HttpError> {
    let node_state = state.node.current_state().await;
    let status = require_status(&node_state)?;
    let health = check_readiness(&node_state);
    if !health.passed {
        // Refuse the backup, because the state of a node that is not ready may be outdated or
        // incomplete.
        let text = format!("the node is not up to date: {}", health.reasons.join("; "));
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let running = state.node.attached_node().map(|running| running.handle.clone());
    let handle = running.ok_or(CopyError::NoAnswer)?;
    let node = handle.clone();
    let copy = super::api::run_blocking(move || {
        // A node becomes ready before it has applied the newest entries. So send a linearizable
        // read first: the node answers it once its state contains all acknowledged writes.
        let query = Query::Get { path: Path::root() };
        let read = Op::Read { query, level: ReadLevel::Linearizable };
        match handle.execute(read, CATCH_UP_TIMEOUT) {
            RequestResult::Done { .. } => Ok(handle.copy_state()?),
            _ => Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is not up to date")),
        }
    })
    .await?;
    // The entries that the node has just applied may have revoked the permission.
    permit.confirm().await?;
    let header = BackupHeader::for_running_node(&copy, status);
    Ok((node, copy, header))
}

/// Sends all parts of the backup. If the copy fails or the client stalls, aborts the response, so
/// that the client notices that the backup is incomplete.
fn stream_backup(
    node: &Handle,
    mut copy: StateCopy,
    header: &BackupHeader,
    mut sender: Sender<Bytes, io::Error>,
) {
    let mut writer = BackupWriter::default();
    let runtime = tokio::runtime::Handle::current();
    let mut send_part = |part: Vec<u8>| {
        let sent = runtime.block_on(wait_for_client(SEND_TIMEOUT, sender.send_data(part.into())));
        matches!(sent, Some(Ok(())))
    };
    let mut is_connected = send_part(writer.encode_header(header));
    while is_connected {
        let started_at = Instant::now();
        match copy.next_part() {
            Ok(Some(items)) => {
                let part = writer.encode_elements(&items);
                drop(items);
                let copy_time = started_at.elapsed();
                is_connected = send_part(part);
                if is_connected {
                    sleep(StateCopy::pause_after(copy_time));
                }
            }
            Ok(None) => {
                // If the sender is dropped while the last part is still in the channel, that part
                // can be lost. So first send more empty parts than the channel can hold, which
                // pushes the last part out. HTTP does not transmit empty parts.
                is_connected = send_part(writer.encode_trailer())
                    && (0..=MAX_BUFFERED_BACKUP_PARTS).all(|_| send_part(Vec::new()));
                if is_connected {
                    return node.record_finished_backup();
                }
            }
            Err(error) => {
                log::warn!("a backup was interrupted: {error}");
                return sender.abort(io::Error::other(error));
            }
        }
    }
    sender.abort(io::Error::new(io::ErrorKind::TimedOut, "the client does not read"));
}
