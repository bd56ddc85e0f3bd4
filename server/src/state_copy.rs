//! The reader's side of a backup: another thread fetches a copy of the node's state in parts.

use crate::backup_stream::{CopyInfo, CopyPart, CopyPurpose, CopyRequest};
use crate::handle::{Handle, LoopRequest};
use std::fmt;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use zabkeeper_core::types::{Digest, Version};
use zabkeeper_core::zab::{Position, SnapshotItem};

/// Maximum time to wait for the node's reply to a request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Length of the pause after each part, as a multiple of the time needed to copy the part. Without
/// pauses, a backup would delay the requests of other clients.
const PAUSE_TO_COPY_TIME_RATIO: u32 = 3;
/// Maximum pause after a part. A client that receives nothing for too long could give up.
const MAX_THROTTLE_PAUSE: Duration = Duration::from_millis(250);

/// A copy of a node's state at one revision. The node keeps overwritten values in memory until they
/// have been read or the copy is dropped.
#[derive(Debug)]
pub struct StateCopy {
    handle: Handle,
    purpose: CopyPurpose,
    copy_id: u64,
    position: Position,
    digest: Digest,
    feature_level: Version,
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

impl Handle {
    /// Begins to copy the state of the node.
    pub fn copy_state(&self) -> Result<StateCopy, CopyError> {
        self.begin_copy(CopyPurpose::Backup)
    }

    pub(crate) fn copy_state_for_history(&self) -> Result<StateCopy, CopyError> {
        self.begin_copy(CopyPurpose::History)
    }

    fn begin_copy(&self, purpose: CopyPurpose) -> Result<StateCopy, CopyError> {
        let started = self.send_copy_request(purpose, CopyRequest::Begin)?;
        let CopyInfo { id: copy_id, position, digest, feature_level } =
            started.ok_or(CopyError::Busy)?;
        Ok(StateCopy {
            handle: self.clone(),
            purpose,
            copy_id,
            position,
            digest,
            feature_level,
            is_finished: false,
        })
    }

    fn send_copy_request<T>(
        &self,
        purpose: CopyPurpose,
        make_request: impl FnOnce(SyncSender<T>) -> CopyRequest,
    ) -> Result<T, CopyError> {
        let (reply_sender, reply_receiver) = sync_channel(1);
        self.send_request(LoopRequest::Copy(purpose, make_request(reply_sender)))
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

    pub(crate) const fn feature_level(&self) -> Version {
        self.feature_level
    }

    /// How long a reader should wait after a part that took `copy_time`.
    pub(crate) fn pause_after(copy_time: Duration) -> Duration {
        (copy_time * PAUSE_TO_COPY_TIME_RATIO).min(MAX_THROTTLE_PAUSE)
    }

    /// The next elements of the state. `None` after the last ones.
    pub fn next_part(&mut self) -> Result<Option<Vec<SnapshotItem>>, CopyError> {
        if self.is_finished {
            return Ok(None);
        }
        let copy_id = self.copy_id;
        let part = self.handle.send_copy_request(self.purpose, |reply_sender| {
            CopyRequest::Read { copy_id, reply_sender }
        })?;
        let CopyPart { items, is_last } = part.ok_or(CopyError::Replaced)?;
        self.is_finished = is_last;
        Ok(Some(items))
    }
}

impl Drop for StateCopy {
    fn drop(&mut self) {
        if !self.is_finished {
            // Ignore errors: if the node does not run, it has no copy to release.
            let _ = self.handle.send_request(LoopRequest::Copy(
                self.purpose,
                CopyRequest::End { copy_id: self.copy_id },
            ));
        }
    }
}
