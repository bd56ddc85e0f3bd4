//! Keys, transactions and sessions over HTTP.
//!
//! Each request becomes a client of the node's ordinary service, with the identity that the admin
//! port has verified. So this module decides nothing about roles, ACLs or the node's limits.

mod body;
mod conditions;
mod errors;
mod events;
mod read;
mod request;
mod routes;
mod search;
mod service;
mod session_clients;
mod sessions;
mod target;
mod txn;
mod write;

pub(super) use body::{BodyLimit, read as read_body};
pub(super) use errors::{refusal, unknown_outcome};
pub(super) use routes::{is_key_path, refuse_as_busy, route_request};
