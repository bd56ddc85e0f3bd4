//! What a process knows about the key for its datagrams to one other node. Two processes derive a
//! key from a connection, and lose it when either of them ends. The times are those of the runtime.

use zabkeeper_core::zab::Vote;

/// A key is in doubt after this many datagrams without an answer.
const MAX_UNANSWERED_DATAGRAMS: u32 = 3;
/// The first of these datagrams must also be this old.
const MIN_SILENCE_MICROS: u64 = 100_000;
const MIN_EXCHANGE_PAUSE_MICROS: u64 = 50_000;
const MAX_EXCHANGE_PAUSE_MICROS: u64 = 2_000_000;
/// An older vote is not sent when its key arrives.
const MAX_QUEUE_MICROS: u64 = 500_000;
/// Time after which an exchange without an answer fails.
pub(crate) const EXCHANGE_TIMEOUT_MICROS: u64 = 3_000_000;

#[derive(Debug, Default)]
pub(crate) struct VoteKey {
    /// Start number of the process that shares the key. `None` without a key.
    peer_boot: Option<u64>,
    is_exchange_running: bool,
    next_exchange_at: u64,
    pause_micros: u64,
    unanswered_datagrams: u32,
    unanswered_since: Option<u64>,
    /// The newest vote that waits for the first key, and the time when it was queued.
    queued_vote: Option<(u64, Vote)>,
}

impl VoteKey {
    pub(crate) fn is_shared_with(&self, peer_boot: u64) -> bool {
        self.peer_boot == Some(peer_boot)
    }

    /// Records a datagram that its receiver cannot verify. Returns true if an exchange begins.
    pub(crate) fn on_datagram_lost(&mut self, now: u64) -> bool {
        self.unanswered_datagrams += 1;
        let silence = now - *self.unanswered_since.get_or_insert(now);
        let is_in_doubt =
            self.unanswered_datagrams >= MAX_UNANSWERED_DATAGRAMS && silence >= MIN_SILENCE_MICROS;
        let is_needed = self.peer_boot.is_none() || is_in_doubt;
        let begins = is_needed && !self.is_exchange_running && now >= self.next_exchange_at;
        self.is_exchange_running |= begins;
        begins
    }

    /// A process that has an outdated key does not know that, and so queues nothing.
    pub(crate) fn queue_vote(&mut self, vote: Vote, now: u64) {
        if self.peer_boot.is_none() {
            self.queued_vote = Some((now, vote));
        }
    }

    /// Records that an exchange fails at the time `at`.
    pub(crate) fn on_exchange_failed(&mut self, at: u64) {
        self.pause_micros =
            (2 * self.pause_micros).clamp(MIN_EXCHANGE_PAUSE_MICROS, MAX_EXCHANGE_PAUSE_MICROS);
        self.next_exchange_at = at + self.pause_micros;
        self.is_exchange_running = false;
    }

    /// Stores a new key. Returns the vote that has waited for it.
    pub(crate) fn on_exchanged(&mut self, peer_boot: u64, now: u64) -> Option<Vote> {
        let (queued_at, vote) =
            std::mem::replace(self, Self { peer_boot: Some(peer_boot), ..Self::default() })
                .queued_vote?;
        (now - queued_at < MAX_QUEUE_MICROS).then_some(vote)
    }
}
