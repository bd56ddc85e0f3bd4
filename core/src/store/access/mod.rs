//! Users, roles and the access mode. `tree/access.rs` applies them to the keys that a request
//! touches.

pub(super) mod checker;
mod commands;
mod elements;
pub(super) mod limits;
mod queries;
pub(super) mod records;
pub(super) mod table;
