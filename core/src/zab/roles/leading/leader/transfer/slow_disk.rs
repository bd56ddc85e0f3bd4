//! A leader with the only slow disk hands over. It may run only a little ahead of its disk, so it
//! would stall all writes again and again. As a follower, it delays only its own clients.

use crate::types::Micros;
use crate::zab::context::Context;
use crate::zab::note::Note;
use crate::zab::roles::leading::leader::Leading;

/// A leader stays for this long after an attempt, and after a sign that its disk is not the worst.
const TRANSFER_COOLDOWN: Micros = Micros::millis(300_000);

/// The leader's disk lags once a write has waited for the `disk` timeout divided by this number.
const LAG_TIMEOUT_DIVISOR: u64 = 5;

impl Leading {
    /// Begins a transfer if a write has waited for this node's disk for the `disk` timeout, while a
    /// quorum of the other voters has stored the whole log and has room for more.
    pub(in crate::zab::roles::leading::leader) fn maybe_transfer_from_slow_disk(
        &mut self,
        cx: &mut Context<'_>,
    ) {
        let (now, timeout) = (cx.now.at, cx.state.cfg.timeouts.disk);
        let unflushed = cx.state.io.oldest_write_age(now);
        let is_lagging = unflushed.get() >= timeout.get() / LAG_TIMEOUT_DIVISOR;
        let is_other_disk_slow =
            self.followers.values().any(|follower| follower.latency.flush_time(now) >= timeout);
        // Reading the log for another node burdens only the leader's disk, and a successor's too.
        let is_any_catching_up = self.followers.values().any(|follower| !follower.is_ready());
        let last = cx.state.log.last().txid;
        let are_others_ready = cx.state.is_quorum(|node| {
            self.synced_followers().any(|(_, follower)| {
                follower.peer.node == node
                    && follower.progress.durable_txid() == last
                    && follower.write_budget_bytes.is_none()
            })
        });
        let not_before = cx.state.no_slow_disk_transfer_before;
        let wait = if is_other_disk_slow || (is_lagging && is_any_catching_up) {
            TRANSFER_COOLDOWN
        } else if !is_lagging {
            // A checkpoint or a burst of writes can set any disk back for a while.
            timeout.doubled(Micros::new(u64::MAX))
        } else if unflushed >= timeout && are_others_ready && now >= not_before {
            cx.note(Note::SlowLeaderDisk { unflushed });
            self.begin_transfer(cx, None);
            TRANSFER_COOLDOWN
        } else {
            return;
        };
        cx.state.no_slow_disk_transfer_before = not_before.max(now.after(wait));
    }
}
