//! An ensemble of node processes on this machine, for `dev` and `bench`.

pub(crate) mod child;
pub(crate) mod layout;
pub(crate) mod pointer;
mod ports;
pub(crate) mod probe;
pub(crate) mod setting;
pub(crate) mod tls;
