//! The sending side of a connection: its send buffer, and how fast the client empties it.

use crate::service::transport::SocketWriteResult;
use zabkeeper_core::types::{Instant, Micros};

#[derive(Clone, Copy, Debug, Default)]
enum SendState {
    /// The last write has emptied the send buffer.
    #[default]
    Flushed,
    /// The socket has not accepted everything, so the client's speed is being measured.
    Measuring(SendWindow),
    /// The window is over, and the node tries one more write before it judges the client.
    Probing(SendWindow),
}

/// An interval over which the node measures how fast a client reads its replies.
#[derive(Clone, Copy, Debug)]
struct SendWindow {
    started_at: Instant,
    sent_bytes: usize,
    unsent_bytes_after_last_write: usize,
}

impl SendWindow {
    const fn begin(now: Instant, unsent_bytes: usize) -> Self {
        Self { started_at: now, sent_bytes: 0, unsent_bytes_after_last_write: unsent_bytes }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnOutput {
    state: SendState,
    /// Number of bytes in the send buffer.
    unsent_bytes: usize,
    /// True while the connection is in one of the service's write queues, which is possible in
    /// every state.
    is_queued_for_write: bool,
}

impl ConnOutput {
    pub(crate) const fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    pub(crate) const fn has_unsent_bytes(&self) -> bool {
        self.unsent_bytes > 0
    }

    pub(crate) const fn is_queued(&self) -> bool {
        self.is_queued_for_write
    }

    pub(crate) const fn mark_queued(&mut self) {
        self.is_queued_for_write = true;
    }

    pub(crate) const fn mark_dequeued(&mut self) {
        self.is_queued_for_write = false;
    }

    /// Records the size of the send buffer after a reply was appended.
    pub(crate) const fn on_encoded(&mut self, unsent_bytes: usize) {
        self.unsent_bytes = unsent_bytes;
    }

    pub(crate) const fn on_written(&mut self, written: SocketWriteResult, now: Instant) {
        self.unsent_bytes = written.unsent;
        if written.unsent == 0 {
            self.state = SendState::Flushed;
            return;
        }
        match &mut self.state {
            SendState::Measuring(window) | SendState::Probing(window)
                if written.bytes < window.unsent_bytes_after_last_write =>
            {
                window.sent_bytes += written.bytes;
                window.unsent_bytes_after_last_write = written.unsent;
            }
            // The socket has accepted all bytes that were left after the last write, so the client
            // was not behind until now.
            _ => self.state = SendState::Measuring(SendWindow::begin(now, written.unsent)),
        }
    }

    pub(crate) fn postpone_window(&mut self, postpone: impl Fn(&mut Instant)) {
        if let SendState::Measuring(window) | SendState::Probing(window) = &mut self.state {
            postpone(&mut window.started_at);
        }
    }

    /// True if data waits because the client does not read it.
    pub(crate) const fn waits_for_client(&self) -> bool {
        self.window_if_waiting_for_client().is_some()
    }

    /// The current window, unless the connection is queued for writing. The delay is then caused by
    /// the node, not by the client.
    const fn window_if_waiting_for_client(&self) -> Option<SendWindow> {
        match self.state {
            SendState::Measuring(window) | SendState::Probing(window)
                if !self.is_queued_for_write =>
            {
                Some(window)
            }
            _ => None,
        }
    }

    /// Returns true, once for each window, if the node must try to write to find out whether the
    /// client reads too slowly. The socket alone does not show this: it reports free space only
    /// when much of its buffer is free.
    pub(crate) fn begin_write_probe_if_due(&mut self, now: Instant, timeout: Micros) -> bool {
        let SendState::Measuring(window) = self.state else { return false };
        if self.is_queued_for_write || now.since(window.started_at) <= timeout {
            return false;
        }
        self.state = SendState::Probing(window);
        true
    }

    /// If the window is over, begins the next one, and returns true if the client was too slow.
    pub(crate) fn check_slow_reader(
        &mut self,
        now: Instant,
        timeout: Micros,
        min_bytes_per_second: usize,
    ) -> bool {
        let Some(window) = self.window_if_waiting_for_client() else { return false };
        let elapsed = now.since(window.started_at);
        if elapsed <= timeout {
            return false;
        }
        self.state =
            SendState::Measuring(SendWindow::begin(now, window.unsent_bytes_after_last_write));
        let min_bytes = min_bytes_per_second as u128 * u128::from(elapsed.get()) / 1_000_000;
        (window.sent_bytes as u128) < min_bytes
    }
}
