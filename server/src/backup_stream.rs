//! The event loop's side of a backup: it hands out a copy of the node's state in parts, so that
//! each iteration stays short.

use std::sync::mpsc::SyncSender;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::types::{ConnId, Digest, Instant, Micros, Version};
use zabkeeper_core::zab::{Position, SnapshotItem};
use zabkeeper_tree::store::Store;

/// The id by which the replica identifies the copy for a backup. A copy for another node has the id
/// of the connection to that node, and no connection has one of the highest ids.
const BACKUP_CONN_ID: ConnId = ConnId::new(u64::MAX);
const HISTORY_CONN_ID: ConnId = ConnId::new(u64::MAX - 1);
/// A recorder whose disk hangs must not make the node keep old values in memory forever.
const HISTORY_READ_TIMEOUT: Micros = Micros::millis(30_000);
/// Approximate size, in bytes, of the parts in which a copy is read.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;

/// A request from another thread to begin, read or end a copy of the node's state.
#[derive(Debug)]
pub(crate) enum CopyRequest {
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
pub(crate) struct CopyInfo {
    pub(crate) id: u64,
    pub(crate) position: Position,
    pub(crate) digest: Digest,
    pub(crate) feature_level: Version,
}

#[derive(Debug)]
pub(crate) struct CopyPart {
    pub(crate) items: Vec<SnapshotItem>,
    pub(crate) is_last: bool,
}

/// One copy for each purpose can be read at a time, so the history never blocks a user's backup.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CopyPurpose {
    Backup,
    History,
}

#[derive(Debug)]
pub(crate) struct BackupTracker {
    backup: CopySlot,
    history: CopySlot,
    history_expires_at: Option<Instant>,
}

impl Default for BackupTracker {
    fn default() -> Self {
        let slot = |conn_id| CopySlot { conn_id, last_copy_id: 0, current_copy_id: None };
        Self {
            backup: slot(BACKUP_CONN_ID),
            history: slot(HISTORY_CONN_ID),
            history_expires_at: None,
        }
    }
}

impl BackupTracker {
    pub(crate) fn handle_request(
        &mut self,
        replica: &mut Replica<Store>,
        now: Instant,
        purpose: CopyPurpose,
        request: CopyRequest,
    ) {
        match purpose {
            CopyPurpose::Backup => self.backup.handle_request(replica, request),
            CopyPurpose::History => {
                self.history.handle_request(replica, request);
                self.history_expires_at = Some(now.after(HISTORY_READ_TIMEOUT));
            }
        }
    }

    /// Needs no timer, because a copy only grows while the node is busy.
    pub(crate) fn end_unread_copy(&mut self, replica: &mut Replica<Store>, now: Instant) {
        if self.history_expires_at.take_if(|at| *at <= now).is_some() {
            self.history.end_copy(replica);
        }
    }

    /// Invalidates the current copies, because a snapshot has replaced the state.
    pub(crate) const fn on_snapshot_installed(&mut self) {
        self.backup.current_copy_id = None;
        self.history.current_copy_id = None;
    }
}

#[derive(Debug)]
struct CopySlot {
    conn_id: ConnId,
    last_copy_id: u64,
    /// The number of the copy that is being read. Copies are numbered from 1.
    current_copy_id: Option<u64>,
}

impl CopySlot {
    fn handle_request(&mut self, replica: &mut Replica<Store>, request: CopyRequest) {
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
        let (position, digest) = replica.begin_backup(self.conn_id);
        let feature_level = replica.app().feature_level();
        let info = CopyInfo { id: self.last_copy_id, position, digest, feature_level };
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
        let (items, is_last) = replica.read_backup(self.conn_id, SNAPSHOT_PART_BYTES);
        let is_reader_gone = reply_sender.try_send(Some(CopyPart { items, is_last })).is_err();
        if is_reader_gone || is_last {
            self.end_copy(replica);
        }
    }

    fn end_copy(&mut self, replica: &mut Replica<Store>) {
        replica.end_backup(self.conn_id);
        self.current_copy_id = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;
    use zabkeeper_core::types::{BootToken, Incarnation, Now, WallTime};
    use zabkeeper_runtime_mio::config::ServerConfig;
    use zabkeeper_runtime_mio::storage;
    use zabkeeper_runtime_mio::storage::BootstrapConfig;

    fn empty_replica(at: Instant) -> Replica<Store> {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        let config =
            ServerConfig::parse("", &format!(r#"{{"Host": {host}, "Peer": []}}"#)).unwrap();
        let bootstrap = BootstrapConfig {
            node: config.node,
            membership: config.membership,
            incarnation: Incarnation::new(1),
            secret: 1,
            life: BootToken::new(1),
        };
        let dir = tempfile::tempdir().unwrap();
        let recovered = storage::open(dir.path(), &config.storage, &bootstrap).unwrap().recovered;
        let now = Now { at, wall: WallTime::default() };
        Replica::restore(config.core, recovered, Store::default(), 1, now).unwrap().0
    }

    #[test]
    fn the_history_has_a_copy_of_its_own_which_ends_if_it_is_not_read() {
        let start = Instant::from_micros(0);
        let (mut replica, mut tracker) = (empty_replica(start), BackupTracker::default());
        for (pause, expected) in
            [(Micros::millis(29_999), [true, true]), (HISTORY_READ_TIMEOUT, [true, false])]
        {
            let copies = [CopyPurpose::Backup, CopyPurpose::History].map(|purpose| {
                let (sender, reply) = sync_channel(1);
                tracker.handle_request(&mut replica, start, purpose, CopyRequest::Begin(sender));
                (purpose, reply.recv().unwrap().unwrap().id)
            });
            let now = start.after(pause);
            tracker.end_unread_copy(&mut replica, now);
            let is_readable = copies.map(|(purpose, copy_id)| {
                let (reply_sender, reply) = sync_channel(1);
                let read = CopyRequest::Read { copy_id, reply_sender };
                tracker.handle_request(&mut replica, now, purpose, read);
                reply.recv().unwrap().is_some()
            });
            assert_eq!(is_readable, expected);
        }
    }
}
