//! The access mode, for threads that need it even while the event loop is blocked.

use std::sync::atomic::{AtomicU8, Ordering};
use zabkeeper_core::api::AccessMode;

#[derive(Debug, Default)]
pub(in crate::server) struct SharedAccessMode(AtomicU8);

impl SharedAccessMode {
    pub(in crate::server) fn store(&self, mode: AccessMode) {
        self.0.store(mode as u8, Ordering::Relaxed);
    }

    pub(in crate::server) fn load(&self) -> AccessMode {
        match self.0.load(Ordering::Relaxed) {
            code if code == AccessMode::Off as u8 => AccessMode::Off,
            code if code == AccessMode::LogOnly as u8 => AccessMode::LogOnly,
            _ => AccessMode::On,
        }
    }
}
