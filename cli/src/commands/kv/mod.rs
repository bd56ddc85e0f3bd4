//! Commands that read and write keys.

pub(crate) mod cas;

