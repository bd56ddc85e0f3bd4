//! The event loop's side of a backup: it hands out a copy of the node's state in parts, so that
//! each iteration stays short.

use std::sync::mpsc::SyncSender;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{ConnId, Digest};
use zabkeeper_core::zab::{Position, SnapshotItem};

/// The id by which the replica identifies the copy for a backup. A copy for another node has the id
/// of the connection to that node, and no connection has the id `u64::MAX`.
const BACKUP_CONN_ID: ConnId = ConnId::new(u64::MAX);
/// Approximate size, in bytes, of the parts in which a copy is read.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;

/// A request from another thread to begin, read or end a copy of the node's state.
#[derive(Debug)]
pub(super) enum CopyRequest {
    /// The reply is `None` if another copy is being read.
    Begin(SyncSender<Option<CopyInfo>>),
    /// The reply is `None` if the copy is no longer valid.
    Read {
        copy_id: u64,
        reply_sender: SyncSender<Option<CopyPart>>,
    },
    End {
        copy_id: u64,
    },
}

#[derive(Debug)]
pub(super) struct CopyInfo {
    pub(super) id: u64,
    pub(super) position: Position,
    pub(super) digest: Digest,
}

#[derive(Debug)]
pub(super) struct CopyPart {
    pub(super) items: Vec<SnapshotItem>,
    pub(super) is_last: bool,
}

#[derive(Debug, Default)]
pub(super) struct BackupTracker {
    last_copy_id: u64,
    /// The number of the copy that is being read. Copies are numbered from 1.
    current_copy_id: Option<u64>,
}

impl BackupTracker {
    pub(super) fn handle_request(&mut self, replica: &mut Replica<Store>, request: CopyRequest) {
        match request {
            CopyRequest::Begin(reply_sender) => self.begin_copy(replica, &reply_sender),
            CopyRequest::Read { copy_id, reply_sender } => {
                if self.current_copy_id == Some(copy_id) {
                    self.read_part(replica, &reply_sender);
                } else {
                    let _ = reply_sender.try_send(None);
                }
            }
            CopyRequest::End { copy_id } => {
                if self.current_copy_id == Some(copy_id) {
                    self.end_copy(replica);
                }
            }
        }
    }

    fn begin_copy(
        &mut self,
        replica: &mut Replica<Store>,
        reply_sender: &SyncSender<Option<CopyInfo>>,
    ) {
        if self.current_copy_id.is_some() {
            let _ = reply_sender.try_send(None);
            return;
        }
        self.last_copy_id += 1;
        self.current_copy_id = Some(self.last_copy_id);
        let (position, digest) = replica.begin_backup(BACKUP_CONN_ID);
        let info = CopyInfo { id: self.last_copy_id, position, digest };
        let is_reader_gone = reply_sender.try_send(Some(info)).is_err();
        if is_reader_gone {
            self.end_copy(replica);
        }
    }

    fn read_part(
        &mut self,
        replica: &mut Replica<Store>,
        reply_sender: &SyncSender<Option<CopyPart>>,
    ) {
        let (items, is_last) = replica.read_backup(BACKUP_CONN_ID, SNAPSHOT_PART_BYTES);
        let is_reader_gone = reply_sender.try_send(Some(CopyPart { items, is_last })).is_err();
        if is_reader_gone || is_last {
            self.end_copy(replica);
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
