//! Decides when a costly write may start. `throttle.rs` counts those that are in progress.

use super::Service;
use super::transport::Transport;
use crate::store::Command;
use crate::words::ConnId;
use core::mem;

impl Service {
    pub(super) fn admits_costly_writes(&self) -> bool {
        let keys = self.budget.all.keys + self.throttle.lingering_keys(self.now);
        keys <= self.limits.costly_keys()
    }

    /// Returns the number of keys that a write touches beyond those that it names, or `None` if the
    /// write must wait for other costly writes.
    pub(super) fn admit_keys(
        &mut self,
        conn: ConnId,
        write: &Command,
        transport: &mut impl Transport,
    ) -> Option<usize> {
        let has_room = planted!(AdmitAllDeletes, self.admits_costly_writes() => true);
        let exempt = self.limits.exempt_keys();
        // Counting takes time too, and a higher count would not change any decision.
        let enough = if has_room { self.limits.costly_keys() } else { exempt };
        let keys = transport.implied_keys(write, enough + 1);
        let earlier = self.conns.get(conn).map_or(0, |conn| conn.keys);
        if keys > 0 && earlier + keys > exempt {
            if !has_room {
                return None;
            }
            self.throttle.last_start = self.now;
        }
        Some(keys)
    }

    pub(super) fn resume_costly_writes(&mut self) {
        self.throttle.begin_pause(self.now);
        if self.admits_costly_writes() {
            for conn in mem::take(&mut self.throttle.waiting) {
                self.resume(conn);
            }
        }
    }
}
