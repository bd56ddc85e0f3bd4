//! Copies the node's state for a backup. Another thread reads the copy in parts, so that each turn
//! of the event loop stays short.

use super::{Handle, LoopRequest};
use std::fmt;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{ConnId, Digest};
use zabkeeper_core::zab::{Position, SnapshotItem};

/// The id by which the replica identifies the copy for a backup. A copy for another node has the id
/// of the connection to that node, and no connection has the id `u64::MAX`.
const BACKUP_CONN_ID: ConnId = ConnId::new(u64::MAX);
/// Approximate size, in bytes, of the parts in which a copy is read.
const PART_BYTES: usize = 256 << 10;
/// Maximum time to wait for the node's answer to a request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A copy of a node's state at one revision. The node keeps overwritten values in memory until they
/// have been read or the copy is dropped.
#[derive(Debug)]
pub struct StateCopy {
    handle: Handle,
    copy_id: u64,
    position: Position,
    digest: Digest,
    is_finished: bool,
}

/// The reason why the state could not be copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CopyError {
    /// Another copy is being read.
    Busy,
    /// While the copy was being read, the node received a new state from the leader.
    Replaced,
    /// The node does not answer, or no longer runs.
    NoAnswer,
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => write!(f, "another backup of this node is running; wait for it"),
            Self::Replaced => {
                write!(f, "the node received a new state from the leader meanwhile; try again")
            }
            Self::NoAnswer => write!(f, "the node does not answer"),
        }
    }
}

impl std::error::Error for CopyError {}

/// A request from another thread to begin, read or end a copy of the node's state.
#[derive(Debug)]
pub(super) enum CopyRequest {
    Begin(SyncSender<Option<(u64, Position, Digest)>>),
    Read(u64, SyncSender<Option<(Vec<SnapshotItem>, bool)>>),
    End(u64),
}

#[derive(Debug, Default)]
pub(super) struct BackupTracker {
    last_copy_id: u64,
    /// The number of the copy that is being read. Copies are numbered from 1.
    current_copy_id: Option<u64>,
}

impl BackupTracker {
    pub(super) fn handle_request(&mut self, replica: &mut Replica<Store>, call: CopyRequest) {
        match call {
            CopyRequest::Begin(reply_sender) if self.current_copy_id.is_some() => {
                let _ = reply_sender.try_send(None);
            }
            CopyRequest::Begin(reply_sender) => {
                self.last_copy_id += 1;
                let (position, digest) = replica.begin_backup(BACKUP_CONN_ID);
                self.current_copy_id = Some(self.last_copy_id);
                if reply_sender.try_send(Some((self.last_copy_id, position, digest))).is_err() {
                    self.end_copy(replica);
                }
            }
            CopyRequest::Read(copy_id, reply_sender) => {
                let is_current = self.current_copy_id == Some(copy_id);
                let part = is_current.then(|| replica.read_backup(BACKUP_CONN_ID, PART_BYTES));
                let is_last = part.as_ref().is_some_and(|(_, last)| *last);
                if reply_sender.try_send(part).is_err() && is_current || is_last {
                    self.end_copy(replica);
                }
            }
            CopyRequest::End(copy_id) if self.current_copy_id == Some(copy_id) => {
                self.end_copy(replica)
            }
            CopyRequest::End(_) => {}
        }
    }

    fn end_copy(&mut self, replica: &mut Replica<Store>) {
        replica.end_backup(BACKUP_CONN_ID);
        self.current_copy_id = None;
    }

    /// Invalidates the current copy, because a snapshot has replaced the state.
    pub(super) const fn on_snapshot_installed(&mut self) {
        self.current_copy_id = None;
    }
}

impl Handle {
    /// Begins to copy the state of the node.
    pub fn copy_state(&self) -> Result<StateCopy, CopyError> {
        let started = self.send_copy_request(CopyRequest::Begin)?;
        let (copy_id, position, digest) = started.ok_or(CopyError::Busy)?;
        Ok(StateCopy { handle: self.clone(), copy_id, position, digest, is_finished: false })
    }

    fn send_copy_request<T>(
        &self,
        make_request: impl FnOnce(SyncSender<T>) -> CopyRequest,
    ) -> Result<T, CopyError> {
        let (reply_sender, reply_receiver) = sync_channel(1);
        self.send_request(LoopRequest::Copy(make_request(reply_sender)))
            .map_err(|_| CopyError::NoAnswer)?;
        reply_receiver.recv_timeout(REPLY_TIMEOUT).map_err(|_| CopyError::NoAnswer)
    }
}

impl StateCopy {
    /// The position of the last log entry that was applied to the copied state.
    pub const fn position(&self) -> Position {
        self.position
    }

    /// The digest of the state.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// The next elements of the state. `None` after the last ones.
    pub fn next_part(&mut self) -> Result<Option<Vec<SnapshotItem>>, CopyError> {
        if self.is_finished {
            return Ok(None);
        }
        let copy_id = self.copy_id;
        let part = self
            .handle
            .send_copy_request(|reply_sender| CopyRequest::Read(copy_id, reply_sender))?;
        let (items, is_last) = part.ok_or(CopyError::Replaced)?;
        self.is_finished = is_last;
        Ok(Some(items))
    }
}

impl Drop for StateCopy {
    fn drop(&mut self) {
        if !self.is_finished {
            // Ignore errors: if the node does not run, it has no copy to release.
            let _ = self.handle.send_request(LoopRequest::Copy(CopyRequest::End(self.copy_id)));
        }
    }
}
