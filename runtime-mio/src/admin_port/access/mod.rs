//! Authenticates and authorises the requests to the admin port.

mod audit;
mod control;
mod headers;
mod origin;
mod policy;
mod sender;
mod token_file;
mod undelete_token;

pub(super) use control::{AccessControl, Permit};
pub(super) use policy::Operation;
pub(super) use sender::HttpClient;
pub use undelete_token::UNDELETE_TOKEN_FILE;
