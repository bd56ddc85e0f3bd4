//! The access mode, for threads that need it even while the event loop is blocked.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use zabkeeper_tree::api::AccessMode;

#[derive(Debug, Default)]
pub(crate) struct SharedAccessMode {
    code: AtomicU8,
    has_caught_up: AtomicBool,
}

impl SharedAccessMode {
    pub(crate) fn store(&self, mode: AccessMode, is_up_to_date: bool) {
        self.code.store(mode as u8, Ordering::Relaxed);
        if is_up_to_date {
            self.has_caught_up.store(true, Ordering::Release);
        }
    }

    /// True if the node's state has been up to date at some time since its start.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    pub(crate) fn load(&self) -> AccessMode {
        match self.code.load(Ordering::Relaxed) {
            code if code == AccessMode::Off as u8 => AccessMode::Off,
            code if code == AccessMode::LogOnly as u8 => AccessMode::LogOnly,
            _ => AccessMode::On,
        }
    }
}
