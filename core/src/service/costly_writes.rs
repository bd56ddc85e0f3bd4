//! Decides when a costly write may start. `throttle.rs` counts those that are in progress.

use super::Service;
use super::transport::Transport;
use crate::api::Command;
use crate::types::ConnId;
use core::mem;

impl Service {
    pub(super) fn admits_costly_writes(&self) -> bool {
        let keys = self.budget.total.costly_keys + self.throttle.lingering_keys(self.now);
        keys <= self.limits.max_costly_keys()
    }

    /// Returns the number of keys that a write touches beyond those that it names, or `None` if the
    /// write must wait for other costly writes.
    pub(super) fn admit_write_keys(
        &mut self,
        conn_id: ConnId,
        write: &Command,
        transport: &mut impl Transport,
    ) -> Option<usize> {
        let has_capacity = mutant!(AdmitAllDeletes, self.admits_costly_writes() => true);
        let exempt_keys = self.limits.max_exempt_keys();
        // Counting takes time too, and a higher count would not change any decision.
        let count_limit = if has_capacity { self.limits.max_costly_keys() } else { exempt_keys };
        let keys = transport.implicit_key_count(write, count_limit + 1);
        let pending_keys = self.conns.get(conn_id).map_or(0, |conn| conn.implicit_keys);
        if keys > 0 && pending_keys + keys > exempt_keys {
            if !has_capacity {
                return None;
            }
            self.throttle.last_start_at = self.now;
        }
        Some(keys)
    }

    pub(super) fn resume_costly_writes(&mut self) {
        self.throttle.begin_pause(self.now);
        if self.admits_costly_writes() {
            for conn_id in mem::take(&mut self.throttle.waiters) {
                self.unblock_conn(conn_id);
            }
        }
    }
}
