//! An ensemble of node processes on this machine, for `dev` and `bench`.

pub(crate) mod setting;
pub(crate) mod layout;
pub(crate) mod child;

