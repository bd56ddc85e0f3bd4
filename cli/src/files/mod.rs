//! Writes files, such as the fence, so that a crash or a power cut leaves nothing half done.

pub(crate) mod atomic_file;
pub(crate) mod durable;
pub(crate) mod fence;
