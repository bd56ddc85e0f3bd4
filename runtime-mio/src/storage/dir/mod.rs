//! The data directory: opening and locking it, creating files in it, and its free space.

pub(crate) mod files;
pub(crate) mod free_space;
pub(crate) mod identity;
pub(crate) mod lock;
pub(crate) mod offline;
pub(crate) mod open;
pub(crate) mod reserve;
pub(crate) mod retry;
pub(crate) mod volatile;
