//! Authenticates and authorises the requests to the admin port.

mod audit;
mod control;
mod headers;
mod origin;
mod policy;
mod sender;
mod token_file;

pub(super) use control::{AccessControl, Permit};
pub(super) use policy::Operation;
pub(super) use sender::HttpClient;
