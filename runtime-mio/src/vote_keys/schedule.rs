//! Decides when this node may start a key exchange with one other node.
//!
//! A node that has lost a key cannot say so, because it answers no datagram that it cannot verify.
//! So the sender takes silence as the sign that it needs a new key.

use zabkeeper_core::types::{Instant, Micros};

/// A key is in doubt after this many datagrams without an answer, if the first of them is older
/// than [`MIN_SILENCE`]. Fewer are normal, since the last vote of an election gets no answer.
const MAX_UNANSWERED_DATAGRAMS: u32 = 3;
const MIN_SILENCE: Micros = Micros::millis(100);
/// The first pause between two exchanges. It doubles until the other node answers a datagram.
const MIN_EXCHANGE_PAUSE: Micros = Micros::millis(50);
const MAX_EXCHANGE_PAUSE: Micros = Micros::millis(2_000);
/// The pause after a node has turned out not to use TLS. It logs each attempt, and will connect by
/// itself when it restarts with TLS.
const PLAIN_TEXT_PAUSE: Micros = Micros::millis(30_000);

#[derive(Debug, Default)]
pub(super) struct ExchangeSchedule {
    is_running: bool,
    attempts: usize,
    next_attempt_at: Instant,
    pause: Option<Micros>,
    plain_text_until: Instant,
    unanswered_datagrams: u32,
    unanswered_since: Option<Instant>,
    is_key_in_doubt: bool,
}

impl ExchangeSchedule {
    pub(super) fn on_datagram_sent(&mut self, now: Instant) {
        self.unanswered_datagrams = self.unanswered_datagrams.saturating_add(1);
        let silence = now.since(*self.unanswered_since.get_or_insert(now));
        if self.unanswered_datagrams >= MAX_UNANSWERED_DATAGRAMS && silence >= MIN_SILENCE {
            self.is_key_in_doubt = true;
        }
    }

    pub(super) fn on_datagram_received(&mut self) {
        self.on_key_confirmed();
        self.pause = None;
        self.next_attempt_at = Instant::default();
    }

    pub(super) fn on_key_confirmed(&mut self) {
        self.unanswered_datagrams = 0;
        self.unanswered_since = None;
        self.is_key_in_doubt = false;
        self.plain_text_until = Instant::default();
    }

    /// Starts an exchange if one is needed and allowed. Returns the number of earlier attempts.
    pub(super) fn begin(&mut self, has_recent_key: bool, now: Instant) -> Option<usize> {
        let is_needed = !has_recent_key || self.is_key_in_doubt;
        if !is_needed || self.is_running || now < self.next_attempt_at.max(self.plain_text_until) {
            return None;
        }
        self.is_running = true;
        let earlier_attempts = self.attempts;
        self.attempts = self.attempts.wrapping_add(1);
        Some(earlier_attempts)
    }

    pub(super) fn finish(&mut self, lacks_tls: bool, now: Instant) {
        let pause = self.pause.map_or(MIN_EXCHANGE_PAUSE, |it| it.doubled(MAX_EXCHANGE_PAUSE));
        self.pause = Some(pause);
        self.next_attempt_at = now.after(pause);
        if lacks_tls {
            self.plain_text_until = now.after(PLAIN_TEXT_PAUSE);
        }
        self.is_running = false;
    }
}
