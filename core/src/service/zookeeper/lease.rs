//! Decides when a read of a ZooKeeper client must wait for the leader.
//!
//! After every reply, a client relies on its session for two thirds of the timeout. The node's own
//! state cannot justify that: the leader may have missed the keepalives, and the messages that
//! make it seem alive may be old. So the node answers by itself only for a while after the leader
//! has confirmed a keepalive.

use crate::service::conn::ZkConn;
use crate::types::{Instant, Micros, Now};

/// The two clocks may drift apart by this much unnoticed. The leader ends a session at least this
/// much later than its timeout requires.
const MAX_UNNOTICED_CLOCK_JUMP_MILLIS: u64 = 100;

/// Notices suspensions of the machine. They stop the monotonic clock, but not the wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockJumpDetector {
    /// The wall clock minus the monotonic clock, as of the last jump.
    offset_millis: Option<i128>,
    last_jump_at: Option<Instant>,
}

impl ClockJumpDetector {
    pub(super) fn observe(&mut self, now: Now) {
        let offset = i128::from(now.wall.as_millis()) - i128::from(now.at.as_micros() / 1000);
        let baseline = *self.offset_millis.get_or_insert(offset);
        if offset.abs_diff(baseline) > u128::from(MAX_UNNOTICED_CLOCK_JUMP_MILLIS) {
            self.offset_millis = Some(offset);
            self.last_jump_at = Some(now.at);
        }
    }

    /// True if the node may answer a read of this connection without the leader. Of the third of
    /// the timeout that the client leaves, a twelfth remains for the drift of clocks.
    pub(super) fn has_lease(self, conn: &ZkConn, now: Instant) -> bool {
        now.since(conn.confirmed_at) <= Micros::new(conn.session_timeout.get() / 4)
            && self.last_jump_at.is_none_or(|jump_at| jump_at < conn.confirmed_at)
    }
}
