//! `user`, `role` and `access`: the commands that manage users, roles and the access mode.

mod grants;
pub(crate) mod mode;
mod requests;
pub(crate) mod role;
mod token;
pub(crate) mod user;
