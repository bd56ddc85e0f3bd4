//! Users, roles and the access mode. `tree/access.rs` applies them to the keys that a request
//! touches.

pub(super) mod access_table;
pub(super) mod checker;
mod commands;
pub(super) mod limits;
mod persistence;
pub(crate) mod queries;
pub(super) mod records;
