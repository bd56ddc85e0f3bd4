//! Clients with certificates, tokens or neither, and the admin who changes their permissions.

mod admin;
pub(crate) mod client;
pub(crate) mod credentials;
mod workload;
