//! Decides when a costly write may start. `throttle.rs` counts those that are in progress.

use super::Service;
use super::conn::BlockedOn;
use super::transport::Transport;
use crate::api::{Command, RequestResult, Response};
use zabkeeper_core::types::ConnId;

impl Service {
    pub(super) fn admits_costly_writes(&self) -> bool {
        let keys =
            self.budget.total.costly_write_key_count + self.throttle.cooldown_key_count(self.now);
        keys <= self.limits.max_costly_write_keys()
    }

    /// Returns the number of keys that a write touches beyond those that it names, unless the write
    /// must wait for other costly writes.
    pub(super) fn admit_write_keys(
        &mut self,
        conn_id: ConnId,
        command: &Command,
        transport: &mut impl Transport,
    ) -> Result<usize, BlockedOn> {
        let has_capacity = self.admits_costly_writes();
        mutant!(AdmitAllDeletes: has_capacity = true);
        let exempt_keys = self.limits.max_unthrottled_write_keys();
        // Counting takes time too, and a higher count would not change any decision.
        let count_limit =
            if has_capacity { self.limits.max_costly_write_keys() } else { exempt_keys };
        let keys = self.implicit_key_count(conn_id, command, count_limit + 1, transport);
        let pending_keys =
            self.conns.get(conn_id).map_or(0, |conn| conn.pipeline.unanswered().implicit_keys);
        if keys > 0 && pending_keys + keys > exempt_keys {
            if !has_capacity {
                return Err(BlockedOn::CostlyWrites);
            }
            self.throttle.on_started(self.now);
        }
        Ok(keys)
    }

    pub(super) fn on_costly_write_result(&mut self, keys: usize, result: &RequestResult<Response>) {
        match result {
            RequestResult::Done { .. } => self.throttle.on_answered(keys),
            RequestResult::Unknown => self.throttle.on_abandoned(keys, self.now),
            RequestResult::Refused(_) | RequestResult::Invalid(_) => {}
        }
    }

    pub(super) fn resume_costly_writes(&mut self) {
        self.throttle.begin_pause(self.now);
        if self.admits_costly_writes() {
            for conn_id in self.throttle.take_costly_waiters() {
                self.queue_for_reading(conn_id);
            }
        }
    }
}
