//! Decides when a ZooKeeper client must wait for the leader.
//!
//! After every reply or event, a client relies on its session for two thirds of the timeout. The
//! node's own state cannot justify that: the leader may have missed the keepalives, and the messages
//! that make it seem alive may be old. So the node answers by itself only for a while after the
//! leader has confirmed a keepalive.
//!
//! A reply can leave after that lease has ended. This is safe while the node keeps running and has a
//! leader, because it then keeps reporting keepalives. After a stall, it first renews the lease.

use crate::service::conn::ZkConn;
use zabkeeper_core::types::{Instant, Micros, Now};

/// The two clocks may drift apart by this much unnoticed. The leader ends a session at least this
/// much later than its timeout requires.
const MAX_UNNOTICED_CLOCK_JUMP_MILLIS: u64 = 100;

/// While it has ZooKeeper's clients, a running event loop wakes up more often than this.
const MAX_ITERATION_INTERVAL: Micros = Micros::millis(250);

/// Notices the times at which the node could not report keepalives: it was paused, had no leader, or
/// its machine was suspended. A suspension stops the monotonic clock, but not the wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StallDetector {
    /// The wall clock minus the monotonic clock, as of the last jump.
    offset_millis: Option<i128>,
    last_jump_at: Option<Instant>,
    last_observed_at: Option<Instant>,
    last_stall_at: Option<Instant>,
}

impl StallDetector {
    pub(super) fn observe(&mut self, now: Now) {
        let offset = i128::from(now.wall.as_millis()) - i128::from(now.at.as_micros() / 1000);
        let baseline = *self.offset_millis.get_or_insert(offset);
        if offset.abs_diff(baseline) > u128::from(MAX_UNNOTICED_CLOCK_JUMP_MILLIS) {
            self.offset_millis = Some(offset);
            self.last_jump_at = Some(now.at);
            self.on_stall(now.at);
        }
        if self.was_just_paused(now.at) {
            self.on_stall(now.at);
        }
        self.last_observed_at = Some(now.at);
    }

    pub(super) const fn on_stall(&mut self, now: Instant) {
        self.last_stall_at = Some(now);
    }

    fn was_just_paused(&self, now: Instant) -> bool {
        self.last_observed_at.is_some_and(|at| now.since(at) > MAX_ITERATION_INTERVAL)
    }

    /// True if the node may answer a read of this connection without the leader.
    pub(super) fn has_lease(&self, conn: &ZkConn, now: Instant) -> bool {
        now <= conn.lease_end()
            && self.last_jump_at.is_none_or(|jump_at| jump_at < conn.confirmed_at)
    }

    /// True if the node may send nothing on this connection before it has a new lease.
    pub(super) fn needs_renewal(&self, conn: &ZkConn, now: Instant) -> bool {
        mutant!(PingWithoutLeader => return false);
        mutant!(ReplyAfterStall => return false);
        if self.has_lease(conn, now) {
            return false;
        }
        self.was_just_paused(now) || self.last_stall_at.is_some_and(|at| at > conn.confirmed_at)
    }
}
