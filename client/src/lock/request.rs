//! A lock, election or registration that a client requests, and how long it waits.

use super::fair_waiter::FairWaiter;
use super::held_key::{BlockReason, HeldKey};
use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::options::Options;
use std::time::{Duration, Instant};
use zabkeeper_core::types::Payload;
use zabkeeper_tree::api::{Owner, Path};

#[derive(Debug)]
pub(crate) struct LockRequest {
    pub(crate) options: Options,
    pub(crate) path: Path,
    pub(crate) value: Payload,
    pub(crate) cache: MemberCache,
    /// Without this limit, the wait ends only if the ensemble never answers.
    pub(crate) max_wait: Option<Duration>,
}

impl LockRequest {
    /// Waits for the key. Returns `None` if another client still holds it after `max_wait`.
    pub(super) fn acquire(
        &self,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<HeldKey>, ClientError> {
        let started_at = Instant::now();
        let mut is_persistent_key = false;
        let mut wait_limit = Some(self.max_wait.unwrap_or(self.options.timeout));
        let keep_waiting = |blocked: &BlockReason| {
            if let BlockReason::Held(holder) = blocked {
                is_persistent_key = holder.stat.owner == Owner::None;
            }
            if matches!(blocked, BlockReason::Held(_) | BlockReason::Queued(_)) {
                // The ensemble has answered. From now on, a standby must outlast outages.
                wait_limit = self.max_wait;
            }
            !is_persistent_key
                && wait_limit.is_none_or(|wait_limit| started_at.elapsed() < wait_limit)
        };
        let key = self.acquire_while(keep_waiting, is_cancelled)?;
        if is_persistent_key {
            let reason = format!("{} is an ordinary key, which nobody releases", self.path);
            return Err(ClientError::Options(reason));
        }
        Ok(key)
    }

    pub(super) fn acquire_while(
        &self,
        keep_waiting: impl FnMut(&BlockReason) -> bool,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<HeldKey>, ClientError> {
        let Self { options, path, value, cache, .. } = self;
        if options.fair_locks {
            return FairWaiter::new(options, path, value, cache)?
                .acquire(keep_waiting, is_cancelled);
        }
        HeldKey::acquire(options.clone(), path, value.clone(), cache, keep_waiting, is_cancelled)
    }

    pub(super) fn has_same_key(&self, other: &Self) -> bool {
        self.path == other.path
            && self.options.prefix == other.options.prefix
            && self.options.endpoints == other.options.endpoints
    }
}
