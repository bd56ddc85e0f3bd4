//! `user`, `role` and `access`: who may connect, and what they may do.

mod grants;
pub(crate) mod mode;
mod requests;
pub(crate) mod role;
mod token;
pub(crate) mod user;
